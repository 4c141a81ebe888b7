"""Real peers with the autopilot, in virtual time. ``campaigns/autopilot`` draws further faults."""

import logging
import re
from unittest.mock import Mock

import pytest
import trio
from support.club import GENESIS, ORDER, TEA, club, place_promptly, seated
from support.protocol_driver import key
from support.repetition import repeated, soak_except
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook import testing
from gossipbook.cli.prompt.status import answer_status

pytestmark = [virtual_time, pytest.mark.long]


@pytest.mark.parametrize(("size", "seats"), repeated([(2, 1), (3, 3), (4, 3), (6, 5)], in_ci=3))
async def test_volunteers_fill_an_odd_number_of_seats_beside_the_founder(size, seats):
    async with club(size) as cluster:
        assert len(seated(cluster)) == seats and 0 in seated(cluster)


async def test_crashed_founder_is_replaced_with_one_log_line_for_each_change(caplog):
    async with club(4) as cluster:
        caplog.set_level(logging.INFO, "gossipbook")
        caplog.clear()
        await cluster.crash(0)
        await trio.sleep(9)
        assert 0 in seated(cluster, 1)
        await trio.sleep(16)
        assert seated(cluster, 1) == [1, 2, 3]
    assert re.findall(r"the autopilot has (\w+) \w+: (.*)", caplog.text) == [
        ("demoted", "it is offline, cannot vote, or runs no autopilot"),
        ("promoted", "there are volunteers for 3 witnesses"),
    ]


async def test_five_witnesses_that_stop_at_once_hand_over_to_the_standby():
    async with club(6, witnesses=5) as cluster:
        with trio.fail_after(5):
            async with trio.open_nursery() as nursery:
                for index in range(5):
                    nursery.start_soon(cluster.leave, index)
        await place_promptly(cluster.peers[5])


async def test_stopping_sole_witness_waits_for_a_volunteer_that_blocks_its_loop():
    async with club(2) as cluster:
        cluster.sleep(1, stops_clock=False)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(cluster.leave, 0)
            await trio.sleep(2.2)
            cluster.wake(1)
        await place_promptly(cluster.peers[1])


async def test_witness_that_stops_beside_a_crashed_one_leaves_a_quorum():
    async with club(3) as cluster:
        await cluster.crash(2)
        await cluster.leave(0)
        await place_promptly(cluster.peers[1])


@pytest.mark.long
@pytest.mark.parametrize("delay_ms", soak_except(range(4_800, 5_400, 100), 4900, 5100))
async def test_standbys_that_stop_while_they_are_promoted_leave_a_quorum(delay_ms):
    async with testing.open_cluster(GENESIS, 3, autopilot=True) as cluster:
        await trio.sleep(delay_ms / 1_000)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(cluster.leave, 1)
            nursery.start_soon(cluster.leave, 2)
        await place_promptly(cluster.peers[0])


async def test_stopping_standby_stays_for_a_promotion_that_is_still_pending():
    async with club(4, witnesses=3) as cluster:
        for index in 1, 2:
            cluster.sleep(index, stops_clock=False)
        await cluster.peers[0].approve(gb.Admit(cluster.peers[3].peer_id, witness=True))
        began_s = trio.current_time()
        await cluster.leave(3)
        assert trio.current_time() - began_s > 5


async def test_witness_in_a_minority_counts_nobody_as_absent():
    async with club(3, witnesses=3) as cluster:
        for index in 1, 2:
            cluster.set_store_failing(index, True)
        await cluster.peers[0].submit(ORDER)
        await trio.sleep(20)
        for index in 1, 2:
            cluster.set_store_failing(index, False)
            await trio.sleep(4)
        assert cluster.peers[0].entry_count == 1


async def test_joint_stop_reviews_the_seats_in_few_of_its_steps(monkeypatch):
    async with club(5, witnesses=5) as cluster:
        pilot = cluster.peers[1].running.finality.autopilot
        for name in "after_step", "_review":
            monkeypatch.setattr(pilot, name, Mock(wraps=getattr(pilot, name)))
        async with trio.open_nursery() as nursery:
            for index in range(1, 5):
                nursery.start_soon(cluster.leave, index)
        assert seated(cluster) == [0]
        assert pilot._review.call_count < pilot.after_step.call_count / 5


