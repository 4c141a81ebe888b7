"""Runs fault schedules, checks the invariants, and counts the faults that took effect."""

from collections import Counter
from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from typing import Any

from hypothesis import Phase, given, seed, settings
from hypothesis import strategies as st
from reference.replay import replay_of

from gossipbook.book.commands import CommandId
from gossipbook.book.events import Trade
from gossipbook.genesis import Genesis
from gossipbook.identity import PeerId
from gossipbook.log.entry import Entry, EntryId
from gossipbook.peer_view import PeerView, Receipt
from gossipbook.sim.checkers import OwnWordsFirst, SealsAgree
from gossipbook.sim.runner import NEVER_MS
from gossipbook.sim.simulated_peer import SimulatedPeer
from gossipbook.sim.strategies import Adversary, Schedule, ScheduleRun, fault_schedules

MAX_SEQ = 1 << 63

REQUIRED_EFFECTS = (
    "messages lost",
    "messages cut",
    "unpersisted entries lost",
    "writes failed",
    "commands undone",
    "entries held back",
    "forks proven",
    "submits refused",
)
"""The fault effects that must occur at least once in every hundred schedules."""

MIN_CORRUPTED = 15
"""With at least this many corrupted peers, a divergence must be detected. With fewer, rollbacks may
repair them all before Merkle roots are compared.
"""


def missing_effects(effects: Counter[str]) -> list[str]:
    """Return the effects that should have occurred in a hundred schedules, but did not."""
    consequences = []
    if effects["corrupted peers"] >= MIN_CORRUPTED and not effects["seals"]:
        consequences = ["corruptions healed", "audits run"]  # with seals, checkpoints may repair
    return [effect for effect in (*REQUIRED_EFFECTS, *consequences) if not effects[effect]]


def play_drawn(
    play: Callable[[Schedule, int], None], *, draws: int, count: int, min_peers: int = 3
) -> None:
    """Call ``play`` with ``count`` generated fault schedules, each with a cluster seed. ``draws``
    seeds the generator.
    """

    @seed(draws)
    @settings(max_examples=count, report_multiple_bugs=False, phases=[Phase.generate, Phase.shrink])
    @given(
        schedule=fault_schedules(min_peers=min_peers, markets=2, min_orders=30, min_faults=3),
        cluster_seed=st.integers(0, 65_535),
    )
    def play_schedule(schedule: Schedule, cluster_seed: int) -> None:
        play(schedule, cluster_seed)

    play_schedule()


def play_and_check(
    schedule: Schedule, genesis: Genesis, cluster_seed: int, *, witnesses: int = 0
) -> ScheduleRun:
    """Run a schedule, and raise if an invariant fails during or after it."""
    run = ScheduleRun(schedule, genesis, cluster_seed, witnesses=min(witnesses, schedule.peers))
    run.cluster.on_step(OwnWordsFirst())
    run.cluster.on_step(SealsAgree())
    run.play()
    check_run(run)
    if witnesses:
        check_final(run)
    return run


def check_run(run: ScheduleRun) -> None:
    """Raise AssertionError if the cluster's state does not match its entries and receipts."""
    if any(peer.alive and not peer.correct for peer in run.cluster.peers):
        wait_for_byzantine_entries(run)
    peers = run.cluster.correct_peers
    assert peers, "no correct peer is up at the end"
    # Corruption that vanished before any comparison can remain in command outcomes, such as a
    # cancel of more than was resting. Books, trades and roots must still be correct.
    peers.sort(key=lambda peer: peer.corrupted)
    first = peers[0]
    for peer in peers[1:]:
        _check_equal(run, first, peer)
    due_ms = (run.cluster.epoch_us + run.cluster.now_us) // 1000 + NEVER_MS
    if len(peers) > 1 or not first.corrupted:  # detection needs a second correct peer
        _check_against_reference(run, first, due_ms)
    _check_receipts(run, peers, due_ms)
    _check_fork_proofs(run, peers)


