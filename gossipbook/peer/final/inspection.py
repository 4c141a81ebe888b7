"""The witnesses' half of ``peer/inspection.py``, under the same rules.

The front ends ask some of these questions of any peer, so those have an answer without witnesses.
"""

from collections.abc import Callable, Collection, Hashable
from copy import copy
from datetime import datetime, timedelta
from math import comb
from typing import Any, NamedTuple

from gossipbook.book.commands import OrderId
from gossipbook.finality.consensus.eligibility import LACKS_RECORDED_SEAL
from gossipbook.finality.replica.closes import is_halted_for_good
from gossipbook.finality.replica.replica import SealedReplica, as_sealed, checkpoints_of
from gossipbook.finality.replica.roster import RosterProposal
from gossipbook.finality.signing.fork_policy import OTHER_COPY
from gossipbook.finality.signing.recovery_wait import AWAITS_MEMBERS
from gossipbook.finality.sync.missing_handovers import STUCK
from gossipbook.genesis import Market, time_at
from gossipbook.gossip.framework.events import CommandsVoided
from gossipbook.gossip.framework.interface import PUBLIC
from gossipbook.gossip.framework.witness_events import (
    FloodDetected,
    WitnessStatus,
    is_merely_unlinked,
)
from gossipbook.gossip.overlay.status_flags import StatusFlag
from gossipbook.identity import PeerId
from gossipbook.ledger.query import Snapshot
from gossipbook.ledger.tree import Reference
from gossipbook.peer.core.view import PeerView
from gossipbook.peer.final import conditions, inviter
from gossipbook.peer.final.invitation import Invitation
from gossipbook.peer.final.invitation_table import Issued
from gossipbook.peer.peer import Peer
from gossipbook.replica.checkpoint import Checkpoint
from gossipbook.replica.listing import ListMarket
from gossipbook.replica.member_changes import MemberChange
from gossipbook.replica.trade_sums import TradeTotals

# ---------------------------------------------------------------- seals and witnesses


def void_reports(peer: PeerView) -> list[CommandsVoided]:
    """Return the latest ``CommandsVoided`` events since this peer was opened, oldest first."""
    finality = peer.running.finality
    return [] if finality is None else [*finality.void_reports.latest]


async def wait_until_sealed(peer: Peer) -> bool:
    """Wait a few seconds for the peer's own log to become final, and return whether it did."""
    return await conditions.until_log_is_sealed(peer._driver)


async def wait_until_meshed(peer: Peer) -> None:
    """Wait a few seconds for three or more witnesses to report links to each other."""
    await conditions.until_meshed(peer._driver)


def seal_time_ms(peer: PeerView) -> int:
    return peer.replica.sealed.time_ms


def second_history(peer: PeerView) -> str | None:
    """Return the cause and the remedy if a copy of a witness's store keeps this peer from
    finality: the peer is on another chain of seals than the market, or is such a copy itself.
    """
    if (finality := peer.running.finality) is None:
        return None
    if finality.signing.guard.has_copy_sealed:
        return OTHER_COPY
    return finality.consensus.splits.advice


def recovery_wait(peer: PeerView) -> str | None:
    """Return what a recovering sole witness awaits, while its countdown is running."""
    finality = peer.running.finality
    return AWAITS_MEMBERS if finality and finality.recovery_wait.remaining_us else None


def roll_call(peer: PeerView) -> str | None:
    """Return whom a lost, restored or copied store still awaits, and the remedy."""
    finality = peer.running.finality
    return None if finality is None else finality.recovery_wait.roll_call.notice()


def needs_rejoin(peer: PeerView) -> bool:
    """Return whether a witness names the command `rejoin` as the remedy for its wait."""
    finality = peer.running.finality
    return finality is not None and finality.recovery_wait.roll_call.needs_consent


def awaits_operator(peer: PeerView) -> bool:
    """Return whether a sole witness signs nothing until it is given the command `rejoin`."""
    finality = peer.running.finality
    return finality is not None and finality.recovery_wait.roll_call.awaits_operator


def missing_own_seal(peer: PeerView) -> str | None:
    """Return the cause and the remedy, if a sole witness awaits a seal that its store has lost."""
    finality = peer.running.finality
    is_missing = finality is not None and finality.consensus.eligibility.lacks_recorded_seal
    return LACKS_RECORDED_SEAL if is_missing else None


def missing_handovers(peer: PeerView) -> str | None:
    """Return the cause and the remedy, if no link can prove its checkpoint to this peer."""
    finality = peer.running.finality
    return STUCK if finality and finality.is_sync_stuck else None


def is_up_to_date(peer: Peer) -> bool:
    """Return whether nothing suggests that other peers have later seals."""
    final, called_us = peer._runtime, peer._driver.begin_call()
    return peer.caught_up if final is None else final.billing.is_up_to_date(called_us)


