"""A record of what a simulated peer dates after a sleep, for checks that it used the present."""

from dataclasses import dataclass, field

from gossipbook.finality.finality import Finality
from gossipbook.genesis import HALTED
from gossipbook.log.clock import hlc_milliseconds
from gossipbook.log.ids import numbered
from gossipbook.log.seal import ACCEPT, MAX_BACKDATING_MS, Seal
from gossipbook.peer.core.machine import GossipProtocol
from gossipbook.replica.stored import Write


@dataclass(slots=True)
class Waking:
    """The end of one sleep, and the peer's signatures from then until it next woke."""

    at_ms: int
    """The true time, since 1970."""
    slept_us: int
    older_seals: frozenset[bytes]
    """The ids of the seals that existed by then. A leader may have to propose one again."""
    dates_ms: dict[str, int] = field(default_factory=dict)
    """The date of each new entry and proposal, by its description."""

    def note(self, write: Write, protocol: GossipProtocol) -> None:
        """Record the entry or the proposal in a write that the peer has just begun."""
        if write.signed:
            for entry in write.entries:
                _, number = numbered(entry.author, entry.seq)
                self.dates_ms[f"entry {number}"] = hlc_milliseconds(entry.hlc)
        if (finality := protocol.finality) is None:
            return
        voting = finality.consensus.voting
        for seal in write.seals:
            is_new = seal.number == voting.number and seal.id not in self.older_seals
            if is_new and not _keeps_time(seal, protocol, finality):
                for vote in write.votes:
                    is_own = (vote.witness, vote.value) == (protocol.own_id, seal.id)
                    if is_own and vote.kind == ACCEPT and voting.leader(vote.view) == vote.witness:
                        self.dates_ms[f"seal {seal.number} in view {vote.view}"] = seal.time_ms


def _keeps_time(seal: Seal, protocol: GossipProtocol, finality: Finality) -> bool:
    """Return whether a seal has a time that a sole witness may give it after an absence: that of
    the previous seal, that which ends the orders of a halt, or any if there is no previous seal.
    """
    replica = finality.replica
    has_others = len(replica.sealed.members or ()) > 1 or protocol.links or protocol.address_book
    if not (finality.sole_witness.is_this_peer and has_others):
        return False
    if not replica.sealed.time_ms:
        return True
    has_halt = any(market.closes == HALTED for market in replica.genesis.markets)
    step_ms = seal.time_ms - replica.sealed.time_ms
    return step_ms == 0 or (has_halt and step_ms == MAX_BACKDATING_MS)