def check_final(run: ScheduleRun, *, within_s: int = 10) -> None:
    """Assert that all entries soon become final, if enough witnesses are up, correct, and never
    lost state.

    After many view changes, a view may last 2.4 s. One view may still suffer from the faults that
    have just ended, and the next may have a Byzantine leader.
    """
    cluster = run.cluster
    witnesses = [peer for peer in cluster.peers if peer.peer_id in cluster.genesis.witnesses]
    intact = [
        peer
        for peer in witnesses
        if peer.alive
        and peer.correct
        and not peer.rolled_back
        # A disk that was full until the crash has lost state too.
        and peer.running.consensus.voting.votes_from == 1
    ]
    if len(witnesses) - len(intact) > (len(witnesses) - 1) // 3:
        return
    for _ in range(10 * within_s):
        if all(peer.replica.oldest_unsealed_ms() is None for peer in cluster.correct_peers):
            return
        cluster.run_for(0.1)
    waiting = {peer.index: peer.replica.unsealed_authors() for peer in cluster.correct_peers}
    raise AssertionError(f"entries are still unsealed {within_s} s after the last fault: {waiting}")


def _check_equal(run: ScheduleRun, first: SimulatedPeer, other: SimulatedPeer) -> None:
    names = f"peers {first.index} and {other.index}"
    assert first.replica.frontier.heads() == other.replica.frontier.heads(), f"frontiers of {names}"
    assert first.root == other.root, f"roots of {names}"
    for market in run.genesis.markets:
        symbol = market.symbol
        assert first.book(symbol).orders == other.book(symbol).orders, f"{symbol} books of {names}"
        trades, others = _common_suffixes(
            first, other, symbol, first.trades(symbol), other.trades(symbol)
        )
        assert trades == others, f"{symbol} trades of {names}"
        is_corrupted = other.corrupted
        commands, others = (
            _outcomes(first, symbol, is_corrupted),
            _outcomes(other, symbol, is_corrupted),
        )
        commands, others = _common_suffixes(first, other, symbol, commands, others)
        assert commands == others, f"{symbol} commands of {names}"


def _check_against_reference(run: ScheduleRun, peer: SimulatedPeer, due_ms: int) -> None:
    references = replay_of(peer, until_ms=due_ms, others=run.cluster.peers)
    for symbol, naive in references.items():
        events = [event for events in naive.events for event in events]
        is_corrupted = peer.corrupted
        expected = [
            (events[0].command_id, type(events[0]) if is_corrupted else events[0])
            for events in naive.events
        ]
        outcomes = _outcomes(peer, symbol, is_corrupted)
        assert outcomes == _newest(expected, outcomes), (
            f"{symbol}: outcomes differ from the reference model"
        )
        trades = [event for event in events if isinstance(event, Trade)]
        known = peer.trades(symbol)
        assert known == _newest(trades, known), f"{symbol}: trades differ from the reference model"
        if peer.replica.checkpoints[0].number == 0 and len(peer.replica.checkpoints) == 1:
            assert (len(outcomes), len(known)) == (len(expected), len(trades))
        book = [
            (order.order_id, order.side, order.price, order.quantity)
            for order in peer.book(symbol).orders
        ]
        assert book == naive.orders(), f"{symbol}: the book differs from the reference model"
        assert peer.book(symbol).root == naive.root(), (
            f"{symbol}: the root differs from the reference model"
        )


def _common_suffixes(
    first: SimulatedPeer, other: SimulatedPeer, symbol: str, left: list[Any], right: list[Any]
) -> tuple[list[Any], list[Any]]:
    """Trim two peers' result lists, ``left`` and ``right``, to the part that neither has pruned."""
    if not any(peer.replica.market(symbol).retained.pruned_count for peer in (first, other)):
        return left, right
    return _newest(left, right[-len(left) :]), _newest(right, left[-len(right) :])


