"""Stall diagnosis: witnesses and other members report the cause of a stall and its remedy."""

import re

import pytest
import trio
from support.absent_host import group
from support.homes import HOMES, group_of, key_of
from support.repetition import soak_except
from support.scenario import cluster_of, events_of, limit
from support.trio_peers import drain_events, until
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook import testing
from gossipbook.finality.consensus.stalls import Evidence, StallReports, diagnose
from gossipbook.gossip.framework.witness_events import TimeGap
from gossipbook.services.health import problems

WITNESSES = ["server", *HOMES]
NO_RELAY = gb.GossipConfig(relay_tunnels=0)


async def start_star(group, homes, **server_options):
    await group.start("server", alone=True, **server_options)
    for home in homes:
        await group.start(home, "server")


def states(peer, field):
    by_key = {witness.peer_id: getattr(witness, field) for witness in peer.witnesses}
    return [by_key[key_of(name).peer_id] for name in WITNESSES]


@pytest.mark.long
@virtual_time
async def test_witnesses_without_a_relay_are_reported_as_unreachable_not_offline():
    async with group_of([*WITNESSES, "home5"], WITNESSES) as group:
        await start_star(group, [*HOMES, "home5"], config=NO_RELAY)
        server, home, member = group["server"], group["home1"], group["home5"]
        await trio.sleep(9)
        assert problems(server) == problems(home) == {}
        await trio.sleep(6)
        assert list(problems(server)) == list(problems(home)) == ["finality"]
        assert problems(member) == {}, "only a witness is unhealthy in a quiet market"
        assert states(server, "problem") == [None, *["new store"] * 4]
        assert states(home, "problem") == [None, "new store", "away", "away", "away"]
        assert states(home, "absence") == [None, None, *["unreachable"] * 3]
        assert "is online, but not reachable from here" in problems(home)["finality"]

        async with server.events() as events:
            await server.submit(limit("buy", 1))
            await trio.sleep(8)
            (stall,) = await drain_events(events, gb.FinalityStalled)
        assert stall.cause == home.stall.cause == member.stall.cause == "unreachable"
        assert "--no-relay" in str(stall) and "are connected" not in f"{stall} {member.stall}"

        await group.tasks.close("home4")
        await trio.sleep(16)
        assert states(home, "absence") == [None, None, "unreachable", "unreachable", "offline"]
        assert states(member, "absence") == [None, *["indirect"] * 3, "unknown"]
        assert home.stall.cause == "unreachable", "the four online witnesses are a quorum"

        for name in HOMES[:2]:
            group.network.set_dialable(name, True)
        await until(lambda: server.stall is home.stall is None, "open ports end the stall")


@pytest.mark.long
@virtual_time
async def test_stalled_witness_reports_finalizing_witnesses_as_online():
    names = ["server", "ann", "home1", "home2"]
    async with group_of(names) as group:
        await group.start("server", alone=True, config=NO_RELAY)
        await group.start("ann", "server", config=NO_RELAY)
        await group.start("home1", "server")
        group.network.partition(["server", "ann", "home1"], ["server", "home2"])
        stalled = await group.start("home2", "server")
        await trio.sleep(40)
        for _ in range(30):
            await trio.sleep(1)
            assert all(witness.is_online for witness in stalled.witnesses)
        assert stalled.stall.cause == "unreachable" and group["ann"].stall is None


@pytest.mark.long
@virtual_time
async def test_member_with_one_link_takes_seals_as_proof_that_witnesses_are_online():
    async with group_of([*WITNESSES, "home5"], WITNESSES) as group:
        await start_star(group, [*HOMES, "home5"])
        member = group["home5"]
        await trio.sleep(20)
        assert states(member, "is_online") == [True, *[None] * 4]
        await group.final_after("home5")
        assert states(member, "is_online").count(True) >= 4
        assert "offline" not in states(member, "absence")
        assert states(member, "problem") == [None, *["away"] * 4], "as released: not linked"


