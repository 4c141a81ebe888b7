"""Which clock keeps books apart or delays orders, for ``health`` and ``causes.py``.

A peer holds back an entry that is dated ahead of its own time. So a wrong clock shows at both ends
of a link: one peer holds orders back, and the other's orders are held back. The first fault that
applies is the answer, since each may cause the later ones::

    this machine's clock differs from the others' by more than is corrected
    a clock delays finality (``final/clock_faults.py``)
    this peer holds back orders that a linked peer may have applied
    a linked peer's clock is too slow to have applied our latest order

A clock that the peers correct is no fault.
"""

from collections.abc import Iterator
from itertools import islice

from gossipbook.gossip.framework.events import ClockSkew, describe_offset
from gossipbook.identity import PeerId
from gossipbook.log.clock import MAX_CORRECTION_US, MAX_GAP_US, hlc_milliseconds
from gossipbook.log.ids import key_of_log
from gossipbook.peer.core.view import PeerView

MAX_UNLINKED_AUTHORS = 256
"""How many held-back logs are examined beside those of the links. A stranger can make thousands."""


def clock_fault(peer: PeerView, *, of_witnesses: str | None) -> str | None:
    """Return the cause and the remedy, if a clock keeps books apart or delays orders.
    ``of_witnesses`` is the fault that delays finality, if any.
    """
    if peer.running.clock.jump_us:  # as after a sleep: the links' offsets are not valid yet
        return None
    return own_skew(peer) or of_witnesses or _future_orders(peer) or _slow_link(peer)


def own_skew(peer: PeerView) -> str | None:
    """Return the text of ``ClockSkew``, unless the other clocks follow this sole witness."""
    clock, finality = peer.running.clock, peer.running.finality
    leads_clocks = finality is not None and finality.sole_witness.leads_clocks
    is_followed = leads_clocks and abs(clock.skew_us) <= MAX_CORRECTION_US
    if is_followed or not clock.out_of_bounds:
        return None
    return str(ClockSkew(clock.skew_us, beyond_bound=True))


def _future_orders(peer: PeerView) -> str | None:
    if (found := max(_leads_of_held_logs(peer), default=None)) is None:
        return None
    lead_us, author = found
    if lead_us <= MAX_GAP_US:
        return None
    return (
        f"orders of {peer.name_of(author)} are dated {describe_offset(lead_us)} this peer's "
        "clock, so its books lack them until then: set whichever clock is wrong (NTP)"
    )


def _leads_of_held_logs(peer: PeerView) -> Iterator[tuple[int, PeerId]]:
    """Yield how far ahead each held-back log ends. Omit those that no link can have applied either,
    or one visitor's order for the year 2100 would be a fault for good.
    """
    protocol, replica = peer.running, peer.replica
    held = replica.delivery.held_authors
    if not (held and protocol.is_linked):
        return
    linked = set(protocol.linked_peers)
    reach_us = max(_latest_lead_us(peer, link.clock.offset_us or 0) for link in protocol.links)
    of_links = [log for log in held if key_of_log(log) in linked]
    for author in {*islice(held, MAX_UNLINKED_AUTHORS), *of_links}:
        last = replica.logs[author].entries[-1]
        lead_us = (hlc_milliseconds(last.effective_hlc) - protocol.present_ms) * 1_000
        if last.key in linked or lead_us <= reach_us:
            yield lead_us, last.key


def _slow_link(peer: PeerView) -> str | None:
    protocol, replica = peer.running, peer.replica
    newest_us = (hlc_milliseconds(replica.clock.high_water) - protocol.present_ms) * 1_000
    for link in protocol.links:
        offset_us = link.clock.offset_us
        if offset_us is None or not replica.may_write(link.peer_id):
            continue
        if _latest_lead_us(peer, offset_us) + MAX_GAP_US < min(newest_us, 0):
            return (
                f"the clock of {peer.name_of(link.peer_id)} is {describe_offset(offset_us)} this "
                "machine's, so its books lack the latest orders: set that clock (NTP)"
            )
    return None


def _latest_lead_us(peer: PeerView, offset_us: int) -> int:
    """Return how far ahead of our time a machine with this offset can correct its own."""
    return offset_us + MAX_CORRECTION_US - peer.running.clock.correction_us
