"""The faults of ``peer/clock_faults.py`` that concern witnesses, in the same order::

the clocks of this witness and its links form two halves, so nobody is outvoted
this member's time is ahead of the witnesses', or seems so if it has no link to one
"""

from gossipbook.finality.replica.replica import as_sealed
from gossipbook.gossip.framework.events import describe_offset
from gossipbook.log.clock import MAX_CORRECTION_US, MAX_GAP_US
from gossipbook.peer.core.view import PeerView


def witness_clock_fault(peer: PeerView) -> str | None:
    """Return the cause and the remedy, if a clock delays finality; None without witnesses."""
    if peer.running.finality is None:
        return None
    return _tie(peer) or _lead_over_witnesses(peer) or _presumed_lead(peer)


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
    protocol, witnesses = peer.running, peer.membership.witnesses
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
    protocol, sealed = peer.running, peer._final_view.finality.replica.sealed
    witnesses = sealed.membership.witnesses
    if not witnesses or peer.peer_id in witnesses or any(map(protocol.link_to, witnesses)):
        return None
    waiting = as_sealed(peer.replica).first_unsealed(peer.replica.log_id_of(peer.peer_id))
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
