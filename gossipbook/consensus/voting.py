"""The agreement of witnesses on the next seal: one at a time, by three kinds of votes.

For each seal number there are views 0, 1, 2, ... with a leader each. A vote says::

    accept x    I, or a quorum in an earlier view, hold on disk all that x covers; I have accepted
                nothing else in this view
    final x     a quorum accepted x in this view, and I have not skipped it
    skip        nothing came of this view in time, and I said no "final" in it

A quorum of equal votes is a certificate. One of "final x" ends it: x is the next seal. A leader
proposes by being the first to accept. The rules for a witness:

1. At most one "accept" in a view, for the value that the leader accepted.
2. "final" and "skip" exclude each other in a view.
3. "accept x" only if x is allowed: going back from the view before, each has a certificate to skip
   it, until one has a certificate that accepts x, or view 0 is passed.
4. A new seal is accepted if we might propose it ourselves; one that was certified before, always:
   honest witnesses hold what it covers, on a branch that we may have no other way to get.
5. On to the next view with a certificate to skip this one; or with one that accepts, once patience
   is over or more have gone on than may lie.

Two quorums share an honest witness. So a view has one accepted value (1), and never both a "final
x" and a "skip" certificate (2). If x is final in a view, only x is allowed in later ones (3). So a
number has one final value. ``docs/design/replication.md`` has the argument in full.

Nothing here sends, writes or checks a signature; ``witnessing`` does, and tells what is on disk.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from gossipbook.identity import PeerId
from gossipbook.log.seal import ACCEPT, FINAL, NO_SEAL, SKIP, Seal, SealId, Vote
from gossipbook.replica.stored import NEVER

MAX_VIEWS_AHEAD = 8
"""Votes for views further ahead are not kept."""


What = tuple[int, int, SealId]
"""The content of a vote: (view, kind, value)."""


class History(Protocol):
    """The questions that the agreement asks of the logs."""

    def draft(self) -> Seal | None:
        """The seal that we would propose now; None if there is nothing to seal."""

    def might_propose(self, seal: Seal) -> bool:
        """Whether it is a seal that we could propose ourselves."""

    def is_outdated(self, seal: Seal) -> bool:
        """Whether it was proposed so long ago that we shall never accept it as a new one."""


@dataclass(eq=False)
class Sealing:
    """One witness's view of the agreement on one seal number, and the votes for the next."""

    own_id: PeerId
    history: History
    patience_us: int
    number: int = 1
    witnesses: tuple[PeerId, ...] = ()
    quorum: int = 1
    votes_from: int = 1
    """We may have voted on seals before this one, and forgotten it."""
    view: int = 0
    since_us: int | None = None
    """When this view began; None while there is nothing to seal."""
    signed: dict[tuple[int, int, int], SealId] = field(default_factory=dict)
    """Our own votes: value by (number, view, kind)."""
    seals: dict[SealId, Seal] = field(default_factory=dict)
    votes: dict[int, dict[What, dict[PeerId, Vote]]] = field(default_factory=dict)
    """By number, then by (view, kind, value) and witness."""
    _certified: dict[tuple[int, int], dict[int, list[SealId]]] = field(default_factory=dict)
    """For which values a quorum has voted: by (number, kind) and view."""
    _first: dict[tuple[int, int, int, PeerId], SealId] = field(default_factory=dict)
    _absent: dict[PeerId, None] = field(default_factory=dict)
    """Leaders who let their latest view pass, and were not heard since. Their views time out at
    once, except for our own: the only witness would skip views for ever."""

    def begin(self, number: int, witnesses: Sequence[PeerId], quorum: int) -> None:
        """The seals before this number are final."""
        self.number, self.witnesses, self.quorum = number, tuple(witnesses), quorum
        self.view, self.since_us = 0, None
        self.signed = {vote: x for vote, x in self.signed.items() if vote[0] >= number}
        self.seals = {x: seal for x, seal in self.seals.items() if seal.number >= number}
        self.votes = {at: votes for at, votes in self.votes.items() if at >= number}
        self._first = {vote: x for vote, x in self._first.items() if vote[0] >= number}
        for votes in self.votes.values():  # who is no witness any more has voted for nothing
            for voters in votes.values():
                for former in voters.keys() - set(self.witnesses):
                    del voters[former]
        self._certified.clear()
        for at, votes in self.votes.items():
            for what in votes:
                self._look_for_quorum(at, what)

    # ---------------------------------------------------------------- what is known

    def wanted(self, votes: Iterable[Vote]) -> list[Vote]:
        """Return the votes that are worth a signature check: those that are new and may be kept.
        A vote that only adds to a certificate is not, unless it shows that its witness is back."""
        return [
            vote
            for (number, what), voters in self._news(votes).items()
            for vote in voters.values()
            if self._is_near(vote) or self._is_quorum(number, what, voters)
            if vote.witness in self._absent or not self._is_quorum(number, what, {})
        ]

    def count(self, votes: Iterable[Vote]) -> list[Vote]:
        """Take votes whose signatures are good; those that count and are news.

        Of each witness the first vote of a kind in a view counts, and no view far ahead. Only a
        quorum of equal votes counts whatever its members said besides, and in any view: so liars
        can neither fill memory nor keep a certificate from us.
        """
        news: list[Vote] = []
        for (number, what), voters in self._news(votes).items():
            if not self._is_quorum(number, what, voters):
                view, kind, value = what
                voters = {
                    witness: vote
                    for witness, vote in voters.items()
                    if self._is_near(vote)
                    and self._first.setdefault((number, view, kind, witness), value) == value
                }
            if voters:
                self.votes.setdefault(number, {}).setdefault(what, {}).update(voters)
                self._look_for_quorum(number, what)
                news += voters.values()
        for vote in news:
            self._absent.pop(vote.witness, None)
        return news

    def _news(self, votes: Iterable[Vote]) -> dict[tuple[int, What], dict[PeerId, Vote]]:
        """Votes of witnesses that are not here yet, equal ones together."""
        equal: dict[tuple[int, What], dict[PeerId, Vote]] = {}
        for vote in votes:
            if (
                vote.number in (self.number, self.number + 1)
                and vote.witness in self.witnesses
                and vote.witness not in self.votes.get(vote.number, {}).get(vote[1:4], ())
            ):
                equal.setdefault((vote.number, vote[1:4]), {})[vote.witness] = vote
        return equal

    def _is_near(self, vote: Vote) -> bool:
        return vote.view <= self.view + MAX_VIEWS_AHEAD

    def _is_quorum(self, number: int, what: What, voters: Mapping[PeerId, Vote]) -> bool:
        """Whether these are enough, with those that are here."""
        known = self.votes.get(number, {}).get(what, {})
        return len(known.keys() | voters.keys()) >= self.quorum

    def _look_for_quorum(self, number: int, what: What) -> None:
        view, kind, value = what
        if len(self.votes[number][what]) >= self.quorum:
            values = self._certified.setdefault((number, kind), {}).setdefault(view, [])
            if value not in values:
                values.append(value)

    def is_named(self, seal: Seal) -> bool:
        """Whether a vote for its number names it."""
        return any(what[2] == seal.id for what in self.votes.get(seal.number, ()))

    def lacks_named_seal(self) -> bool:
        """Return whether a vote on this number names a seal that is not here."""
        named = self.votes.get(self.number, ())
        return any(kind != SKIP and value not in self.seals for _, kind, value in named)

    def pending_proposals(self) -> list[Seal]:
        """Return the proposals of this view, while our vote for one could still be needed."""
        if self._has_signed(ACCEPT) or self.own_id not in self.witnesses:
            return []
        return [self.seals[value] for value in self._proposed() if value in self.seals]

    def voters(self, kind: int, value: SealId) -> Collection[PeerId]:
        """Return the witnesses that have cast this vote in this view."""
        return self.votes.get(self.number, {}).get((self.view, kind, value), {}).keys()

    def certified(self, view: int, kind: int) -> list[SealId]:
        """The values for which a quorum has cast this kind of vote."""
        return self._certified.get((self.number, kind), {}).get(view, [])

    def decided(self) -> tuple[SealId, tuple[Vote, ...]] | None:
        """The next seal, if it is final, and its certificate."""
        finals = self._certified.get((self.number, FINAL))
        if not finals:
            return None
        view, (value, *_) = next(iter(finals.items()))
        return value, tuple(self.votes[self.number][view, FINAL, value].values())

    def lacking(self, view: int) -> list[Vote]:
        """The votes that a witness in this view may have missed, the oldest first: those from there
        on, and those of the last view before in which a value was accepted."""
        accepted = self._certified.get((self.number, ACCEPT), {})
        latest = max((at for at in accepted if at < view), default=view)
        wanted = [
            (what[0], voters)
            for what, voters in self.votes.get(self.number, {}).items()
            if what[0] >= view or what[0] == latest
        ]
        wanted.sort(key=lambda pair: pair[0])
        return [vote for _, voters in wanted for vote in voters.values()]

    def leader(self, view: int) -> PeerId:
        return self.witnesses[(self.number + view) % len(self.witnesses)]

    def is_allowed(self, view: int, value: SealId) -> bool:
        """Whether no other value can have become final in an earlier view."""
        for earlier in range(view - 1, -1, -1):
            if value in self.certified(earlier, ACCEPT):
                return True
            if not self.certified(earlier, SKIP):
                return False
        return True

    # ---------------------------------------------------------------- what to do

    @property
    def may_vote(self) -> bool:
        """Whether we know how we voted on this seal. If all must sign, each certificate has a
        vote by a witness that does; so there we need not."""
        all_must_sign = self.quorum == len(self.witnesses) > 1
        knows = self.number >= self.votes_from or (all_must_sign and self.votes_from <= NEVER)
        return self.own_id in self.witnesses and knows

    def next_vote(self, now_us: int) -> Vote | None:
        """The next vote that the rules let us cast now, without its signature. It counts as signed
        from now on; ``count`` it once it is on the disk."""
        if self.own_id not in self.witnesses:
            return None
        while True:
            if self.since_us is None and self.history.draft() is not None:
                self.since_us = now_us
            if self.certified(self.view, SKIP):
                self._absent[self.leader(self.view)] = None
            else:
                vote = self._vote_in_view(now_us) if self.may_vote else None
                if vote is not None:
                    kind, value = vote
                    self.signed[self.number, self.view, kind] = value
                    return Vote(self.number, self.view, kind, value, self.own_id)
                if not self._is_accepted_and_over(now_us):
                    return None
            self.view += 1
            self.since_us = now_us

    def late_at_us(self) -> int | None:
        """The time at which patience with this view ends; None while there is nothing to seal.

        After half an hour it grows with the views, so that a day without a seal leaves 6,000 of
        them, not 36,000. Had it grown earlier, a leader whose clock was wrong would hold up the
        others for 9 s once it is right.
        """
        if self.since_us is None:
            return None
        leader = self.leader(self.view)
        if leader in self._absent and leader != self.own_id:
            return self.since_us
        return self.since_us + self.patience_us * max(1 << min(self.view, 2), self.view // 128)

    def _is_late(self, now_us: int) -> bool:
        late_us = self.late_at_us()
        return late_us is not None and now_us >= late_us

    def _has_signed(self, kind: int) -> bool:
        return (self.number, self.view, kind) in self.signed

    def _vote_in_view(self, now_us: int) -> tuple[int, SealId] | None:
        accepted = self.certified(self.view, ACCEPT)
        has_ended = self._has_signed(FINAL) or self._has_signed(SKIP)
        if accepted and not has_ended:
            return FINAL, accepted[0]
        if not self._has_signed(ACCEPT):
            value = self._proposal()
            if value is not None:
                return ACCEPT, value
        if not has_ended and (self._is_late(now_us) or self._is_outdated()):
            return SKIP, NO_SEAL
        return None

    def _is_accepted_and_over(self, now_us: int) -> bool:
        if not self.certified(self.view, ACCEPT):
            return False
        return self._is_late(now_us) or self._others_have_gone_on()

    def _others_have_gone_on(self) -> bool:
        """Whether more witnesses vote in later views than may lie."""
        ahead: set[PeerId] = set()
        for (view, _, _), voters in self.votes.get(self.number, {}).items():
            if view > self.view:
                ahead.update(voters)
        return len(ahead) > len(self.witnesses) - self.quorum

    def _proposal(self) -> SealId | None:
        """The value to accept in this view: the leader's choice, or ours if we lead."""
        if self.leader(self.view) == self.own_id:
            return self._choice()
        return next((value for value in self._proposed() if self._accepts(value)), None)

    def _proposed(self) -> list[SealId]:
        """The value that the leader of this view has accepted."""
        leader = self.leader(self.view)
        return [
            value
            for (view, kind, value), voters in self.votes.get(self.number, {}).items()
            if (view, kind) == (self.view, ACCEPT) and leader in voters
        ]

    def _is_outdated(self) -> bool:
        """Whether there is no use in waiting for this view: what its leader proposed came too late
        to be accepted."""
        seals = [self.seals.get(value) for value in self._proposed()]
        return any(
            seal is not None
            and self.history.is_outdated(seal)
            and not self._was_accepted_before(seal.id)
            for seal in seals
        )

    def _was_accepted_before(self, value: SealId) -> bool:
        return any(value in self.certified(earlier, ACCEPT) for earlier in range(self.view))

    def _choice(self) -> SealId | None:
        """The latest value that an earlier view accepted, or all that can be sealed by now."""
        for earlier in range(self.view - 1, -1, -1):
            for value in self.certified(earlier, ACCEPT):
                return value if self._accepts(value) else None
        seal = self.history.draft()
        if seal is None or not self.is_allowed(self.view, seal.id):
            return None
        self.seals[seal.id] = seal
        return seal.id

    def _accepts(self, value: SealId) -> bool:
        seal = self.seals.get(value)
        if seal is None or not self.is_allowed(self.view, value):
            return False
        return self._was_accepted_before(value) or self.history.might_propose(seal)
