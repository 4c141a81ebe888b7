"""Invariants of a peer's own log and votes after a restart, checked against the ``journal``.

- Every acknowledged order is in the log, unchanged and at its acknowledged position.
- Every entry that another peer received is in the log with the same id, so no seq was signed twice.
- No rolled-back or withdrawn order is in the log.
- No order is in the log twice, although unanswered calls are retried.
- A witness has the entries of the seals that it accepted, and never casts conflicting votes.

Each violation is returned as a message that identifies the entry or the seal.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain

from campaigns.crash.journal import (
    LOST,
    ROLLED_BACK,
    STORED,
    TOO_OLD,
    UNDECIDED,
    WITHDRAWN,
    Observations,
    Voted,
)

from gossipbook.book.payload import decode_payload, encode_payload
from gossipbook.identity import short
from gossipbook.log.entry import NO_ENTRY, Entry, signature_is_valid
from gossipbook.log.ids import numbered
from gossipbook.log.seal import ACCEPT, STATE, Seal
from gossipbook.replica.replica import Replica


@dataclass(frozen=True)
class Tally:
    """The outcomes of all orders that were ever attempted, as counts."""

    entries: int
    acknowledged: int
    """Orders acknowledged on the first call or on a retry."""
    unanswered: int
    """Orders whose call got no result and has not been retried yet."""
    stored: int
    """Orders that a retry found in the log, because the peer was killed after writing them but
    before replying.
    """
    lost: int
    """Orders whose first ``submit`` call was lost, so that the retry placed them."""
    too_old: int
    """Orders whose outcome was unknown at the retry, because their client id had been pruned."""
    rolled_back: int
    withdrawn: int
    """Orders whose call was cancelled, and which were therefore not submitted."""
    undecided_stored: int
    undecided_lost: int


def check_own_log(log: Sequence[Entry], observations: Observations) -> list[str]:
    """Return the violations in the peer's own logs, which are given one after the other."""
    entries = {numbered(entry.author, entry.seq)[1]: entry for entry in log}
    orders = dict(zip(entries, orders_of(log), strict=True))
    return [
        *_chain_violations(log),
        *_acknowledgement_violations(entries, orders, observations),
        *_replication_violations(entries, observations),
        *_refusal_violations(orders, observations),
        *[
            f"order {order} appears {count} times in the log"
            for order, count in Counter(chain.from_iterable(orders.values())).items()
            if count > 1
        ],
    ]


def check_finality(replica: Replica, observations: Observations) -> list[str]:
    """Return the violations by a witness: lost entries, and conflicting seals or votes."""
    network_id = replica.genesis.network_id
    seals = dict[int, Seal]()
    violations = []
    for number, encoded in dict.fromkeys(observations.sealed):
        seal = Seal.decode(bytes.fromhex(encoded), network_id)
        if seals.setdefault(number, seal) != seal:
            violations.append(f"seal {number} has two final values")
    violations += [
        f"local seal {seal.number} differs from that of the other peers"
        for seal, _ in replica.sealed.retained
        if seals.get(seal.number, seal) != seal
    ]
    for number, view, kind, value in dict.fromkeys(observations.voted):
        if (view, kind) == (0, ACCEPT) and number in seals and seals[number].id.hex() == value:
            violations += _missing_entries(replica, seals[number])
    return violations + _conflicting_votes(observations.voted)


def _conflicting_votes(voted: Iterable[Voted]) -> list[str]:
    """Return a witness's conflicting votes. Two votes in one view conflict if they are different
    votes of the same kind, or if one is "final" and the other is "skip".
    """
    first_votes: dict[tuple[int, int, str], Voted] = {}
    violations = []
    for vote in dict.fromkeys(voted):
        kind = {ACCEPT: "accept", STATE: "state"}.get(vote.kind, "end")
        if first_votes.setdefault((vote.number, vote.view, kind), vote) != vote:
            violations.append(
                f"conflicting votes: {first_votes[vote.number, vote.view, kind]} and {vote}"
            )
    return violations


