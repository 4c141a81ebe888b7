"""Certainty: which reads a peer can answer before it has heard from others.

An intact store is at worst out of date, so its books, positions and trades are read at once. But
two answers would look complete, and be wrong::

    the answer                              is given once
    a member's orders, fills or funds,      other peers have filled the store (``require_history``)
    from a lost store
    "there are no more final trades"        the peer has the latest seal (``Billing.knows_end``)

A read that cannot wait raises PositionUnknown, and one that can waits. Both rules trust the linked
peers. And a key without a usage record that knows of no peer is taken for a new one.
"""

from gossipbook.errors import PositionUnknown
from gossipbook.gossip.signing.start import KeyUse, StoreState
from gossipbook.identity import PeerId
from gossipbook.peer.core.machine import GossipProtocol

AWAITS_HISTORY = (
    "the {subject} unknown: this peer's store is lost or empty, and other peers have yet to fill "
    "it{cause}; `wait caught-up` (Peer.wait_until_caught_up) waits for them"
)

HAS_NOT_ASKED = (
    "the {subject} unknown: this key has had another store, and no peer has returned its history "
    "yet; `join` one (Peer.join), and ask again"
)


def lacks_history(running: GossipProtocol, author: PeerId | None = None) -> bool:
    """Return whether the store may lack all that a member, by default this peer's, has done."""
    findings, start = running.findings, running.findings.start
    has_had_another = findings.has_lost_history and start.key_use is KeyUse.USED
    if running.freshness.has_been_current:
        # A peer that knows of nobody to ask counts as current at once.
        may_be_unasked = has_had_another and findings.signs_at_once and start.has_transport
        return may_be_unasked and not running.links and _has_only_own_entries(running)
    if findings.store is StoreState.INTACT:
        return has_had_another and _has_only_own_entries(running)
    if findings.has_lost_history or (findings.is_store_lost and not findings.may_be_intact):
        return True
    if findings.store is not StoreState.NEW:
        return False
    may_be_successor = not running.replica.genesis.is_member(running.own_id)
    if may_be_successor or start.key_use is KeyUse.UNKNOWN:
        return True
    return author not in (None, running.own_id) and _has_only_own_entries(running)


def _has_only_own_entries(running: GossipProtocol) -> bool:
    return running.replica.entry_count == running.replica.key_logs.entry_count(running.own_id)


def require_history(running: GossipProtocol, subject: str, author: PeerId | None = None) -> None:
    """Raise PositionUnknown if the store ``lacks_history``. ``subject`` is like "orders are"."""
    if lacks_history(running, author):
        text = HAS_NOT_ASKED if running.freshness.has_been_current else AWAITS_HISTORY
        cause = "" if running.links else ", but no peer is linked"
        raise PositionUnknown(text.format(subject=subject, cause=cause))
