"""Counting the witnesses' statements, also those of liars."""

from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

import gossipbook as gb
from gossipbook.finality.replica.roster import MAX_STATEMENTS, NO_CLAIM, Roster, statements_needed
from gossipbook.log.entry import KIND_APPROVAL, KIND_COMMANDS
from gossipbook.replica.approval_payload import encode_statements
from gossipbook.replica.membership import MAX_APPROVALS
from gossipbook.replica.statements import (
    SEALED_VERSION,
    STATEMENTS_PER_ENTRY,
    Claim,
    Kind,
    Statement,
)

KEYS = [number.to_bytes(32) for number in range(MAX_STATEMENTS + 10)]
WITNESSES = A, B, C, D = tuple(KEYS[:4])
MEMBER, OLD, NEW, OTHER = KEYS[4:8]
FOUR = gb.Membership(WITNESSES, None, False)
SEAL = 9


def state(roster, authors, *statements, membership=FOUR, kind=KIND_APPROVAL):
    """Seal statements of each author. Only ``OLD`` and ``NEW`` are retired."""
    payloads = [
        encode_statements(statements[start : start + STATEMENTS_PER_ENTRY])
        for start in range(0, len(statements), STATEMENTS_PER_ENTRY)
    ]
    entries = [
        SimpleNamespace(author=author, key=author, kind=kind, payload=payload)
        for author in authors
        for payload in payloads
    ]
    roster.add_sealed(SEAL, entries, membership, (OLD, NEW).__contains__)
    return roster


def name(text, version=1, key=MEMBER, kind=Kind.PROPOSED_NAME):
    return Statement(kind, key, Claim(version, text.encode()))


def succession(old, new, version=1):
    return Statement(Kind.SUCCESSOR, old, Claim(version, new))


@pytest.mark.parametrize(
    ("count", "is_majority", "needed"),
    [(1, False, 1), (3, False, 1), (4, False, 2), (7, False, 3), (7, True, 1)],
)
def test_one_more_witness_is_needed_than_may_lie(count, is_majority, needed):
    assert statements_needed(gb.Membership(tuple(KEYS[:count]), None, is_majority)) == needed


def test_liar_and_plain_members_make_nothing_hold():
    lies = name("eve"), name("eve", kind=Kind.NAME), succession(OLD, MEMBER, SEALED_VERSION)
    roster = state(Roster(), [D, D, MEMBER, OTHER], *lies)
    assert list(roster._waiting) == [D]
    state(roster, WITNESSES, *lies, kind=KIND_COMMANDS)
    assert roster.held_statements() == []
    assert roster.proposals(FOUR) == [(gb.Name(MEMBER, "eve"), (D,), 1)]


def test_repetition_is_not_a_proposal():
    assert state(Roster(), [A], name("gina", kind=Kind.NAME)).proposals(FOUR) == []


def test_statement_of_a_former_witness_does_not_count():
    roster = state(Roster(), [D], name("eve"))
    state(roster, [A], name("eve"), membership=gb.Membership((A, B, C, OTHER), None, False))
    assert roster.held_statements() == [] and D not in roster._waiting


@pytest.mark.parametrize(
    "statement",
    [
        succession(MEMBER, OTHER),
        succession(OLD, OTHER, SEAL + 1),
        succession(OLD, b"", SEALED_VERSION),
        name("eve", SEAL + 1),
        name("eve", SEALED_VERSION),
    ],
)
def test_successor_of_a_live_key_or_impossible_version_never_holds(statement):
    assert state(Roster(), WITNESSES, statement).held_statements() == []


def test_sealed_replacement_prevails_over_any_statement():
    roster = Roster()
    roster.add_retired([OLD, NEW], [gb.Replace(OLD, NEW)])
    state(roster, WITNESSES, succession(OLD, OTHER, SEALED_VERSION), succession(NEW, OLD))
    assert roster.directory.keys_of(OLD) == (NEW, OLD)


def test_key_is_unstated_until_its_successor_or_the_lack_of_one_holds():
    roster = state(Roster(), [A], succession(OLD, b"", 0))
    assert roster.unstated([OLD, NEW]) == [OLD, NEW]
    assert state(roster, [B], succession(OLD, b"", 0)).unstated([OLD, NEW]) == [NEW]


def test_state_sync_forgets_that_a_replaceable_key_has_no_successor():
    roster = Roster()
    roster.add_retired([OLD, NEW, OTHER], [gb.Replace(OTHER, MEMBER)])
    roster.skip_history((OLD, OTHER).__contains__)
    assert roster.unstated([OLD, NEW, OTHER]) == [OLD]


def test_flood_is_bounded_and_displaces_nothing():
    roster = state(Roster(), [A], name("gina"))
    state(roster, [D], *[name("eve", key=key) for key in KEYS])
    assert len(roster._waiting[D][Kind.PROPOSED_NAME]) == MAX_STATEMENTS
    assert len(roster.proposals(FOUR)) == 1 + MAX_APPROVALS
    assert state(roster, [B], name("gina")).directory.names({}) == {MEMBER: "gina"}


def test_names_that_hold_are_bounded_and_can_still_change():
    alone = gb.Membership((A,), None, False)
    roster = state(Roster(), [A], *[name("eve", key=key) for key in KEYS], membership=alone)
    state(roster, [A], name("gina", 2), membership=alone)
    assert len(roster.held_statements()) == MAX_STATEMENTS
    assert roster.claim(Kind.NAME, MEMBER) == (2, b"gina")


def test_restored_roster_has_what_holds_and_only_the_own_proposals():
    roster = state(Roster(A), [A, B], name("gina"), succession(OLD, NEW))
    state(roster, [A], name("Abby", 2))
    state(roster, [D], name("eve", 2))
    restored = Roster(A)
    restored.restore(roster.encode())
    assert restored.held_statements() == [name("gina", kind=Kind.NAME), succession(OLD, NEW)]
    assert restored.proposals(FOUR) == [(gb.Name(MEMBER, "Abby"), (A,), 1)]
    assert Roster(A).encode() == b""


NAMES = st.builds(
    name,
    st.sampled_from("xy"),
    st.sampled_from([1, 2, SEAL + 1]),
    st.sampled_from([MEMBER, OTHER]),
    st.sampled_from([Kind.NAME, Kind.PROPOSED_NAME]),
)


@pytest.mark.long
@given(st.lists(st.tuples(st.sampled_from([*WITNESSES, MEMBER]), NAMES), min_size=8, max_size=30))
def test_greatest_claim_that_two_witnesses_made_at_one_time_holds(history):
    roster, latest, agreed = Roster(), {}, {MEMBER: [NO_CLAIM], OTHER: [NO_CLAIM]}
    for author, (kind, key, claim) in history:
        state(roster, [author], Statement(kind, key, claim))
        if author in WITNESSES and claim.version <= SEAL:
            latest[author, kind] = {**latest.get((author, kind), {}), key: claim}
            backers = {witness for (witness, _), of in latest.items() if of.get(key) == claim}
            agreed[key] += [claim] * (len(backers) >= 2)
        assert roster.claim(Kind.NAME, key) == max(agreed[key])
