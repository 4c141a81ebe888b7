from dataclasses import replace
from datetime import UTC, datetime, timedelta, timezone

import pytest

from gossipbook.errors import EncodingError, InvalidGenesis, UnknownMarket, UsageError
from gossipbook.genesis import HALTED, Funds, Genesis, Market
from gossipbook.identity import Keypair

MINUTE, HOUR, DAY = timedelta(minutes=1), timedelta(hours=1), timedelta(days=1)
NOW = datetime(2027, 1, 9, 10, 31, tzinfo=UTC)
KEY = Keypair.from_seed(bytes([1]) * 32).peer_id

ITEMS = Market("ITEM/*", family=True)
CPU = Market("CPU/*", every=15 * MINUTE, ahead=4)


def test_starred_symbol_without_the_flag_keeps_its_network_id():
    genesis = Genesis("old", [Market("OLD/*"), Market("TEA/green")])
    assert genesis.network_id.hex().startswith("bad6b9e95a88d8ee990d7295fe7d2f85")
    with pytest.raises(UnknownMarket, match=r"OLD/\* is one market, unless .* family=True"):
        genesis.market("OLD/x")


@pytest.mark.parametrize("symbol", ["ITEM/sword", "ITEM/" + "x" * 27, "BTC", "x" * 32, "A/B/c"])
def test_symbol_under_a_prefix_is_a_market_with_the_terms_of_its_family(symbol):
    terms = {"tick_size": "0.5", "max_open_orders": 3}
    families = [Market(listed, family=True, **terms) for listed in ("ITEM/*", "*", "A/B/*")]
    genesis = Genesis("game", families)
    assert genesis.market(symbol) == Market(symbol, **terms)
    assert not genesis.lists(symbol)
    with pytest.raises(UnknownMarket, match="is not listed itself"):
        genesis.market_index(symbol)


@pytest.mark.parametrize(
    "symbol", ["ITEM/", "ITEM/a b", "ITEM/a*", "ITEM/ä", "ITEM/a\n", "ITEM/" + "x" * 28]
)
def test_invalid_suffix_is_refused_with_the_rule(symbol):
    with pytest.raises(UnknownMarket, match="1 to 27 printable ASCII"):
        Genesis("game", [ITEMS]).market(symbol)


@pytest.mark.parametrize("symbol", ["ITEM/a/b", "ITEMS/a", "ITEM", 7, None])
def test_symbol_outside_every_family_is_unknown(symbol):
    with pytest.raises(UnknownMarket, match="is not in the genesis"):
        Genesis("game", [ITEMS]).market(symbol)


@pytest.mark.parametrize(
    ("terms", "time", "later", "close"),
    [
        ({"every": 15 * MINUTE}, NOW, 0, "2027-01-09T10:45"),
        ({"every": 15 * MINUTE}, NOW, 2, "2027-01-09T11:15"),
        ({"every": 15 * MINUTE}, NOW, -1, "2027-01-09T10:30"),
        ({"every": 15 * MINUTE}, NOW - MINUTE, 0, "2027-01-09T10:45"),
        ({"every": HOUR}, NOW.astimezone(timezone(5.5 * HOUR)), 0, "2027-01-09T11:00"),
        ({"every": timedelta(seconds=90)}, NOW, 0, "2027-01-09T10:31:30"),
        ({"every": DAY}, NOW, 0, "2027-01-10T00:00"),
        ({"every": DAY, "offset": 12 * HOUR}, NOW, 0, "2027-01-09T12:00"),
        ({"every": DAY, "offset": timedelta(seconds=5)}, NOW, 0, "2027-01-10T00:00:05"),
        ({"every": 7 * DAY, "offset": 4 * DAY}, NOW, 0, "2027-01-11T00:00"),  # a Monday
    ],
)
def test_slot_is_named_by_its_close(terms, time, later, close):
    family = Market("CPU/*", ahead=3, **terms)
    assert family.slot(time, later) == f"CPU/{close}"
    slot = Genesis("grid", [family]).market(f"CPU/{close}")
    closes = datetime.fromisoformat(close).replace(tzinfo=UTC)
    assert (slot.opens, slot.closes) == (closes - 3 * terms["every"], closes)


@pytest.mark.parametrize(
    "close",
    ["2027-01-09T10:45:00", "2027-01-09T10:46", "2027-02-30T10:45", "1970-01-01T00:00", "x"],
)
def test_slot_has_one_spelling(close):
    with pytest.raises(UnknownMarket, match=r"as in CPU/2030-01-01T00:15\. `Market\.slot"):
        Genesis("grid", [CPU]).market(f"CPU/{close}")


def test_slot_is_open_only_within_the_hours_of_its_family():
    symbol = "CPU/2027-01-09T10:45"
    slot = Genesis("grid", [replace(CPU, opens=NOW, closes=NOW + MINUTE)]).market(symbol)
    assert (slot.opens, slot.closes) == (NOW, NOW + MINUTE)
    assert Genesis("grid", [replace(CPU, closes=HALTED)]).market(symbol).closes == HALTED
    never = Genesis("grid", [replace(CPU, opens=NOW + DAY)]).market(symbol)
    assert not never.is_open(NOW) and not never.is_open(NOW + DAY)


