"""The lines that a peer logs to ``gossipbook.peer`` about witnesses::

    state sync, a change of the members or the markets          INFO
    a change awaits this witness's approval                     INFO
    finality has stalled                                        WARNING
    a listing of this witness was overruled                     WARNING
    a recovering sole witness waits for members                 WARNING
    a closing witness waits for its handover                    WARNING
    a member floods the market, this peer is throttled          WARNING

These are printed even if logging is not configured: that commands are void, that a sole witness has
not recovered, and that the market still needs something of a closing peer.
"""

import logging
from dataclasses import asdict
from typing import override

import trio

from gossipbook.finality.finality import Finality
from gossipbook.finality.signing.fair_share import THROTTLED
from gossipbook.finality.signing.fork_policy import OTHER_COPY
from gossipbook.finality.signing.recovery_wait import AWAITS_MEMBERS
from gossipbook.gossip.framework.events import CommandsVoided, FellBehind, ForkProven
from gossipbook.gossip.framework.interface import Address, Warn
from gossipbook.gossip.framework.witness_events import (
    ApprovalRequested,
    FinalityResumed,
    FinalityStalled,
    FloodDetected,
    ListingOverruled,
    MembersChanged,
    NetworkContinued,
    PeerEvent,
    SyncProgress,
)
from gossipbook.identity import PeerId, short
from gossipbook.peer.event_log import IS_EVENT, EventLog
from gossipbook.util.lasting_problems import Problem
from gossipbook.util.visible_warnings import print_if_unconfigured

_peer = logging.getLogger("gossipbook.peer")


class FinalLog(EventLog):
    """The logger of one peer's events in a network with witnesses."""

    def __init__(
        self, own_id: PeerId, finality: Finality, *, has_store: bool = True, is_real: bool = False
    ) -> None:
        super().__init__(own_id, has_store=has_store, is_real=is_real)
        self._finality = finality

    @override
    def event(
        self, event: PeerEvent, address: Address | None, now_s: float, via: PeerId | None = None
    ) -> None:
        match event:
            case FellBehind() if event.reason == OTHER_COPY:
                self.peer_line(event, serious=True, reason=event.reason)
            case FellBehind() if event.reason == AWAITS_MEMBERS:
                self.warn_visibly(str(event), reason=event.reason, **{IS_EVENT: True})
            case CommandsVoided(command_ids):
                print_if_unconfigured(str(event))
                self.peer_line(event, commands=" ".join(map(str, command_ids)))
            case FinalityResumed():
                self.peer_line(event, serious=False)
            case FloodDetected():
                self._flood(event, now_s)
            case FinalityStalled(present, needed, witnesses):
                problems = {
                    short(witness.peer_id): witness.problem
                    for witness in witnesses
                    if witness.problem
                }
                self.peer_line(
                    event,
                    problems=problems,
                    can_recover=event.can_recover,
                    present=present,
                    needed=needed,
                    cause=event.cause,
                )
            case MembersChanged(members, witnesses):
                count = None if members is None else len(members)
                self.peer_line(event, serious=False, members=count, witnesses=len(witnesses))
            case NetworkContinued(genesis):
                self.peer_line(event, serious=False, network_id=genesis.network_id.hex())
            case ApprovalRequested(change, approved_by, missing):
                keys = [*map(short, approved_by)]
                self.peer_line(
                    event, serious=False, change=str(change), approved_by=keys, missing=missing
                )
            case ListingOverruled(market):
                self.peer_line(event, market=market.symbol, reason=event.reason)
            case _:
                super().event(event, address, now_s, via)

    @override
    def _describe_fork(self, event: ForkProven) -> str:
        tell = event.tell_author if event.proof.key == self._own_id else event.tell
        return tell(self._label)

    @override
    def warning(self, warn: Warn) -> None:
        if warn.text != THROTTLED:
            super().warning(warn)
            return
        problem = Problem(_peer, "this peer is no longer throttled")
        is_throttled = self._finality.backpressure.is_throttled
        if self.problems.record(problem, trio.current_time(), persists=is_throttled):
            self.blocked(THROTTLED)

    def _flood(self, event: FloodDetected, now_s: float) -> None:
        author, watch = event.peer_id, self._finality.flood_watch
        problem = Problem(_peer, f"the orders of {short(author)} no longer delay other members")
        if self.problems.record(problem, now_s, persists=lambda: watch.is_reported(author)):
            self.peer_line(
                event,
                watch.describe(event, self._label),
                peer=short(author),
                throttled=event.throttled,
                delayed=[*map(short, watch.delayed)],
            )

    def syncing(self, progress: SyncProgress) -> None:
        """Log the progress of a state sync."""
        _peer.info(str(progress), extra=self.fields(**asdict(progress)))

    def awaiting_handover(self, limit_s: float) -> None:
        _peer.warning(
            f"{self._own} is giving up its role as a witness, and waits up to {limit_s:.2g} s for "
            "the handover before it stops",
            extra=self.fields(),
        )

    def unfinished_handover(self) -> None:
        remedy = (
            "Start this peer again with the same store, and let it link to the other witnesses"
            if self.has_store
            else "This peer has no store from which to finish it; give every witness one (store=)"
        )
        self.warn_visibly(
            f"{self._own} is closing before its handover is complete: no member has confirmed it, "
            f"and without it the peers may never prune their history again. {remedy}"
        )

    def no_successor(self, *, is_sole: bool) -> None:
        if is_sole:
            problem = "no volunteer has taken over, so the market now needs this peer"
        else:
            problem = "the other witnesses have not replaced it, so the market may now need it"
        self.warn_visibly(
            f"{self._own} is closing as a witness: {problem} to make trades final. Keep its key "
            "and its store, and start it again with the autopilot"
        )

    def undecided_change(self, change: str) -> None:
        self.warn_visibly(
            f"{self._own} is closing before its proposal to {change} has taken effect. The "
            "witnesses may still make it; otherwise, approve it again at any volunteer"
        )

    def closing_relay(self) -> None:
        self.warn_visibly(
            f"{self._own} is closing, and has relayed between witnesses that cannot dial each "
            "other. Unless another running member has an open port, the market now needs this peer"
        )

    def unfinished_recovery(self) -> None:
        self.warn_visibly(
            f"{self._own} is closing before its recovery as the sole witness is complete, so its "
            "next start may need `rejoin` and a member online before it can trade. Let that run "
            "until it has caught up: await peer.wait_until_caught_up() without a timeout (`wait "
            "caught-up`), and omit alone (--alone)"
        )

    def trust_unchecked(self, checkpoint: str) -> None:
        _peer.warning(
            f"the trusted checkpoint {checkpoint} was not checked: the store is past it, and has "
            "no record of it. Give a recent one, from `status` at a peer that you trust",
            extra=self.fields(checkpoint=checkpoint),
        )
