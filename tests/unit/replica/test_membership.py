"""Membership changes: the effect of sealed approvals on members and witnesses."""

from collections.abc import Collection, Iterable
from itertools import permutations

import pytest
from hypothesis import given
from hypothesis import strategies as st
from reference.authors import TestAuthor, at

from gossipbook.errors import EncodingError, UsageError
from gossipbook.genesis import Genesis, Market
from gossipbook.identity import Keypair, PeerId
from gossipbook.log.entry import KIND_APPROVAL
from gossipbook.replica.approval_payload import decode_change, encode_change
from gossipbook.replica.member_changes import Admit, MemberChange, Remove, Replace
from gossipbook.replica.membership import MAX_APPROVALS, Membership, approvals_in
from gossipbook.util.encoding import encode

MARKETS = [Market("ONE")]


def key(number: int) -> PeerId:
    return Keypair.from_seed(bytes([number]) * 32).peer_id


A, B, C, D = FOUR = [key(number) for number in (1, 2, 3, 4)]
MALLORY, NEW, NEWER = key(7), key(8), key(9)


def club(*witnesses: PeerId, quorum: str = "two-thirds") -> Membership:
    """Return a membership in which every member is a witness."""
    return Membership.of(Genesis("club", MARKETS, witnesses, witnesses=witnesses, quorum=quorum))  # type: ignore[arg-type]


def approved(change: MemberChange, *by: PeerId) -> list[tuple[PeerId, bytes]]:
    """Return approvals of a change by these witnesses. ``Admit`` defaults to a witness."""
    data = encode_change(change, Genesis("open", MARKETS, witnesses=FOUR))
    return [(witness, data) for witness in by]


def sealed(
    membership: Membership,
    *approvals: Iterable[tuple[PeerId, bytes]],
    closed: Collection[PeerId] = (),
) -> tuple[Membership, list[PeerId]]:
    """Return the membership after one seal, and the keys that the seal removes."""
    flat = [approval for several in approvals for approval in several]
    return membership.after(flat, is_closed=closed.__contains__)[:2]


@pytest.mark.parametrize(
    ("witnesses", "quorum", "change", "needed"),
    [
        (FOUR, "two-thirds", Admit(NEW), 3),
        (FOUR, "two-thirds", Remove(D), 3),
        (FOUR[:3], "two-thirds", Admit(NEW), 3),
        (FOUR[:3], "majority", Admit(NEW), 2),
        (FOUR[:1], "two-thirds", Admit(NEW), 1),
        (FOUR, "two-thirds", Replace(D, NEW), 3),
        (FOUR[:3], "two-thirds", Replace(C, NEW), 2),  # all others: C may be unable to write
        (FOUR[:2], "two-thirds", Replace(B, NEW), 1),
        (FOUR[:1], "two-thirds", Replace(A, NEW), 1),
    ],
)
def test_change_applies_with_the_last_required_approval(
    witnesses: list[PeerId], quorum: str, change: MemberChange, needed: int
) -> None:
    before = club(*witnesses, quorum=quorum)
    almost, _ = sealed(before, approved(change, *witnesses[: needed - 1]))
    assert (almost.members, almost.witnesses) == (before.members, before.witnesses)
    assert [proposal.missing for proposal in almost.proposals] == [1][: needed - 1]
    made, _ = sealed(almost, approved(change, witnesses[needed - 1]))
    assert made.members == made.witnesses != before.witnesses
    assert not made.approvals


def test_admit_remove_and_replace_update_members_and_witnesses() -> None:
    admitted, removed = sealed(club(*FOUR), approved(Admit(NEW, witness=False), A, B, C))
    assert admitted.members == tuple(sorted([*FOUR, NEW]))
    assert (admitted.witnesses, removed) == (tuple(sorted(FOUR)), [])
    without, removed = sealed(admitted, approved(Remove(D), A, B, C))
    assert without.members == tuple(sorted([A, B, C, NEW]))
    assert (without.witnesses, removed) == (tuple(sorted([A, B, C])), [D])
    replaced, removed = sealed(without, approved(Replace(C, NEWER), A, B))
    assert replaced.members == tuple(sorted([A, B, NEW, NEWER]))
    assert (replaced.witnesses, removed) == (tuple(sorted([A, B, NEWER])), [C])


def test_proposal_reports_its_approvers_and_missing_approvals() -> None:
    waiting, _ = sealed(club(*FOUR), approved(Remove(D), B), approved(Admit(NEW), C, B))
    assert waiting.proposals == [(Remove(D), (B,), 2), (Admit(NEW, True), (C, B), 1)]


def test_ineffective_approvals_are_not_counted() -> None:
    """Duplicates, approvals by non-witnesses, and approvals of changes without effect."""
    before = club(*FOUR)
    after, _ = sealed(
        before,
        approved(Admit(NEW), A, B, A, MALLORY),
        approved(Admit(D), A, B, C),
        approved(Remove(MALLORY), A, B, C),
    )
    assert after.witnesses == before.witnesses
    assert after.proposals == [(Admit(NEW, True), (A, B), 1)]


def test_late_approval_of_an_applied_change_is_dropped() -> None:
    made, _ = sealed(club(*FOUR), approved(Admit(NEW), A, B, C))
    assert sealed(made, approved(Admit(NEW), D)) == (made, [])
    together, _ = sealed(club(*FOUR), approved(Admit(NEW), *FOUR))
    assert together == made
    gone, _ = sealed(club(*FOUR), approved(Remove(D), A, B, C))
    assert sealed(gone, approved(Remove(D), A), closed=[D]) == (gone, [])


