"""The diagram of a simulated run agrees with its peers, and shows its faults."""

import pickle
import random
from contextlib import suppress
from math import inf

import pytest
from hypothesis import given
from support.repetition import example_counts

import gossipbook as gb
from gossipbook.experiments import diagram
from gossipbook.experiments.arrows import chart_of
from gossipbook.experiments.space_time_run import run_of
from gossipbook.sim import EntryRef, sent_message
from gossipbook.sim.strategies import ScheduleRun, fault_schedules, make_genesis, run_schedule
from gossipbook.testing import Begin, Crash, RunFor, Schedule, Submit

pytestmark = pytest.mark.long

GENESIS = make_genesis()
ORDER = gb.LimitOrder("MARKET-0", "buy", price=97, quantity=1)


class Direct(gb.sim.Gossiper):
    def on_entry(self, entry, sender, hops):
        if sender is None:
            self.push(self.links, entry)

    def on_message(self, sender, kind, value):
        pass


class Ticking(Direct):
    def on_start(self):
        self.send(self.links, "tick")
        self.after(0.1, self.on_start)


def pushing(gossiper=Direct, *, tcp=False):
    """Return three peers and their messages. Peer 0 has just pushed an entry, due at 2.01 s."""
    link = gb.Link(latency=(0.01, 0.01), tcp=tcp)
    cluster = gb.sim.Cluster(GENESIS, link=link, gossiper=gossiper, repair=False)
    sent = []
    cluster.on_message(sent.append)
    cluster.run_for(2)
    cluster.submit(0, ORDER)
    return cluster, sent


def chart(sent, entry=None):
    return chart_of(sent, entry=entry, upkeep=False)


def texts(sent):
    pytest.importorskip("matplotlib")
    figure = diagram(sent)
    return {text.get_text() for text in [*figure.legends[0].get_texts(), *figure.axes[0].texts]}


@pytest.mark.parametrize(
    ("store", "after_s", "label", "count"),
    [
        ("kept", 1, "restarts", "(3 of 3)"),
        ("kept", 0.02, "restarts, entry was not written", "and still has it (2 of 3)"),
        ("lost", 1, "restarts, store lost", "and still has it (2 of 3)"),
        ("stale", 1, "restarts, store stale", "and still has it (2 of 3)"),
    ],
)
def test_restarted_peer_has_what_its_store_held(store, after_s, label, count):
    cluster, sent = pushing()
    cluster.run_for(after_s)
    cluster.crash(1)
    cluster.run_for(1)
    cluster.restart(1, store)
    cluster.run_for(1)
    assert {"crashed", label, f"got the entry {count}"} <= texts(sent)
    assert (chart(sent).counts, chart(sent).start_s) == ({"push": 2}, 2)


def test_entry_that_a_peer_has_lost_is_marked_among_several_and_is_no_duplicate_again():
    cluster, sent = pushing()
    cluster.submit(0, ORDER)
    cluster.run_for(1)
    cluster.crash(1)
    cluster.restart(1, "stale")
    assert "got EntryRef(author=0, seq=1) and still has it (2 of 3)" in texts(sent)
    cluster.run_for(1)
    for seq in 0, 1:
        cluster.gossiper_of(0).push(1, EntryRef(0, seq))
    cluster.run_for(1)
    assert [arrow.is_duplicate for arrow in chart(sent).arrows[-2:]] == [True, False]
    assert chart(sent, EntryRef(0, 1)).holdings[1] == [(2.01, 3), (4.01, inf)]


def test_part_of_the_messages_also_gives_the_count_at_the_end_of_the_run():
    cluster, sent = pushing()
    cluster.run_for(1)
    cluster.crash(1)
    pushes = [message for message in sent if message.entries]
    assert texts(pushes) == {"push (2)", "got the entry (3 of 3; 2 when the run ends)"}
    assert texts(pickle.loads(pickle.dumps(pushes))) == {"push (2)", "got the entry (3 of 3)"}


def test_loss_on_a_link_from_before_a_restart_is_explained():
    cluster, sent = pushing()
    cluster.run_for(1)
    cluster.crash(1)
    cluster.restart(1)
    cluster.submit(0, ORDER)
    assert {"crashes and restarts", "lost (1) on links that died with their peer"} <= texts(sent)


