"""Witness status: which witnesses vote, why the others do not, and whether a quorum remains.

A peer observes directly that a witness is not linked, or that its clock is skewed. The witness
reports other problems itself, once a second (``CannotVote`` and the flag ``NO_QUORUM``). An
unlinked witness counts as online if it has recently signed a seal or a ``Seeking`` message (a
request for links). The status is only for operators, and does not affect consensus.
"""

from datetime import datetime
from typing import NamedTuple

from gossipbook.finality.component import FinalityComponent
from gossipbook.finality.consensus.eligibility import Eligibility, Fact
from gossipbook.finality.consensus.stalls import Evidence, diagnose
from gossipbook.finality.consensus.vote_recovery import VoteRecovery
from gossipbook.finality.consensus.voting import VotingState
from gossipbook.finality.overlay.tunnels import Tunnels
from gossipbook.finality.replica.seal_builder import MAX_CLOCK_ERROR_MS
from gossipbook.finality.sync.state_sync import StateSync
from gossipbook.genesis import time_at
from gossipbook.gossip.components import Gossip
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.framework.witness_events import FinalityStalled, TimeGap, WitnessStatus
from gossipbook.gossip.interface import Absence, WitnessProblem
from gossipbook.gossip.overlay.link import Link
from gossipbook.gossip.overlay.status_flags import StatusFlag
from gossipbook.identity import PeerId
from gossipbook.log.clock import MAX_CORRECTION_US

WIRE_PROBLEMS: tuple[WitnessProblem, ...] = (
    "unknown",
    "lost votes",
    "disk",
    "unconfirmed",
    "last word",
    "new store",
)
"""The problems that a witness can report in ``CannotVote``. The index of a problem is its number on
the wire; other numbers are read as "unknown".
"""

REPORT_VALID_PINGS = 3
"""A witness's report of a problem stays valid for this many ping intervals. One interval would not
be enough, since reports may be lost.
"""

ONLINE_US = 15_000_000
"""How long a witness counts as online after signing a seal or a ``Seeking`` message. A witness
without a quorum sends ``Seeking`` at least every 5 s, and the other witnesses answer at least one
in two of these messages.
"""

IN_FLIGHT_MS = 1_000
"""After the link to a witness is lost, the witness's signatures are ignored as evidence that it is
online for this long. They may have been in flight when the link was lost.
"""

RECENT_SEALS = 32

LINKING_US = 3_000_000
"""The time allowed for links and tunnels to form. After this time, a witness reports that it is not
linked to a quorum.
"""

NO_QUORUM_US = 10_000_000
"""A witness that has lacked a quorum for this long is unhealthy, even with no unsealed entries."""


class CannotVote(NamedTuple):
    """Reports why the sending witness cannot vote. The message is repeated once a second while the
    problem lasts.
    """

    reason: int