def knows_end(peer: Peer, symbol: str) -> bool:
    """Return whether ``ledger`` would return an empty page without a wait."""
    return peer._final("ledger").billing.knows_end([symbol], peer._driver.begin_call())


def lacks_quorum(peer: PeerView) -> bool:
    finality = peer.running.finality
    return finality is not None and finality.consensus.witness_monitor.lacks_quorum


def is_wait_excused(peer: PeerView) -> bool:
    """Return whether entries wait for a meeting of sole witness and member, which is no stall."""
    finality = peer.running.finality
    return finality is not None and finality.consensus.stalls.is_wait_excused


def is_sole_witness(peer: PeerView) -> bool:
    return peer.membership.witnesses == (peer.peer_id,)


def has_final_halt(peer: PeerView, symbol: str) -> bool:
    """Return whether a market is patient and halted, so that no later seal adds a trade."""
    return is_halted_for_good(symbol, as_sealed(peer.replica))


def seals_without_links(peer: PeerView) -> bool:
    return not peer.peers() and has_all_seals(peer)


def has_all_seals(peer: PeerView) -> bool:
    """Return whether this is a sole witness that no other peer can be ahead of."""
    finality = peer.running.finality
    return finality is not None and finality.freshness.has_all_seals


def runs_autopilot(peer: PeerView) -> bool:
    finality = peer.running.finality
    return finality is not None and finality.autopilot is not None


def tolerated_failures(peer: PeerView) -> int:
    """Return how many more witnesses may fail before finality stalls. A plain member counts those
    to which it has no link, unless it has evidence against them.
    """
    membership = peer.membership
    return max(0, len(membership.witnesses) - len(missing_witnesses(peer)) - membership.quorum)


def missing_witnesses(peer: PeerView) -> list[WitnessStatus]:
    """Return the witnesses that do not vote. During a stall, silence is evidence too."""
    stall = peer.stall
    witnesses = peer.witnesses if stall is None else stall.witnesses
    return [witness for witness in witnesses if witness.problem and not is_merely_unlinked(witness)]


def describe_flood(peer: PeerView, event: FloodDetected, name_of: Callable[[PeerId], str]) -> str:
    return peer._final_view.finality.flood_watch.describe(event, name_of)


def sole_hub(peer: PeerView) -> PeerId | None:
    """Return the peer without which no quorum would stay connected, as far as our links show."""
    witnesses, links = peer.membership.witnesses, peer.running.links
    voters = [link for link in links if link.peer_id in witnesses]
    if len(witnesses) < 2:
        return None
    tunnel_count, _ = peer._relayed()
    # More tunnels than pairs among all witnesses but one: each of them needs a tunnel.
    if voters and tunnel_count > comb(len(voters) - 1, 2):
        return peer.peer_id
    if peer.peer_id not in witnesses:
        # A single link connects nobody if the witnesses behind it are offline.
        reaches_others = peer.stall is None and any(map(is_merely_unlinked, peer.witnesses))
        return links[0].peer_id if len(links) == 1 and reaches_others else None
    public = [link for link in links if link.dialled and link.scope == PUBLIC]
    relays = {link.peer_id for link in public if link.has(StatusFlag.RELAY)}
    for hub in [link.via for link in voters if link.via]:
        independent = [link for link in voters if hub not in (link.peer_id, link.via)]
        has_quorum_without_it = 1 + len(independent) >= peer.membership.quorum
        has_other_relay = bool(relays - {hub})
        if not (has_quorum_without_it or has_other_relay):
            return hub
    return None


# ---------------------------------------------------------------- approvals


def unresolved_keys(peer: PeerView) -> list[PeerId]:
    """Return the retired keys of which it is unknown whether they have a successor."""
    return replica.unstated_keys() if isinstance(replica := peer.replica, SealedReplica) else []


def roster_proposals(peer: PeerView) -> list[RosterProposal]:
    if not isinstance(replica := peer.replica, SealedReplica):
        return []
    return replica.roster.proposals(peer.membership)


def encoded_roster(peer: PeerView) -> bytes:
    return as_sealed(peer.replica).roster.encode()


def is_made(peer: PeerView, change: MemberChange) -> bool:
    return peer.membership.is_made(change, peer.replica.is_closed, peer.replica.has_endowment)


def require_can_approve(peer: PeerView, change: MemberChange, *, force: bool) -> None:
    peer._approval(change, force=force)


def has_request_ended(peer: PeerView, requested_change: Hashable) -> bool:
    """Return whether the request that a change answers has ended. Only witnesses have open ones."""
    finality = peer.running.finality
    return finality is None or finality.approval_requests.has_ended(requested_change)


