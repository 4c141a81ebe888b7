"""``Cluster(gossiper=..., repair=...)``: a user's protocol runs on the real logs and links."""

from dataclasses import dataclass
from functools import partial
from typing import Any

import pytest
from support.scenario import GENESIS, limit

import gossipbook as gb
from gossipbook.sim import EntryRef, Gossiper

LINK = gb.Link(latency=(0.01, 0.01))
LINE = [(0, 1), (1, 2)]
TRIANGLE = [(0, 1), (1, 2), (0, 2)]
FIRST, SECOND = EntryRef(0, 0), EntryRef(0, 1)


class Quiet(Gossiper):
    """Records its callbacks, and sends nothing."""

    def on_start(self) -> None:
        self.calls: list[tuple[Any, ...]] = []
        self.changes: list[tuple[Any, ...]] = []

    def on_entry(self, entry: EntryRef, sender: int | None, hops: int) -> None:
        self.calls.append(("entry", entry, sender, hops))

    def on_duplicate(self, entry: EntryRef, sender: int, hops: int) -> None:
        self.calls.append(("duplicate", entry, sender, hops))

    def on_message(self, sender: int, kind: str, value: Any) -> None:
        self.calls.append((kind, value, sender, self.now))

    def on_link_up(self, peer: int) -> None:
        self.changes.append(("up", peer, peer in self.links))

    def on_link_down(self, peer: int) -> None:
        self.changes.append(("down", peer, peer in self.links))


class Flood(Quiet):
    def on_entry(self, entry: EntryRef, sender: int | None, hops: int) -> None:
        super().on_entry(entry, sender, hops)
        self.push(set(self.links) - {sender}, entry)


def linked(gossiper: Any = Quiet, **options: Any) -> gb.sim.Cluster:
    usual = {"topology": LINE, "link": LINK, "repair": False, "track_arrivals": True}
    cluster = gb.sim.Cluster(GENESIS, gossiper=gossiper, **usual | options)
    cluster.run_for(1)
    return cluster


def calls(cluster: gb.sim.Cluster) -> list[list[tuple[Any, ...]]]:
    return [cluster.gossiper_of(peer.index).calls for peer in cluster.peers]


# -------------------------------------------------------------------- entries


@pytest.mark.parametrize("verify_s", [0, 0.05])
def test_flood_reports_each_push_with_its_sender_and_hops(verify_s: float) -> None:
    cluster = linked(Flood, topology=TRIANGLE, verify_delay=(verify_s, verify_s))
    cluster.submit(0, limit())
    cluster.run_for(1)
    assert calls(cluster) == [
        [("entry", FIRST, None, 0)],
        [("entry", FIRST, 0, 1), ("duplicate", FIRST, 2, 2)],
        [("entry", FIRST, 0, 1), ("duplicate", FIRST, 1, 2)],
    ]
    assert len({peer.root for peer in cluster.peers}) == 1


def test_copy_that_arrives_during_verification_is_a_duplicate_after_it() -> None:
    cluster = linked(verify_delay=(0.05, 0.05))
    cluster.submit(0, limit())
    cluster.gossiper_of(0).push([1, 1], FIRST)
    cluster.run_for(0.04)
    assert calls(cluster)[1] == []
    cluster.run_for(0.04)
    assert calls(cluster)[1] == [("entry", FIRST, 0, 1), ("duplicate", FIRST, 0, 1)]


def test_nothing_but_the_gossiper_delivers_without_repair() -> None:
    cluster = linked()
    receipt = cluster.submit(0, limit())
    cluster.crash(1)
    cluster.restart(1)  # new links compare their frontiers
    with pytest.raises(gb.NotConverged, match="repair is off"):
        cluster.run_until_converged(4)
    assert len(cluster.arrivals(receipt)) == 1
    kinds = []
    cluster.on_message(lambda message: kinds.append(message.kind))
    cluster.run_for(3)
    assert "Compare" not in kinds


def test_repair_is_invisible_to_the_gossiper() -> None:
    cluster = linked(repair=True)
    cluster.submit(0, limit())
    cluster.run_until_converged(10)
    assert calls(cluster)[1:] == [[], []] and not cluster.gossiper_of(1).entries
    cluster.gossiper_of(0).push(1, FIRST)
    cluster.run_for(0.1)
    assert calls(cluster)[1] == [("entry", FIRST, 0, 1)]


