"""The policy's table, and the majority that no order of its approvals can lose."""

from dataclasses import replace
from functools import reduce
from itertools import combinations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.protocol_driver import key
from support.repetition import example_counts

import gossipbook as gb
from gossipbook.finality.autopilot.policy import Seat, View, decide
from gossipbook.replica.approval_payload import Withdrawal, encode_change

KEYS = A, B, C, D, E, F, G, H = tuple(sorted(key(number).peer_id for number in range(8)))
GUEST = key(9).peer_id
GENESIS = gb.Genesis("club", [gb.Market("TEA")], KEYS, witnesses=KEYS)
SEATS = {"+": Seat.STAYS, "-": Seat.STOPS, "?": Seat.SILENT, "x": Seat.ABSENT}


def promote(member):
    return gb.Admit(member, witness=True)


def view_of(seats, *, own=A, proven=(), new=(), turn=0, approvals=(), best=(), **fields):
    """``seats`` has a character for each witness from A on."""
    encoded = tuple((witness, encode_change(change, GENESIS)) for witness, change in approvals)
    return View(
        own_id=own,
        membership=gb.Membership(KEYS[: len(seats)], KEYS, True, encoded),
        seats=dict(zip(KEYS, map(SEATS.get, seats), strict=False)),
        standbys=(*new, *proven),
        proven=tuple(proven),
        dialable=tuple(proven),
        ranking=(*dict.fromkeys([*best, *KEYS[: len(seats)], *proven]),),
        turn=turn,
        **fields,
    )


B_STOPS = [(B, gb.Demote(B))]
ROWS = {
    "three stay three": (view_of("+++", proven=[D], turn=9), []),
    "five stay five": (view_of("+++++", proven=[F, G], turn=9), []),
    "one needs two standbys": (view_of("+", proven=[B], new=[C]), []),
    "one grows only to three": (view_of("+", proven=[D, C, B, E]), [promote(D), promote(C)]),
    "behind routers, the newer first": (
        replace(view_of("+", proven=[D, C]), dialable=()),
        [promote(C), promote(D)],
    ),
    "a vacancy is filled": (view_of("++++", proven=[F, E]), [promote(F)]),
    "the second awaits its turn": (view_of("++", own=B, proven=[C]), []),
    "the second takes its turn": (view_of("++", own=B, proven=[C], turn=1), [promote(C)]),
    "four await all turns": (view_of("++++", turn=3), []),
    "four shrink": (view_of("++++", turn=4), [gb.Demote(D)]),
    "the better one stays": (view_of("++", turn=2, best=[B]), [gb.Demote(A)]),
    "the longest seated decides": (view_of("++", own=B, turn=2, best=[B]), [gb.Demote(A)]),
    "a newer one lets it": (view_of("++", turn=2, longer_seated_count=1), []),
    "and then decides itself": (view_of("++", turn=3, longer_seated_count=1), [gb.Demote(B)]),
    "one yields to a better one": (view_of("+", proven=[B], best=[B]), [promote(B)]),
    "unless it backs off": (view_of("+", proven=[B], best=[B], may_yield=False), []),
    "three do not": (view_of("+++", proven=[D], best=[D], turn=10), []),
    "missed standbys get time": (view_of("+", proven=[B], may_miss_standbys=True, turn=9), []),
    "and then a way in": (view_of("+", proven=[B], may_miss_standbys=True, turn=10), [promote(B)]),
    "six shrink at once": (view_of("++++++"), [gb.Demote(F)]),
    "silence delays promotions": (view_of("++?", proven=[D, E]), []),
    "demotions come first": (view_of("x++", own=B, proven=[D, E]), [gb.Demote(A)]),
    "only the coordinator demotes": (view_of("x++", own=C), []),
    "a minority proposes nothing": (view_of("++xx", proven=[E]), []),
    "a witness resigns": (view_of("-??"), [gb.Demote(A)]),
    "a resignation is seconded": (view_of("+-+", approvals=B_STOPS), [gb.Demote(B)]),
    "the silent go before it": (view_of("+-?", approvals=B_STOPS), [gb.Demote(C)]),
    "a lowered quorum needs a seal": (
        view_of("+-+", approvals=[*B_STOPS, (A, gb.Demote(B))]),
        [gb.Demote(B)],
    ),
    "the last takes anybody": (view_of("-", new=[C, B]), [promote(C)]),
    "one change at a time": (view_of("++", proven=[C], approvals=[(A, promote(D))]), []),
    "no sixth is seconded": (view_of("+++++", proven=[F], approvals=[(B, promote(F))]), []),
    "a sixth is withdrawn": (view_of("+++++", approvals=[(A, promote(F))]), [Withdrawal(F)]),
    "a guest is admitted": (view_of("+++++", approvals=[(B, promote(GUEST))]), [promote(GUEST)]),
    "a removal needs no margin": (view_of("++?", approvals=[(B, gb.Remove(H))]), [gb.Remove(H)]),
}