def expected_market(peer: PeerView, symbol: str) -> Market | None:
    """Return a market as it will be once this witness's pending listings take effect."""
    finality = peer.running.finality
    return None if finality is None else finality.own_approvals.expected(symbol)


def market_to_approve(peer: PeerView, change: ListMarket) -> Market:
    return peer._final_view.listed_by(change, force=True)


def approved_markets(peer: PeerView) -> list[tuple[Market, Market | None]]:
    """Return the market of each pending approval, and the revision on which it is based."""
    if not isinstance(replica := peer.replica, SealedReplica):
        return []
    return [(approval.market, approval.base) for approval in replica.table.approvals]


# ---------------------------------------------------------------- invitations


def require_can_invite(peer: Peer) -> None:
    peer._inviter.require_able()


def invite(peer: Peer, lifetime: timedelta, **terms: Any) -> tuple[Issued, Invitation]:
    issued, invitation = peer._inviter.invite(lifetime, **terms)
    return copy(issued), invitation


def invitation_advice(peer: Peer, invitation: Invitation) -> str | None:
    return inviter.invitation_advice(peer._driver, invitation.address)


def open_invitations(peer: Peer) -> list[Issued]:
    return [copy(issued) for issued in peer._inviter.open_invitations()]


def revoke(peer: Peer, numbers: Collection[int]) -> None:
    for issued in peer._inviter.open_invitations():
        if issued.number in numbers:
            issued.is_revoked = True


# ---------------------------------------------------------------- checkpoints and the ledger


class LedgerStatus(NamedTuple):
    is_backfilling: bool
    missing_trades: int
    unwritten_blocks: int
    is_disk_failing: bool


def ledger_status(peer: PeerView) -> LedgerStatus:
    if (finality := peer.running.finality) is None:
        return LedgerStatus(False, 0, 0, False)
    backfill, blocks = finality.backfill, finality.blocks
    unwritten = len(finality.replica.unwritten)
    return LedgerStatus(backfill.is_running, backfill.missing_count, unwritten, blocks.is_failing)


def contradicted_checkpoint(peer: PeerView) -> int | None:
    """Return the latest certified checkpoint that contradicted this peer's replay of the logs."""
    finality = peer.running.finality
    return None if finality is None else finality.checkpoints.contradicted


def ledger_snapshots(peer: PeerView, *symbols: str) -> list[Snapshot]:
    """Return the ledgers of these markets, all as of the same seal."""
    return [*map(as_sealed(peer._current_replica()).queries.ledger, symbols)]


async def load_block(peer: Peer, reference: Reference) -> bytes | None:
    return await peer._final("ledger").ledger.load(reference)


def is_block_gone(peer: PeerView, reference: Reference) -> bool:
    """Return whether retention has dropped a block, or all linked peers deny having it."""
    finality = peer._final_view.finality
    is_dropped = reference.span.latest_ms < finality.blocks.horizon_ms
    return is_dropped or finality.is_block_denied(reference.id)


def missed_orders(peer: PeerView, symbol: str | None = None) -> list[OrderId]:
    """Return the own orders that closed while this peer was offline, and have no outcome yet."""
    if not isinstance(replica := peer.replica, SealedReplica):
        return []
    return [
        missed.id_of(order)
        for missed in replica.pruned_history.missed
        for order in missed.orders
        if symbol in (None, missed.market.symbol, missed.id_of(order).market)
    ]


def latest_pruned_trade(peer: PeerView, symbol: str) -> datetime | None:
    """Return an upper bound on the time of the market's pruned trades; None if there are none."""
    if not isinstance(replica := peer.replica, SealedReplica):
        return None
    begin = replica.checkpointer.history_begin(replica.checkpoints)
    index = replica.market_with(symbol).index
    if not begin.number or index >= len(begin.totals) or not begin.totals[index].trades:
        return None
    if begin.extension is None:
        return time_at(begin.latest_entry_ms)
    ledger = begin.extension.ledgers[index]
    before_ledger_ms = begin.extension.origin.latest_ms if ledger.first else 0
    return time_at(max([before_ledger_ms, *[root.span.latest_ms for root in ledger.roots]]))


def first_checkpoint(peer: PeerView) -> Checkpoint:
    return checkpoints_of(peer.replica)[0]


def latest_checkpoint(peer: PeerView) -> tuple[Checkpoint, TradeTotals]:
    checkpoint = checkpoints_of(peer.replica)[-1]
    totals = as_sealed(peer.replica).pruned_history.totals_at(checkpoint.number)
    assert totals is not None, "a retained checkpoint has no trade totals"
    return checkpoint, totals


def unsealed_entry_count(peer: PeerView) -> int:
    return sum(log.length - log.sealed_length for log in peer.replica.logs.values())
