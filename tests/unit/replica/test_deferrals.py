"""While a replay is deferred, the books are those of a prefix of each log, and of all our own."""

from collections import Counter

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st
from reference.authors import GENESIS, START_MS, TestAuthor, at, buy, fresh, sell
from support.repetition import example_counts
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.log.clock import hlc_at
from gossipbook.log.seal import Seal, SealedLog
from gossipbook.replica import deferrals
from gossipbook.replica.deferrals import ReplayBudget
from gossipbook.replica.divergence.book_recheck import BookRecheck
from gossipbook.replica.market import NEVER, MarketReplica, ReplicaSettings
from gossipbook.storage.restoring import new_replica

LATER_MS = START_MS + 60_000
ORDERS = st.sampled_from([buy(5), buy(6, 2), sell(5, 3), sell(6)])


def downloading(genesis=GENESIS):
    replica = new_replica(genesis, ReplicaSettings(free_undo=2))
    replica.watched = True
    replica.deferrals.writer = TestAuthor(0).author
    replica.deferrals.await_download(NEVER)
    return replica


def add(replica, *entries, at_once=False):
    replica.add(entries, local_ms=LATER_MS)
    return replica.apply_pending(now_us=0, local_ms=LATER_MS, at_once=at_once)


def replayed(entries):
    replica = new_replica(GENESIS)
    add(replica, *map(fresh, entries))
    return replica


def with_deferred_entry(genesis=GENESIS):
    replica, author = downloading(genesis), TestAuthor(1, genesis)
    add(replica, author.write(*[buy(5)] * 5, hlc=at(100)))
    late = TestAuthor(2, genesis).write(sell(4), hlc=at(50))
    assert add(replica, late) == []
    return replica, late


@pytest.mark.long
@example_counts(in_ci=25, in_soaks=100)
@given(st.lists(st.tuples(st.integers(0, 3), st.integers(0, 3_000), ORDERS), min_size=8))
def test_books_and_updates_equal_a_replay_of_prefixes(writes):
    replica, authors, events = downloading(), [TestAuthor(n) for n in range(4)], set()
    for number, time_ms, order in writes:
        for update in add(replica, authors[number].write(order, hlc=at(time_ms))):
            events = events - set(update.undone) | set(update.events)
        lengths = Counter(entry.author for entry in replica.market("AAA").order)
        assert lengths[authors[0].author] == len(authors[0].entries)
        prefixes = [author.entries[: lengths[author.author]] for author in authors]
        model = replayed(entry for prefix in prefixes for entry in prefix)
        assert replica.book_root() == model.book_root()
        assert events == set(model.history("AAA").as_update().events)
    add(replica, at_once=True)
    assert replica.book_root() == replayed(replica.merged_entries()).book_root()


def test_seal_ends_the_wait_for_a_download():
    genesis = GENESIS.changed(witnesses=[TestAuthor(1).author])
    replica, late = with_deferred_entry(genesis)
    heads = [SealedLog(late.author, 1, late.id)]
    replica.seal(Seal.make(genesis.network_id, 1, replica.sealed.id, START_MS + 200, heads, []))
    add(replica)
    assert replica.market("AAA").final_count == 1


def test_next_download_does_not_resume_a_wait():
    replica, _ = with_deferred_entry()
    replica.deferrals.end_download()
    replica.deferrals.await_download(NEVER)
    assert add(replica) and not replica.has_pending_work


def test_orders_expire_during_the_wait():
    replica, _ = with_deferred_entry()
    add(replica, TestAuthor(0).write(buy(3)._replace(expires_ms=START_MS + 900), hlc=at(200)))
    (update,) = replica.expire_orders(local_ms=START_MS + 900)
    assert [event.reason for event in update.events] == ["expired"]


def test_repair_puts_deferred_entries_in_their_places():
    replica, _ = with_deferred_entry()
    market = replica.market("AAA")
    recheck = BookRecheck(market, list(market.order), market.engine.digest())
    assert recheck.step(100)
    replica.heal(recheck)
    assert replica.book_root() == replayed(replica.merged_entries()).book_root()


def test_final_read_changes_no_outcome_while_a_seal_awaits_its_replay():
    genesis = GENESIS.changed(witnesses=[TestAuthor(1).author])
    replica = new_replica(genesis)
    entry = TestAuthor(1, genesis).write(buy(5)._replace(expires_ms=START_MS + 900))
    add(replica, entry)
    root, heads = replica.book_root(), [SealedLog(entry.author, 1, entry.id)]
    replica.seal(Seal.make(genesis.network_id, 1, replica.sealed.id, LATER_MS, heads, []))
    replica.history("AAA").final_book()
    assert replica.book_root() == root
    assert add(replica) == [] and replica.book_root() != root


