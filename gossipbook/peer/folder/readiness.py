"""Readiness: how a member that joins waits until it can trade, and what it is told meanwhile."""

import logging

import trio

from gossipbook.errors import IdentityForked, Unreachable, UsageError
from gossipbook.finality.signing.first_state import has_patient_market
from gossipbook.finality.signing.recovery_wait import AWAITS_MEMBERS
from gossipbook.finality.sync.missing_handovers import STUCK
from gossipbook.gossip.framework.interface import FailureCause
from gossipbook.gossip.overlay.dialling import dial_problems
from gossipbook.peer import inspection
from gossipbook.peer.final import inspection as final_inspection
from gossipbook.peer.folder.resuming import Member
from gossipbook.peer.peer import Peer
from gossipbook.peer.waiting import Cause

LINK_S = 5.0
"""How long a member waits for a link before it is told that there is none."""

UNLINKED_S = 20.0
"""How long a program waits for a link, which lets it outlast a restart of the sole witness."""

MAX_ADDRESSES_IN_ERROR = 3

NO_PEER_TO_CALL = "join_market gives you no peer before that, so pass rejoin=True once"

log = logging.getLogger("gossipbook.peer")


async def catch_up(peer: Peer, member: Member, *, limit_s: float) -> bool:
    """Wait until the peer can trade, and return whether it can. Give up after ``limit_s``, or after
    ``LINK_S`` if no other peer is linked. Where a market is patient, it may do without one.
    """
    if final_inspection.has_all_seals(peer) and peer.running.findings.signs_at_once:
        return True
    waits, called_us = peer._driver.waits, peer._driver.begin_call()

    def is_ready() -> bool:
        orders_offline = not peer.peers() and has_patient_market(peer.running.replica)
        return (orders_offline or peer.running.freshness.has_entries(called_us)) and peer.can_submit

    def explain() -> Cause | None:
        return None if is_ready() else Cause("start", reason_to_wait(peer, member), log_level=None)

    with trio.move_on_after(limit_s), waits.explaining(explain):
        if not await waits.at_most(LINK_S, is_ready):
            await waits.at_most(limit_s, lambda: is_ready() or not peer.peers())
    if not is_ready():
        return False
    if peer.peers():
        member.forget_checkpoint()
    return True


async def wait_until_ready(peer: Peer, member: Member) -> None:
    """Wait until the peer can trade. Raises NotAMember, IdentityForked and Unreachable, and
    UsageError if only a peer of another market answers.
    """
    linked_s = trio.current_time()
    logged = ""
    while not await catch_up(peer, member, limit_s=LINK_S):
        if excluded := peer.running.own.guard.exclusion_error():
            raise excluded
        if isinstance(obstacle := peer.running.submit_obstacle(), IdentityForked):
            raise obstacle
        reason = reason_to_wait(peer, member)
        if final_inspection.awaits_operator(peer):
            reason = f"{reason}. {NO_PEER_TO_CALL}"
        if peer.peers():
            linked_s = trio.current_time()
        elif _is_other_market(peer, member):
            raise UsageError(reason)
        elif trio.current_time() - linked_s >= UNLINKED_S:
            raise Unreachable(reason)
        logged_by_peer = AWAITS_MEMBERS, STUCK, final_inspection.roll_call(peer)
        if reason not in (logged, *logged_by_peer):
            log.warning("waiting: %s", reason)
            logged = reason


def reason_to_wait(peer: Peer, member: Member) -> str:
    """Return why a peer cannot trade, with the remedy."""
    if split := final_inspection.second_history(peer):
        return split
    if wait := final_inspection.missing_handovers(peer) or final_inspection.recovery_wait(peer):
        return wait
    unheard = final_inspection.roll_call(peer)
    if unheard and (peer.peers() or final_inspection.awaits_operator(peer)):
        return unheard
    if peer.peers():
        return str(peer.submit_obstacle) if peer.caught_up else "this peer is still catching up"
    market, remedy = peer.genesis.name, _remedy_without_links(peer, member)
    if _is_other_market(peer, member):
        return (
            f"the invitation and the folder {member.folder.path} belong to {market}, of which no "
            f"peer answers, but the peer at {member.inviter} runs another market. To join that "
            f"one, use its invitation and another name or directory. To stay in {market}, {remedy}"
        )
    if problems := "; ".join(_dial_problems(peer, FailureCause.OTHER_RELEASE)):
        return f"no peer of {market} is linked: {problems}"
    if advice := inspection.lan_advice(peer):
        remedy = f"{remedy}. Or, {advice}"
    problems = "; ".join(_dial_problems(peer)) or "no address is known"
    return f"no peer of {market} answers ({problems}); {remedy}"


def _remedy_without_links(peer: Peer, member: Member) -> str:
    """Only a witness can invite, so a sole witness is not sent for an invitation."""
    resume = "have the other members resume their folders, so that they confirm this key's log"
    if member.has_hosted and peer.running.is_store_lost:  # which does not show the present role
        return f"{resume}. If one of them is a witness, its invitation gives you its address"
    if final_inspection.is_sole_witness(peer):
        return resume
    return (
        "try again once a peer runs. If the addresses have changed, join with a new invitation "
        "from a present witness, and keep your folder"
    )


def _dial_problems(peer: Peer, cause: FailureCause | None = None) -> list[str]:
    return dial_problems(peer.running.address_book, (), MAX_ADDRESSES_IN_ERROR, cause=cause)


def _is_other_market(peer: Peer, member: Member) -> bool:
    """Return whether the invitation's address has passed to a peer of another network."""
    return member.has_met_stranger and bool(_dial_problems(peer, FailureCause.OTHER_NETWORK))
