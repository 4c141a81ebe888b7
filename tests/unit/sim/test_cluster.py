"""The simulated ``Cluster``: fault injection, hooks, transcripts and determinism."""

from collections import Counter

import pytest
from support.scenario import GENESIS, cluster_of, limit, trade

import gossipbook as gb
from gossipbook.finality.messages import KINDS
from gossipbook.sim.sent_message import SentMessage
from gossipbook.util.encoding import encode


@pytest.mark.long
def test_trace_is_determined_by_the_seed() -> None:
    def run(seed: int) -> tuple[bytes, bytes]:
        cluster = gb.sim.Cluster(GENESIS, peers=4, seed=seed, link=gb.sim.Link(loss=0.2))
        trade(cluster, 20, at=[0, 1, 2, 3])
        cluster.run_until_converged(30)
        return cluster.trace_hash, cluster.peers[0].root

    assert run(1) == run(1)
    assert run(1)[0] != run(2)[0]


def test_messages_between_two_peers_are_unaffected_by_traffic_of_other_peers() -> None:
    """Each link, disk and signature checker draws from its own random stream."""

    def messages_between_0_and_1(others_trade: bool) -> list[SentMessage]:
        cluster = gb.sim.Cluster(
            GENESIS,
            peers=4,
            link=gb.Link(loss=0.2, duplication=0.2),
            store_delay=(0.001, 0.05),
            verify_delay=(0.001, 0.05),
        )
        cluster.run_for(1)
        cluster.partition({0, 1})
        messages: list[SentMessage] = []
        cluster.on_message(messages.append)
        for _ in range(20):
            cluster.submit_nowait(0, limit())
            if others_trade:
                cluster.submit_nowait(2, limit())
            cluster.run_for(0.1)
        return [message for message in messages if {message.sender, message.receiver} == {0, 1}]

    quiet, busy = messages_between_0_and_1(False), messages_between_0_and_1(True)
    assert quiet == busy and len(quiet) > 30


def test_submit_persists_the_entry_without_advancing_time() -> None:
    cluster = cluster_of(3)
    before = cluster.now_us
    receipt = cluster.submit(1, limit())
    assert cluster.now_us == before
    assert [entry.id for entry in cluster.peers[1].store.entries] == [receipt.entry_id]
    assert cluster.peers[0].entry_count == 0, "no other peer has received the entry yet"


def test_submitted_list_becomes_one_entry_with_a_receipt_per_command() -> None:
    cluster = cluster_of(2)
    receipts = cluster.submit(0, [limit(), limit("sell", 101)])
    assert [receipt.command_id.index for receipt in receipts] == [0, 1]
    assert len({receipt.entry_id for receipt in receipts}) == 1
    assert isinstance(cluster.submit(0, limit()), gb.Receipt)


def test_list_with_an_invalid_command_submits_nothing() -> None:
    cluster = cluster_of(2)
    with pytest.raises(gb.UnknownMarket):
        cluster.submit(0, [limit(), limit(market="THREE")])
    assert cluster.peers[0].entry_count == 0
    for wrong in ([], [limit()] * 257):
        with pytest.raises(gb.InvalidCommand, match="1 to 256"):
            cluster.submit(0, wrong)


def test_crash_permanently_loses_an_unpersisted_entry() -> None:
    cluster = cluster_of(2)
    pending = cluster.submit_nowait(0, limit())
    assert not pending.done
    cluster.crash(0)
    cluster.run_for(1)
    assert not pending.done
    assert cluster.counters.unpersisted_entries_lost == 1
    assert cluster.peers[0].store.entries == []


def test_pending_write_completes_as_time_passes() -> None:
    cluster = cluster_of(2)
    pending = cluster.submit_nowait(0, limit())
    cluster.run_for(0.01)
    assert pending.receipts is not None and pending.error is None


