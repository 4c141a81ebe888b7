"""The rules of agreeing on a seal, one by one: votes in, the next vote out."""

from dataclasses import dataclass, field

from gossipbook.consensus.voting import MAX_VIEWS_AHEAD, Sealing
from gossipbook.identity import PeerId
from gossipbook.log.seal import ACCEPT, FINAL, NO_SEAL, SKIP, Seal, SealId, Vote

PATIENCE_US = 600
WITNESSES = A, B, C, D = tuple(PeerId(bytes([number]) * 32) for number in range(4))
"""B leads view 0 of seal 1, C view 1, D view 2, A view 3."""
X, Y, Z = (Seal.make(bytes(32), 1, NO_SEAL, time_ms, ()) for time_ms in range(3))


@dataclass
class History:
    """What the logs would say."""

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
    """One of four, three of which decide. It knows seals X, Y and Z."""

    def __init__(self, name: PeerId, *, drafts: Seal | None = X) -> None:
        self.history = History(drafts)
        self.sealing = Sealing(name, self.history, PATIENCE_US)
        self.sealing.begin(1, WITNESSES, 3)
        self.sealing.seals = {seal.id: seal for seal in (X, Y, Z)}

    def hear(
        self, kind: int, value: Seal | None, *witnesses: PeerId, view: int = 0, number: int = 1
    ) -> int:
        """How many of these equal votes were news."""
        name = value.id if value else NO_SEAL
        return len(self.sealing.count(Vote(number, view, kind, name, w) for w in witnesses))

    def votes(self, now_us: int = 0) -> list[tuple[int, int, SealId]]:
        """What it votes now, until it has nothing more to say: (view, kind, value)."""
        cast = []
        while vote := self.sealing.next_vote(now_us):
            self.sealing.count([vote])
            cast.append(vote[1:4])
        return cast


def accept(seal: Seal, view: int = 0) -> tuple[int, int, SealId]:
    return view, ACCEPT, seal.id


def final(seal: Seal, view: int = 0) -> tuple[int, int, SealId]:
    return view, FINAL, seal.id


def skip(view: int = 0) -> tuple[int, int, SealId]:
    return view, SKIP, NO_SEAL


def test_the_leader_proposes_its_draft_and_others_wait_for_it() -> None:
    assert Witness(B).votes() == [accept(X)]
    assert Witness(B, drafts=None).votes() == []
    other = Witness(A)
    other.hear(ACCEPT, Z, C)
    assert other.votes() == []
    other.hear(ACCEPT, Y, B)
    assert other.votes() == [accept(Y)]


def test_a_quorum_that_accepts_is_found_final_and_a_quorum_of_these_decides() -> None:
    witness = Witness(A)
    witness.hear(ACCEPT, X, B, C)
    assert witness.votes() == [accept(X), final(X)]
    witness.hear(FINAL, X, B)
    assert witness.sealing.decided() is None
    witness.hear(FINAL, X, D)
    value, certificate = witness.sealing.decided() or (None, ())
    assert value == X.id
    assert sorted(vote.witness for vote in certificate) == [A, B, D]


def test_rule_1_one_accept_in_a_view() -> None:
    witness = Witness(A)
    witness.hear(ACCEPT, X, B)
    assert witness.votes() == [accept(X)]
    witness.hear(ACCEPT, Y, B, C, D)  # the leader lies, and a quorum follows
    assert witness.votes() == [final(Y)]


def test_rule_2_no_skip_after_final_and_no_final_after_skip() -> None:
    witness = Witness(A)
    witness.hear(ACCEPT, X, B, C, D)
    assert witness.votes()[0] == final(X)
    assert skip() not in witness.votes(PATIENCE_US)

    witness = Witness(A)
    assert witness.votes() == []
    assert witness.votes(PATIENCE_US) == [skip()]
    witness.hear(ACCEPT, X, B, C, D)
    assert final(X) not in witness.votes(PATIENCE_US)