@pytest.mark.parametrize(("view", "expected"), ROWS.values(), ids=ROWS)
def test_decision_follows_the_table(view, expected):
    assert [payload for payload, _ in decide(view)] == expected


CHANGES = [kind(member) for kind in (promote, gb.Demote, gb.Remove) for member in KEYS[:7]]


@pytest.mark.long
@settings(max_examples=300)
@given(
    st.text("+-?x", min_size=1, max_size=4),
    st.lists(st.sampled_from(CHANGES), max_size=5, unique=True),
)
def test_present_witnesses_keep_a_quorum_whichever_approvals_take_effect(others, pending):
    view = view_of(f"+{others}", proven=[G, H], turn=9, approvals=[(B, item) for item in pending])
    voters = {A, G, H} | {KEYS[at] for at, seat in enumerate(others, 1) if seat in "+-"}

    def has_quorum(membership):
        return len(voters.intersection(membership.witnesses)) >= membership.quorum

    signed = [payload for payload, _ in decide(view)]
    for count in range(len(signed) + 1):
        for made in combinations(signed, count):
            after = reduce(gb.Membership.changed, made, view.membership)
            assert has_quorum(after) or not has_quorum(view.membership)


@pytest.mark.long
@example_counts(in_ci=50, in_soaks=200)
@given(st.text("+-x", min_size=1, max_size=6), st.integers(0, 2), st.randoms())
def test_witnesses_reach_their_size_in_any_order_of_seals(seats, standby_count, random):
    view = view_of(seats, turn=9)
    states = dict(view.seats) | dict.fromkeys([G, H][:standby_count], Seat.STAYS)
    volunteers = [member for member, seat in states.items() if seat is Seat.STAYS]
    if not volunteers or 2 * seats.count("x") >= len(seats):
        return
    membership, ranking = view.membership, random.sample(KEYS, len(KEYS))
    for _ in range(200):
        standbys = tuple(member for member in volunteers if member not in membership.witnesses)
        now = {witness: states[witness] for witness in membership.witnesses}
        view = replace(view, membership=membership, seats=now, standbys=standbys, proven=standbys)
        view = replace(view, ranking=tuple(peer for peer in ranking if peer in (*now, *standbys)))
        wanted = {own: decide(replace(view, own_id=own)) for own in view.present}
        if not any(wanted.values()):
            break
        signer = random.choice([own for own in wanted if wanted[own]])
        payload = wanted[signer][0].payload
        is_withdrawal = isinstance(payload, Withdrawal)
        data = payload.encode() if is_withdrawal else encode_change(payload, GENESIS)
        membership = membership.after([(signer, data)], is_closed=lambda _: False).membership
    assert set(membership.witnesses) <= set(volunteers) and not membership.approvals
    assert len(membership.witnesses) == max(size for size in (1, 3, 5) if size <= len(volunteers))
    if len(membership.witnesses) == 1:
        assert membership.witnesses[0] == min(volunteers, key=ranking.index)