def test_message_in_flight_is_lost_in_a_crash_and_delayed_by_a_sleep():
    cluster, sent = pushing()
    cluster.crash(1)
    cluster.sleep(2)
    cluster.run_for(0.5)
    cluster.wake(2)
    cluster.run_for(0.5)
    assert [arrow.arrives_s for arrow in chart(sent).arrows] == [None, 2.5]
    outages = [(it.peer, it.cause.value, it.start_s, it.end_s) for it in chart(sent).outages]
    assert outages == [(1, "crashed", 2, inf), (2, "asleep", 2, 2.5)]


@pytest.mark.parametrize(("tcp", "count"), [(False, 1), (True, 3)])
def test_partitions_name_their_groups_and_only_tcp_delivers_after_them(tcp, count):
    cluster, sent = pushing(tcp=tcp)
    cluster.partition({0}, {2})
    cluster.run_for(0.25)
    cluster.partition({0, 1}, one_way=True)
    cluster.run_for(0.25)
    cluster.heal()
    cluster.run_for(2)
    assert [(split.start_s, split.end_s) for split in chart(sent).splits] == [
        (2, 2.25),
        (2.25, 2.5),
    ]
    assert sum(arrow.arrives_s is not None for arrow in chart(sent).arrows) == count - 1
    assert texts(sent) >= {
        "partition 1: 0 | 2 | 1",
        "partition 2: 0-1 can hear the rest, but not reach it",
        f"got the entry ({count} of 3)",
    }


def test_periodic_messages_are_drawn_only_while_something_happens():
    cluster, sent = pushing(Ticking)
    cluster.run_for(20)
    drawn = chart(sent)
    assert (drawn.start_s, drawn.end_s, drawn.omitted) == (2, 3.51, ("earlier", "later"))
    cluster.crash(1)
    assert "repeated" in chart(sent).omitted and chart(sent).end_s > 22


def test_handshakes_are_drawn_if_there_is_nothing_else():
    _, sent = pushing()
    assert chart([message for message in sent if message.sent_s < 1]).counts == {"YourHead": 6}


def test_too_many_messages_are_refused_without_decoding_them_all(monkeypatch):
    _, sent = pushing()
    decoded, read = [], sent_message.read_content
    monkeypatch.setattr(
        sent_message, "read_content", lambda *given: decoded.append(given) or read(*given)
    )
    with pytest.raises(gb.UsageError, match="too many"):
        chart([message for message in sent if message.entries] * 10_000)
    assert len(decoded) < 2_000


def test_failing_schedule_is_drawn_even_if_the_protocol_has_sent_nothing():
    schedule = Schedule(peers=2, steps=(Submit(0, (ORDER,)),))
    sent = gb.sim.messages_of(schedule, GENESIS, gossiper=Direct, repair=False)
    assert texts(sent) == {"got the entry (1 of 2)", "lacks it (1)", "not linked yet"}


def test_messages_of_a_schedule_repeat_its_run_with_the_global_generator():
    class Drawing(Direct):
        def on_start(self):
            self.number = random.random(), self.random.random()

        def on_entry(self, entry, sender, hops):
            self.send(self.links, "number", self.number)

    schedule = Schedule(peers=3, steps=(RunFor(2000), Begin(Crash(1)), Submit(0, (ORDER,))), seed=7)
    cluster = run_schedule(schedule, GENESIS, gossiper=Drawing)
    random.random()
    sent = gb.sim.messages_of(schedule, GENESIS, gossiper=Drawing)
    assert sum(message.size_bytes for message in sent) == cluster.counters.message_bytes
    assert {message.value for message in sent} == {None, cluster.gossiper_of(0).number}


@pytest.mark.parametrize("options", [{}, {"gossiper": Direct, "repair": False}])
@example_counts(in_ci=2, in_soaks=4)
@given(schedule=fault_schedules(GENESIS, min_orders=8, min_faults=2))
def test_recorded_holdings_equal_the_logs_after_generated_faults(options, schedule):
    played, sent = ScheduleRun(schedule, GENESIS, **options), []
    played.cluster.on_message(sent.append)
    played.play_steps()
    with suppress(gb.NotConverged):
        played.calm(deadline=3)
    run = run_of(sent)
    for peer in played.cluster.correct_peers:
        for author in played.cluster.correct_peers:
            log = peer.replica.logs.get(author.peer_id)
            length = 0 if log is None else log.length
            entries = [EntryRef(author.index, seq) for seq in range(length + 1)]
            assert [run.has(peer.index, it, inf) for it in entries] == [True] * length + [False]
