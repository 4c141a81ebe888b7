"""The voting rules of consensus, one at a time: each test supplies votes and checks which votes the
witness casts.
"""

from dataclasses import dataclass, field

from gossipbook.finality.consensus.voting import MAX_VIEWS_AHEAD, VotingState
from gossipbook.identity import PeerId
from gossipbook.log.seal import ACCEPT, FINAL, NO_SEAL, SKIP, Seal, SealId, Vote

VIEW_TIMEOUT_US = 600
WITNESSES = A, B, C, D = tuple(PeerId(bytes([number]) * 32) for number in range(4))
"""The four witnesses. For seal 1, B leads view 0, C view 1, D view 2, and A view 3."""
X, Y, Z = (Seal.make(bytes(32), 1, NO_SEAL, time_ms, ()) for time_ms in range(3))


@dataclass
class History:
    """A stub for the proposals and validity checks that the logs provide."""

    drafted: Seal | None = None
    proposable: list[Seal] = field(default_factory=lambda: [X, Y, Z])
    outdated: list[Seal] = field(default_factory=list)

    def draft(self) -> Seal | None:
        return self.drafted

    def might_propose(self, seal: Seal) -> bool:
        return seal in self.proposable

    def is_outdated(self, seal: Seal) -> bool:
        return seal in self.outdated


class Witness:
    """One of four witnesses, with a quorum of three. It holds the seals X, Y and Z."""

    def __init__(self, name: PeerId, *, drafts: Seal | None = X) -> None:
        self.history = History(drafts)
        self.voting = VotingState(name, self.history, VIEW_TIMEOUT_US)
        self.voting.begin(1, WITNESSES, 3)
        self.voting.seals = {seal.id: seal for seal in (X, Y, Z)}

    def receive(
        self, kind: int, value: Seal | None, *witnesses: PeerId, view: int = 0, number: int = 1
    ) -> int:
        """Deliver the same vote from each witness, and return how many were counted as new."""
        value_id = value.id if value else NO_SEAL
        return len(
            self.voting.count(Vote(number, view, kind, value_id, voter) for voter in witnesses)
        )

    def votes(self, now_us: int = 0) -> list[tuple[int, int, SealId]]:
        """Cast all votes that are due, and return them as (view, kind, value)."""
        cast = []
        while vote := self.voting.next_vote(now_us):
            self.voting.count([vote])
            cast.append(vote[1:4])
        return cast


def accept(seal: Seal, view: int = 0) -> tuple[int, int, SealId]:
    return view, ACCEPT, seal.id


def final(seal: Seal, view: int = 0) -> tuple[int, int, SealId]:
    return view, FINAL, seal.id


def skip(view: int = 0) -> tuple[int, int, SealId]:
    return view, SKIP, NO_SEAL


def test_followers_accept_only_the_leaders_proposal() -> None:
    assert Witness(B).votes() == [accept(X)]
    assert Witness(B, drafts=None).votes() == []
    other = Witness(A)
    other.receive(ACCEPT, Z, C)
    assert other.votes() == []
    other.receive(ACCEPT, Y, B)
    assert other.votes() == [accept(Y)]


def test_accept_quorum_triggers_final_vote_and_final_quorum_decides() -> None:
    witness = Witness(A)
    witness.receive(ACCEPT, X, B, C)
    assert witness.votes() == [accept(X), final(X)]
    witness.receive(FINAL, X, B)
    assert witness.voting.decided() is None
    witness.receive(FINAL, X, D)
    value, certificate = witness.voting.decided() or (None, ())
    assert value == X.id
    assert sorted(vote.witness for vote in certificate) == [A, B, D]


def test_vote_is_inconclusive_only_if_it_equals_ours_and_completes_no_certificate() -> None:
    witness = Witness(A)
    voting, agreeing = witness.voting, Vote(1, 0, ACCEPT, X.id, C)
    witness.receive(ACCEPT, X, B)
    assert not voting.is_inconclusive(Vote(1, 0, ACCEPT, X.id, B)), "we have yet to follow it"
    assert witness.votes() == [accept(X)]
    assert voting.is_inconclusive(agreeing)
    for change in {"value": Y.id}, {"view": 1}, {"number": 2}, {"kind": FINAL}:
        assert not voting.is_inconclusive(agreeing._replace(**change))
    witness.receive(ACCEPT, X, C)
    assert not voting.is_inconclusive(agreeing), "it has completed the certificate"


def test_witness_casts_at_most_one_accept_per_view() -> None:
    witness = Witness(A)
    witness.receive(ACCEPT, X, B)
    assert witness.votes() == [accept(X)]
    witness.receive(ACCEPT, Y, B, C, D)  # the leader equivocates, and a quorum accepts Y
    assert witness.votes() == [final(Y)]