class WitnessMonitor(FinalityComponent):
    """Tracks the status of each witness, as observed by this peer."""

    def __init__(
        self,
        context: Context,
        gossip: Gossip,
        *,
        eligibility: Eligibility,
        voting: VotingState,
        tunnels: Tunnels,
        recovery: VoteRecovery,
        state_sync: StateSync,
    ) -> None:
        super().__init__(context)
        self._write_queue = gossip.write_queue
        self._peering = gossip.peering
        self._pings = gossip.pings
        self._eligibility = eligibility
        self._voting = voting
        self._tunnels = tunnels
        self._recovery = recovery
        self._state_sync = state_sync
        self._linked_us = 0  # when a quorum was last linked
        self._quorum_us = 0  # when a quorum was last able to vote
        self._lost_ms: dict[PeerId, int] = {}  # when the last link was lost
        self._reported: dict[PeerId, tuple[WitnessProblem, int]] = {}  # with their expiry
        self._votes_from: dict[PeerId, int] = {}  # of witnesses that lost their votes
        self._lead_ms: dict[PeerId, int] = {}  # of each one's latest proposal for the next seal
        gossip.peering.link_lost_callbacks.append(self._note_lost)
        gossip.pings.ping_round_callbacks.append(self._report_own_problem)

    @property
    def _witnesses(self) -> tuple[PeerId, ...]:
        return self._replica.sealed.membership.witnesses

    @property
    def _quorum(self) -> int:
        return self._replica.sealed.membership.quorum

    def witnesses(self) -> tuple[WitnessStatus, ...]:
        """Return the status of every witness, sorted by key."""
        return tuple(map(self._status, self._witnesses))

    def _status(self, witness: PeerId) -> WitnessStatus:
        if witness == self._own_id:
            return WitnessStatus(witness, self._own_problem(), lacks_quorum=self._lacks_links)
        link = self._peering.by_peer.get(witness)
        if link is not None:
            lacks_quorum = link.has(StatusFlag.NO_QUORUM)
            return WitnessStatus(witness, self._problem_of(link), lacks_quorum=lacks_quorum)
        # Lost votes remain the problem of a witness that has gone offline again.
        problem: WitnessProblem = "lost votes" if self._has_lost_votes(witness) else "away"
        return WitnessStatus(witness, problem, self._offline_since(witness), self._absence(witness))

    def _offline_since(self, witness: PeerId) -> datetime | None:
        lost_ms = self._lost_ms.get(witness)
        return None if lost_ms is None else time_at(lost_ms)

    def _own_problem(self) -> WitnessProblem | None:
        obstacles = [row.fact for row in self._eligibility.obstacles()]
        if Fact.LAST_WORD in obstacles:
            return "last word"
        if self._sole_witness.is_this_peer and {Fact.SHARED_KEY, Fact.OTHER_CHAIN} & {*obstacles}:
            return "unknown"  # waiting for it would not help, and its own status has the remedy
        lacks_votes = Fact.LOST_VOTES in obstacles or Fact.RECORDED_SEAL in obstacles
        if lacks_votes and not (self._recovery.may_be_new or self._is_only_behind()):
            return "lost votes"
        if self._write_queue.is_failing:
            return "disk"
        if self._eligibility.is_log_in_doubt:
            return "unconfirmed"
        if self._outbox.clock.out_of_bounds:
            return "clock"
        is_overdue = self._outbox.now_us >= self._linked_us + LINKING_US
        is_waiting = lacks_votes and self._recovery.may_be_new
        return "new store" if is_overdue and is_waiting else None

    def _is_only_behind(self) -> bool:
        """Return whether another witness has finalized all seals that we must abstain from."""
        links = self._peering.witness_links()
        return any(self._eligibility.record.votes_from <= link.seal_number + 1 for link in links)

    def _problem_of(self, link: Link) -> WitnessProblem | None:
        problem, until_us = self._reported.get(link.peer_id, ("unknown", 0))
        if self._outbox.now_us < until_us:
            return problem
        offset_us = link.clock.offset_us
        if offset_us is None:
            return None
        is_off = abs(offset_us - self._outbox.clock.median_us) > MAX_CORRECTION_US
        return "clock" if is_off else None

    def _has_lost_votes(self, witness: PeerId) -> bool:
        return self._voting.number < self._votes_from.get(witness, 0)

    # ---------------------------------------------------------------- witnesses without a link

    def _absence(self, witness: PeerId) -> Absence:
        is_online = self._is_seeking(witness) or self._has_signed_lately(witness)
        if self._own_id in self._witnesses:
            return "unreachable" if is_online and self._peering.links else "offline"
        if not self._peering.links:
            return "offline"
        if is_online:
            return "indirect"
        is_sought = any(link.has(StatusFlag.NO_QUORUM) for link in self._peering.witness_links())
        is_gone = witness in self._lost_ms and self._peering.address_book.has_failed(witness)
        return "offline" if is_sought or is_gone else "unknown"

    def _is_seeking(self, witness: PeerId) -> bool:
        last_seen_us = self._tunnels.last_seen_us(witness)
        if last_seen_us is None:
            return False
        age_ms = (self._outbox.now_us - last_seen_us) // 1_000
        return self._outbox.local_ms - age_ms > self._proofs_expire_ms(witness)

    def _has_signed_lately(self, witness: PeerId) -> bool:
        expired_ms = self._proofs_expire_ms(witness)
        return any(
            seal.time_ms > expired_ms and any(vote.witness == witness for vote in certificate)
            for seal, certificate in self._replica.seals[-RECENT_SEALS:]
        )

    def _proofs_expire_ms(self, witness: PeerId) -> int:
        """Return a cutoff time: only a later signature shows that this witness is online."""
        lost_ms = self._lost_ms.get(witness, 0)
        return max(self._outbox.local_ms - ONLINE_US // 1_000, lost_ms + IN_FLIGHT_MS)

    # ---------------------------------------------------------------- the quorum

    def restart_timers(self) -> None:
        """Reset the time spent without a quorum, when the peer starts or a seal is finalized."""
        self._linked_us = self._quorum_us = self._outbox.now_us
        self._lead_ms.clear()

    def on_proposal(self, link: Link, time_ms: int) -> None:
        """Record how far the time of a witness's new proposal is from ours."""
        if link.peer_id in self._witnesses:
            self._lead_ms[link.peer_id] = time_ms - self._outbox.local_ms

    def _time_gaps(self) -> tuple[TimeGap, ...]:
        """Return the proposals that were dated too far from our time. At a witness, include the
        entries that wait, if its time has stepped back behind them.
        """
        gaps = [TimeGap(key, lead_ms) for key, lead_ms in sorted(self._lead_ms.items())]
        if self._own_id in self._witnesses:
            lead_ms = (self._replica.oldest_unsealed_ms() or 0) - self._outbox.local_ms
            gaps.append(TimeGap(None, max(0, lead_ms)))
        return tuple(gap for gap in gaps if abs(gap.lead_ms) > MAX_CLOCK_ERROR_MS)

    @property
    def lacks_quorum(self) -> bool:
        """Whether this peer is a witness that has lacked a quorum for ``NO_QUORUM_US``. Only
        witnesses that are linked and able to vote count towards the quorum.
        """
        is_overdue = self._outbox.now_us >= self._quorum_us + NO_QUORUM_US
        return is_overdue and not self._has_quorum(self._own_problem())

    @property
    def _lacks_links(self) -> bool:
        return self._outbox.now_us >= self._linked_us + LINKING_US and not self._has_links()

    def _has_links(self) -> bool:
        return (
            self._own_id not in self._witnesses
            or 1 + len(self._peering.witness_links()) >= self._quorum
        )

    def _has_quorum(self, own_problem: WitnessProblem | None) -> bool:
        if self._own_id not in self._witnesses:
            return True
        problems = [own_problem, *map(self._problem_of, self._peering.witness_links())]
        return problems.count(None) >= self._quorum

    def _check_quorum(self, *, own_problem: WitnessProblem | None) -> None:
        now_us = self._outbox.now_us
        if self._has_links() and self._peering.witness_links():
            self._linked_us = now_us
        if self._has_quorum(own_problem):
            self._quorum_us = now_us
        self._pings.announce(StatusFlag.NO_QUORUM, self._lacks_links, at_once=False)

    def diagnose(self) -> FinalityStalled:
        """Return the most likely reason why nothing becomes final."""
        links, witness_links = self._peering.links.values(), self._peering.witness_links()
        own_votes = 1 if self._own_id in self._witnesses else 0
        unlinked = [key for key in self._witnesses if key not in self._peering.by_peer]
        ahead = [link for link in links if link.seal_number > self._replica.sealed.number]
        is_proven = self._voting.decided() is not None or self._state_sync.knows_later_checkpoint
        evidence = Evidence(
            witnesses=self.witnesses(),
            needed=self._quorum,
            present=len(witness_links) + own_votes,
            has_links=bool(links),
            is_behind=is_proven or 2 * len(ahead) > len(links),
            seeking=[*filter(self._is_seeking, unlinked)],
            round_trip_us=self._round_trip_us(witness_links or [*links], self._quorum - own_votes),
            time_gaps=self._time_gaps(),
        )
        return diagnose(evidence)

    def _round_trip_us(self, links: list[Link], count: int) -> int:
        """Return the longest round-trip time among the ``count`` fastest links. For a link that has
        never answered a ping, use the time since it opened.
        """
        trips_us = [
            link.round_trip_us
            if link.clock.offset_us is not None
            else self._outbox.now_us - link.opened_us
            for link in links
        ]
        return max(sorted(trips_us)[:count], default=0)

    # ---------------------------------------------------------------- problem reports

    def _report_own_problem(self) -> None:
        if not self._peering.links:
            return
        problem = self._own_problem() if self._own_id in self._witnesses else None
        self._check_quorum(own_problem=problem)
        if problem in WIRE_PROBLEMS:
            for link in self._peering.links.values():
                self._outbox.send(link.id, CannotVote(WIRE_PROBLEMS.index(problem)))

    def on_cannot_vote(self, link: Link, message: CannotVote) -> None:
        if link.peer_id in self._witnesses:
            problem = (
                WIRE_PROBLEMS[message.reason]
                if message.reason < len(WIRE_PROBLEMS)
                else WIRE_PROBLEMS[0]
            )
            until_us = self._outbox.now_us + REPORT_VALID_PINGS * self._config.ping_us
            self._reported[link.peer_id] = problem, until_us
            if problem == "lost votes":
                self.note_lost_votes(link.peer_id, self._voting.number + 1)

    def note_lost_votes(self, witness: PeerId, votes_from: int) -> None:
        """Record that a witness lost its votes, and resumes voting at seal ``votes_from``."""
        self._votes_from[witness] = votes_from

    def _note_lost(self, link: Link) -> None:
        if link.peer_id in self._witnesses:
            self._lost_ms[link.peer_id] = self._outbox.local_ms
