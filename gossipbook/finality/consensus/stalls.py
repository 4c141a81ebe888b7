"""Stall diagnosis: the most likely reason why nothing becomes final, and when to report it.

The diagnosis checks each kind of problem in turn, the most certain kind first, and subtracts the
affected witnesses. The first problem that leaves fewer than a quorum is reported as the cause. So
an offline witness is not blamed if the others would suffice.

Patient markets expect their sole witness to be away. The wait for it is *excused*, and is no stall.
"""

from collections.abc import Callable, Collection
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from gossipbook.finality.component import FinalityComponent
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.framework.witness_events import (
    FinalityResumed,
    FinalityStalled,
    TimeGap,
    WitnessStatus,
    can_recover,
    with_time_gaps,
)
from gossipbook.gossip.interface import StallCause
from gossipbook.identity import PeerId

SLOW_US = 1_000_000
"""A round-trip time this long can explain a stall by itself, since a seal takes several trips."""


class Evidence(NamedTuple):
    """The observations from which a peer diagnoses a stall."""

    witnesses: tuple[WitnessStatus, ...]
    needed: int
    present: int
    has_links: bool = True
    is_behind: bool = False
    """Whether a later seal than ours is proven, or most linked peers claim to have one."""
    seeking: Collection[PeerId] = ()
    """The witnesses that are not linked to this peer and are still trying to reach another witness.
    They announce this in ``Seeking`` messages.
    """
    round_trip_us: int = 0
    """The round-trip time to the slowest witness that a quorum needs."""
    time_gaps: tuple[TimeGap, ...] = ()
    """These blame no witness, since a slow disk makes a proposal look like one of a slow clock."""


def diagnose(evidence: Evidence) -> FinalityStalled:
    """Return a ``FinalityStalled`` event with the most likely cause."""
    cause = _cause(evidence)
    if cause == "unknown":
        evidence = _assume_silent_offline(evidence)
        cause = _cause(evidence)
    if cause == "unknown" and _is_search_the_cause(evidence):
        cause = "unreachable"
    round_trip_s = evidence.round_trip_us / 1e6 if cause == "slow" else None
    stall = FinalityStalled(
        evidence.present, evidence.needed, evidence.witnesses, cause, round_trip_s
    )
    return with_time_gaps(stall, evidence.time_gaps) if cause == "unknown" else stall


def _cause(evidence: Evidence) -> StallCause:
    witnesses, needed = evidence.witnesses, evidence.needed
    waits_for_others = any(witness.problem in ("new store", "unconfirmed") for witness in witnesses)
    if not evidence.has_links and (evidence.present < needed or waits_for_others):
        return "no links"
    able = [witness for witness in witnesses if witness.problem in (None, "away", "new store")]
    if len(able) < needed:
        # The last resort cannot be undone, and a peer that is behind may have outdated witnesses.
        return "behind" if evidence.is_behind and not can_recover(witnesses, needed) else "faults"
    online = [witness for witness in able if witness.absence != "offline"]
    connected = [witness for witness in online if not _is_cut_off(witness)]
    if len(online) < needed:
        return "offline"
    if len(connected) < needed:
        return "unreachable"
    if evidence.is_behind:  # only a claim, so it hides none of the above
        return "behind"
    return "slow" if evidence.round_trip_us >= SLOW_US else "unknown"


def _assume_silent_offline(evidence: Evidence) -> Evidence:
    """Treat witnesses of unknown status as offline. This applies only if no witness is known to be
    online, or if some witnesses are sending ``Seeking`` messages.

    A non-witness may receive nothing from a running witness. During a stall, however, a silent
    witness is most likely offline.
    """
    if not evidence.seeking and any(witness.is_online for witness in evidence.witnesses):
        return evidence
    witnesses = [
        replace(witness, absence="offline") if witness.absence == "unknown" else witness
        for witness in evidence.witnesses
    ]
    return evidence._replace(witnesses=tuple(witnesses))


def _is_search_the_cause(evidence: Evidence) -> bool:
    """Return whether the quorum depends on witnesses that are still trying to connect."""
    online_count = sum(witness.absence != "offline" for witness in evidence.witnesses)
    return online_count - len(evidence.seeking) < evidence.needed


def _is_cut_off(witness: WitnessStatus) -> bool:
    return witness.lacks_quorum or witness.absence == "unreachable"