@pytest.mark.parametrize(
    ("market", "arguments", "message"),
    [
        (ITEMS, (NOW,), "has no slots"),
        (CPU, (NOW.replace(tzinfo=None),), "with a time zone"),
        (CPU, (NOW, 1.5), "whole number"),
        (CPU, (NOW, 10**12), "out of range"),
        (CPU, (NOW, -(10**12)), "out of range"),
    ],
)
def test_slot_refuses_invalid_arguments(market, arguments, message):
    with pytest.raises(UsageError, match=message):
        market.slot(*arguments)


@pytest.mark.parametrize(
    ("symbol", "terms", "message"),
    [
        ("ITEM", {"family": True}, r"as in ITEM/\*"),
        ("ITEM*", {"family": True}, "cannot be a family"),
        ("ITEM/*", {"family": "yes"}, "give True"),
        ("ITEM/*", {"family": True, "patient": True}, "cannot be patient"),
        ("ITEM/*", {"family": True, "funds": Funds(1, 1)}, "make up a symbol"),
        ("CPU/*", {"every": HOUR, "family": False}, "give True, or omit it"),
        ("CPU/*", {"ahead": 2}, "give every too"),
        ("CPU/*", {"every": 900}, "give whole seconds"),
        ("CPU/*", {"every": timedelta(seconds=1.5)}, "give whole seconds"),
        ("CPU/*", {"every": timedelta()}, "give whole seconds"),
        ("CPU/*", {"every": 367 * DAY}, "up to 366 days"),
        ("CPU/*", {"every": HOUR, "ahead": 0}, "from 1 to 4,096"),
        ("CPU/*", {"every": HOUR, "ahead": 4_097}, "from 1 to 4,096"),
        ("CPU/*", {"every": HOUR, "offset": HOUR}, "less than the period"),
        ("CPU/*", {"every": HOUR, "offset": -MINUTE}, "from 0"),
        ("x" * 16 + "/*", {"every": HOUR}, "shorten it by 1"),
    ],
)
def test_invalid_family_is_refused_with_a_remedy(symbol, terms, message):
    with pytest.raises(InvalidGenesis, match=message):
        Market(symbol, **terms)


@pytest.mark.parametrize(
    "markets",
    [
        [ITEMS, Market("ITEM/axe")],
        [Market("GOLD"), Market("*", family=True)],
        [CPU, Market("CPU/2027-01-09T10:45")],
    ],
)
def test_listed_symbol_may_not_lie_in_a_family(markets):
    with pytest.raises(InvalidGenesis, match="both listed and in the family"):
        Genesis("game", markets)
    for first, second in (markets, reversed(markets)):
        assert "both listed" in Genesis("game", [first]).refusal_of(second)


def test_families_may_be_nested_and_listed_again():
    genesis = Genesis("game", [ITEMS, Market("ITEM/rare/*", family=True), Market("*", family=True)])
    assert genesis.refusal_of(ITEMS) is None and genesis.refusal_of(Market("FX/EUR")) is None


def test_amending_keeps_the_omitted_terms_of_a_family():
    present = Market("CPU/*", every=DAY, ahead=7, offset=HOUR)
    for listing in (Market("CPU/*"), Market("CPU/*", family=True), Market("CPU/*", every=DAY)):
        assert listing.amending(present) == present
    funded = Market("CPU/*", funds=Funds(1, 2)).amending(present)
    assert funded == replace(present, funds=Funds(1, 2))
    with pytest.raises(InvalidGenesis, match="make up a symbol"):
        Market("ITEM/*", funds=Funds(1, 2)).amending(ITEMS)
    assert not Market("ITEM/*", family=False).amending(ITEMS).family  # which no listing allows


@pytest.mark.parametrize(
    ("present", "terms"),
    [
        (CPU, {"ahead": 5}),
        (CPU, {"offset": MINUTE}),
        (ITEMS, {"every": HOUR}),
        (ITEMS, {"tick_size": "0.1"}),
        (Market("ITEM/*"), {"family": True}),
    ],
)
def test_no_listing_changes_the_kind_or_the_sizes_of_a_family(present, terms):
    assert "cannot change" in present._why_not_revisable_to(replace(present, **terms))
    assert present._why_not_revisable_to(replace(present, max_open_orders=1)) is None


def test_family_is_encoded_after_the_cap():
    family = Market("CPU/*", every=DAY, ahead=7, offset=HOUR)
    fields = [b"CPU/*", b"1", b"1", 0, 0, 0, b"", 0, 2, 86_400_000, 7, 3_600_000]
    assert family.fields() == fields and Market.read_strictly(fields) == family
    assert ITEMS.fields() == [b"ITEM/*", b"1", b"1", 0, 0, 0, b"", 0, 2, 0, 0, 0]
    for terms in ([1_500, 1, 0], [1_000, 0, 0], [0, 1, 0], [1_000, 1, 1_000], [2**62, 1, 0]):
        with pytest.raises(EncodingError):
            Market.read_strictly([*fields[:9], *terms])


def test_network_file_keeps_initial_and_listed_families(tmp_path):
    funded = replace(CPU, funds=Funds(8, 500), offset=MINUTE, max_open_orders=9)
    genesis = Genesis("grid", [ITEMS], [KEY], witnesses=[KEY]).with_revisions([funded])
    genesis.save(path := tmp_path / "grid.network")
    assert Genesis.load(path).markets == (ITEMS, funded)
    path.write_text(path.read_text().replace("\n", " "))  # as some mail programs leave it
    assert Genesis.load(path).markets == (ITEMS, funded)
