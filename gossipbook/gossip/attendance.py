"""Which witnesses vote, and why the others do not.

That a witness is away, or that its clock is off, its links see themselves. What only the witness
knows, it says about once a second for as long as it lasts (``CannotVote``). Nothing is decided
here: it is for people, who have to mend it.
"""

from dataclasses import dataclass, field
from datetime import datetime
from typing import NamedTuple

from gossipbook.genesis import time_at
from gossipbook.gossip.interface import WitnessProblem, WitnessStatus
from gossipbook.gossip.link import Link
from gossipbook.gossip.may_sign import Permission
from gossipbook.gossip.peering import LinkedPart
from gossipbook.gossip.sealing import Sealing
from gossipbook.identity import PeerId
from gossipbook.log.clock import MAX_CORRECTION_US
from gossipbook.replica.stored import NEVER

TOLD: tuple[WitnessProblem, ...] = ("unknown", "lost votes", "disk", "unconfirmed", "last word")
"""A problem's place here is its number on the wire. Numbers of later versions read as the first."""

SAID_FOR_PINGS = 3
"""For so many pings a problem counts after it was told: some messages are lost."""


class CannotVote(NamedTuple):
    """The sender, a witness, casts no votes now; told with each ping while that is so."""

    reason: int


@dataclass(eq=False, repr=False)
class Attendance(LinkedPart):
    """The state of each witness, as far as this peer knows."""

    _permission: Permission
    _sealing: Sealing
    _lost_ms: dict[PeerId, int] = field(default_factory=dict)  # when the last link was lost
    _told: dict[PeerId, tuple[WitnessProblem, int]] = field(default_factory=dict)  # until when
    _votes_from: dict[PeerId, int] = field(default_factory=dict)  # of those that lost their votes

    def __post_init__(self) -> None:
        self._peering.when_lost.append(self._note_lost)
        self._peering.when_pinged.append(self._tell)

    @property
    def _witnesses(self) -> tuple[PeerId, ...]:
        return self._replica.sealed.membership.witnesses

    def witnesses(self) -> tuple[WitnessStatus, ...]:
        """Every witness, in the order of their keys."""
        return tuple(map(self._status, self._witnesses))

    def _status(self, witness: PeerId) -> WitnessStatus:
        if witness == self._own_id:
            return WitnessStatus(witness, self._own_problem())
        link = self._peering.by_peer.get(witness)
        if link is not None:
            return WitnessStatus(witness, self._problem_of(link))
        # A witness that forgot its votes and went away again has still forgotten them.
        problem: WitnessProblem = "lost votes" if self._has_forgotten(witness) else "away"
        return WitnessStatus(witness, problem, self._away_since(witness))

    def _away_since(self, witness: PeerId) -> datetime | None:
        lost_ms = self._lost_ms.get(witness)
        return None if lost_ms is None else time_at(lost_ms)

    def _own_problem(self) -> WitnessProblem | None:
        if self._sealing.votes_from > NEVER:
            return "last word"
        has_seals = self._replica.sealed.number > self._replica.genesis.first_seal
        if has_seals and not self._sealing.may_vote:
            return "lost votes"
        if self._saver.is_failing:
            return "disk"
        if not (self._permission.is_confirmed or self._permission.is_forked):
            return "unconfirmed"
        return "clock" if self._outbox.clock.out_of_bounds else None

    def _problem_of(self, link: Link) -> WitnessProblem | None:
        problem, until_us = self._told.get(link.peer_id, ("unknown", 0))
        if self._outbox.now_us < until_us:
            return problem
        if link.is_outdated and self._replica.is_upgraded:
            return "unknown"
        offset_us = link.clock.offset_us
        if offset_us is None:
            return None
        is_off = abs(offset_us - self._outbox.clock.median_us) > MAX_CORRECTION_US
        return "clock" if is_off else None

    def _has_forgotten(self, witness: PeerId) -> bool:
        return self._sealing.number < self._votes_from.get(witness, 0)

    # ---------------------------------------------------------------- what links tell

    def _tell(self, link: Link) -> None:
        if self._own_id not in self._witnesses:
            return
        problem = self._own_problem()
        if problem in TOLD:
            self._outbox.send(link.id, CannotVote(TOLD.index(problem)))

    def on_cannot_vote(self, link: Link, message: CannotVote) -> None:
        if link.peer_id in self._witnesses:
            problem = TOLD[message.reason] if message.reason < len(TOLD) else TOLD[0]
            until_us = self._outbox.now_us + SAID_FOR_PINGS * self._config.ping_us
            self._told[link.peer_id] = problem, until_us
            if problem == "lost votes":
                self.forgot(link.peer_id, self._sealing.number + 1)

    def forgot(self, witness: PeerId, votes_from: int) -> None:
        """The witness lost its votes, and votes again from this seal on."""
        self._votes_from[witness] = votes_from

    def _note_lost(self, link: Link) -> None:
        if link.peer_id in self._witnesses:
            self._lost_ms[link.peer_id] = self._outbox.local_ms
