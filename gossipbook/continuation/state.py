"""The last state of one network becomes the first of the next.

If too few witnesses remember their votes, people end the network with the last words of the others
(``end_by_words``). Another network *continues* it: its first checkpoint is the state at that end::

    old network   ... 811 --- 812 --- 813          812: the latest that witnesses made final
                                       |           813: takes in all that was still open
    new network                       813 --- 814 ...

Witnesses that run 0.3 also end a network when they list a market (``legacy_listing.py``).
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

from gossipbook.book.payload import Instruction, decode_calls, encode_payload, in_units
from gossipbook.continuation.last_word import LastWord, words_needed
from gossipbook.encoding import encode
from gossipbook.errors import EncodingError, UsageError
from gossipbook.genesis import Continued, Genesis
from gossipbook.identity import PeerId, short
from gossipbook.log.clock import hlc_milliseconds
from gossipbook.log.entry import KIND_COMMANDS
from gossipbook.log.seal import NO_SEAL, Seal, SealId
from gossipbook.replica.checkpoint import CarriedState, Checkpoint
from gossipbook.replica.extension import Extension, MarketLedger
from gossipbook.replica.listing import decode_listing, encode_listing
from gossipbook.replica.membership import Membership
from gossipbook.replica.pruned import Late
from gossipbook.replica.rescale import Units, units_between
from gossipbook.replica.revising import revised
from gossipbook.replica.seal_builder import MIN_AGE_MS, NextSeal
from gossipbook.replica.trade_sums import TradeSums, first_digest

if TYPE_CHECKING:
    from gossipbook.replica.replica import Replica
    from gossipbook.replica.stored import StoredState


class End(NamedTuple):
    """The latest seal that witnesses made final in a network that has ended."""

    number: int
    seal_id: SealId


# ---------------------------------------------------------------- the end


def end_by_words(
    replica: Replica, stored: StoredState, words: Sequence[LastWord], *, accept_loss: bool = False
) -> End:
    """End a network in this replica: take in all that may be final anywhere, then all that is open.

    The signatures of the words are good. ``accept_loss`` does it with fewer than are needed. Raises
    UsageError if more are needed, and if another store has to be used, which knows a later seal.
    """
    sealed, genesis = replica.sealed, replica.genesis
    latest = max(words, key=lambda word: word.rank, default=None)
    if latest is not None and latest.number > sealed.number:
        raise _use_another_store(f"seal {latest.number} is final", [latest.witness])
    if genesis.witnesses:
        _require_enough(sealed.membership, words, accept_loss=accept_loss)
    if latest is not None and latest.number == sealed.number and latest.value != NO_SEAL:
        seal = next((seal for seal in stored.seals if seal.id == latest.value), None)
        if seal is None or not replica.holds(seal) or replica.lacks_sums_for(seal):
            # A witness that found a seal final need not hold what it covers. Of those that accepted
            # it, which do, one has given its word.
            up_to_date = [word.witness for word in words if word.number == latest.number]
            others = [witness for witness in up_to_date if witness != replica.past.owner]
            raise _use_another_store(f"seal {latest.number + 1} may be final", others)
        take(replica, seal)
        # The seal may have changed who decides on the next one.
        _require_enough(sealed.membership, words, accept_loss=accept_loss)
    end = End(sealed.number, sealed.id)
    take_what_is_open(replica)
    return end


def take_what_is_open(replica: Replica) -> None:
    """Seal all that was applied. Who holds the same makes the same seals: their time comes from the
    entries. A clock could be ahead of all others, and nothing would be sealed until they caught up.
    """
    sealed, applied = replica.sealed, replica.delivery.applied_length
    heads = [log.begin_at(applied(author)).hlc for author, log in replica.logs.items()]
    time_ms = hlc_milliseconds(max(heads, default=0)) + MIN_AGE_MS + 1
    # A network that has sealed nothing ends with an empty seal: 0 stands for the beginning.
    while (draft := NextSeal(replica).draft(time_ms, may_be_empty=sealed.number == 0)) is not None:
        take(replica, draft)


def take(replica: Replica, seal: Seal) -> None:
    """Take in a seal that people make final."""
    replica.seal(seal)
    replica.settle(now_us=0, local_ms=seal.time_ms, at_once=True)


def last_checkpoint(replica: Replica) -> Checkpoint:
    """The checkpoint of all history up to the latest seal."""
    if replica.checkpoints[-1].number < replica.sealed.number:
        replica.sealed.require_checkpoint()
        replica.settle(now_us=0, local_ms=replica.sealed.time_ms, at_once=True)
    return replica.checkpoints[-1]


def _use_another_store(what: str, witnesses: Iterable[PeerId]) -> UsageError:
    names = " or ".join(map(short, witnesses))
    return UsageError(
        f"{what}, and this store lacks what it covers: continue the network with the store of "
        f"{names}, or run this peer beside that one until it has caught up"
    )


def _require_enough(
    membership: Membership, words: Iterable[LastWord], *, accept_loss: bool
) -> None:
    witnesses, needed = membership.witnesses, words_needed(membership)
    said = {word.witness for word in words} & set(witnesses)
    if len(said) < needed and not accept_loss:
        others = ", ".join(short(witness) for witness in witnesses if witness not in said)
        raise UsageError(
            "more last words are needed to be sure that no final trade is lost: "
            f"{len(said)} of {needed} are here, the own one included. Run `gossipbook last-word` "
            f"on the store of another witness that remembers its votes, of {others}. If there is "
            "none, accept that the latest trades may be lost (--accept-loss)"
        )


# ---------------------------------------------------------------- the beginning


def current_terms(replica: Replica) -> Genesis:
    """The markets, members and witnesses with which a network has ended."""
    last_checkpoint(replica)  # which may revise a market
    membership = replica.sealed.membership
    return replica.genesis.changed(
        members=membership.members, witnesses=membership.witnesses, continues=None
    )


def continued(
    replica: Replica, end: End, terms: Genesis, *, names_sums: bool
) -> tuple[Genesis, Checkpoint]:
    """The network with these terms that goes on from the end of this one, and its first checkpoint.

    ``names_sums``: the genesis says who traded how much. If every peer makes it by itself, it does
    not, as their sums may differ: the witnesses sign theirs. Raises UsageError for terms that do
    not fit.
    """
    last = last_checkpoint(replica)
    old = replica.genesis
    for key in dict.fromkeys([*(terms.members or ()), *terms.witnesses]):
        if replica.is_closed(key):
            raise UsageError(
                f"the key {short(key)} was removed from {old.name!r}, or forked its log, and has "
                "ended for good; leave it out, or name a new one"
            )
    units, places = units_between(old, terms.markets), _places(old, terms)
    state = last.state(old)
    approvals = [of for of in state.membership.approvals if of[0] in terms.witnesses]
    first = CarriedState(
        seal_id=state.seal_id,
        time_ms=state.time_ms,
        before=last.vouched.root(old.network_id),
        membership=replace(Membership.of(terms), approvals=tuple(approvals)),
        logs=state.logs,
        calls=state.calls,
        proofs=(),
    )
    parts = [
        b""
        if place is None
        else revised(last.market_parts[place], old.markets[place], market, sealed_ms=state.time_ms)
        for market, place in zip(terms.markets, places, strict=True)
    ]
    past, sums = replica.past, replica.past.sums_at(last.number)
    assert sums is not None, "a checkpoint is kept without its sums"
    if names_sums and not past.is_agreed:
        sums = TradeSums.beginning(old, last.number, state.time_ms)
    sums = sums.in_units(places, units)
    if last.extension is not None:
        parts.append(_moved_extension(last.extension, terms, places, sums).encode())
    checkpoint = Checkpoint(last.number, terms.witnesses, (first.encode(), *parts))
    named = (sums.since, first_digest(sums.encode())) if names_sums else (0, b"")
    before = old.continues.networks if old.continues else ()
    ids, contents = (old.network_id, *before), checkpoint.vouched.contents_hash
    genesis = terms.changed(
        start=max(old.start, terms.start),
        continues=Continued(ids, last.number, *end, contents, *named),
    )
    past.late = late_entries(replica, genesis)
    moved = past.moved(genesis, sums, at=last.number, is_agreed=names_sums or past.is_agreed)
    beside = moved.beside(last.number, has_sums=last.extension is not None)
    return genesis, replace(checkpoint, beside=beside)


def _moved_extension(
    extension: Extension, terms: Genesis, places: Sequence[int | None], sums: TradeSums
) -> Extension:
    """Carry the ledger and the pending listings over. The new genesis has the present markets."""
    approvals = [
        approval
        for approval in extension.approvals
        if approval.witness in terms.witnesses and approval.market not in terms.markets
    ]
    ledgers = [MarketLedger() if place is None else extension.ledgers[place] for place in places]
    return Extension((), tuple(approvals), sums.encode(), extension.origin, tuple(ledgers))


def late_entries(replica: Replica, genesis: Genesis) -> list[Late]:
    """The owner's entries that no seal covers, as they are to be signed in the next network; also
    those that were to be signed in this one, and are not yet."""
    owner, past = replica.past.owner, replica.past
    log = None if owner is None else replica.logs.get(owner)
    if log is not None and log.is_closed:
        return []
    length = 0 if log is None else log.length
    unsealed = [] if log is None else log.between(log.sealed_length, length)
    late = [Late(entry.seq, entry.kind, entry.payload) for entry in unsealed]
    late += [waiting for waiting in past.late if waiting.seq >= length]
    return [_moved(of, replica.genesis, genesis) for of in late]


def _moved(late: Late, old: Genesis, new: Genesis) -> Late:
    if late.kind != KIND_COMMANDS:
        with suppress(EncodingError):  # otherwise it approves no market
            listing = decode_listing(late.payload)
            if not listing.is_legacy:
                return late._replace(payload=encode_listing(listing.market, new))
        return late
    try:
        commands, client_ids = decode_calls(late.payload, len(old.revisions))
    except EncodingError:  # its market is unknown here, and must not become another one there
        return late._replace(payload=encode([]))
    moved = moved_commands(commands, old, new)
    return late._replace(payload=encode_payload(moved, client_ids or None))


def moved_commands(
    commands: Iterable[Instruction], old: Genesis, new: Genesis
) -> tuple[Instruction, ...]:
    """Commands of one network, as they are given in the one that goes on from it."""
    units_between(old, new.markets)
    units = [Units.between(market, new.market(market.symbol)) for market in old.revisions]
    indexes = [new.revision_of(market.symbol) for market in old.revisions]
    return tuple([in_units(of, indexes[of.market], *units[of.market]) for of in commands])


def _places(old: Genesis, new: Genesis) -> list[int | None]:
    """The former place of each new market."""
    before = {market.symbol: place for place, market in enumerate(old.markets)}
    return [before.get(market.symbol) for market in new.markets]