def test_partition_replaces_the_previous_one_and_heal_is_idempotent() -> None:
    cluster = cluster_of(3)
    cluster.partition({0})
    cluster.partition({2})
    assert cluster.partitioned == {2}
    assert not cluster.is_cut(0, 1) and cluster.is_cut(1, 2) and cluster.is_cut(2, 1)
    cluster.heal()
    cluster.heal()
    assert not cluster.is_cut(1, 2)


def test_one_way_partition_is_refused_if_every_peer_is_in_a_group() -> None:
    cluster = cluster_of(3)
    with pytest.raises(gb.UsageError, match="one_way has no effect"):
        cluster.partition({0}, {1, 2}, one_way=True)
    assert not cluster.is_cut(0, 1) and "partition" not in cluster.transcript()


async def async_hook(*_) -> None:
    pass


def generator_hook(*_):
    yield


@pytest.mark.parametrize("hook", [async_hook, generator_hook, lambda *_: async_hook()])
@pytest.mark.parametrize("method", ["call_at", "on_message"])
def test_hook_whose_body_would_never_run_is_refused(method, hook) -> None:
    cluster = gb.sim.Cluster(GENESIS)
    with pytest.raises(gb.UsageError, match=f"{method}.* would never run"):
        getattr(cluster, method)(*[0.1, hook] if method == "call_at" else [hook])
        cluster.run_for(1)


def test_async_action_is_refused_even_if_it_never_falls_due() -> None:
    with pytest.raises(gb.UsageError, match="without async"):
        cluster_of(1).call_at(60, async_hook)


def test_one_way_partition_drops_messages_in_one_direction_only() -> None:
    cluster = cluster_of(3)
    cluster.partition({0}, one_way=True)
    assert cluster.is_cut(0, 1) and not cluster.is_cut(1, 0)
    cluster.submit(0, limit())
    cluster.submit(1, limit())
    cluster.run_for(0.5)
    assert cluster.peers[0].entry_count == 2
    assert cluster.peers[1].entry_count == 1


def test_partition_groups_communicate_only_through_a_peer_in_both_groups() -> None:
    cluster = cluster_of(7)
    cluster.partition({0, 1, 2}, {2, 3}, {4})  # 5 and 6 form a group of their own
    receipts = {author: cluster.submit(author, limit()) for author in (0, 3, 4, 5)}
    cluster.run_for(3)
    held = {
        author: [peer.index for peer in cluster.peers if peer.order(receipt.order_id) is not None]
        for author, receipt in receipts.items()
    }
    assert held == {0: [0, 1, 2, 3], 3: [0, 1, 2, 3], 4: [4], 5: [5, 6]}
    assert cluster.partitioned == {0, 1, 2, 3, 4}
    with pytest.raises(gb.NotConverged, match=r"\[0, 1, 2\] against \[2, 3\] against"):
        cluster.run_until_converged(1)
    cluster.heal()
    cluster.run_until_converged(10)


def regions(sender: int, receiver: int) -> gb.Link:
    """Return a link with a latency of 0.3 s between the region of peers 0 and 1 and the other
    region. Within its region, peer 3 sends with a latency of 0.2 s.
    """
    far = (sender < 2) != (receiver < 2)
    trip_s = 0.3 if far else 0.2 if sender == 3 else 0.01
    return gb.Link(latency=(trip_s, trip_s))


def test_link_function_sets_the_latency_of_each_direction() -> None:
    cluster = gb.sim.Cluster(GENESIS, peers=4, link=regions)
    cluster.run_for(3)

    def trips_s(author: int) -> dict[int, float]:
        """Return the time that an order of this author takes to reach each peer, rounded up to 0.05
        s.
        """
        receipt, waited = cluster.submit(author, limit()), {author: 0.0}
        for step in range(1, 12):
            cluster.run_for(0.05)
            for peer in cluster.peers:
                if peer.order(receipt.order_id) is not None:
                    waited.setdefault(peer.index, step * 0.05)
        return waited

    assert trips_s(0) == pytest.approx({0: 0, 1: 0.05, 2: 0.3, 3: 0.3})
    assert trips_s(3) == pytest.approx({3: 0, 2: 0.2, 0: 0.3, 1: 0.3})
    cluster.set_link(gb.Link(latency=(0.01, 0.01)))
    cluster.run_for(0.3)  # no frame overtakes those that are still on the slow link
    assert max(trips_s(0).values()) < 0.15
    cluster.set_link(regions)
    assert trips_s(0)[2] == pytest.approx(0.3)


