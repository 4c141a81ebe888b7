"""Differences between revisions of a market, compared with a naive three-way merge."""

from datetime import UTC, datetime

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st
from reference.merging import merge, terms_of
from support.repetition import example_counts
from support.trio_peers import keypair

import gossipbook as gb
from gossipbook.finality.replica.revisions.market_change import MarketChange

KEYS = [None, keypair(1).peer_id, keypair(2).peer_id]
VALUES = {
    "tick_size": st.sampled_from(["1", "0.5", "0.1"]),
    "lot_size": st.sampled_from(["1", "0.5"]),
    "self_trade": st.sampled_from(["allow", "cancel-both", "cancel-resting"]),
    "opens": st.sampled_from([None, *[datetime(year, 1, 1, tzinfo=UTC) for year in (2030, 2031)]]),
    "closes": st.sampled_from([None, *[datetime(year, 1, 1, tzinfo=UTC) for year in (2040, 2041)]]),
    "funds": st.dictionaries(
        st.sampled_from(KEYS), st.builds(gb.Funds, st.just(5), st.integers(1, 2))
    ).map(lambda rows: rows or None),
}


@st.composite
def related_markets(draw, count):
    """Draw a market, and others that differ from it in a few terms."""
    base = draw(st.fixed_dictionaries(VALUES))
    markets = [gb.Market("TEA", **base)]
    while len(markets) < count:
        names = draw(st.sets(st.sampled_from(sorted(VALUES)), max_size=3))
        changed = {name: draw(VALUES[name]) for name in sorted(names)}
        markets.append(gb.Market("TEA", **base | changed))
    return markets


@pytest.mark.long
@example_counts(in_ci=30, in_soaks=100)
@given(related_markets(3))
def test_change_applies_to_another_revision_as_a_three_way_merge_does(markets):
    base, ours, theirs = markets
    expected = merge(*map(terms_of, markets))
    change = MarketChange.between(base, ours).lacking_in(theirs)
    if change.conflicts(MarketChange.between(base, theirs)):
        assert expected is None
    else:
        assert terms_of(change.applied_to(theirs)) == expected


@pytest.mark.long
@example_counts(in_ci=30, in_soaks=100)
@given(related_markets(2))
def test_listing_of_a_change_yields_the_same_market(markets):
    base, ours = markets
    assume(base != ours)
    listing = MarketChange.between(base, ours).as_listing(base)
    assert listing.applied_to(gb.Genesis("club", [base], KEYS[1:], witnesses=KEYS[1:])) == ours