@pytest.mark.parametrize(
    "offsets_s", soak_except([(0, 5, 0), (0, -5, 0), (0, 6, 6, -3, -3)], (0, 5, 0))
)
async def test_even_number_of_witnesses_agree_on_the_time(offsets_s):
    async with club(len(offsets_s), witnesses=len(offsets_s)) as cluster:
        for index, offset_s in enumerate(offsets_s):
            cluster.set_clock_offset(index, offset_s)
        await trio.sleep(15)
        await cluster.leave(0)
        await trio.sleep(20)
        assert len(seated(cluster, 1)) == len(offsets_s) - 2
        await place_promptly(cluster.peers[1])


async def test_standby_that_ties_the_clocks_does_not_move_the_time_of_most_witnesses():
    async with club(4, witnesses=3) as cluster:
        for index in 2, 3:
            cluster.set_clock_offset(index, 20)
        await trio.sleep(20)
        await place_promptly(cluster.peers[3])
        await cluster.leave(3)
        await trio.sleep(1)
        await place_promptly(cluster.peers[0])


async def test_orders_wait_while_the_time_catches_up_after_a_fast_member_has_left():
    async with testing.open_cluster(GENESIS, 4, witnesses=1, autopilot=True) as cluster:
        for index in 2, 3:
            cluster.set_clock_offset(index, 8)
        await trio.sleep(40)
        for peer in cluster.peers:
            await peer.place(ORDER)
        await cluster.leave(3)
        await trio.sleep(1)
        with trio.fail_after(12):
            for peer in cluster.peers[:3]:
                await peer.place(ORDER)


async def test_plain_member_waits_too_while_no_volunteer_can_sign():
    async with club(3, witnesses=3) as cluster:
        cluster._options["autopilot"] = False
        plain = await cluster.join()
        await trio.sleep(10)
        for offset_s in 28, 0:
            await cluster.peers[0].place(ORDER)
            for index in 1, 2:
                cluster.set_clock_offset(index, offset_s)
            await trio.sleep(12)
        assert not cluster.peers[plain].can_submit
        with trio.fail_after(28):
            await cluster.peers[plain].submit(ORDER)


async def test_fixed_witnesses_refuse_at_once_after_their_fast_clocks_are_set_right():
    async with club(3, witnesses=3, autopilot=False) as cluster:
        for offset_s in 45, 0:
            await cluster.peers[0].place(ORDER)
            for index in 1, 2:
                cluster.set_clock_offset(index, offset_s)
            await trio.sleep(12)
        with trio.fail_after(1), pytest.raises(gb.ClockError):
            await cluster.peers[0].submit(ORDER)


async def test_fixed_witnesses_do_not_follow_one_fast_clock():
    async with club(3, witnesses=2, autopilot=False) as cluster:
        cluster.set_clock_offset(1, 20)
        await trio.sleep(15)
        assert abs(cluster.peers[0].running._outbox.clock.correction_us) < 50_000


async def test_cancelled_witness_hands_over_and_the_last_one_says_that_it_is_needed(caplog):
    network, genesis = gb.MemoryNetwork(), GENESIS.changed(members=None, witnesses=[key(1).peer_id])

    def open_volunteer(number, **options):
        transport = network.transport(str(number))
        return gb.open_peer(genesis, key(number), transport=transport, autopilot=True, **options)

    async with open_volunteer(2, alone=True) as bob:
        with trio.move_on_after(1):
            async with open_volunteer(1, alone=True, bootstrap=["2"]):
                await trio.sleep_forever()
        await place_promptly(bob)
        assert "needs this peer" not in caplog.text
    assert "the market now needs this peer" in caplog.text


async def test_any_witness_acts_as_a_host_and_no_operator_is_asked():
    async with club(3) as cluster, cluster.peers[0].events() as events:
        old, new = key(20).peer_id, key(21).peer_id
        changes = [
            gb.Admit(old, witness=False),
            gb.Name(old, "fay"),
            gb.Replace(old, new),
            gb.Remove(new),
            gb.ListMarket(gb.Market("JAM")),
            *[gb.ListMarket(gb.Market("TEA", closes=gb.HALTED)), gb.ListMarket(TEA, clear="closes")]
            * 2,
        ]
        for number, change in enumerate(changes):
            with trio.fail_after(3):
                await cluster.peers[1 + number % 2].approve(change, wait=True)
            await trio.sleep(1)
        assert len(cluster.peers[0].genesis.revisions) == 6 and not cluster.peers[0].listings
        assert gb.ApprovalRequested not in map(type, iter(events.read_nowait, None))


