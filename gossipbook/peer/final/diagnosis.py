"""What the witnesses have to do with a wait or a difference, for ``peer/wait_notices.py`` and
``peer/difference_notices.py``, and the notices about them that are due without any call.
"""

import logging

from gossipbook.finality.consensus.witness_status import ONLINE_US
from gossipbook.gossip.framework.events import is_host_away
from gossipbook.gossip.overlay.status_flags import StatusFlag
from gossipbook.peer.final import inspection
from gossipbook.peer.final.clock_faults import witness_clock_fault
from gossipbook.peer.final.conditions import (
    USE_SUBMIT,
    finality_of,
    until_host_returns,
    why_meeting_is_awaited,
)
from gossipbook.peer.final.event_log import FinalLog
from gossipbook.peer.peer import Peer
from gossipbook.peer.wait_notices import lan_advice
from gossipbook.peer.waiting import NOTICE_S, Call, Cause, Wait

DIAGNOSIS_S = ONLINE_US / 1e6
"""How long an uncertain diagnosis is held back: a witness that has left seems online so long."""

BACKLOG = (
    "an order waits until this peer's earlier ones are final; submit fewer orders, or check the "
    "witnesses' connections"
)


_SOLE_WITNESS_IS_BEHIND = Cause(
    "behind",
    "this sole witness waits to catch up with a member; start one, or do without "
    "wait_until_caught_up, since it can trade already",
)


class Diagnosis:
    """Explains why one peer lacks seals. Each method returns None if its cause does not apply."""

    def __init__(self, peer: Peer) -> None:
        self._peer = peer
        self._driver = peer._driver
        self._protocol = peer.running
        self._finality = finality_of(peer._driver)

    @property
    def is_host(self) -> bool:
        return self._finality.sole_witness.is_this_peer

    @property
    def expects_no_links(self) -> bool:
        return self._finality.sole_witness.expects_no_links

    @property
    def has_all_seals(self) -> bool:
        """Whether this peer needs no catching up, since only it can have made a seal."""
        return self._finality.freshness.has_all_seals

    @property
    def has_countdown(self) -> bool:
        """Whether this sole witness is in its recovery wait, which announces itself."""
        return self._finality.recovery_wait.has_countdown

    @property
    def has_roll_call(self) -> bool:
        """Whether a lost store awaits certain members, which it announces too."""
        return inspection.roll_call(self._peer) is not None

    def needless_catch_up(self) -> Cause | None:
        return _SOLE_WITNESS_IS_BEHIND if self.has_all_seals else None

    def second_history(self) -> str | None:
        return inspection.second_history(self._peer)

    def missing_handovers(self) -> str | None:
        return inspection.missing_handovers(self._peer)

    def clock_fault(self) -> str | None:
        return witness_clock_fault(self._peer)

    def stall(self, wait: Wait | None, call: Call | None) -> Cause | None:
        """Return the stall, if an own command or a call waits."""
        if not self._finality.consensus.is_stalled:
            return None
        if self._has_unsealed_entry:
            return self._stall(has_waited=True)
        if not call:
            return None
        has_waited = wait is not None and self._protocol.now_us - wait.began_us >= NOTICE_S * 1e6
        return self._stall(has_waited=has_waited)._replace(call=call)

    def meeting(self, wait: Call | None) -> Cause | None:
        """An excused wait is not logged, and concerns only a peer whose own entries wait."""
        is_excused = self._finality.consensus.stalls.is_wait_excused
        if not (wait and self._has_unsealed_entry and is_excused):
            return None
        text = why_meeting_is_awaited(self._driver, self._peer.name_of)
        return Cause("meeting", text, patience_s=NOTICE_S / 2, call=wait) if text else None

    def backlog(self, submission: Call) -> Cause:
        return Cause("backlog", BACKLOG, call=submission)

    def absent_witnesses(self) -> list[str]:
        role = "witness" if self._finality.sole_witness.key is None else "host"
        return [
            f"the {role} {self._peer.name_of(witness.peer_id)} {witness.problem_in_words}"
            for witness in self._finality.consensus.witness_monitor.diagnose().witnesses
            if witness.problem == "away"
        ]

    def awaited_host(self) -> str | None:
        """Return what becomes of this peer's entries that await the sole witness."""
        host = self._finality.sole_witness.key
        if host is None or self.is_host or not self._has_unsealed_entry:
            return None
        return until_host_returns(self._peer.name_of(host))

    @property
    def _has_unsealed_entry(self) -> bool:
        replica = self._finality.replica
        return replica.first_unsealed(replica.log_id_of(self._protocol.own_id)) is not None

    def _stall(self, *, has_waited: bool) -> Cause:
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


class AutopilotNotice:
    """Warns, once in each run, that a sole witness lacks the autopilot that a link runs."""

    def __init__(self, peer: Peer, log: FinalLog) -> None:
        self._peer = peer
        self._log = log
        self._finality = finality = finality_of(peer._driver)
        self._may_lack_option = finality.autopilot is None and peer.genesis.quorum == "majority"

    def review(self) -> None:
        """Give the notice if it is due. The driver calls this after each timer."""
        if self._may_lack_option and self._lacks_option():
            self._may_lack_option = False
            self._log.autopilot_omitted()

    def _lacks_option(self) -> bool:
        if not self._finality.sole_witness.is_this_peer:
            return False
        has_volunteer = any(link.has(StatusFlag.VOLUNTEER) for link in self._peer.running.links)
        # A store that is lost or old may show a seat that has long passed on.
        return has_volunteer and self._peer.submit_obstacle is None