@virtual_time
async def test_stall_diagnosis_reports_slow_links_with_round_trip_time():
    async with group_of(["ann", "ben"]) as group:
        ann = await group.start("ann", alone=True)
        await group.start("ben", "ann")
        await group.final_after("ann")
        group.network.set_link(gb.Link(latency=(0.6, 0.6)))
        await trio.sleep(10)
        stall = ann.running.finality.consensus.witness_monitor.diagnose()
    assert "the links are slow: a round trip takes 1.2 s" in str(stall)


@virtual_time
async def test_sole_witness_without_links_reports_that_as_the_stall_cause():
    async with group_of(["ann", "ben"], ["ann"]) as group:
        ann = await group.start("ann", "ben")
        await trio.sleep(11)
        assert str(ann.stall).startswith("no trade becomes final: this peer has no link to any")
        await group.start("ben", "ann")
        await until(lambda: ann.stall is None, "the witness votes")


def test_witness_is_unhealthy_ten_seconds_after_it_lost_its_quorum():
    cluster = cluster_of(4, witnesses=3, settled_s=3)
    witness, member = cluster.peers[0], cluster.peers[3]
    cluster.leave(2)
    cluster.run_for(8)
    assert problems(witness) == {}
    cluster.run_for(3)
    assert witness.stall.cause == "offline" and witness.finality.complete
    assert "2 witnesses are connected, 3 are needed" in problems(witness)["finality"]
    assert problems(member) == {}
    cluster.restart(2)
    cluster.run_for(5)
    assert problems(witness) == {}


def restarted_witness(witnesses):
    """Return a cluster of three peers, whose first has just restarted with all entries sealed."""
    cluster = cluster_of(3, witnesses=witnesses, settled_s=1)
    cluster.peers[2].place(limit())
    cluster.run_for(6)
    cluster.crash(0)
    cluster.restart(0)
    return cluster


@pytest.mark.long
@pytest.mark.parametrize("idle_s", soak_except([4.92, 4.94, 4.96, 4.99], 4.94, 4.99))
def test_order_just_before_the_stall_timeout_after_a_restart_is_no_stall(idle_s):
    cluster = restarted_witness(witnesses=1)
    cluster.run_for(idle_s)
    cluster.submit(2, limit())
    cluster.run_for(6)
    assert events_of(cluster, 0, gb.FinalityStalled) == []


@pytest.mark.long
@pytest.mark.parametrize("idle_s", [1.2, 4.95, 9])
def test_stall_after_a_restart_is_reported_once_an_order_has_waited_five_seconds(idle_s):
    cluster = restarted_witness(witnesses=2)
    cluster.run_for(idle_s)
    cluster.crash(1)
    cluster.submit(0, limit())
    cluster.run_for(3)
    cluster.submit(0, limit())  # a later order postpones nothing
    cluster.run_for(1.98)
    assert events_of(cluster, 0, gb.FinalityStalled) == []
    cluster.run_for(0.04)
    assert [stall.cause for stall in events_of(cluster, 0, gb.FinalityStalled)] == ["offline"]


def test_recent_seal_does_not_make_a_crashed_witness_look_online():
    cluster = cluster_of(3, witnesses=3, settled_s=3)
    cluster.peers[0].place(limit())
    cluster.crash(2)
    with pytest.raises(gb.NotConverged, match=r"too few witnesses are online.*Start the") as raised:
        cluster.peers[0].place(limit(), deadline=8)
    assert f"{cluster.peers[2].peer_id.hex()[:8]} (peer 2)" in str(raised.value)


@pytest.mark.long
def test_stall_is_reported_again_when_new_cause_persists():
    cluster = cluster_of(3, witnesses=3, settled_s=3)
    cluster.crash(2)
    cluster.submit(0, limit())
    cluster.run_for(10)
    cluster.set_clock_offset(2, 7_200)
    cluster.restart(2)
    cluster.run_for(20)
    stalls = events_of(cluster, 0, gb.FinalityStalled)
    assert [stall.cause for stall in stalls] == ["offline", "faults"]