def test_witness_that_forks_loses_its_role_and_its_approvals() -> None:
    waiting, _ = sealed(club(*FOUR), approved(Admit(NEW), A, D))
    after, removed = sealed(waiting, closed=[D])
    assert after.witnesses == tuple(sorted([A, B, C])) and removed == []
    assert after.members == tuple(sorted(FOUR)), "a closed log does not end membership"
    assert after.proposals == [(Admit(NEW, True), (A,), 2)]
    replaced, _ = sealed(after, approved(Replace(D, NEW), A, B, C), closed=[D])
    assert NEW in (replaced.members or ()) and NEW not in replaced.witnesses


def test_key_with_a_closed_log_cannot_be_readmitted() -> None:
    before = club(A, B, C)
    for change in (Admit(D), Replace(C, D)):
        assert sealed(before, approved(change, A, B, C), closed=[D]) == (before, [])
    after, removed = sealed(club(*FOUR), approved(Remove(D), A, B, C), approved(Admit(D), A, B, C))
    assert (D in after.witnesses, removed) == (False, [D])


def test_sole_witness_can_be_replaced_but_not_removed() -> None:
    alone = club(A)
    assert sealed(alone, approved(Remove(A), A)) == (alone, [])
    assert sealed(alone, closed=[A]) == (alone, [])
    after, removed = sealed(alone, approved(Replace(A, B), A))
    assert (after.witnesses, after.members, removed) == ((B,), (B,), [A])


@pytest.mark.parametrize("order", list(permutations([A, B])))
def test_removing_all_witnesses_in_one_seal_leaves_one_witness(order: list[PeerId]) -> None:
    """Removing all witnesses in one seal has the same result as removing one per seal."""
    first, last = order
    both = [approved(Remove(witness), A, B) for witness in order]
    after, removed = sealed(club(A, B), *both)
    assert (after.witnesses, after.members, removed) == ((last,), (last,), [first])


def test_only_the_latest_approvals_of_each_witness_stay_pending() -> None:
    members = [key(100 + number) for number in range(MAX_APPROVALS + 1)]
    flood = [approved(Admit(member, witness=False), A) for member in members]
    waiting, _ = sealed(club(*FOUR), approved(Admit(members[0], witness=False), B), *flood)
    of_a = [proposal.change for proposal in waiting.proposals if A in proposal.approved_by]
    assert of_a == [Admit(member, False) for member in members[1:]]
    assert waiting.proposals[0].approved_by == (B,), "another witness keeps its own"


CHANGES = [Admit(NEW), Admit(MALLORY, witness=False), Remove(A), Replace(B, NEWER)]
APPROVALS = [approval for change in CHANGES for approval in approved(change, *FOUR)]


@pytest.mark.long
@given(st.lists(st.sampled_from(APPROVALS), unique=True), st.randoms(use_true_random=False))
def test_changes_of_different_keys_may_be_approved_in_any_order(
    approvals: list[tuple[PeerId, bytes]], random: object
) -> None:
    shuffled = list(approvals)
    random.shuffle(shuffled)  # type: ignore[attr-defined]
    (first, removed), (other, also_removed) = (
        sealed(club(*FOUR), order) for order in (approvals, shuffled)
    )
    assert (first.members, first.witnesses) == (other.members, other.witnesses)
    assert sorted(first.approvals) == sorted(other.approvals)
    assert sorted(removed) == sorted(also_removed)


def test_admitted_key_is_a_witness_by_default_only_in_an_open_network() -> None:
    some_witnesses = Genesis("some", MARKETS, FOUR, witnesses=[A])
    everybody_writes = Genesis("open", MARKETS, witnesses=[A])
    for genesis, is_witness in (
        (Genesis("all", MARKETS, FOUR, witnesses=FOUR), False),
        (some_witnesses, False),
        (everybody_writes, True),
    ):
        assert decode_change(encode_change(Admit(NEW), genesis)) == Admit(NEW, is_witness)


@pytest.mark.parametrize(
    "change", [Admit(NEW, True), Admit(NEW, False), Remove(NEW), Replace(A, NEW)]
)
def test_membership_change_survives_encoding(change: MemberChange) -> None:
    assert (
        decode_change(encode_change(change, Genesis("club", MARKETS, FOUR, witnesses=FOUR)))
        == change
    )


@pytest.mark.parametrize(
    ("change", "message"),
    [
        (Replace(A, A), "cannot replace itself"),
        (Admit(b"short"), "is not a public key"),
        (Remove(bytes(32)), "is not a public key"),
        (Replace(A, "text"), "is not a public key"),
        ("admit everybody", "approve an Admit, a Remove, a Replace or a Demote"),
    ],
)
def test_invalid_change_is_refused_with_the_reason(change: MemberChange, message: str) -> None:
    with pytest.raises(UsageError, match=message):
        encode_change(change, Genesis("club", MARKETS, FOUR, witnesses=FOUR))


@pytest.mark.parametrize(
    "fields",
    [
        [0, A],
        [0, A, 2],
        [0, bytes(32), 1],
        [1, A[:31]],
        [1, A, B],
        [2, A, A],
        [2, A, bytes(32)],
        [3, A],
        [],
        7,
    ],
)
def test_malformed_approvals_are_ignored(fields: list[object]) -> None:
    with pytest.raises(EncodingError, match="invalid membership change"):
        decode_change(encode(fields))  # type: ignore[arg-type]
    author = TestAuthor(1)
    author.write(hlc=at(1), payload=encode(fields), kind=KIND_APPROVAL)  # type: ignore[arg-type]
    author.write(hlc=at(2))
    ((_, real),) = approved(Remove(D), A)
    author.write(hlc=at(3), payload=real, kind=KIND_APPROVAL)
    assert list(approvals_in(author.entries)) == [(author.author, real)]