@dataclass(eq=False, repr=False)
class StallReports:
    """Decides when an ongoing stall is reported again. Each new cause is reported once, after it
    has lasted for ``steady_us``. A stall is also reported when it starts to require an operator.
    """

    steady_us: int
    _reported: set[StallCause] = field(default_factory=set)
    _latest: FinalityStalled | None = None
    _since_us: int = 0  # of the latest cause

    def is_news(self, stall: FinalityStalled, now_us: int, *, is_first: bool) -> bool:
        """Return whether to report this diagnosis. ``is_first``: the stall has just begun."""
        before, self._latest = self._latest, stall
        if is_first or before is None:
            self._reported, self._since_us = {stall.cause}, now_us
            return True
        if stall.cause != before.cause:
            self._since_us = now_us
        is_steady = now_us >= self._since_us + self.steady_us
        is_new_cause = is_steady and stall.cause not in self._reported and stall.can_recover
        if is_new_cause or (before.can_recover and not stall.can_recover):
            self._reported.add(stall.cause)
            return True
        return False


class StallMonitor(FinalityComponent):
    """Emits ``FinalityStalled`` when entries wait too long for a seal, and ``FinalityResumed`` when
    the witnesses seal again.
    """

    def __init__(
        self,
        context: Context,
        *,
        timeout_us: Callable[[], int],
        diagnose: Callable[[], FinalityStalled],
        is_excused: Callable[[], bool],
        doubts_witness: Callable[[], bool],
    ) -> None:
        super().__init__(context)
        self._is_excused = is_excused
        self._doubts_witness = doubts_witness
        self._timeout_us = timeout_us
        self._diagnose = diagnose
        self._reports = StallReports(self._config.seal_stalled_us)
        self._progress_us = 0
        self._is_idle = True  # no entry has waited since the timer started
        self._postponed_to_us = 0
        self._reported_since_ms: int | None = None  # the start of a stall whose end is unreported
        self.is_stalled = False
        self.is_wait_excused = False
        """Whether entries have waited as long as in a stall, but for an expected reason."""
        outbox = context.outbox
        outbox.add_timer("stalled", self._check)

    def watch(self) -> None:
        """Start the stall timer, unless it is running: new entries may be waiting for a seal.

        The timer can start while none is, as after a restart. Its time then counts from the first
        entry that waits.
        """
        if self._outbox.due_us("stalled") is None:
            self._is_idle = True
            self._progress_us = self._outbox.now_us
            self._outbox.after("stalled", self._config.seal_stalled_us)
        if self._is_idle and self._replica.oldest_unsealed_ms() is not None:
            self._is_idle = False
            self._progress_us = self._outbox.now_us
            self._postponed_to_us = self._progress_us + self._config.seal_stalled_us

    def on_seal(self, time_ms: int) -> None:
        """Record that a seal of this time was finalized, which restarts the wait.

        A peer that catches up also gets seals from before the stall. They do not show that the
        witnesses are back, so they report nothing while entries still wait.
        """
        self._progress_us = self._outbox.now_us
        self._postponed_to_us = 0
        self.is_stalled = self.is_wait_excused = False
        if self._reported_since_ms is None:
            return
        if time_ms >= self._reported_since_ms or self._replica.oldest_unsealed_ms() is None:
            self._reported_since_ms = None
            self._outbox.emit(FinalityResumed())

    def has_stalled(self, since_us: int) -> bool:
        """Return whether consensus is stalled, or ``since_us`` is over a stall timeout ago."""
        is_waiting = self.is_stalled or self.is_wait_excused
        return is_waiting or self._outbox.now_us >= since_us + self._timeout_us()

    def _check(self) -> None:
        if self._replica.oldest_unsealed_ms() is None:
            return
        now_us, timeout_us = self._outbox.now_us, self._timeout_us()
        if now_us < self._postponed_to_us:
            self._outbox.at("stalled", self._postponed_to_us)
            return
        is_overdue = now_us >= self._progress_us + timeout_us
        self.is_wait_excused = (is_overdue or self.is_wait_excused) and self._is_excused()
        if self.is_wait_excused:
            self.is_stalled = False
            self._progress_us = now_us  # the witness needs time to seal when it returns
            self._outbox.after("stalled", timeout_us // 4)
            return
        if is_overdue:
            may_wait = not self.is_stalled and now_us < self._progress_us + 2 * timeout_us
            if may_wait and self._doubts_witness():  # whether its link closes decides the cause
                self._outbox.after("stalled", self._config.ping_us // 4)
                return
            stall = self._diagnose()
            if self._reports.is_news(stall, now_us, is_first=not self.is_stalled):
                self.is_stalled = True
                waited_ms = (now_us - self._progress_us) // 1_000
                self._reported_since_ms = self._outbox.local_ms - waited_ms
                self._outbox.emit(stall)
        remaining_us = self._progress_us + timeout_us - now_us
        self._outbox.after("stalled", max(1_000, remaining_us, timeout_us // 4))
