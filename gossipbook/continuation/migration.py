"""The passage of a peer's store into a network that goes on under other terms.

One peer makes the next network from its store, and begins it with the state (``continue_store``).
The stores of the others take along what the state does not say, and fetch it (``follow``).
"""

from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import NamedTuple

from gossipbook.continuation.last_word import LastWord, last_word
from gossipbook.continuation.state import (
    End,
    continued,
    current_terms,
    end_by_words,
    late_entries,
    take,
    take_what_is_open,
)
from gossipbook.errors import StoreError, UsageError
from gossipbook.genesis import Genesis
from gossipbook.identity import PeerId, short
from gossipbook.ledger.tree import LedgerBlock
from gossipbook.log.clock import hlc_milliseconds
from gossipbook.log.seal import SealId, quorum_of
from gossipbook.replica.checkpoint import Checkpoint
from gossipbook.replica.legacy_listing import with_markets
from gossipbook.replica.replica import Replica
from gossipbook.replica.stored import StoredState, Write, restored


class NextNetwork(NamedTuple):
    """A network that goes on from another, and what a peer's store begins with there."""

    genesis: Genesis
    write: Write
    blocks: tuple[LedgerBlock, ...] = ()
    """To be added to the ledger before that write, which drops the logs that they come from."""


def is_same_market(one: Genesis, other: Genesis) -> bool:
    """Whether two networks are equal, or one has gone on from the other."""
    return (
        one.network_id == other.network_id
        or one.follows(other.network_id)
        or other.follows(one.network_id)
    )


def replica_of(genesis: Genesis, stored: StoredState, owner: PeerId) -> Replica:
    """The replica of a store's owner."""
    local_ms = hlc_milliseconds(stored.clock_high_water)
    replica = restored(genesis, stored, local_ms=local_ms, owner=owner)
    replica.settle(now_us=0, local_ms=local_ms, at_once=True)
    return replica


def last_word_in(genesis: Genesis, stored: StoredState, owner: PeerId) -> LastWord:
    """The last word of the owner of a store, without a signature. Raises UsageError."""
    return last_word(replica_of(genesis, stored, owner), stored, owner)


def continue_store(
    genesis: Genesis,
    stored: StoredState,
    owner: PeerId,
    terms: Genesis | None = None,
    words: Iterable[LastWord] = (),
    *,
    accept_loss: bool = False,
) -> NextNetwork:
    """The network that goes on from what this store knows, with these terms; by default as it is.

    ``words``: the last words of other witnesses. The owner's own is in the store. Raises UsageError
    for words and terms that do not do, and if another store has to be used.
    """
    replica = replica_of(genesis, stored, owner)
    damage, length = [*stored.damage], replica.head(owner).length
    if length < stored.own_length and not replica.is_closed(owner):  # cut when it was last opened
        damage.append(f"{length} of {stored.own_length} own entries are left")
    if damage:
        raise UsageError(
            f"the store is damaged ({damage[0]}); start its peer once, so that others mend it, or "
            "continue the network with the store of another peer"
        )
    said = list(words)
    for word in said:
        if not word.is_good(genesis.network_id):
            raise UsageError(
                f"the last word of {short(word.witness)} is not about {genesis.name!r}, or was "
                "changed on the way; ask for it again"
            )
    with suppress(UsageError):  # the owner is no witness, or has lost its votes
        said.append(last_word(replica, stored, owner))
    end = end_by_words(replica, stored, said, accept_loss=accept_loss)
    made = continued(replica, end, terms or current_terms(replica), names_sums=True)
    return NextNetwork(made[0], _beginning(replica, made[1], stored.peers), (*replica.unwritten,))


def follow(
    genesis: Genesis,
    stored: StoredState,
    owner: PeerId,
    following: Genesis,
    *,
    is_vouched: bool = False,
) -> NextNetwork:
    """The beginning of the owner's store in the network that follows. The state comes from peers,
    unless it can be made here.

    ``is_vouched``: the user knows the first checkpoint from a person they trust. Raises StoreError
    if that network lacks trades that are final here, or may be a stranger's.
    """
    replica = replica_of(genesis, stored, owner)
    _check_nothing_is_lost(replica, following)
    if not is_vouched:
        _check_witnesses_are_known(replica, following)
    following, ended = following.origin, replica_of(genesis, stored, owner)
    if (state := _made_here(ended, stored, following)) is not None:
        return NextNetwork(following, _beginning(replica, state, stored.peers), (*ended.unwritten,))
    beside = replica.remembered_for(following, late_entries(replica, following))
    write = _beginning(replica, replace(Checkpoint.of(following), beside=beside), stored.peers)
    return NextNetwork(following, write, (*replica.unwritten,))