def test_witness_never_votes_both_final_and_skip_in_one_view() -> None:
    witness = Witness(A)
    witness.receive(ACCEPT, X, B, C, D)
    assert witness.votes()[0] == final(X)
    assert skip() not in witness.votes(VIEW_TIMEOUT_US)

    witness = Witness(A)
    assert witness.votes() == []
    assert witness.votes(VIEW_TIMEOUT_US) == [skip()]
    witness.receive(ACCEPT, X, B, C, D)
    assert final(X) not in witness.votes(VIEW_TIMEOUT_US)


def test_value_is_allowed_only_if_earlier_views_accepted_it_or_were_skipped() -> None:
    """In view 2, a value is allowed if it has an "accept" certificate in an earlier view and all
    later views were skipped. Any value is allowed if all earlier views were skipped.
    """

    def is_allowed(value: Seal, *certificates: tuple[int, int, Seal | None]) -> bool:
        witness = Witness(A)
        for view, kind, seal in certificates:
            witness.receive(kind, seal, B, C, D, view=view)
        return witness.voting.is_allowed(2, value.id)

    assert is_allowed(X, (0, SKIP, None), (1, SKIP, None))
    assert is_allowed(X, (0, ACCEPT, X), (1, SKIP, None))
    assert not is_allowed(Y, (0, ACCEPT, X), (1, SKIP, None))
    assert is_allowed(Y, (0, ACCEPT, X), (1, ACCEPT, Y))
    assert not is_allowed(X, (0, ACCEPT, X), (1, ACCEPT, Y))
    assert not is_allowed(X, (0, SKIP, None))


def test_leader_reproposes_seal_accepted_in_earlier_view() -> None:
    witness = Witness(C, drafts=Z)
    witness.receive(ACCEPT, X, A, B, D)
    assert witness.votes() == [final(X), accept(X)]
    assert witness.votes(VIEW_TIMEOUT_US) == [accept(X, view=1)]


def test_proposal_is_validated_unless_a_quorum_accepted_it_in_an_earlier_view() -> None:
    witness = Witness(A)
    witness.history.proposable = []
    witness.receive(ACCEPT, X, B)
    assert witness.votes() == []

    witness.receive(ACCEPT, X, C, D)
    witness.receive(ACCEPT, X, C, view=1)
    assert witness.votes() == [final(X)]
    assert witness.votes(VIEW_TIMEOUT_US) == [accept(X, view=1)]


def test_view_ends_when_skipped_or_when_it_times_out_after_acceptance() -> None:
    witness = Witness(A)
    witness.votes()
    witness.votes(VIEW_TIMEOUT_US)
    assert witness.voting.view == 0, "its own skip is not enough"
    witness.receive(SKIP, None, B, C)
    witness.votes(VIEW_TIMEOUT_US)
    assert witness.voting.view == 1

    witness = Witness(A)
    witness.receive(ACCEPT, X, B, C, D)
    witness.votes()
    assert witness.voting.view == 0
    witness.votes(VIEW_TIMEOUT_US)
    assert witness.voting.view == 1


def test_accepted_view_ends_once_f_plus_1_witnesses_are_in_a_later_view() -> None:
    witness = Witness(A)
    witness.receive(ACCEPT, X, B, C, D)
    witness.receive(ACCEPT, X, C, view=1)
    assert witness.votes() == [final(X), accept(X)]
    assert witness.voting.view == 0, "C alone may be Byzantine"
    witness.receive(SKIP, None, D, view=1)
    assert witness.votes() == [accept(X, view=1)]


def test_view_timeout_doubles_twice_and_then_stays_constant() -> None:
    witness = Witness(A, drafts=None)
    assert witness.votes(5_000) == [] and witness.voting.view_deadline_us() is None
    witness.history.drafted = X
    now_us, waits = 10_000, []
    witness.votes(now_us)
    for view in range(3):  # D leads view 2
        late_us = witness.voting.view_deadline_us()
        assert late_us is not None
        waits.append(late_us - now_us)
        assert witness.votes(late_us - 1) == []
        assert witness.votes(late_us) == [skip(view)]
        witness.receive(SKIP, None, B, C, D, view=view)
        now_us = late_us
        witness.history.drafted = None  # nor does A propose in view 3
        witness.votes(now_us)
    late_us = witness.voting.view_deadline_us()
    assert late_us is not None
    assert [*waits, late_us - now_us] == [600, 1_200, 2_400, 2_400]