def test_transcript_refers_to_a_link_function_by_name() -> None:
    cluster = gb.sim.Cluster(GENESIS, peers=3, link=regions)
    trade(cluster, 5, at=[0, 1, 2])
    cluster.set_link(lambda sender, receiver: gb.Link())
    cluster.run_for(1)
    again = {"regions": regions, "link": cluster.link}
    exec(cluster.transcript(), again)
    assert again["cluster"].trace_hash == cluster.trace_hash  # type: ignore[attr-defined]


def test_index_of_a_departed_peer_is_not_reused() -> None:
    cluster = cluster_of(3)
    cluster.leave(1)
    assert cluster.join() == 3
    assert [peer.index for peer in cluster.peers] == [0, 1, 2, 3]
    assert not cluster.peers[1].alive


@pytest.mark.parametrize(
    ("call", "message"),
    [
        (lambda cluster: cluster.run_for(-1), "must not be negative"),
        (lambda cluster: cluster.run_for(float("nan")), "not a number of seconds"),
        (lambda cluster: cluster.run_until_converged(float("inf")), "not a number of seconds"),
        (lambda cluster: cluster.set_clock_offset(0, "5"), "not a number of seconds"),
        (lambda cluster: cluster.on_step(None), "takes the cluster"),
        (lambda cluster: cluster.on_message(None), "takes a message"),
        (lambda cluster: cluster.submit(9, limit()), "no peer 9"),
        (lambda cluster: cluster.partition({0, 7}), "no peer 7"),
        (lambda cluster: cluster.partition({0}, {8}), "no peer 8"),
        (lambda cluster: cluster.partition(0, 1), r"groups of peers: \{0\}"),
        (lambda cluster: cluster.restart(0), "is running"),
        (lambda cluster: cluster.corrupt(0, "THREE"), "THREE"),
        (lambda cluster: gb.sim.Cluster(GENESIS, peers=0), "at least one"),
        (lambda cluster: gb.sim.Cluster(GENESIS, link=0.1), "link=0.1; give a gb.Link"),
        (lambda cluster: cluster.set_link(None), "link=None; give a gb.Link"),
        (
            lambda cluster: cluster.set_link(lambda sender, receiver: 0.1),
            "returned 0.1 for . to .; return",
        ),
        (lambda cluster: gb.sim.Cluster(GENESIS, store_delay=(2.0, 1.0)), "store_delay"),
    ],
)
def test_invalid_argument_raises_usage_error_with_the_reason(call: object, message: str) -> None:
    with pytest.raises(gb.UsageError, match=message):
        call(cluster_of(2))  # type: ignore[operator]


def test_restart_rejects_an_unknown_store_state_and_leaves_the_peer_down() -> None:
    cluster = cluster_of(2)
    cluster.crash(0)
    with pytest.raises(gb.UsageError, match="kept"):
        cluster.restart(0, "burnt")
    with pytest.raises(gb.UsageError, match="is down"):
        cluster.submit(0, limit())


def test_not_converged_lists_the_differences() -> None:
    cluster = cluster_of(3)
    cluster.partition({2})
    cluster.submit(2, limit())
    with pytest.raises(gb.NotConverged) as raised:
        cluster.run_until_converged(2)
    text = str(raised.value)
    assert "partition is in force: [2]" in text
    assert "1 entries" in text and "nothing at [0, 1]" in text
    assert "market ONE" in text
    assert f"author {cluster.peers[2].peer_id.hex()[:8]} (peer 2): " in text