@pytest.mark.long
@pytest.mark.parametrize("away_s", [12, 19, 26])
def test_excused_wait_becomes_a_stall_soon_if_the_host_returns_and_cannot_seal(away_s):
    host, member = range(2)
    cluster = group(2, patient=True)
    cluster.peers[member].place(limit(market="TEA"))
    cluster.leave(host)
    cluster.submit(member, limit(market="TEA"))
    cluster.run_for(away_s)
    assert not events_of(cluster, member, gb.FinalityStalled)
    cluster.restart(host)
    cluster.set_store_failing(host, True)
    cluster.run_for(10)
    assert [stall.cause for stall in events_of(cluster, member, gb.FinalityStalled)] == ["faults"]


A, B, C, D = (gb.PeerId(bytes([number]) * 32) for number in range(4))
OFFLINE = gb.WitnessStatus(D, "away", absence="offline")


@pytest.mark.parametrize(
    ("third", "more", "cause"),
    [
        (gb.WitnessStatus(C), {}, "unknown"),
        (gb.WitnessStatus(C), {"round_trip_us": 1_000_000}, "slow"),
        (gb.WitnessStatus(C), {"round_trip_us": 1_000_000, "is_behind": True}, "behind"),
        (gb.WitnessStatus(C, lacks_quorum=True), {"is_behind": True}, "unreachable"),
        (gb.WitnessStatus(C, "away", absence="indirect"), {}, "unknown"),
        (gb.WitnessStatus(C, "away", absence="indirect"), {"seeking": [C]}, "unreachable"),
        (gb.WitnessStatus(C, "away", absence="offline"), {}, "offline"),
        (gb.WitnessStatus(C, "away", absence="unknown"), {}, "unknown"),
        (gb.WitnessStatus(C, "new store"), {"has_links": False}, "no links"),
        (gb.WitnessStatus(C, "unconfirmed"), {"has_links": False}, "no links"),
    ],
)
def test_diagnosis_picks_the_problem_that_prevents_a_quorum(third, more, cause):
    witnesses = gb.WitnessStatus(A), gb.WitnessStatus(B), third, OFFLINE
    stall = diagnose(Evidence(witnesses, needed=3, present=3, **more))
    assert stall.cause == cause
    assert str(stall).endswith(f". {stall.remedy}") and "are connected" not in str(stall)


@pytest.mark.parametrize("seeking", [[], [A, B]])
def test_non_witness_diagnoses_silent_witnesses_as_offline(seeking):
    witnesses = [
        gb.WitnessStatus(key, "away", absence="indirect" if key in seeking else "unknown")
        for key in (A, B, C, D)
    ]
    stall = diagnose(Evidence(tuple(witnesses), needed=3, present=0, seeking=seeking))
    assert stall.cause == "offline"
    assert [witness.peer_id for witness in stall.witnesses if witness.is_online] == seeking
    assert "03030303 is away" in str(stall)


def test_flapping_causes_are_reported_once_each():
    reports, reported = StallReports(steady_us=2), []
    for now_us, cause in enumerate(["offline", "unknown", *["slow"] * 3, *["offline"] * 3]):
        if reports.is_news(gb.FinalityStalled(1, 2, (), cause), now_us, is_first=now_us == 0):
            reported.append((now_us, cause))
    assert reported == [(0, "offline"), (4, "slow")]


def test_witness_is_reported_offline_after_a_failed_redial():
    cluster = cluster_of(3, witnesses=1, settled_s=3)
    cluster.partition([0])
    cluster.run_for(15)
    for member in cluster.peers[1:]:
        assert [witness.absence for witness in member.witnesses] == ["offline"]


def stall_of(problems, needed, **evidence):
    statuses = [gb.WitnessStatus(bytes([n]) * 32, problem) for n, problem in enumerate(problems)]
    return diagnose(Evidence(tuple(statuses), needed, len(statuses), **evidence))


LOST, LAST = "lost votes", "last word"