def test_further_log_has_its_own_author_and_a_longer_name() -> None:
    cluster, sent = linked(), []
    for stop in cluster.leave, cluster.crash:
        cluster.submit(0, limit())
        stop(0)
        cluster.restart(0)
        cluster.run_for(3)
    cluster.submit(0, limit())
    gossiper, third = cluster.gossiper_of(0), EntryRef(-4, 0)
    assert [*gossiper.entries] == [FIRST, SECOND, third]
    cluster.on_message(sent.append)
    for name in FIRST, third:
        gossiper.send(1, "have", name)
    assert [message.size_bytes for message in sent] == [4 + 35, 4 + 41]


def test_own_log_is_recovered_without_repair_and_is_no_new_entry() -> None:
    cluster = linked(Flood)
    cluster.submit(0, limit())
    cluster.run_for(0.1)
    cluster.crash(0)
    cluster.restart(0, store="lost")
    cluster.run_for(3)
    assert cluster.peers[0].entry_count == 1
    cluster.submit(0, limit())
    assert calls(cluster)[0] == [("entry", EntryRef(-4, 0), None, 0)], "it begins a further log"
    cluster.run_until_converged(1)


def test_gap_that_hides_an_entry_is_reported_and_its_copies_count() -> None:
    cluster = linked()
    first, second = cluster.submit(0, limit()), cluster.submit(0, limit())
    for _ in range(3):
        cluster.gossiper_of(0).push(1, SECOND)
        cluster.run_for(0.1)
    assert [call[0] for call in calls(cluster)[1]] == ["entry", "duplicate", "duplicate"]
    statistics = cluster.peers[1].running.statistics
    assert (statistics.novel_entries, statistics.duplicate_entries) == (1, 2)
    assert len(cluster.arrivals(first)) == 1  # which is missing, and not hidden
    with pytest.warns(UserWarning, match=r"a gap in a log hides .* the peers \[1\]") as caught:
        assert len(cluster.arrivals(second)) == 1
    assert caught[0].filename == __file__
    with pytest.raises(gb.NotConverged, match="1 delivered entries wait"):
        cluster.run_until_converged(0)


def test_gap_that_has_been_filled_is_not_reported() -> None:
    cluster = linked()
    _, second = cluster.submit(0, limit()), cluster.submit(0, limit())
    for entry in SECOND, FIRST:
        cluster.gossiper_of(0).push(1, entry)
        cluster.run_for(0.1)
    assert len(cluster.arrivals(second)) == 2


@pytest.mark.long
def test_forged_entries_and_forks_do_not_get_a_flooding_peer_banned() -> None:
    cluster = linked(Flood, peers=5, topology=None, repair=True)
    cluster.submit(0, limit())
    cluster.run_for(0.5)
    gb.sim.adversaries.Forger(cluster, 3).begin()
    cluster.equivocate(4)
    cluster.run_for(2)
    cluster.run_until_converged(30)
    assert all({0, 1, 2} - {index} <= {*cluster.gossiper_of(index).links} for index in range(3))
    assert [call[1] for call in calls(cluster)[1] if call[0] == "entry"].count(FIRST) == 1


@pytest.mark.long
def test_witnesses_finalize_under_a_gossiper_and_tunnels_carry_its_messages() -> None:
    cluster = linked(Flood, witnesses=3, dialable=[0], topology=None, repair=True)
    cluster.run_for(4)
    cluster.gossiper_of(1).send(2, "hello")
    cluster.peers[1].place(limit(), deadline=10)
    assert ("hello", None, 1, pytest.approx(5.02)) in calls(cluster)[2]


# -------------------------------------------------------------------- control messages


@pytest.mark.parametrize(
    ("value", "arrives", "size_bytes"),
    [
        (None, None, 4),
        (FIRST, FIRST, 39),
        ([FIRST, [1.5, "ab"]], (FIRST, (1.5, "ab")), 3 + 1 + 36 + 1 + 9 + 3),
        (bytearray(100), bytes(100), 3 + 2 + 100),
    ],
)
def test_message_takes_the_link_and_counts_as_traffic(
    value: Any, arrives: Any, size_bytes: int
) -> None:
    cluster = linked()
    sent: list[gb.sim.SentMessage] = []
    cluster.on_message(sent.append)
    before = cluster.report().bytes
    cluster.gossiper_of(0).send(1, "have", value)
    assert [(message.kind, message.size_bytes) for message in sent] == [
        ("Control have", size_bytes)
    ]
    assert cluster.report().bytes - before == size_bytes
    cluster.run_for(0.1)
    assert calls(cluster)[1] == [("have", arrives, 0, 1.01)]
    assert type(calls(cluster)[1][0][1]) is type(arrives)
    assert cluster.peers[0].running.statistics.sent_bytes["Control have"] == size_bytes
    assert cluster.peers[1].running.statistics.received_bytes["Control have"] == size_bytes