def first_checkpoint(
    genesis: Genesis, stored: StoredState, owner: PeerId, following: Genesis
) -> Checkpoint | None:
    """Recompute the first checkpoint of ``following`` from a store of the network before it.
    Returns None if the store lacks part of that network's end."""
    replica = replica_of(genesis, stored, owner)
    if replica.sealed.listed:
        listed = listed_network(replica, {})
        if listed.genesis == following.origin:
            return listed.write.checkpoint
        replica = replica_of(genesis, stored, owner)
    return _made_here(replica, stored, following)


def _made_here(replica: Replica, stored: StoredState, following: Genesis) -> Checkpoint | None:
    """The state with which a network begins, if this store holds all that it came from. Then it is
    also known how the owner's latest orders ended."""
    end, sealed = following.continues, replica.sealed
    assert end is not None, "it goes on from another network"
    for seal in stored.seals:
        is_next = seal.id == end.final_id and seal.parent == sealed.id
        if is_next and replica.holds(seal) and not replica.lacks_sums_for(seal):
            take(replica, seal)  # it is final, but no certificate has come here
    if end.networks[0] != replica.genesis.network_id or sealed.id != end.final_id:
        return None
    take_what_is_open(replica)
    final = End(end.final_number, SealId(end.final_id))
    terms = following.origin.changed(continues=None)
    try:
        made, state = continued(replica, final, terms, names_sums=True)
    except UsageError:
        return None  # an author has forked since
    return state if made == following.origin else None


def _beginning(replica: Replica, checkpoint: Checkpoint, peers: Mapping[PeerId, bytes]) -> Write:
    return Write(
        clock_high_water=replica.clock.high_water,
        peers=peers,
        checkpoint=checkpoint,
        is_anew=True,
    )


def _check_nothing_is_lost(replica: Replica, following: Genesis) -> None:
    end, sealed = following.continues, replica.sealed
    assert end is not None and following.follows(replica.genesis.network_id)
    is_next = end.networks[0] == replica.genesis.network_id
    if sealed.number > end.final_number or (
        is_next and sealed.number == end.final_number and sealed.id != end.final_id
    ):
        raise StoreError(
            f"seal {sealed.number} is final in this store, and {following.name!r} goes on from "
            f"seal {end.final_number}: final trades would be lost. Do not use that network file; "
            "make another one from this store, with `gossipbook continue`"
        )


def _check_witnesses_are_known(replica: Replica, following: Genesis) -> None:
    is_begun = replica.sealed.number > 0 and replica.has_begun
    if not is_begun and not replica.entry_count:
        return  # it believes a network file as a new store does
    owner, members = replica.past.owner, replica.sealed.members or ()
    known = {owner, *replica.sealed.membership.witnesses, *members}
    new = [witness for witness in following.witnesses if witness not in known]
    count, is_majority = len(following.witnesses), following.quorum == "majority"
    if len(new) >= quorum_of(count, majority=is_majority):
        raise StoreError(
            f"in {following.name!r} witnesses could decide alone that this store does not know: "
            f"{', '.join(map(short, new))}. If you trust the network file, say so with its first "
            "checkpoint (--checkpoint NUMBER:ROOT). `gossipbook continue` and `network FILE` "
            "print it when they write the file"
        )


def listed_network(replica: Replica, peers: Mapping[PeerId, bytes]) -> NextNetwork:
    """The network that goes on from this one, which has ended, with the markets that witnesses
    running 0.3 have listed. Every peer makes the same, and has the state.

    ``peers``: the addresses to remember.
    """
    terms, sealed = current_terms(replica), replica.sealed
    end = End(sealed.number, sealed.id)
    try:
        made = continued(replica, end, with_markets(terms, sealed.listed), names_sums=False)
    except UsageError:  # an order that rests does not fit the finer units
        old = [market.symbol for market in terms.markets]
        new = [market for market in sealed.listed if market.symbol not in old]
        made = continued(replica, end, with_markets(terms, new), names_sums=False)
    return NextNetwork(made[0], _beginning(replica, made[1], peers))