@pytest.mark.parametrize(
    ("problems", "needed", "can_recover"),
    [
        ([LOST], 1, True),
        ([LAST], 1, False),
        ([LOST, None], 2, True),
        ([LOST, LOST], 2, True),
        ([LOST, LAST], 2, False),
        ([LOST, LOST, None], 3, True),
        ([LOST, None, "disk"], 2, True),
        ([LOST, LOST, None], 2, False),
        ([LOST, None, None, "disk"], 3, True),
        ([LOST, LOST, None, None], 3, False),
        ([LOST, LAST, None, None], 3, False),
        ([LOST, LOST, None, None, None], 3, True),
    ],
)
def test_last_resort_is_advised_only_if_no_quorum_can_recover(problems, needed, can_recover):
    stall = stall_of(problems, needed)
    assert stall.can_recover == can_recover == ("Waiting cannot help" not in stall.remedy)
    is_unanimous = needed == len(problems)
    assert ("restart it once with --alone" in stall.remedy) == (not is_unanimous)


def test_peer_that_is_behind_does_not_advise_the_last_resort():
    stall = stall_of([LOST, LOST, None, None], 3, is_behind=True)
    assert stall.cause == "behind" and stall.can_recover and stall.remedy.startswith("Wait;")


def test_sole_witness_with_a_lost_store_is_advised_to_wait_for_the_members():
    assert stall_of([LOST], 1).remedy.startswith("Start the other members: a witness")


def test_sole_witness_seals_soon_after_her_slow_clock_is_set_right():
    """Found by ``schedules --seed=401307050350 --size=10``."""
    cluster = cluster_of(1, witnesses=1)
    cluster.run_for(1)
    cluster.submit_nowait(0, limit())
    cluster.set_clock_offset(0, -600)
    cluster.run_for(5)
    assert not cluster.peers[0].finality.complete
    cluster.set_clock_offset(0, 0)
    cluster.run_for(2)
    assert cluster.peers[0].finality.complete


@pytest.mark.parametrize(
    ("proposer", "lead_ms", "measured"),
    [
        (1, -2_300, "a proposal of ben arrived with a date 2.3 s behind this peer's time"),
        (1, 5_000, "a proposal of ben arrived with a date 5.0 s ahead of this peer's time"),
        (None, 5_000, "the orders that wait are dated 5.0 s ahead of this peer's time"),
    ],
)
def test_time_gap_is_stated_as_measured_and_blames_no_witness(proposer, lead_ms, measured):
    names = {key_of(name).peer_id: name for name in ("ann", "ben")}
    witnesses = tuple(map(gb.WitnessStatus, names))
    gap = TimeGap(None if proposer is None else witnesses[proposer].peer_id, lead_ms)
    stall = diagnose(Evidence(witnesses, needed=2, present=2, time_gaps=(gap,)))
    assert (stall.cause, stall.witnesses) == ("unknown", witnesses)
    assert f"; {measured}. Run `health`" in stall.tell(names.get)
    assert str(stall).endswith("either a witness is slow, or the clocks differ")


@pytest.mark.long
@virtual_time
async def test_witnesses_with_slow_disks_are_named_and_not_said_to_have_wrong_clocks(caplog):
    genesis = gb.Genesis("street", [gb.Market("ONE")])
    async with testing.open_cluster(genesis, 4, witnesses=4, store_delay=(0.001, 2)) as cluster:
        keys = [peer.peer_id for peer in cluster.peers]
        for peer in cluster.peers:
            peer.names.update(zip(keys, ["ann", "ben", "cat", "dan"], strict=True))
        for _ in range(10):
            await cluster.peers[0].submit(limit(), retry=True)
            await trio.sleep(4)
    stalls = [record for record in caplog.records if "no trade becomes final" in record.message]
    assert not any("clock" in record.problems.values() for record in stalls)
    assert re.search(r"a proposal of (ann|ben|cat|dan) \(\w{8}\) arrived with a date", caplog.text)