def test_report_lists_every_running_peer() -> None:
    cluster = cluster_of(3)
    trade(cluster, 9, at=[0, 1, 2])
    cluster.crash(1)
    report = cluster.run_until_converged(5)
    assert [peer.index for peer in report.peers] == [0, 2]
    assert {peer.root for peer in report.peers} == {report.root}
    assert {peer.entries for peer in report.peers} == {9}


def test_step_checks_run_after_every_step_and_their_errors_propagate() -> None:
    cluster = gb.sim.Cluster(GENESIS, peers=2)
    seen = []
    cluster.on_step(lambda stepped: seen.append(stepped.now_us))
    cluster.run_for(0.5)
    assert len(seen) == cluster.counters.steps > 10

    def fail(_: gb.sim.Cluster) -> None:
        raise AssertionError("broken")

    cluster.on_step(fail)
    with pytest.raises(AssertionError, match="broken"):
        cluster.run_for(2)


def test_message_hook_receives_every_sent_message() -> None:
    cluster = gb.sim.Cluster(GENESIS, peers=4, seed=2, link=gb.Link(loss=0.2, duplication=0.2))
    sent: list[SentMessage] = []
    cluster.on_message(sent.append)
    before = cluster.counters.messages
    trade(cluster, 20, at=[0, 1, 2, 3])
    cluster.crash(3)
    cluster.partition({0})
    trade(cluster, 10, at=[0, 1, 2])
    counters = cluster.counters
    assert len(sent) == counters.messages - before > 100
    assert sum(message.size_bytes for message in sent) == counters.message_bytes
    assert sum(message.lost for message in sent) > counters.messages_lost > 20, "some were cut off"
    assert sum(len(message.arrives_s) == 2 for message in sent) > 20
    assert all(message.sent_s < at_s for message in sent for at_s in message.arrives_s)
    cut_off = [message for message in sent if {message.sender, message.receiver} == {0, 1}]
    assert all(message.lost for message in cut_off[-5:])
    for sender, peer in enumerate(cluster.peers[:3]):
        kinds = Counter(message.kind for message in sent if message.sender == sender)
        assert kinds == peer.running.statistics.sent_count


def test_malformed_frame_has_an_empty_message_kind() -> None:
    def kind(data: bytes) -> str:
        return SentMessage(0, 1, 0.0, (), data).kind

    assert [kind(encode([number])) for number in (0, 9, 23, 24, 26)] == [
        KINDS[number].__name__ for number in (0, 9, 23, 24, 26)
    ]
    assert {kind(data) for data in (b"", b"x", b"xx", encode([99]), encode([200]))} == {""}


@pytest.mark.parametrize("items", [23, 24, 25, 255, 256, 65_536])
@pytest.mark.parametrize(("number", "kind"), [(0, "News"), (10, "Peers"), (28, "Block")])
def test_message_kind_is_independent_of_the_number_of_fields(
    number: int, kind: str, items: int
) -> None:
    frame = encode([number, *[1] * (items - 1)])
    assert SentMessage(0, 1, 0.0, (), frame).kind == kind


@pytest.mark.long
def test_running_the_transcript_reproduces_the_trace() -> None:
    cluster = gb.sim.Cluster(GENESIS, peers=4, seed=9, link=gb.sim.Link(loss=0.1))
    trade(cluster, 10, at=[0, 1, 2, 3])
    cluster.partition({0, 1}, one_way=True)
    mine = cluster.submit(0, [limit("sell", 120, 5), limit("buy", 80)])
    cluster.submit(0, gb.ReplaceOrder(mine[0].order_id, price=121, quantity=4))
    cluster.submit(0, gb.CancelOrder(mine[1].order_id))
    cluster.submit_nowait(1, gb.MarketOrder("TWO", "sell", quantity=3))
    cluster.run_for(1)
    cluster.partition({0, 1}, {1, 2})
    cluster.run_for(1)
    cluster.heal()
    cluster.equivocate(3, branches=3)
    gb.sim.adversaries.Garbage(cluster, 2).begin()
    cluster.run_for(1)
    cluster.set_clock_offset(1, 2.5)
    cluster.corrupt(0, "ONE")
    cluster.crash(1)
    cluster.join()
    cluster.restart(1, "stale")
    cluster.set_link(gb.sim.Link(latency=(0.001, 0.002)))
    cluster.run_for(3.25)
    again: dict[str, gb.sim.Cluster] = {}
    exec(cluster.transcript(), again)
    assert again["cluster"].trace_hash == cluster.trace_hash
    assert again["cluster"].now_us == cluster.now_us


