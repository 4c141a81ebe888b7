"""The voting rules of BFT consensus, after Simplex: witnesses decide on one seal at a time.

Our "accept", "final" and "skip" are the notarize, finalize and nullify votes of Commonware's
Simplex. It pipelines its blocks, whereas each seal is a separate instance of consensus here.
``docs/design/related_work.md`` lists the differences.

Each seal number has views 0, 1, 2, ... with one leader each. There are three kinds of votes::

    accept x    the voter, or a quorum in an earlier view, has persisted all entries that x covers,
                and the voter has accepted nothing else in this view
    final x     a quorum accepted x in this view, and the voter has not skipped the view
    skip        the view timed out, and the voter has not voted "final" in it

A quorum of equal votes is a certificate. A "final x" certificate decides x as the next seal. The
leader proposes a value by casting the first "accept" for it. A witness follows five rules:

1. Cast at most one "accept" per view, for the value that the leader accepted.
2. Never cast both "final" and "skip" in one view.
3. Cast "accept x" only if x is allowed: every earlier view has a "skip" certificate, back to view 0
   or to a view with an "accept x" certificate.
4. Accept a new seal only if it would be valid as your own proposal. Always accept a seal that has a
   certificate from an earlier view. Correct witnesses hold that seal's entries, even if the entries
   are on a branch of a fork that is otherwise unavailable.
5. Advance to the next view on a "skip" certificate. With an "accept" certificate, advance once the
   view times out or f + 1 witnesses have voted in a higher view.

Safety: any two quorums share a correct witness. So a view has at most one "accept" certificate (1),
and never both a "final" and a "skip" certificate (2). If x is final in one view, only x is allowed
in later views (3). ``docs/design/consensus.md`` has the full argument.

This module does no I/O and no cryptography; ``engine.py`` signs, verifies, persists and sends.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from gossipbook.identity import PeerId
from gossipbook.log.seal import ACCEPT, FINAL, NO_SEAL, SKIP, Seal, SealId, Vote

MAX_VIEWS_AHEAD = 8
"""How many views ahead of the current one a vote may be. Votes further ahead are dropped."""


Ballot = tuple[int, int, SealId]
"""The content of a vote: (view, kind, value)."""


class History(Protocol):
    """The interface through which the voting rules draft and validate seals."""

    def draft(self) -> Seal | None:
        """Return the seal that this witness would propose now, or None if nothing is sealable."""

    def might_propose(self, seal: Seal) -> bool:
        """Return whether the seal would be valid as this witness's own proposal."""

    def is_outdated(self, seal: Seal) -> bool:
        """Return whether the seal is too old ever to be accepted as a new proposal."""