def test_view_timeout_grows_large_only_during_a_long_stall() -> None:
    voting = VotingState(A, History(X), view_timeout_us=600_000)
    voting.begin(1, WITNESSES, 3)
    voting.since_us = 0
    minutes = 0.0
    while minutes < 24 * 60:
        late_us = voting.view_deadline_us()
        assert late_us is not None
        assert minutes > 25 or late_us <= 2_400_000, "recovery from a short stall is fast"
        minutes += late_us / 60_000_000
        voting.view += 1
    assert voting.view < 7_000, "each view's votes take up space"


def test_sole_witness_waits_full_timeout_after_skipping_view() -> None:
    """A witness's votes count only once they are persisted. If every view timed out at once, a sole
    witness would never decide a seal.
    """
    voting = VotingState(A, History(X), VIEW_TIMEOUT_US)
    voting.begin(1, [A], 1)
    voting.count([Vote(1, 0, SKIP, NO_SEAL, A)])
    proposal = voting.next_vote(0)
    assert proposal[1:4] == accept(X, view=1)
    assert voting.next_vote(0) is None
    voting.count([proposal])
    assert voting.next_vote(0)[1:4] == final(X, view=1)


def test_absent_leader_is_skipped_at_once_until_it_votes_again() -> None:
    witness = Witness(A)
    witness.votes()
    witness.votes(VIEW_TIMEOUT_US)
    witness.receive(SKIP, None, C, D)
    witness.votes(VIEW_TIMEOUT_US)  # B did not propose in view 0
    witness.voting.begin(4, WITNESSES, 3)
    assert witness.voting.leader(1) == B
    witness.voting.view, witness.voting.since_us = 1, 7
    assert witness.voting.view_deadline_us() == 7
    witness.receive(SKIP, None, B, number=4)
    assert witness.voting.view_deadline_us() == 7 + 2 * VIEW_TIMEOUT_US


def test_outdated_proposal_is_skipped_immediately() -> None:
    witness = Witness(A)
    witness.history.proposable, witness.history.outdated = [], [X]
    witness.receive(ACCEPT, X, B)
    assert witness.votes() == [skip()]


def test_equivocating_vote_counts_only_if_it_completes_certificate() -> None:
    witness = Witness(A)
    assert witness.receive(ACCEPT, X, D) == 1
    assert witness.receive(ACCEPT, X, D) == 0, "a duplicate"
    assert witness.receive(ACCEPT, Y, D) == 0, "D equivocates"
    assert witness.receive(ACCEPT, Y, B) == 1
    assert witness.receive(ACCEPT, Y, C) == 1
    assert witness.voting.certified(0, ACCEPT) == []
    assert witness.receive(ACCEPT, Y, D) == 1, "the vote completes a quorum"
    assert witness.voting.certified(0, ACCEPT) == [Y.id]


def test_certificate_counts_even_from_far_higher_view() -> None:
    # Otherwise a witness that missed many view changes could never commit the seal.
    witness = Witness(A)
    far = MAX_VIEWS_AHEAD + 12
    assert witness.receive(FINAL, X, B, C, view=far) == 0
    assert witness.receive(FINAL, X, B, C, D, view=far) == 3
    value, _ = witness.voting.decided() or (None, ())
    assert value == X.id


def test_out_of_range_votes_and_votes_of_non_witnesses_are_ignored() -> None:
    witness = Witness(A)
    assert witness.receive(ACCEPT, X, PeerId(b"s" * 32)) == 0
    assert witness.receive(ACCEPT, X, B, view=MAX_VIEWS_AHEAD) == 1
    assert witness.receive(ACCEPT, X, B, view=MAX_VIEWS_AHEAD + 1) == 0
    assert witness.receive(ACCEPT, X, B, number=2) == 1
    assert witness.receive(ACCEPT, X, B, number=3) == 0
    witness.voting.begin(2, WITNESSES, 3)
    assert witness.receive(ACCEPT, X, C, number=1) == 0


def test_witness_that_abstains_casts_no_vote() -> None:
    witness = Witness(B)
    assert witness.voting.next_vote(0, abstains=True) is None
    assert witness.votes() == [accept(X)]


def test_sole_witness_decides_alone() -> None:
    witness = Witness(A)
    witness.voting.begin(1, [A], 1)
    assert witness.votes() == [accept(X), final(X)]
    assert witness.voting.decided() is not None


def test_state_of_a_seal_is_dropped_when_the_next_one_begins() -> None:
    witness = Witness(B)
    voting = witness.voting
    assert witness.votes() == [accept(X)]
    voting.begin(1, WITNESSES, 3)
    assert voting.signed == {(1, 0, ACCEPT): X.id} and voting.votes and voting.seals
    voting.begin(2, WITNESSES, 3)
    assert voting.signed == voting.votes == voting.seals == {}