@pytest.mark.long
def test_messages_suffer_loss_partitions_and_bandwidth() -> None:
    cluster = linked()
    cluster.partition({0})
    cluster.gossiper_of(0).send(1, "cut")
    cluster.heal()
    cluster.set_link(gb.Link(latency=(0.01, 0.01), bandwidth=10_000))
    cluster.gossiper_of(0).send(1, "large", bytes(994))
    cluster.run_for(0.2)
    assert [(call[0], call[3]) for call in calls(cluster)[1]] == [("large", pytest.approx(1.11))]
    cluster.set_link(gb.Link(latency=(0.01, 0.01), loss=0.5))
    for _ in range(400):
        cluster.gossiper_of(1).send(2, "lossy")
    cluster.run_for(0.1)
    assert len(calls(cluster)[2]) == pytest.approx(200, abs=4 * 10)  # four standard deviations


def test_messages_are_signs_of_life_like_other_frames() -> None:
    cluster = linked()
    cluster.gossiper_of(0).send(1, "hello")
    cluster.run_for(0.01)
    link = cluster.peers[1].running.link_to(cluster.peers[0].peer_id)
    assert link is not None and link.heard_us == 1_010_000


def test_kinds_cannot_carry_data_for_free() -> None:
    gossiper = linked().gossiper_of(0)
    with pytest.raises(gb.UsageError, match="'have 24' would exceed 24 kinds"):
        for number in range(25):
            gossiper.send(1, f"have {number}")


def test_subclass_of_a_plain_value_arrives_without_its_attributes() -> None:
    values = [type("Own", (kind,), {})() for kind in (int, float, str, bytes, tuple)]
    cluster = linked()
    cluster.gossiper_of(0).send(1, "values", values)
    cluster.run_for(0.1)
    assert [*map(type, calls(cluster)[1][0][1])] == [int, float, str, bytes, tuple]


# -------------------------------------------------------------------- batches


def with_entries(count: int, **options: Any) -> tuple[gb.sim.Cluster, list[gb.sim.SentMessage]]:
    """Return a line whose peer 0 has written this many entries, and a list of the later pushes."""
    cluster, pushes = linked(**options), []
    for _ in range(count):
        cluster.submit(0, limit())
    cluster.on_message(lambda message: message.kind == "News" and pushes.append(message))
    return cluster, pushes


@pytest.mark.parametrize("verify_s", [0, 0.05])
@pytest.mark.parametrize("several", [list, set, tuple, iter, dict.fromkeys])
def test_several_entries_travel_in_one_frame_with_a_callback_each(several, verify_s) -> None:
    cluster, pushes = with_entries(4, verify_delay=(verify_s, verify_s))
    cluster.gossiper_of(0).push(1, FIRST)
    cluster.gossiper_of(0).push(1, several([EntryRef(0, 3), SECOND, FIRST, SECOND]))
    cluster.run_for(1)
    assert len(pushes) == 2
    assert sorted(calls(cluster)[1]) == [
        ("duplicate", FIRST, 0, 1),
        *[("entry", EntryRef(0, seq), 0, 1) for seq in (0, 1, 3)],
    ]
    assert [peer.entries for peer in cluster.report().peers] == [4, 2, 0]


def test_batch_of_two_authors_is_forwarded_and_consecutive_entries_share_bytes() -> None:
    cluster, pushes = with_entries(2)
    for entries in FIRST, SECOND, [FIRST, SECOND]:
        cluster.gossiper_of(0).push(1, entries)
    cluster.submit(1, limit())
    cluster.run_for(0.1)
    middle = cluster.gossiper_of(1)
    middle.push(2, middle.entries)
    cluster.run_for(0.1)
    first, second, both, _ = (push.size_bytes for push in pushes)
    assert both < first + second - 64  # the author and the previous entry's id stand once
    assert calls(cluster)[2] == [
        ("entry", FIRST, 1, 2),
        ("entry", SECOND, 1, 2),
        ("entry", EntryRef(1, 0), 1, 1),
    ]


def test_empty_batch_sends_nothing_and_a_bad_one_sends_no_part() -> None:
    cluster, pushes = with_entries(40, config=gb.GossipConfig(max_frame_bytes=2_000))
    gossiper = cluster.gossiper_of(0)
    gossiper.push(1, [])
    gossiper.push(1, ())
    with pytest.raises(gb.UsageError, match=r"cannot push EntryRef.author=0, seq=40"):
        gossiper.push(1, [FIRST, EntryRef(0, 40)])
    with pytest.raises(gb.UsageError, match=r"these 40 entries .* at most 2,000; push them in"):
        gossiper.push(1, gossiper.entries)
    assert not pushes


