"""A listing, or the replacement of a key, converts the accounts of a family's slots."""

from datetime import timedelta

import pytest

import gossipbook as gb
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.order_types import GTC
from gossipbook.book.payload import BUY, SELL, Placement
from gossipbook.book.snapshot import decode_market
from gossipbook.finality.replica.revisions.revising import revised

OLD, NEW, SELLER = (gb.Keypair.from_seed(bytes([number]) * 32).peer_id for number in (1, 2, 3))
FIRST, SECOND = b"1970-01-01T00:01", b"1970-01-01T00:02"


def slots(funds=None):
    return gb.Market("CPU/*", every=timedelta(minutes=1), ahead=2, funds=funds)


FUNDED = slots(gb.Funds(5, 100))


def after(market, *orders):
    """Return the snapshot after orders for 2 lots at 10, given as (author, side, slot)."""
    engine = MatchingEngine(market)
    for seq, (author, side, slot) in enumerate(orders):
        engine.apply((author, seq, 0), Placement(0, side, 10, 2, GTC, 60_000, label=slot), 1)
    return engine.snapshot()


def purchase(buyer, slot):
    return (SELLER, SELL, slot), (buyer, BUY, slot)


def funds_of(key, market, snapshot):
    engine = MatchingEngine(market, begin=snapshot)
    return [engine.available(key, 1, slot) for slot in (FIRST, SECOND)]


def replaced(snapshot):
    return revised(snapshot, FUNDED, FUNDED, sealed_ms=1, replaced=[gb.Replace(OLD, NEW)])


def test_unused_key_takes_the_place_of_the_old_one_in_each_slot():
    snapshot = replaced(after(FUNDED, *purchase(OLD, FIRST)))
    assert funds_of(NEW, FUNDED, snapshot) == [(7, 80), (5, 100)]
    assert funds_of(OLD, FUNDED, snapshot) == [(0, 0), (0, 0)]


def test_key_that_has_traded_in_a_slot_keeps_its_own_funds_too():
    snapshot = replaced(after(FUNDED, *purchase(OLD, FIRST), *purchase(NEW, SECOND)))
    assert funds_of(NEW, FUNDED, snapshot) == [(12, 180), (12, 180)]


def test_removing_the_funds_drops_the_accounts():
    snapshot = after(FUNDED, *purchase(OLD, FIRST))
    assert decode_market(snapshot).slots
    assert not decode_market(revised(snapshot, FUNDED, slots(), sealed_ms=1)).slots


def test_lower_funds_may_overdraw_a_slot():
    lower = slots(gb.Funds(1, 15))
    snapshot = after(FUNDED, *purchase(OLD, FIRST), (OLD, BUY, SECOND))
    snapshot = revised(snapshot, FUNDED, lower, sealed_ms=1)
    assert funds_of(OLD, lower, snapshot) == [(3, -5), (1, -5)]


def test_slots_gain_funds_only_before_their_first_trade():
    snapshot = revised(after(slots(), (OLD, BUY, FIRST)), slots(), FUNDED, sealed_ms=1)
    assert funds_of(OLD, FUNDED, snapshot) == [(5, 80), (5, 100)]
    with pytest.raises(gb.UsageError, match="cannot gain funds: it has trades"):
        revised(after(slots(), *purchase(OLD, FIRST)), slots(), FUNDED, sealed_ms=1)