@pytest.mark.parametrize(
    "name",
    ["Backdater", "Claimer", "FarFuture", "Flooder", "Forger", "HeadLiar", "Withholder"],
)
def test_transcript_includes_adversaries(name: str) -> None:
    cluster = gb.sim.Cluster(GENESIS, peers=3, seed=1)
    cluster.run_for(0.5)
    options = {"authors": [0]} if name == "Withholder" else {"interval_s": 0.2}
    getattr(gb.sim.adversaries, name)(cluster, 2, **options).begin()
    cluster.submit(0, limit())
    cluster.run_for(1.5)
    again: dict[str, gb.sim.Cluster] = {}
    exec(cluster.transcript(), again)
    assert again["cluster"].trace_hash == cluster.trace_hash
    assert not again["cluster"].peers[2].correct


def test_adversary_stops_when_its_peer_crashes() -> None:
    cluster = cluster_of(3)
    adversary = gb.sim.adversaries.Backdater(cluster, 2)
    adversary.begin()
    cluster.run_for(0.5)
    cluster.crash(2)
    cluster.run_for(0.5)
    acts = adversary.acts
    cluster.restart(2)
    cluster.run_for(1)
    assert adversary.done and adversary.acts == acts > 10
    assert not cluster.peers[2].correct


@pytest.mark.long
def test_large_cluster_converges_without_a_full_mesh() -> None:
    cluster = gb.sim.Cluster(GENESIS, peers=40, seed=3)
    cluster.run_for(2)
    for index in range(40):
        cluster.submit(index, limit())
    cluster.run_until_converged(20)
    assert {peer.entry_count for peer in cluster.peers} == {40}


def test_transcript_includes_market_listings() -> None:
    cluster = gb.sim.Cluster(GENESIS, peers=2, witnesses=1)
    cluster.run_for(0.5)
    cluster.approve(0, gb.ListMarket(gb.Market("ONE", "0.5")))
    cluster.run_for(1)
    cluster.submit(1, gb.LimitOrder("ONE", "buy", price="2.5", quantity=1))
    again: dict[str, gb.sim.Cluster] = {}
    exec(cluster.transcript(), again)
    assert again["cluster"].trace_hash == cluster.trace_hash


@pytest.mark.parametrize("lead_s", [1, 30, 3600])
def test_fast_clock_that_is_set_right_is_no_longer_corrected(lead_s):
    """Found by ``schedules --seed=810278087788 --size=10``."""
    cluster = cluster_of(3)
    cluster.set_clock_offset(0, lead_s)
    cluster.run_for(10)
    peer = cluster.peers[0]
    assert peer.running.clock.correction_us < -900_000
    cluster.set_clock_offset(0, 0)
    cluster.submit(0, limit())
    cluster.run_for(0.001)
    assert abs(peer.running.clock.correction_us) < 100_000


@pytest.mark.parametrize("interim_s", [0, 60])
def test_opposite_settings_of_a_clock_cancel(interim_s):
    cluster = cluster_of(3)
    cluster.set_clock_offset(0, 30)
    cluster.run_for(10)
    cluster.set_clock_offset(0, interim_s)
    cluster.set_clock_offset(0, 30)
    cluster.submit(0, limit())
    cluster.run_for(0.001)
    assert cluster.peers[0].running.clock.correction_us == pytest.approx(-30e6, abs=100_000)