# -------------------------------------------------------------------- timers, links and lives


def test_crash_ends_the_object_and_its_timers() -> None:
    cluster = linked(Flood)
    cluster.submit(1, limit())
    old = cluster.gossiper_of(1)
    for seconds in 0.1, 0.3:
        old.after(seconds, old.calls.append, ("timer", seconds))
    cluster.run_for(0.2)
    cluster.crash(1)
    assert cluster.gossiper_of(1) is old
    cluster.restart(1)
    new = cluster.gossiper_of(1)
    assert (new.calls, new.links, set(new.entries)) == ([], [], {EntryRef(1, 0)})
    cluster.run_for(1)
    assert old.calls[1:] == [("timer", 0.1)]
    for late in partial(old.push, 0, FIRST), partial(old.send, 0, "x"), partial(old.after, 1, id):
        with pytest.raises(gb.UsageError, match="ended when peer 1 stopped"):
            late()


def test_timer_waits_for_a_sleeping_peer() -> None:
    cluster = linked()
    gossiper = cluster.gossiper_of(0)
    gossiper.after(0.1, lambda: gossiper.calls.append(gossiper.now))
    cluster.sleep(0)
    cluster.run_for(0.5)
    with pytest.raises(gb.UsageError, match="asleep"):
        gossiper.send(1, "x")
    cluster.wake(0)
    cluster.run_for(0.1)
    assert gossiper.calls == [1.5]


class Ticking(Quiet):
    def tick(self, period_s: float, count: int) -> None:
        self.calls.append(count)
        if count > 1:
            self.after(period_s, self.tick, period_s, count - 1)


@pytest.mark.parametrize("period_s", [0, 1e-9])
def test_timer_that_renews_itself_without_delay_is_named_once(period_s: float) -> None:
    cluster = linked(Ticking)
    with pytest.warns(UserWarning, match="Ticking.tick of peer 0 has renewed itself") as caught:
        for index in 0, 1:
            cluster.gossiper_of(index).tick(period_s, 1_010)
        cluster.run_for(0.01)
    assert [warning.filename for warning in caught] == [__file__]
    assert [len(ticks) for ticks in calls(cluster)] == [1_010, 1_010, 0]


@pytest.mark.filterwarnings("error")
def test_short_chains_and_periodic_timers_get_no_warning() -> None:
    cluster = linked(Ticking)
    for period_s, count in (0, 600), (0, 600), (1e-5, 1_010):
        cluster.gossiper_of(0).tick(period_s, count)
        cluster.run_for(0.02)
    assert len(calls(cluster)[0]) == 2_210


def test_links_follow_the_peer_and_a_closed_one_drops_frames() -> None:
    cluster = linked()
    cluster.leave(2)
    cluster.run_for(0.1)
    gossiper = cluster.gossiper_of(1)
    assert sorted(gossiper.changes) == [("down", 2, False), ("up", 0, True), ("up", 2, True)]
    before = cluster.report().messages
    gossiper.send(2, "late")
    assert (gossiper.links, cluster.report().messages) == ([0], before)


@pytest.mark.parametrize("down_s", [0, 0.5, 2])
@pytest.mark.parametrize("restarted", [0, 2])
def test_quick_restart_of_a_neighbour_gives_down_and_up(restarted: int, down_s: float) -> None:
    cluster = linked()
    cluster.crash(restarted)
    cluster.run_for(down_s)
    cluster.restart(restarted)
    cluster.run_for(2)
    assert cluster.gossiper_of(1).changes[2:] == [
        ("down", restarted, False),
        ("up", restarted, True),
    ]


def test_run_depends_only_on_the_seed_and_the_transcript_repeats_it() -> None:
    class Random(Quiet):
        def on_entry(self, entry: EntryRef, sender: int | None, hops: int) -> None:
            self.after(self.random.random(), self.push, self.links, entry)

    cluster = linked(Random)
    cluster.submit(0, limit())
    cluster.run_for(2)
    variables: dict[str, Any] = {"Random": Random}
    exec(cluster.transcript(), variables)
    assert variables["cluster"].trace_hash == cluster.trace_hash
    assert len({cluster.gossiper_of(index).random.random() for index in range(3)}) == 3


# -------------------------------------------------------------------- mistakes