@pytest.mark.parametrize("seed", repeated(range(3), in_ci=1))
async def test_only_one_of_two_rival_listings_takes_effect(seed):
    async with club(3, seed=seed) as cluster:
        for index in 1, 2:
            await cluster.peers[index].approve(
                gb.ListMarket(gb.Market("TEA", max_open_orders=index))
            )
        await trio.sleep(5)
        assert len(cluster.peers[0].genesis.revisions) == 2


@pytest.mark.parametrize("seed", repeated(range(3), in_ci=1))
async def test_last_seat_goes_to_an_open_port(seed):
    async with club(3, dialable=[0, 1], seed=seed) as cluster:
        await cluster.leave(0)
        await trio.sleep(10)
        assert seated(cluster, 1) == [1]


async def test_only_open_port_says_that_it_is_needed(caplog):
    async with club(3, dialable=[0]) as cluster:
        await cluster.leave(0)
        assert "Unless another running member has an open port" in caplog.text


async def test_typed_demotion_gets_a_warning_takes_effect_and_is_undone(caplog):
    async with club(3) as cluster:
        await cluster.peers[1].approve(gb.Demote(cluster.peers[2].peer_id), wait=True)
        assert "may undo your approval to demote" in caplog.text
        await trio.sleep(15)
        assert seated(cluster) == [0, 1, 2]


async def test_idle_market_signs_nothing_and_sends_as_few_frames_as_with_fixed_witnesses():
    def frames(cluster):
        return sum(sum(peer.statistics().gossip.sent_count.values()) for peer in cluster.peers)

    sent = {}
    for autopilot in False, True:
        async with club(4, witnesses=3, autopilot=autopilot) as cluster:
            await trio.sleep(20)
            before = frames(cluster)
            await trio.sleep(300)
            sent[autopilot] = frames(cluster) - before
            assert not any(peer.entry_count for peer in cluster.peers)
            assert not any(peer.running._outbox.due_us("autopilot") for peer in cluster.peers)
    assert sent[True] == pytest.approx(sent[False], rel=0.05)  # the timers are jittered


@pytest.mark.parametrize(("down_s", "lost_seats"), [(6, 0), (25, 2)])
async def test_flapping_line_loses_its_seat_at_most_twice_and_regains_it(down_s, lost_seats):
    async with club(3) as cluster:
        losses = 0
        for _ in range(6):
            was_seated = 2 in seated(cluster)
            cluster.partition([2])
            await trio.sleep(down_s)
            losses += was_seated and 2 not in seated(cluster)
            cluster.heal()
            await trio.sleep(15)
        await trio.sleep(30)
        assert (losses, seated(cluster)) == (lost_seats, [0, 1, 2])


async def test_witnesses_without_a_quorum_sign_nothing_and_name_who_must_return():
    async with club(3) as cluster:
        ann = cluster.peers[0]
        assert answer_status(ann, "").fields["may_fail"] == 1
        entry_count = ann.entry_count
        cluster.partition([0], [1], [2])
        await trio.sleep(40)
        assert answer_status(ann, "").fields["may_fail"] == 0
        assert all(peer.peer_id.hex()[:8] in str(ann.stall) for peer in cluster.peers[1:])
        cluster.heal()
        await trio.sleep(20)
        assert ann.entry_count == entry_count


@pytest.mark.release
async def test_few_volunteers_among_more_members_than_links_find_each_other():
    config = gb.GossipConfig(link_target=2, links_dialled=1, renew_us=10**9)
    async with club(14, witnesses=3, config=config) as cluster:
        for peer in cluster.peers[3:12]:
            peer.running.finality.autopilot.step_down()
        await trio.sleep(25)
        assert seated(cluster) == [0, 1, 2, 12, 13]


@pytest.mark.parametrize(
    ("genesis", "autopilot", "reason"),
    [
        (GENESIS.changed(quorum="two-thirds"), True, "Byzantine quorum.*start --autopilot"),
        (gb.Genesis("plain", [TEA]), True, "no witnesses.*Omit autopilot"),
        (GENESIS, "no", "give True or False"),
    ],
)
async def test_autopilot_is_refused_with_the_reason(genesis, autopilot, reason):
    with pytest.raises(gb.UsageError, match=reason):
        async with gb.open_peers(genesis, 2, autopilot=autopilot):
            pass