def _newest(items: list[Any], known: list[Any]) -> list[Any]:
    """Return the last ``len(known)`` items, since a peer may have pruned older ones."""
    return items[len(items) - len(known) :]


def _outcomes(
    peer: SimulatedPeer, symbol: str, is_corrupted: bool
) -> list[tuple[CommandId, object]]:
    return [
        (record.command_id, type(record.outcome) if is_corrupted else record.outcome)
        for record in peer.commands(symbol)
    ]


def _check_receipts(run: ScheduleRun, peers: list[SimulatedPeer], due_ms: int) -> None:
    """Assert that every peer has the command of every receipt that is still valid."""
    for peer in peers:
        entries: dict[bytes, Entry] = {
            entry.id: entry for log in peer.replica.logs.values() for entry in log.entries
        }
        has_pruned = any(
            peer.replica.market(market.symbol).retained.pruned_count
            for market in run.genesis.markets
        )
        commands = {
            record.command_id
            for market in run.genesis.markets
            for record in peer.commands(market.symbol)
        }
        blocked = _blocked_by_lost_dependencies(peer)
        for receipt in required_receipts(run, peer):
            assert _holds(peer, receipt), f"peer {peer.index} lacks the entry of {receipt}"
            if has_pruned or receipt.entry_id in blocked:
                continue  # the reference model has checked all applied entries
            if entries[receipt.entry_id].effective_hlc >> 16 <= due_ms:
                assert receipt.command_id in commands, f"peer {peer.index} lacks {receipt}"


def _holds(peer: SimulatedPeer, receipt: Receipt) -> bool:
    """Return whether the receipt's entry is in the peer's log, or has been pruned from it."""
    log = peer.replica.logs.get(receipt.command_id.author)
    seq = receipt.command_id.seq
    return log is not None and (seq < log.first or log.id_at(seq) == receipt.entry_id)


def required_receipts(run: ScheduleRun, peer: SimulatedPeer) -> list[Receipt]:
    """Return the valid receipts, except those of adversaries that broke a protocol rule. These are
    banned for a minute, during which nobody fetches their latest entries.
    """
    banned = {
        run.cluster.peers[fault.peer].peer_id
        for fault in run.schedule.faults
        if isinstance(fault, Adversary) and fault.kind in ("Forger", "Garbage")
    }
    valid = valid_receipts(
        run.cluster.receipts,
        max_lengths=forked_log_lengths(peer),
        disk_lost={peer.peer_id for peer in run.cluster.peers if peer.rolled_back},
        disks=[peer.store.all_entries for peer in run.cluster.correct_peers],
    )
    return [
        receipt
        for receipt in valid
        if receipt.command_id.author not in banned and not _is_on_void_branch(peer, receipt)
    ]


def _blocked_by_lost_dependencies(peer: SimulatedPeer) -> Container[EntryId]:
    """Return the entries that are held back because one of their causal dependencies is lost.

    A dependency is lost if its author and all its recipients have lost their stores or are
    Byzantine. If it were still on any disk, the check of its own receipt would fail instead.
    """
    replica = peer.replica
    first = {
        author: entry for author in replica.logs for entry in replica.delivery.first_waiting(author)
    }
    waiting = {
        author for author, entry in first.items() if replica.delivery.missing_dependencies([entry])
    }
    for _ in first:  # the blocking is transitive
        waiting |= {a for a, entry in first.items() if waiting & dict(entry.names).keys()}
    return {
        entry.id
        for author in waiting
        for entry in replica.logs[author].between(replica.delivery.applied_length(author), MAX_SEQ)
    }


def _is_on_void_branch(peer: SimulatedPeer, receipt: Receipt) -> bool:
    """Return whether the author equivocated, and a seal chose the branch without this receipt."""
    author, seq = receipt.command_id.author, receipt.command_id.seq
    log = peer.replica.logs.get(author)
    if log is None or log.proof is None or not log.is_closed or seq < log.proof.seq:
        return False
    return log.id_at(seq) != receipt.entry_id


