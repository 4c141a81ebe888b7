"""Which clock keeps books apart or delays orders, for ``health`` and ``difference_notices.py``.

A peer holds back an entry that is dated ahead of its own time. So a wrong clock shows at both ends
of a link: one peer holds orders back, and the other's orders are held back. The first fault that
applies is the answer, since each may cause the later ones::

    this machine's clock differs from the others' by more than is corrected
    the clocks of this witness and its links form two halves, so nobody is outvoted
    this member's time is ahead of the witnesses', or seems so if it has no link to one
    this peer holds back orders that a linked peer may have applied
    a linked peer's clock is too slow to have applied our latest order

A clock that the peers correct is no fault.
"""

from collections.abc import Iterator
from itertools import islice

from gossipbook.framework.events import ClockSkew, describe_offset
from gossipbook.framework.sole_witness import SoleWitness
from gossipbook.identity import PeerId
from gossipbook.log.clock import MAX_CORRECTION_US, MAX_GAP_US, hlc_milliseconds
from gossipbook.log_ids import key_of_log
from gossipbook.peer_view import PeerView

MAX_UNLINKED_AUTHORS = 256
"""How many held-back logs are examined beside those of the links. A stranger can make thousands."""


def clock_fault(peer: PeerView) -> str | None:
    """Return the cause and the remedy, if a clock keeps books apart or delays orders."""
    if peer.running.clock.jump_us:  # as after a sleep: the links' offsets are not valid yet
        return None
    return (
        own_skew(peer)
        or _tie(peer)
        or _lead_over_witnesses(peer)
        or _presumed_lead(peer)
        or _future_orders(peer)
        or _slow_link(peer)
    )


def own_skew(peer: PeerView) -> str | None:
    """Return the text of ``ClockSkew``, unless the other clocks follow this sole witness."""
    clock = peer.running.clock
    is_followed = (
        SoleWitness(peer.peer_id, peer.replica).leads_clocks
        and abs(clock.skew_us) <= MAX_CORRECTION_US
    )
    if is_followed or not clock.out_of_bounds:
        return None
    return str(ClockSkew(clock.skew_us, beyond_bound=True))


def _tie(peer: PeerView) -> str | None:
    if not (tie_us := peer.running.clock.tie_us):
        return None
    return (
        f"this machine's clock is {describe_offset(-tie_us)} another peer's, and no majority "
        "decides between them, so the witnesses may stall or keep the wrong time: set whichever "
        "is wrong (NTP)"
    )


def _lead_over_witnesses(peer: PeerView) -> str | None:
    """The latest time that a witness offers counts, so that one liar among several raises no alarm.
    A witness is offered only estimates, which may differ from the time.
    """
    protocol, witnesses = peer.running, peer.replica.sealed.membership.witnesses
    if peer.peer_id in witnesses:
        return None
    offers = [link.offer for link in protocol.links if link.peer_id in witnesses]
    leads_us = [
        protocol.clock.correction_us - offer.offset_us
        for offer in offers
        if offer.offset_us is not None
    ]
    if (lead_us := min(leads_us, default=0)) <= MAX_GAP_US:
        return None
    return (
        f"this peer's time is {describe_offset(lead_us)} the witnesses', so its orders become "
        "final that much later: set the clocks of this machine and of its links (NTP)"
    )


def _presumed_lead(peer: PeerView) -> str | None:
    """Without a link to a witness, the only sign of a lead is an own order that no seal's time has
    reached, and that is not due yet by the clock of a link.
    """
    protocol, sealed = peer.running, peer.replica.sealed
    witnesses = sealed.membership.witnesses
    if not witnesses or peer.peer_id in witnesses or any(map(protocol.link_to, witnesses)):
        return None
    waiting = peer.replica.first_unsealed(peer.peer_id)
    if waiting is None or waiting.time_ms <= sealed.time_ms:
        return None
    waited_us = (protocol.present_ms - waiting.time_ms) * 1_000
    for link in protocol.links:
        if link.clock.offset_us is None:
            continue
        lead_us = protocol.clock.correction_us - link.clock.offset_us
        if MAX_GAP_US < waited_us < lead_us <= 2 * MAX_CORRECTION_US:
            return (
                f"this peer's time is {describe_offset(lead_us)} the clock of "
                f"{peer.name_of(link.peer_id)}, which may be why its orders become final late: "
                "set the clocks of this machine and of its links (NTP)"
            )
    return None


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
