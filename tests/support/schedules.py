"""What must hold after a fault schedule, and which faults bit on the way."""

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
from gossipbook.sim.simulated_peer import SimulatedPeer
from gossipbook.sim.strategies import (
    NEVER_MS,
    Adversary,
    Schedule,
    ScheduleRun,
    fault_schedules,
)

MAX_SEQ = 1 << 63

MUST_BITE = (
    "messages lost",
    "messages cut",
    "unpersisted entries lost",
    "writes failed",
    "commands undone",
    "entries held back",
    "forks proven",
    "submits refused",
)
"""In every hundred schedules."""

ENOUGH_DAMAGED = 15
"""Memories; of so many, some are still wrong when peers compare. Fewer may all mend by undoing."""


def without_effect(bites: Counter[str]) -> list[str]:
    """The faults that should have had an effect in a hundred schedules, and had none."""
    follow = []
    if bites["damaged"] >= ENOUGH_DAMAGED and not bites["seals"]:  # else a checkpoint may mend them
        follow = ["memories healed", "audits run"]
    return [what for what in (*MUST_BITE, *follow) if not bites[what]]


def play_drawn(
    play: Callable[[Schedule, int], None], *, draws: int, count: int, min_peers: int = 3
) -> None:
    """Have ``count`` fault schedules played, each with a seed for its cluster. The same ``draws``
    give the same schedules."""

    @seed(draws)
    @settings(max_examples=count, report_multiple_bugs=False, phases=[Phase.generate, Phase.shrink])
    @given(
        schedule=fault_schedules(min_peers=min_peers, markets=2, min_orders=30, min_faults=3),
        cluster_seed=st.integers(0, 65_535),
    )
    def one_schedule(schedule: Schedule, cluster_seed: int) -> None:
        play(schedule, cluster_seed)

    one_schedule()


def play_and_check(
    schedule: Schedule, genesis: Genesis, cluster_seed: int, *, witnesses: int = 0
) -> ScheduleRun:
    """Play a schedule; raises where a promise is broken on the way or in the end."""
    run = ScheduleRun(schedule, genesis, cluster_seed, witnesses=min(witnesses, schedule.peers))
    run.cluster.on_step(OwnWordsFirst())
    run.cluster.on_step(SealsAgree())
    run.play()
    check_run(run)
    if witnesses:
        check_final(run)
    return run


def check_run(run: ScheduleRun) -> None:
    """Raises AssertionError where the cluster is not what its entries and receipts say."""
    if any(peer.alive and not peer.correct for peer in run.cluster.peers):
        wait_for_cheats(run)
    peers = run.cluster.correct_peers
    assert peers, "no correct peer is up at the end"
    # Rot that was gone before anybody compared leaves its trace in what the commands led to (a
    # cancel of more than there was); books, trades and roots must be right all the same.
    peers.sort(key=lambda peer: peer.corrupted)
    first = peers[0]
    for peer in peers[1:]:
        _check_equal(run, first, peer)
    due_ms = (run.cluster.epoch_us + run.cluster.now_us) // 1000 + NEVER_MS
    if len(peers) > 1 or not first.corrupted:  # rot is found by comparing, and cheats are shunned
        _check_against_twin(run, first, due_ms)
    _check_receipts(run, peers, due_ms)
    _check_convicts(run, peers)


def check_final(run: ScheduleRun, *, within_s: int = 10) -> None:
    """All is final soon where enough witnesses are there that never lied nor forgot anything.

    After many views each may last 2.4 s: one may still suffer from the faults that have just ended,
    and a liar may lead the next.
    """
    cluster = run.cluster
    witnesses = [peer for peer in cluster.peers if peer.peer_id in cluster.genesis.witnesses]
    sound = [
        peer
        for peer in witnesses
        if peer.alive
        and peer.correct
        and not peer.rolled_back
        # A disk that was full until the power failed is a lost one, too.
        and peer.running.witnessing.sealing.votes_from == 1
    ]
    if len(witnesses) - len(sound) > (len(witnesses) - 1) // 3:
        return
    for _ in range(10 * within_s):
        if all(peer.replica.oldest_unsealed_ms() is None for peer in cluster.correct_peers):
            return
        cluster.run_for(0.1)
    waiting = {peer.index: peer.replica.unsealed_authors() for peer in cluster.correct_peers}
    raise AssertionError(f"not all is final {within_s} s after the last fault: {waiting}")