def forked_log_lengths(peer: PeerView) -> dict[PeerId, int]:
    """Return the maximum log length of each equivocating author: the fork point, or the sealed
    length if a seal has closed the log.
    """
    max_lengths: dict[PeerId, int] = {}
    for proof in peer.proofs():
        log = peer.replica.logs[proof.author]
        max_lengths[proof.author] = log.length if log.is_closed else proof.seq
    return max_lengths


def valid_receipts(
    receipts: Sequence[Receipt],
    *,
    max_lengths: Mapping[PeerId, int],
    disk_lost: Container[PeerId],
    disks: Iterable[Iterable[Entry]],
) -> list[Receipt]:
    """Return the receipts whose orders every peer must have after convergence.

    A receipt only guarantees that the order is on its author's disk. For authors in ``disk_lost``,
    which have lost stored entries, only orders on one of the ``disks`` are required; the others are
    unrecoverable. ``max_lengths`` limits the logs of equivocating authors: later entries are void.
    """
    on_disk = {entry.id for disk in disks for entry in disk}
    return [
        receipt
        for receipt in receipts
        if receipt.command_id.seq < max_lengths.get(receipt.command_id.author, MAX_SEQ)
        and (receipt.command_id.author not in disk_lost or receipt.entry_id in on_disk)
    ]


def wait_for_byzantine_entries(run: ScheduleRun, *, deadline_s: int = 120) -> None:
    """Wait until correct peers have fetched the entries that only a running adversary has.

    Convergence does not cover these entries, nor those that causally depend on the latest entries
    of a banned peer.
    """
    for _ in range(2 * deadline_s):
        peers = run.cluster.correct_peers
        if all(
            _holds(peer, receipt) for peer in peers for receipt in required_receipts(run, peer)
        ) and (
            not any(
                peer.replica.delivery.first_waiting(author)
                for peer in peers
                for author in peer.replica.logs
            )
        ):
            break
        run.cluster.run_for(0.5)
    run._wait_for_held_entries()  # an adversary's clock may have pulled ours back
    run.cluster.run_until_converged(deadline_s)


def _check_fork_proofs(run: ScheduleRun, peers: list[SimulatedPeer]) -> None:
    """Assert that no fork proof accuses a correct peer whose store was never rolled back."""
    innocent = {peer.peer_id for peer in run.cluster.peers if peer.correct and not peer.rolled_back}
    for peer in peers:
        for proof in peer.proofs():
            assert proof.author not in innocent, (
                f"peer {peer.index} holds {proof} against a correct peer"
            )


def count_fault_effects(run: ScheduleRun) -> Counter[str]:
    """Return how often each kind of fault took effect in a run."""
    counters = run.cluster.counters
    return Counter(
        {
            "schedules": 1,
            "orders": run.schedule.order_count,
            "faults": len(run.schedule.faults),
            "messages lost": counters.messages_lost,
            "messages cut": counters.messages_cut,
            "unpersisted entries lost": counters.unpersisted_entries_lost,
            "writes failed": counters.writes_failed,
            "crashes": counters.crashes,
            "commands undone": run.tally["undone"],
            "entries held back": run.tally["held back"],
            "corrupted peers": sum(peer.corrupted for peer in run.cluster.peers),
            "audits run": run.tally["audits"],
            "corruptions healed": run.tally["rebuilt"],
            "submits refused": run.tally["refused"],
            "seals": max(peer.replica.sealed.number for peer in run.cluster.correct_peers),
            "forks proven": len(
                {proof.author for peer in run.cluster.correct_peers for proof in peer.proofs()}
            ),
        }
    )


def check_shape(schedule: Schedule) -> None:
    """Assert that the schedule has enough peers, orders and overlapping faults."""
    assert schedule.peers >= 3
    assert schedule.order_count >= 30
    assert schedule.overlapping_faults >= 3
