"""The causes that witnesses add to those of ``peer/causes.py``.

A peer that has all entries can still wait for their seal. So once it has caught up, the first of
these is the answer::

    who waits                          cause
    any call, or an unsealed command   the witnesses make no seals
    a call with a reason of its own    that reason
    any call                           the sole witness and its members have yet to meet
    a submission                       the store or the witnesses are slow

Two standing causes are new: the peer is on another chain of seals, and a sole witness lacks the
autopilot that its links run.
"""

import logging
import math
from collections.abc import Iterator
from typing import override

from gossipbook.errors import GossipbookError, OwnHeadUnconfirmed
from gossipbook.finality.consensus.witness_status import ONLINE_US
from gossipbook.gossip.framework.witness_events import is_host_away
from gossipbook.gossip.overlay.status_flags import StatusFlag
from gossipbook.identity import short
from gossipbook.peer.causes import RECOVERY, Causes, difference, lan_advice
from gossipbook.peer.clock_faults import clock_fault
from gossipbook.peer.final import inspection
from gossipbook.peer.final.clock_faults import witness_clock_fault
from gossipbook.peer.final.conditions import (
    USE_SUBMIT,
    finality_of,
    until_host_returns,
    why_meeting_is_awaited,
)
from gossipbook.peer.peer import Peer
from gossipbook.peer.waiting import NOTICE_S, Call, Cause, Wait

DIAGNOSIS_S = ONLINE_US / 1e6
"""How long an uncertain diagnosis is held back: a witness that has left seems online so long."""

BACKLOG = (
    "an order waits until this peer's earlier ones are final; submit fewer orders, or check the "
    "witnesses' connections"
)