def _check_equal(run: ScheduleRun, first: SimulatedPeer, other: SimulatedPeer) -> None:
    names = f"peers {first.index} and {other.index}"
    assert first.replica.frontier.heads() == other.replica.frontier.heads(), f"frontiers of {names}"
    assert first.root == other.root, f"roots of {names}"
    for market in run.genesis.markets:
        symbol = market.symbol
        assert first.book(symbol).orders == other.book(symbol).orders, f"{symbol} books of {names}"
        trades, others = _common(first, other, symbol, first.trades(symbol), other.trades(symbol))
        assert trades == others, f"{symbol} trades of {names}"
        rotten = other.corrupted
        commands, others = _outcomes(first, symbol, rotten), _outcomes(other, symbol, rotten)
        commands, others = _common(first, other, symbol, commands, others)
        assert commands == others, f"{symbol} commands of {names}"


def _check_against_twin(run: ScheduleRun, peer: SimulatedPeer, due_ms: int) -> None:
    twins = replay_of(peer, until_ms=due_ms, others=run.cluster.peers)
    for symbol, naive in twins.items():
        events = [event for events in naive.events for event in events]
        rotten = peer.corrupted
        expected = [
            (events[0].command_id, type(events[0]) if rotten else events[0])
            for events in naive.events
        ]
        outcomes = _outcomes(peer, symbol, rotten)
        assert outcomes == _newest(expected, outcomes), f"{symbol}: outcomes are not the twin's"
        trades = [event for event in events if isinstance(event, Trade)]
        known = peer.trades(symbol)
        assert known == _newest(trades, known), f"{symbol}: trades are not the twin's"
        if peer.replica.checkpoints[0].number == 0 and len(peer.replica.checkpoints) == 1:
            assert (len(outcomes), len(known)) == (len(expected), len(trades))
        book = [
            (order.order_id, order.side, order.price, order.quantity)
            for order in peer.book(symbol).orders
        ]
        assert book == naive.orders(), f"{symbol}: the book is not the twin's"
        assert peer.book(symbol).root == naive.root(), f"{symbol}: the root is not the twin's"


def _common(
    first: SimulatedPeer, other: SimulatedPeer, symbol: str, left: list[Any], right: list[Any]
) -> tuple[list[Any], list[Any]]:
    """What both peers still know of a market's past."""
    if not any(peer.replica.market(symbol).forgotten_count for peer in (first, other)):
        return left, right
    return _newest(left, right[-len(left) :]), _newest(right, left[-len(right) :])


def _newest(items: list[Any], known: list[Any]) -> list[Any]:
    """As many of the newest as a peer knows, which may have forgotten some."""
    return items[len(items) - len(known) :]


def _outcomes(peer: SimulatedPeer, symbol: str, rotten: bool) -> list[tuple[CommandId, object]]:
    return [
        (record.command_id, type(record.outcome) if rotten else record.outcome)
        for record in peer.commands(symbol)
    ]


def _check_receipts(run: ScheduleRun, peers: list[SimulatedPeer], due_ms: int) -> None:
    """Every receipt that stands is among the commands of every peer."""
    for peer in peers:
        entries: dict[bytes, Entry] = {
            entry.id: entry for log in peer.replica.logs.values() for entry in log.entries
        }
        has_forgotten = any(
            peer.replica.market(market.symbol).forgotten_count for market in run.genesis.markets
        )
        commands = {
            record.command_id
            for market in run.genesis.markets
            for record in peer.commands(market.symbol)
        }
        unheard = _waits_for_lost_words(peer)
        for receipt in owed_receipts(run, peer):
            assert _holds(peer, receipt), f"peer {peer.index} lacks the entry of {receipt}"
            if has_forgotten or receipt.entry_id in unheard:
                continue  # the twin has read all that counts
            if entries[receipt.entry_id].effective_hlc >> 16 <= due_ms:
                assert receipt.command_id in commands, f"peer {peer.index} lacks {receipt}"


def _holds(peer: SimulatedPeer, receipt: Receipt) -> bool:
    """Whether its entry counts at a peer, which may have dropped it since."""
    log = peer.replica.logs.get(receipt.command_id.author)
    seq = receipt.command_id.seq
    return log is not None and (seq < log.first or log.id_at(seq) == receipt.entry_id)


def owed_receipts(run: ScheduleRun, peer: SimulatedPeer) -> list[Receipt]:
    """The receipts that stand, but for those of cheats that broke a rule: they are shunned for a
    minute, and nobody fetches their last words so long."""
    shunned = {
        run.cluster.peers[fault.peer].peer_id
        for fault in run.schedule.faults
        if isinstance(fault, Adversary) and fault.kind in ("Forger", "Garbage")
    }
    standing = standing_receipts(
        run.cluster.receipts,
        ends=log_ends(peer),
        disk_lost={peer.peer_id for peer in run.cluster.peers if peer.rolled_back},
        disks=[peer.store.all_entries for peer in run.cluster.correct_peers],
    )
    return [
        receipt
        for receipt in standing
        if receipt.command_id.author not in shunned and not _is_on_void_branch(peer, receipt)
    ]