def test_rule_3_only_what_an_earlier_view_accepted_or_anything_after_skips() -> None:
    """Back from view 2: it has to meet a certificate for the value before one that is missing."""

    def is_allowed(value: Seal, *certificates: tuple[int, int, Seal | None]) -> bool:
        witness = Witness(A)
        for view, kind, seal in certificates:
            witness.hear(kind, seal, B, C, D, view=view)
        return witness.sealing.is_allowed(2, value.id)

    assert is_allowed(X, (0, SKIP, None), (1, SKIP, None))
    assert is_allowed(X, (0, ACCEPT, X), (1, SKIP, None))
    assert not is_allowed(Y, (0, ACCEPT, X), (1, SKIP, None))
    assert is_allowed(Y, (0, ACCEPT, X), (1, ACCEPT, Y))
    assert not is_allowed(X, (0, ACCEPT, X), (1, ACCEPT, Y))
    assert not is_allowed(X, (0, SKIP, None))


def test_rule_3_a_leader_proposes_again_what_was_accepted() -> None:
    witness = Witness(C, drafts=Z)
    witness.hear(ACCEPT, X, A, B, D)
    assert witness.votes() == [final(X), accept(X)]
    assert witness.votes(PATIENCE_US) == [accept(X, view=1)]


def test_rule_4_a_new_seal_must_please_and_one_accepted_before_need_not() -> None:
    witness = Witness(A)
    witness.history.proposable = []
    witness.hear(ACCEPT, X, B)
    assert witness.votes() == []

    witness.hear(ACCEPT, X, C, D)
    witness.hear(ACCEPT, X, C, view=1)
    assert witness.votes() == [final(X)]
    assert witness.votes(PATIENCE_US) == [accept(X, view=1)]


def test_rule_5_on_with_a_quorum_that_skips_or_after_patience_with_what_was_accepted() -> None:
    witness = Witness(A)
    witness.votes()
    witness.votes(PATIENCE_US)
    assert witness.sealing.view == 0, "its own skip is not enough"
    witness.hear(SKIP, None, B, C)
    witness.votes(PATIENCE_US)
    assert witness.sealing.view == 1

    witness = Witness(A)
    witness.hear(ACCEPT, X, B, C, D)
    witness.votes()
    assert witness.sealing.view == 0
    witness.votes(PATIENCE_US)
    assert witness.sealing.view == 1


def test_rule_5_on_with_what_was_accepted_once_more_have_gone_on_than_may_lie() -> None:
    witness = Witness(A)
    witness.hear(ACCEPT, X, B, C, D)
    witness.hear(ACCEPT, X, C, view=1)
    assert witness.votes() == [final(X), accept(X)]
    assert witness.sealing.view == 0, "C alone may lie"
    witness.hear(SKIP, None, D, view=1)
    assert witness.votes() == [accept(X, view=1)]


def test_patience_begins_with_something_to_seal_and_grows_up_to_four_times() -> None:
    witness = Witness(A, drafts=None)
    assert witness.votes(5_000) == [] and witness.sealing.late_at_us() is None
    witness.history.drafted = X
    now_us, waits = 10_000, []
    witness.votes(now_us)
    for view in range(3):  # D leads view 2
        late_us = witness.sealing.late_at_us()
        assert late_us is not None
        waits.append(late_us - now_us)
        assert witness.votes(late_us - 1) == []
        assert witness.votes(late_us) == [skip(view)]
        witness.hear(SKIP, None, B, C, D, view=view)
        now_us = late_us
        witness.history.drafted = None  # nor does A propose in view 3
        witness.votes(now_us)
    late_us = witness.sealing.late_at_us()
    assert late_us is not None
    assert [*waits, late_us - now_us] == [600, 1_200, 2_400, 2_400]


def test_views_stay_short_for_25_minutes_and_are_some_thousands_after_a_day() -> None:
    sealing = Sealing(A, History(X), patience_us=600_000)
    sealing.begin(1, WITNESSES, 3)
    sealing.since_us = 0
    minutes = 0.0
    while minutes < 24 * 60:
        late_us = sealing.late_at_us()
        assert late_us is not None
        assert minutes > 25 or late_us <= 2_400_000, "all is final soon after what held it up ends"
        minutes += late_us / 60_000_000
        sealing.view += 1
    assert sealing.view < 7_000, "votes are kept for each"


