"""Holdings: what a replacement key inherits, and the bytes that a checkpoint carries."""

import pytest

from gossipbook.book.holdings import (
    Holding,
    endowment_of,
    inherited,
    pack_holdings,
    unpack_holdings,
)
from gossipbook.errors import EncodingError
from gossipbook.genesis import Funds, Market
from gossipbook.identity import Keypair

OLD, NEW, NEWER = sorted(Keypair.from_seed(bytes([number]) * 32).peer_id for number in (1, 2, 3))
ROWS = {OLD: Funds(quantity=5, cash=50), None: Funds(quantity=1, cash=10)}
MARKET = Market("X", funds=ROWS)
TRADED = {OLD: Holding(OLD, cash=-30, lots=3)}


def test_funds_are_inherited_across_two_key_replacements() -> None:
    once = inherited(TRADED, MARKET, old=OLD, new=NEW, active=())
    twice = inherited(once, MARKET, old=NEW, new=NEWER, active=())
    assert twice == {OLD: Holding(None), NEW: Holding(None), NEWER: Holding(OLD, -30, 3)}
    assert [endowment_of(key, MARKET, twice) for key in twice] == [(0, 0), (0, 0), (50, 5)]


def test_explicit_funds_override_inherited_endowment() -> None:
    holdings = inherited(TRADED, MARKET, old=OLD, new=NEW, active=())
    assert endowment_of(NEW, Market("X", funds=ROWS | {NEW: Funds(cash=70)}), holdings) == (70, 0)


def test_funded_replacement_key_also_receives_the_old_keys_balance() -> None:
    named = Market("X", funds=ROWS | {NEW: Funds(cash=70)})
    expected = {OLD: Holding(None), NEW: Holding(NEW, 20, 8)}
    assert inherited(TRADED, named, old=OLD, new=NEW, active=()) == expected
    assert inherited(TRADED, MARKET, old=OLD, new=NEW, active=[NEW]) == expected
    both_traded = TRADED | {NEW: Holding(NEW, 4, -1)}
    assert inherited(both_traded, MARKET, old=OLD, new=NEW, active=())[NEW] == (NEW, 24, 7)


def test_funds_are_inherited_only_once() -> None:
    once = inherited(TRADED, MARKET, old=OLD, new=NEW, active=())
    assert inherited(once, MARKET, old=OLD, new=NEWER, active=()) == once


def test_extreme_holdings_survive_encoding_and_decoding() -> None:
    holdings = {OLD: Holding(None), NEW: Holding(OLD, -(1 << 255), (1 << 255) - 1)}
    assert unpack_holdings(pack_holdings(holdings)) == holdings


FIRST, SECOND = pack_holdings(TRADED), pack_holdings({NEW: Holding(NEW, 30, -3)})


@pytest.mark.parametrize(
    "data",
    [b"", FIRST[:-1], SECOND + FIRST, FIRST + FIRST, pack_holdings({OLD: Holding(OLD)})],
    ids=["empty", "short", "unsorted", "twice", "unchanged"],
)
def test_non_canonical_holdings_are_rejected(data: bytes) -> None:
    with pytest.raises(EncodingError, match="holdings"):
        unpack_holdings(data)