def _waits_for_lost_words(peer: SimulatedPeer) -> Container[EntryId]:
    """The entries that do not count yet, because they answer what no correct peer holds any more:
    its author and all that had heard it have lost their stores, or cheat. Had it been on a disk,
    its own receipt would be owed."""
    replica = peer.replica
    first = {author: entry for author in replica.logs for entry in replica.first_waiting(author)}
    waiting = {author for author, entry in first.items() if replica.missing_names([entry])}
    for _ in first:  # who answered somebody that waits has to wait, too
        waiting |= {a for a, entry in first.items() if waiting & dict(entry.names).keys()}
    return {
        entry.id
        for author in waiting
        for entry in replica.logs[author].between(replica.applied_length(author), MAX_SEQ)
    }


def _is_on_void_branch(peer: SimulatedPeer, receipt: Receipt) -> bool:
    """Whether a seal took the other one of two histories that the author signed."""
    author, seq = receipt.command_id.author, receipt.command_id.seq
    log = peer.replica.logs.get(author)
    if log is None or log.proof is None or not log.is_closed or seq < log.proof.seq:
        return False
    return log.id_at(seq) != receipt.entry_id


def log_ends(peer: PeerView) -> dict[PeerId, int]:
    """How long the logs of those who forked can be: up to the fork, or as far as they were sealed
    when a seal ended them."""
    ends: dict[PeerId, int] = {}
    for proof in peer.proofs():
        log = peer.replica.logs[proof.author]
        ends[proof.author] = log.length if log.is_closed else proof.seq
    return ends


def standing_receipts(
    receipts: Sequence[Receipt],
    *,
    ends: Mapping[PeerId, int],
    disk_lost: Container[PeerId],
    disks: Iterable[Iterable[Entry]],
) -> list[Receipt]:
    """The receipts whose orders every peer must hold once all are equal.

    A receipt says that the order is on its author's disk, and nothing about other disks. An author
    in ``disk_lost`` once lost entries of its disk: of its orders, those on one of the ``disks``
    must be there, and nobody can bring back the others. What a log said behind its end, as in
    ``ends``, is void.
    """
    on_disk = {entry.id for disk in disks for entry in disk}
    return [
        receipt
        for receipt in receipts
        if receipt.command_id.seq < ends.get(receipt.command_id.author, MAX_SEQ)
        and (receipt.command_id.author not in disk_lost or receipt.entry_id in on_disk)
    ]


def wait_for_cheats(run: ScheduleRun, *, deadline_s: int = 120) -> None:
    """Being equal says nothing of what only a cheat holds that is still up; it will be fetched.
    What answers the last words of one that is shunned counts only after them."""
    for _ in range(2 * deadline_s):
        peers = run.cluster.correct_peers
        if all(
            _holds(peer, receipt) for peer in peers for receipt in owed_receipts(run, peer)
        ) and (
            not any(
                peer.replica.first_waiting(author) for peer in peers for author in peer.replica.logs
            )
        ):
            break
        run.cluster.run_for(0.5)
    run._wait_for_held_entries()  # a cheat's clock may have pulled ours back
    run.cluster.run_until_converged(deadline_s)


def _check_convicts(run: ScheduleRun, peers: list[SimulatedPeer]) -> None:
    """Nobody is convicted who did not cheat and whose disk was not put back."""
    innocent = {peer.peer_id for peer in run.cluster.peers if peer.correct and not peer.rolled_back}
    for peer in peers:
        for proof in peer.proofs():
            assert proof.author not in innocent, f"peer {peer.index} holds {proof} of an innocent"


def what_bit(run: ScheduleRun) -> Counter[str]:
    """How often each kind of fault had an effect in a run."""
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
            "damaged": sum(peer.corrupted for peer in run.cluster.peers),
            "audits run": run.tally["audits"],
            "memories healed": run.tally["rebuilt"],
            "submits refused": run.tally["refused"],
            "seals": max(peer.replica.sealed.number for peer in run.cluster.correct_peers),
            "forks proven": len(
                {proof.author for peer in run.cluster.correct_peers for proof in peer.proofs()}
            ),
        }
    )


def check_shape(schedule: Schedule) -> None:
    """The schedule is as rough as it is meant to be."""
    assert schedule.peers >= 3
    assert schedule.order_count >= 30
    assert schedule.overlapping_faults >= 3