def _missing_entries(replica: Replica, seal: Seal) -> Iterator[str]:
    """Yield a violation for each log in which the replica lacks entries that an accepted seal
    covers.

    A witness must keep those entries on disk until a checkpoint replaces them.
    """
    for author, length, head_id in seal.logs:
        log = replica.logs.get(author)
        held = log is not None and length <= log.length
        if held and log.first < length:
            held = log.id_at(length - 1) == head_id
        if not held:
            yield f"the witness accepted seal {seal.number}, but lacks entries of {short(author)}"


def tally(log: Sequence[Entry], observations: Observations) -> Tally:
    """Count the orders by outcome."""
    logged = {order for entry in orders_of(log) for order in entry}
    acknowledged = {ack.order for ack in observations.acknowledged}
    undecided = {order for order, how in observations.refused.items() if how == UNDECIDED}
    undecided -= observations.repeated.keys()
    outcomes = Counter([*observations.refused.values(), *observations.repeated.values()])
    unanswered = {order for orders in observations.unanswered.values() for order in orders}
    return Tally(
        entries=len(log),
        acknowledged=len(acknowledged),
        unanswered=len(unanswered - undecided),
        stored=outcomes[STORED],
        lost=outcomes[LOST],
        too_old=outcomes[TOO_OLD],
        rolled_back=outcomes[ROLLED_BACK],
        withdrawn=outcomes[WITHDRAWN],
        undecided_stored=len(undecided & logged),
        undecided_lost=len(undecided - logged),
    )


def orders_of(log: Sequence[Entry]) -> list[list[str]]:
    """Return the orders in each entry, as the hex strings that identify them in the journal."""
    return [
        [encode_payload((instruction,)).hex() for instruction in decode_payload(entry.payload, 2)]
        for entry in log
    ]


def _chain_violations(log: Sequence[Entry]) -> list[str]:
    violations = []
    ends: dict[bytes, tuple[int, bytes]] = {}
    for entry in log:
        seq, head = ends.get(entry.author, (0, NO_ENTRY))
        if (entry.seq, entry.prev) != (seq, head):
            violations.append(f"entry {seq} does not continue the one before it: {entry!r}")
        ends[entry.author] = seq + 1, entry.id
    newest = log[-16:]  # each signature check takes 60 us
    violations += [
        f"entry {entry.seq}: its signature is bad"
        for entry in newest
        if not signature_is_valid(entry.key, entry.id, entry.signature)
    ]
    return violations


def _acknowledgement_violations(
    log: Mapping[int, Entry], orders: Mapping[int, Sequence[str]], observations: Observations
) -> list[str]:
    violations = []
    for ack in observations.acknowledged:
        if ack.seq not in log:
            violations.append(f"{ack} is lost: the log has {len(log)} entries")
        elif ack.entry_id not in (log[ack.seq].id.hex(), NO_ENTRY.hex()):  # a checkpoint has no ids
            violations.append(f"{ack}: another entry has its seq, {log[ack.seq].id.hex()}")
        elif orders[ack.seq][ack.index : ack.index + 1] != [ack.order]:
            violations.append(f"{ack}: the entry contains {orders[ack.seq]}")
    return violations


def _replication_violations(log: Mapping[int, Entry], observations: Observations) -> list[str]:
    violations = []
    for seq, entry_id in dict.fromkeys(observations.seen):
        if seq not in log:
            violations.append(f"entry {seq} ({entry_id}) was sent to other peers, but is lost")
        elif log[seq].id.hex() != entry_id:
            violations.append(
                f"fork at {seq}: others saw {entry_id}, the log has {log[seq].id.hex()}"
            )
    return violations


def _refusal_violations(
    orders: Mapping[int, Sequence[str]], observations: Observations
) -> list[str]:
    return [
        f"order {order} was {observations.refused[order]}, but is in entry {seq}"
        for seq, entry in orders.items()
        for order in entry
        if observations.refused.get(order) in (ROLLED_BACK, WITHDRAWN)
    ]