def test_only_witness_gives_itself_time_after_skipping_a_view() -> None:
    """Its votes count once they are on disk. If it skipped each view at once, none would end."""
    sealing = Sealing(A, History(X), PATIENCE_US)
    sealing.begin(1, [A], 1)
    sealing.count([Vote(1, 0, SKIP, NO_SEAL, A)])
    proposal = sealing.next_vote(0)
    assert proposal[1:4] == accept(X, view=1)
    assert sealing.next_vote(0) is None
    sealing.count([proposal])
    assert sealing.next_vote(0)[1:4] == final(X, view=1)


def test_an_absent_leader_gets_no_patience_until_it_is_heard() -> None:
    witness = Witness(A)
    witness.votes()
    witness.votes(PATIENCE_US)
    witness.hear(SKIP, None, C, D)
    witness.votes(PATIENCE_US)  # B let view 0 pass
    witness.sealing.begin(4, WITNESSES, 3)
    assert witness.sealing.leader(1) == B
    witness.sealing.view, witness.sealing.since_us = 1, 7
    assert witness.sealing.late_at_us() == 7
    witness.hear(SKIP, None, B, number=4)
    assert witness.sealing.late_at_us() == 7 + 2 * PATIENCE_US


def test_a_proposal_that_came_too_late_is_skipped_at_once() -> None:
    witness = Witness(A)
    witness.history.proposable, witness.history.outdated = [], [X]
    witness.hear(ACCEPT, X, B)
    assert witness.votes() == [skip()]


def test_the_first_vote_counts_and_others_only_in_a_whole_certificate() -> None:
    witness = Witness(A)
    assert witness.hear(ACCEPT, X, D) == 1
    assert witness.hear(ACCEPT, X, D) == 0, "no news"
    assert witness.hear(ACCEPT, Y, D) == 0, "its second"
    assert witness.hear(ACCEPT, Y, B) == 1
    assert witness.hear(ACCEPT, Y, C) == 1
    assert witness.sealing.certified(0, ACCEPT) == []
    assert witness.hear(ACCEPT, Y, D) == 1, "it makes a quorum"
    assert witness.sealing.certified(0, ACCEPT) == [Y.id]


def test_a_certificate_counts_from_whatever_view() -> None:
    # A seal that took twenty views was never taken in by those who had not seen the views pass.
    witness = Witness(A)
    far = MAX_VIEWS_AHEAD + 12
    assert witness.hear(FINAL, X, B, C, view=far) == 0
    assert witness.hear(FINAL, X, B, C, D, view=far) == 3
    value, _ = witness.sealing.decided() or (None, ())
    assert value == X.id


def test_votes_of_strangers_and_from_far_ahead_are_not_wanted() -> None:
    witness = Witness(A)
    assert witness.hear(ACCEPT, X, PeerId(b"s" * 32)) == 0
    assert witness.hear(ACCEPT, X, B, view=MAX_VIEWS_AHEAD) == 1
    assert witness.hear(ACCEPT, X, B, view=MAX_VIEWS_AHEAD + 1) == 0
    assert witness.hear(ACCEPT, X, B, number=2) == 1
    assert witness.hear(ACCEPT, X, B, number=3) == 0
    witness.sealing.begin(2, WITNESSES, 3)
    assert witness.hear(ACCEPT, X, C, number=1) == 0


def test_who_may_have_forgotten_its_votes_is_silent() -> None:
    witness = Witness(B)
    witness.sealing.votes_from = 2
    assert witness.votes() == []
    witness.sealing.votes_from = 1
    assert witness.votes() == [accept(X)]


def test_one_witness_alone_decides() -> None:
    witness = Witness(A)
    witness.sealing.begin(1, [A], 1)
    assert witness.votes() == [accept(X), final(X)]
    assert witness.sealing.decided() is not None