def test_quick_download_is_matched_once_although_it_began_with_a_short_rollback():
    """The five steps to roll back earn 5 ms, and each waiting entry another."""
    (replica, _), author = with_deferred_entry(), TestAuthor(3)
    for now_us in range(1_000, 50_000, 1_000):
        replica.add([author.write(buy(1), hlc=at(60))], local_ms=LATER_MS)
        assert not replica.apply_pending(now_us=now_us, local_ms=LATER_MS)
    assert not replica.apply_pending(now_us=54_999, local_ms=LATER_MS)
    assert replica.apply_pending(now_us=55_000, local_ms=LATER_MS)


@pytest.mark.parametrize(("entry_count", "wait_us"), [(1, 2_000), (3, 3_000), (30, 7_000)])
def test_only_a_fast_download_outlasts_the_longest_wait(entry_count, wait_us, monkeypatch):
    """Each entry earns a millisecond, up to the longest wait and one for each of five steps."""
    monkeypatch.setattr(deferrals, "MAX_WAIT_US", 2_000)
    (replica, _), author = with_deferred_entry(), TestAuthor(3)
    add(replica, *[author.write(buy(1), hlc=at(60)) for _ in range(entry_count - 1)])
    assert not replica.apply_pending(now_us=wait_us - 1, local_ms=LATER_MS)
    assert replica.apply_pending(now_us=wait_us, local_ms=LATER_MS)


SECOND_US = 1_000_000


def pauses_s(durations_s, *, budget=None, from_s=1):
    """Run each replay as early as the budget allows, and return the pause after each."""
    budget, now_us, pauses = budget or ReplayBudget(), from_s * SECOND_US, []
    for duration_s in durations_s:
        ended_us = now_us + duration_s * SECOND_US
        budget.charge(began_us=now_us, ended_us=ended_us)
        now_us = max(ended_us, budget.paused_until_us)
        pauses.append((now_us - ended_us) // SECOND_US)
    return pauses


@pytest.mark.parametrize(
    ("durations_s", "expected_s"),
    [
        pytest.param([1, 1, 1, 1], [0, 2, 3, 3], id="steady backdating"),
        pytest.param([1, 12, 1, 1, 1], [0] * 5, id="late orders around a heal"),
        pytest.param([0, 0, 0], [0, 0, 0], id="virtual time"),
        pytest.param([3_600, 20, 20], [0, 40, 60], id="a suspended process"),
    ],
)
def test_pause_is_three_times_a_replay_except_for_the_longest(durations_s, expected_s):
    assert pauses_s(durations_s) == expected_s


def test_quiet_time_saves_up_nothing():
    budget = ReplayBudget()
    pauses_s([10], budget=budget)
    assert pauses_s([1, 1, 1], budget=budget, from_s=1_000) == [0, 2, 3]


@given(st.lists(st.integers(0, 20), min_size=1))
def test_no_mix_of_sizes_gets_more_than_a_quarter_and_one_replay(durations_s):
    busy_s = sum(durations_s)
    assert busy_s - max(durations_s) <= (busy_s + sum(pauses_s(durations_s))) / 4


@virtual_time
@pytest.mark.long
@pytest.mark.parametrize(("has_witness", "expected_count"), [(False, 5), (True, 12)])
async def test_slow_replays_pause_without_witnesses_and_let_recent_orders_pass(
    has_witness, expected_count, monkeypatch
):
    """A replay takes 0.5 s. So they begin after 0, 0.6, 2, 4 and 6 s, or else every 0.6 s."""
    apply_pending, replays = MarketReplica.apply_pending, []

    def apply_slowly(market, **options):
        if market.needs_deep_replay:
            replays.append(market)
            trio.lowlevel.current_clock().jump(0.5)
        return apply_pending(market, **options)

    monkeypatch.setattr(MarketReplica, "apply_pending", apply_slowly)
    witnesses = [TestAuthor(3).author] if has_witness else []
    genesis = gb.Genesis("slow", [gb.Market("TEA")], witnesses=witnesses)
    regular, visitor = TestAuthor(1, genesis), TestAuthor(2, genesis)
    async with gb.open_peer(genesis, gb.Keypair.from_seed(bytes(32)), alone=True) as peer:

        def receive(*entries):
            peer.replica.add(entries, local_ms=peer.running.local_ms)
            peer.book("TEA")

        def now_hlc():
            return hlc_at(peer.running.local_ms)

        receive(*[regular.write(*[buy(5)] * 250, hlc=now_hlc()) for _ in range(5)])
        with trio.move_on_after(7):
            while True:
                recent = regular.write(hlc=now_hlc())
                receive(visitor.write(hlc=1), recent)
                assert list(peer.replica.market("TEA").order)[-1].id == recent.id
                await trio.sleep(0.1)
        assert len(replays) == expected_count