@dataclass(eq=False)
class VotingState:
    """One witness's consensus state for the current seal number, and early votes for the next."""

    own_id: PeerId
    history: History
    view_timeout_us: int
    number: int = 1
    witnesses: tuple[PeerId, ...] = ()
    quorum: int = 1
    view: int = 0
    since_us: int | None = None
    """The start of the current view; None while there is nothing to seal."""
    signed: dict[tuple[int, int, int], SealId] = field(default_factory=dict)
    """This witness's own votes: the value by (number, view, kind)."""
    seals: dict[SealId, Seal] = field(default_factory=dict)
    votes: dict[int, dict[Ballot, dict[PeerId, Vote]]] = field(default_factory=dict)
    """All counted votes, by seal number, ballot and witness."""
    _certified: dict[tuple[int, int], dict[int, list[SealId]]] = field(default_factory=dict)
    """The seal ids that have a certificate, by (seal number, vote kind) and then by view."""
    _first: dict[tuple[int, int, int, PeerId], SealId] = field(default_factory=dict)
    _absent: dict[PeerId, None] = field(default_factory=dict)
    """The leaders whose latest view was skipped and who have not voted since. A view with such a
    leader times out at once. A view that we lead is exempt, because a sole witness would otherwise
    skip views forever.
    """

    def begin(self, number: int, witnesses: Sequence[PeerId], quorum: int) -> None:
        """Start consensus on this seal number, and drop the state of all lower ones."""
        self.number = number
        self.witnesses, self.quorum = tuple(witnesses), quorum
        self.view, self.since_us = 0, None
        self.signed = {vote: x for vote, x in self.signed.items() if vote[0] >= number}
        self.seals = {x: seal for x, seal in self.seals.items() if seal.number >= number}
        self.votes = {at: votes for at, votes in self.votes.items() if at >= number}
        self._first = {vote: x for vote, x in self._first.items() if vote[0] >= number}
        for votes in self.votes.values():  # the votes of removed witnesses no longer count
            for voters in votes.values():
                for former in voters.keys() - set(self.witnesses):
                    del voters[former]
        self._certified.clear()
        for at, votes in self.votes.items():
            for ballot in votes:
                self._record_certificate(at, ballot)

    # ---------------------------------------------------------------- votes and certificates

    def wanted(self, votes: Iterable[Vote]) -> list[Vote]:
        """Return the votes that are worth a signature check: the new votes that ``count`` would
        accept.

        A vote that only adds to a complete certificate is omitted, unless it shows that an absent
        witness is back online.
        """
        return [
            vote
            for (number, ballot), voters in self._group_new(votes).items()
            for vote in voters.values()
            if self._is_near(vote) or self._is_quorum(number, ballot, voters)
            if vote.witness in self._absent or not self._is_quorum(number, ballot, {})
        ]

    def count(self, votes: Iterable[Vote]) -> list[Vote]:
        """Count votes with verified signatures, and return those that were new.

        Only a witness's first vote of each kind in a view counts, and only in views close to the
        current one. A complete certificate counts in any view, even if its signers equivocated. So
        Byzantine witnesses can neither exhaust memory nor suppress a certificate.
        """
        counted: list[Vote] = []
        for (number, ballot), voters in self._group_new(votes).items():
            if not self._is_quorum(number, ballot, voters):
                view, kind, value = ballot
                voters = {
                    witness: vote
                    for witness, vote in voters.items()
                    if self._is_near(vote)
                    and self._first.setdefault((number, view, kind, witness), value) == value
                }
            if voters:
                self.votes.setdefault(number, {}).setdefault(ballot, {}).update(voters)
                self._record_certificate(number, ballot)
                counted += voters.values()
        for vote in counted:
            self._absent.pop(vote.witness, None)
        return counted

    def _group_new(self, votes: Iterable[Vote]) -> dict[tuple[int, Ballot], dict[PeerId, Vote]]:
        """Group the votes by seal number and ballot, omitting non-witnesses and counted votes."""
        equal: dict[tuple[int, Ballot], dict[PeerId, Vote]] = {}
        for vote in votes:
            number, view, kind, value, witness, _ = vote
            ballot = view, kind, value
            if (
                number in (self.number, self.number + 1)
                and witness in self.witnesses
                and witness not in self.votes.get(number, {}).get(ballot, ())
            ):
                equal.setdefault((number, ballot), {})[witness] = vote
        return equal

    def _is_near(self, vote: Vote) -> bool:
        return vote.view <= self.view + MAX_VIEWS_AHEAD

    def _is_quorum(self, number: int, ballot: Ballot, voters: Mapping[PeerId, Vote]) -> bool:
        """Return whether these voters, plus those already counted for the ballot, are a quorum."""
        known = self.votes.get(number, {}).get(ballot, {})
        return len(known.keys() | voters.keys()) >= self.quorum

    def _record_certificate(self, number: int, ballot: Ballot) -> None:
        view, kind, value = ballot
        if len(self.votes[number][ballot]) >= self.quorum:
            values = self._certified.setdefault((number, kind), {}).setdefault(view, [])
            if value not in values:
                values.append(value)

    def is_referenced(self, seal: Seal) -> bool:
        """Return whether any counted vote refers to this seal."""
        return any(value == seal.id for _, _, value in self.votes.get(seal.number, ()))

    def lacks_referenced_seal(self) -> bool:
        """Return whether a vote for the current seal number refers to a seal that we lack."""
        votes = self.votes.get(self.number, ())
        return any(kind != SKIP and value not in self.seals for _, kind, value in votes)

    def pending_proposals(self) -> list[Seal]:
        """Return the seals proposed in this view, if we are a witness and have accepted none."""
        if self._has_signed(ACCEPT) or self.own_id not in self.witnesses:
            return []
        return [self.seals[value] for value in self._proposed() if value in self.seals]

    def has_cast(self, vote: Vote) -> bool:
        """Return whether this witness remembers having signed this vote of its key."""
        return self.signed.get((vote.number, vote.view, vote.kind)) == vote.value

    def is_inconclusive(self, vote: Vote) -> bool:
        """Return whether a counted vote only equals one of ours in this view, which still has no
        certificate of that kind. Such a vote lets no rule apply that did not apply before.
        """
        is_current = vote.number == self.number and vote.view == self.view
        return is_current and self.has_cast(vote) and not self.certified(self.view, vote.kind)

    def voters(self, kind: int, value: SealId) -> Collection[PeerId]:
        """Return the witnesses that have cast this vote in this view."""
        return self.votes.get(self.number, {}).get((self.view, kind, value), {}).keys()

    def certified(self, view: int, kind: int) -> list[SealId]:
        """Return the values that have a certificate of this kind in this view."""
        return self._certified.get((self.number, kind), {}).get(view, [])

    def decided(self) -> tuple[SealId, tuple[Vote, ...]] | None:
        """Return the id and the certificate of the next seal, or None if it is not decided yet."""
        finals = self._certified.get((self.number, FINAL))
        if not finals:
            return None
        view, (value, *_) = next(iter(finals.items()))
        return value, tuple(self.votes[self.number][view, FINAL, value].values())

    def lacking(self, view: int) -> list[Vote]:
        """Return the votes that a witness in ``view`` may have missed, oldest first.

        The result has all votes from ``view`` on. It also has the votes of the latest earlier view
        with an "accept" certificate.
        """
        accepted = self._certified.get((self.number, ACCEPT), {})
        latest = max((at for at in accepted if at < view), default=view)
        wanted = [
            (voted_view, voters)
            for (voted_view, _, _), voters in self.votes.get(self.number, {}).items()
            if voted_view >= view or voted_view == latest
        ]
        wanted.sort(key=lambda pair: pair[0])
        return [vote for _, voters in wanted for vote in voters.values()]

    def leader(self, view: int) -> PeerId:
        return self.witnesses[(self.number + view) % len(self.witnesses)]

    def is_allowed(self, view: int, value: SealId) -> bool:
        """Return whether no other value can have been decided in an earlier view (rule 3)."""
        for earlier in range(view - 1, -1, -1):
            if value in self.certified(earlier, ACCEPT):
                return True
            if not self.certified(earlier, SKIP):
                return False
        return True

    # ---------------------------------------------------------------- voting

    def next_vote(self, now_us: int, *, abstains: bool = False) -> Vote | None:
        """Return the next vote that the rules permit, unsigned, or None if there is none.

        The vote is recorded as signed at once. Pass it to ``count`` after it has been persisted.
        A witness that ``abstains`` only follows the views.
        """
        if self.own_id not in self.witnesses:
            return None
        while True:
            if self.since_us is None and self.history.draft() is not None:
                self.since_us = now_us
            if self.certified(self.view, SKIP):
                self._absent[self.leader(self.view)] = None
            else:
                vote = None if abstains else self._vote_in_view(now_us)
                if vote is not None:
                    kind, value = vote
                    self.signed[self.number, self.view, kind] = value
                    return Vote(self.number, self.view, kind, value, self.own_id)
                if not self._is_accepted_and_over(now_us):
                    return None
            self.view += 1
            self.since_us = now_us

    def view_deadline_us(self) -> int | None:
        """Return the time at which this view times out, or None while there is nothing to seal.

        After half an hour without a seal, the timeout starts to grow with the view number. A stall
        of one day then takes 6,000 views instead of 36,000. Earlier growth would add 9 s to the
        recovery from a short stall, such as one caused by a leader's wrong clock.
        """
        if self.since_us is None:
            return None
        leader = self.leader(self.view)
        if leader in self._absent and leader != self.own_id:
            return self.since_us
        return self.since_us + self.view_timeout_us * max(1 << min(self.view, 2), self.view // 128)

    def _has_timed_out(self, now_us: int) -> bool:
        late_us = self.view_deadline_us()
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
        if not has_ended and (self._has_timed_out(now_us) or self._is_outdated()):
            return SKIP, NO_SEAL
        return None

    def _is_accepted_and_over(self, now_us: int) -> bool:
        if not self.certified(self.view, ACCEPT):
            return False
        return self._has_timed_out(now_us) or self._should_catch_up_view()

    def _should_catch_up_view(self) -> bool:
        """Return whether at least f + 1 witnesses have voted in a higher view."""
        ahead: set[PeerId] = set()
        for (view, _, _), voters in self.votes.get(self.number, {}).items():
            if view > self.view:
                ahead.update(voters)
        return len(ahead) > len(self.witnesses) - self.quorum

    def _proposal(self) -> SealId | None:
        """Return the value to accept in this view: the leader's proposal, or ours if we lead."""
        if self.leader(self.view) == self.own_id:
            return self._choice()
        return next((value for value in self._proposed() if self._accepts(value)), None)

    def _proposed(self) -> list[SealId]:
        """Return the ids of the seals that this view's leader has proposed, by voting "accept"."""
        leader = self.leader(self.view)
        return [
            value
            for (view, kind, value), voters in self.votes.get(self.number, {}).items()
            if (view, kind) == (self.view, ACCEPT) and leader in voters
        ]

    def _is_outdated(self) -> bool:
        """Return whether the leader's proposal is too old to accept, so that the view can be
        skipped.
        """
        for value in self._proposed():
            seal = self.seals.get(value)
            if seal and self.history.is_outdated(seal) and not self._was_accepted_before(value):
                return True
        return False

    def _was_accepted_before(self, value: SealId) -> bool:
        return any(value in self.certified(earlier, ACCEPT) for earlier in range(self.view))

    def _choice(self) -> SealId | None:
        """Return our proposal as leader: the latest value with an "accept" certificate, or a new
        seal.
        """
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