class FinalCauses(Causes):
    """Finds the causes of one peer in a network with witnesses."""

    _HISTORY_REMEDY = (
        "only what the witnesses have sealed is pruned. Bring them back, or replace them"
    )

    def __init__(self, peer: Peer) -> None:
        super().__init__(peer)
        self._finality = finality_of(peer._driver)

    # ---------------------------------------------------------------- why calls wait

    @override
    def _cannot_sign(self, obstacle: GossipbookError) -> Cause:
        roll_call = self._finality.recovery_wait.roll_call
        is_announced = roll_call.awaits_operator or (self._protocol.is_linked and roll_call.missing)
        if is_announced and isinstance(obstacle, OwnHeadUnconfirmed):
            return RECOVERY
        return super()._cannot_sign(obstacle)

    @override
    def _must_catch_up(self) -> bool:
        return super()._must_catch_up() and not self._finality.freshness.has_all_seals

    @override
    def _behind(self) -> Cause:
        return RECOVERY if self._finality.recovery_wait.has_countdown else super()._behind()

    @override
    def _behind_links(self) -> Cause:
        if advice := inspection.second_history(self._peer):
            return Cause("second history", advice)
        cause = super()._behind_links()
        return cause._replace(text=inspection.missing_handovers(self._peer) or cause.text)

    @override
    def _once_caught_up(
        self, wait: Wait | None, submission: Call | None, own_cause: Cause | None
    ) -> Cause | None:
        return (
            self._stall(wait, submission)
            or own_cause
            or self._meeting(wait)
            or super()._once_caught_up(wait, submission, None)
        )

    def _stall(self, wait: Wait | None, submission: Call | None) -> Cause | None:
        """Return the stall, if an own command or a call waits."""
        if not self._finality.consensus.is_stalled:
            return None
        if self._has_unsealed_entry:
            return self._diagnose_stall(has_waited=True)
        if not (call := wait or submission):
            return None
        has_waited = wait is not None and self._protocol.now_us - wait.began_us >= NOTICE_S * 1e6
        return self._diagnose_stall(has_waited=has_waited)._replace(call=call)

    def _diagnose_stall(self, *, has_waited: bool) -> Cause:
        """Consensus has logged the stall, and has waited ten seconds before that. So an own
        command, or a call that ``has_waited`` as long, is told at once.
        """
        stall = self._finality.consensus.witness_monitor.diagnose()
        seal = self._finality.replica.sealed.number
        is_explained = stall.cause not in ("unknown", "behind", "slow")
        text = stall.tell(self._peer.name_of)
        if advice := lan_advice(self._driver):
            text += f". Or, {advice}"
        if is_host_away(stall):
            text += f". Meanwhile, {USE_SUBMIT}"
        return Cause(
            ("stall", seal) if self._protocol.is_linked else "outage",
            text,
            patience_s=0 if is_explained and has_waited else DIAGNOSIS_S,
            log_level=None if advice is None else logging.WARNING,
        )

    def _meeting(self, wait: Call | None) -> Cause | None:
        """An excused wait is not logged, and concerns only a peer whose own entries wait."""
        is_excused = self._finality.consensus.stalls.is_wait_excused
        if not (wait and self._has_unsealed_entry and is_excused):
            return None
        text = why_meeting_is_awaited(self._driver, self._peer.name_of)
        return Cause("meeting", text, patience_s=NOTICE_S / 2, call=wait) if text else None

    @override
    def _slow(self, submission: Call) -> Cause:
        return super()._slow(submission) or Cause("backlog", BACKLOG, call=submission)

    @override
    def _lost_peers(self) -> Cause | None:
        return None if self._finality.sole_witness.expects_no_links else super()._lost_peers()

    @override
    def _describe_outage(self, reasons: list[str], remedy: str) -> str:
        sole_witness, name_of = self._finality.sole_witness, self._peer.name_of
        if sole_witness.is_this_peer:
            return super()._describe_outage(reasons, "Have the other members start their peers")
        role = "witness" if sole_witness.key is None else "host"
        absences = [
            f"the {role} {name_of(witness.peer_id)} {witness.problem_in_words}"
            for witness in self._finality.consensus.witness_monitor.diagnose().witnesses
            if witness.problem == "away"
        ]
        text = super()._describe_outage(reasons + absences, remedy)
        if sole_witness.key is not None and self._has_unsealed_entry:
            text += f". {until_host_returns(name_of(sole_witness.key))}"
        return text

    @property
    def _has_unsealed_entry(self) -> bool:
        replica = self._finality.replica
        return replica.first_unsealed(replica.log_id_of(self._protocol.own_id)) is not None

    # ---------------------------------------------------------------- standing causes

    @override
    def standing(self) -> Iterator[Cause]:
        yield from super().standing()
        if self._lacks_autopilot():
            text = (
                f"{short(self._peer.peer_id)} is the sole witness of a market that uses the "
                "autopilot, but runs without it: it promotes nobody, and nobody takes over when it "
                "stops. Unless that is intended, restart it with --autopilot (autopilot=True)"
            )
            yield Cause("autopilot", text, patience_s=0, quiet_s=math.inf)

    def _lacks_autopilot(self) -> bool:
        may_lack_it = self._finality.autopilot is None and self._peer.genesis.quorum == "majority"
        if not (may_lack_it and self._finality.sole_witness.is_this_peer):
            return False
        has_volunteer = any(link.has(StatusFlag.VOLUNTEER) for link in self._protocol.links)
        # A store that is lost or old may show a seat that has long passed on.
        return has_volunteer and self._peer.submit_obstacle is None

    @override
    def _clock_fault(self) -> str | None:
        return clock_fault(self._peer, of_witnesses=witness_clock_fault(self._peer))

    @override
    def _missing_entries(self, *, has_clock_fault: bool) -> Cause | None:
        if advice := inspection.second_history(self._peer):
            return difference("second history", advice, is_logged=True)
        return super()._missing_entries(has_clock_fault=has_clock_fault)

    @override
    def _undelivered(self) -> Cause | None:
        if inspection.missing_handovers(self._peer) or self._finality.recovery_wait.has_countdown:
            return None  # both say so themselves
        return super()._undelivered()