@pytest.mark.parametrize(
    ("mistake", "message"),
    [
        (lambda self: self.push(1, SECOND), "cannot push EntryRef.author=0, seq=1"),
        (lambda self: self.push(FIRST, 1), r"write push\(to, entry\)"),
        (lambda self: self.push(2, FIRST), r"cannot send to 2; .* the links, \[1\]"),
        (lambda self: self.send(None, "x"), "cannot send to None"),
        (lambda self: self.send(True, "x"), "cannot send to True"),
        (lambda self: self.send(1, FIRST), "is no kind of message"),
        (lambda self: self.send(1, "x", [self]), "cannot send a Mistaken"),
        (lambda self: self.send(1, "x", {1}), "cannot send a set"),
        (lambda self: self.send(1, "x", EntryRef(0, [])), "must be integers"),
        (
            lambda self: self.send(1, "x", bytes(gb.GossipConfig().max_frame_bytes)),
            "send it in parts",
        ),
        (lambda self: self.after(-1, print), "give seconds from 0"),
        (lambda self: self.after(1, None), "without calling it"),
        (lambda self: {}[5], r"KeyError: 5 \(test_gossipers.py, line \d+\)"),
        (lambda self: (yield), "would never run"),
    ],
)
def test_mistake_names_the_peer_and_the_callback(mistake: Any, message: str) -> None:
    class Mistaken(Gossiper):
        def on_entry(self, entry: EntryRef, sender: int | None, hops: int) -> Any:
            return mistake(self)

    with pytest.raises(
        gb.UsageError, match=f"Mistaken.on_entry of peer 0, at 1.000 s: .*{message}"
    ):
        linked(Mistaken).submit(0, limit())


def test_gossiper_can_neither_read_nor_drive_another_through_the_cluster() -> None:
    cluster = linked()
    first, second = cluster.gossiper_of(0), cluster.gossiper_of(1)
    first.after(0.1, cluster.gossiper_of, 1)
    first.after(0.2, second.send, 2, "x")
    for message in "gossiper_of is for measures", "cannot act for peer 1":
        with pytest.raises(gb.UsageError, match=message):
            cluster.run_for(1)


def test_message_without_a_handler_is_refused() -> None:
    cluster = linked(Gossiper)
    cluster.gossiper_of(0).send(1, "x")
    with pytest.raises(gb.UsageError, match=r"of peer 1.*'x' has arrived; define on_message"):
        cluster.run_for(1)


class Early(Gossiper):
    def __init__(self) -> None:
        self.after(1, print)


class Misspelt(Gossiper):
    def on_duplicates(self, *_: object) -> None: ...


class Asynchronous(Gossiper):
    async def on_start(self) -> None: ...


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"gossiper": Early}, "Early of peer 0.*no peer yet; use its peer in on_start"),
        ({"gossiper": Misspelt}, "on_duplicates is no callback; did you mean on_duplicate"),
        ({"gossiper": Asynchronous}, "without async"),
        ({"gossiper": Quiet()}, "each peer needs its own object"),
        ({"gossiper": partial(lambda same: same, Quiet())}, "returned a used Quiet"),
        ({"gossiper": dict}, "derive its class from"),
        ({"gossiper": Quiet, "push_targets": lambda *_: []}, "give one of them"),
        ({"repair": False, "witnesses": 1}, "witnesses must fetch"),
        ({"repair": "false"}, "give True or False"),
    ],
)
def test_invalid_cluster_is_refused(options: dict[str, Any], message: str) -> None:
    with pytest.raises(gb.UsageError, match=message):
        gb.sim.Cluster(GENESIS, **options)


def test_peer_stays_down_if_its_gossiper_cannot_start() -> None:
    kinds = iter([Quiet, Quiet, Quiet, Early, Quiet])
    cluster = linked(lambda: next(kinds)())
    cluster.crash(0)
    with pytest.raises(gb.UsageError, match="no peer yet"):
        cluster.restart(0)
    cluster.restart(0)
    cluster.run_for(3)
    assert cluster.gossiper_of(0).links == [1]


def test_frozen_dataclass_with_slots_can_be_a_gossiper() -> None:
    @dataclass(frozen=True, slots=True)
    class Frozen(Gossiper):
        ttl: int = 1

        def on_start(self) -> None: ...

    assert linked(Frozen).gossiper_of(1).links == [0, 2]


def test_gossiper_of_needs_gossipers() -> None:
    with pytest.raises(gb.UsageError, match=r'has no gossipers.*in a study.*"default"'):
        gb.sim.Cluster(GENESIS).gossiper_of(0)
