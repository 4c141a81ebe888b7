import dataclasses
import pickle
from datetime import UTC, datetime, timedelta, timezone
from decimal import ROUND_UP, Decimal, FloatOperation, Inexact, localcontext
from fractions import Fraction

import cbor2
import pytest
from blake3 import blake3
from hypothesis import given, settings
from hypothesis import strategies as st
from support.geneses import with_witness_terms
from support.repetition import each

from gossipbook.errors import EncodingError, InvalidCommand, InvalidGenesis, UnknownMarket
from gossipbook.genesis import MAX_START_MS, Continued, Genesis, Market
from gossipbook.identity import Keypair
from gossipbook.util.encoding import decode

BTC = Market("BTC-USD", tick_size="0.01", lot_size="0.0001")
KEYS = [Keypair.from_seed(bytes([number]) * 32).peer_id for number in range(4)]
ALICE, BOB = KEYS[:2]
MOST = 2**63 - 1
END = Continued((bytes(32), bytes([1]) * 32), 8, 7, bytes(32), bytes(32), 0, bytes(32))


# Units


@pytest.mark.parametrize(
    ("price", "ticks"),
    [
        ("64000.01", 6_400_001),
        ("64000.0100000", 6_400_001),
        (Decimal("64000.01"), 6_400_001),
        (Decimal("6.400001E4"), 6_400_001),
        ("6.400001e+4", 6_400_001),
        (64_000, 6_400_000),
        ("0.01", 1),
        ("+1", 100),
        ("000001", 100),
        ("92233720368547758.07", MOST),
    ],
)
def test_prices_become_whole_ticks(price, ticks: int) -> None:
    assert BTC.price_to_ticks(price) == ticks


NOT_NUMBERS = ["NaN", "inf", "", "1_000", " 1", "1\n", "1,5", "0x10", ".5", "١", "1" * 1_000]


@pytest.mark.parametrize(
    ("reason", "price"),
    each(
        ("a multiple of the tick size 0.01; write 64000.00 or 64000.01", ["64000.005"]),
        ("write 0.01$", ["0.005"]),
        ("not a multiple", [Decimal("1E-30")]),
        ("not positive; the least is one tick, 0.01", [0, "-1", Decimal("-0"), "0E-999999"]),
        (r"the most is 2\^63-1 ticks, 92233720368547758.07", ["92233720368547758.08"]),
        ("is too large", [10**100]),
        ('float, which is not exact; write it in quotes: "64000.01"', [64000.01]),
        ("is a bool; write an integer, or a decimal in quotes", [True]),
        ("is a (NoneType|Fraction)", [None, Fraction(1, 2)]),
        ("not a finite number", [Decimal("NaN"), Decimal("sNaN"), Decimal("Infinity")]),
        ("not a plain decimal number", NOT_NUMBERS),
    ),
)
def test_invalid_price_is_rejected_with_remedy(reason, price) -> None:
    with pytest.raises(InvalidCommand, match=reason) as caught:
        BTC.price_to_ticks(price)
    assert "BTC-USD" in str(caught.value)
    assert len(str(caught.value)) < 400


# Anchored at the end: errors about a value that was actually computed continue with a remedy.
ABSURD = r"(is too large|too many decimals|than 128 digits|out of range; write it without one)$"


@pytest.mark.parametrize(
    "absurd",
    [
        Decimal("1E+1000000"),
        Decimal("1E-1000000"),
        "1E+1000000",
        "1e999999999999999999999",
        "1E-1000000",
        pytest.param(1 << 10_000_000, id="an integer of ten million bits"),
        pytest.param(Decimal(1 << 10_000), id="a Decimal of ten thousand bits"),
    ],
)
def test_huge_numbers_are_rejected_without_being_expanded(absurd) -> None:
    with pytest.raises(InvalidCommand, match=ABSURD):
        BTC.price_to_ticks(absurd)
    with pytest.raises(InvalidGenesis, match=ABSURD):
        Market("X", tick_size=absurd)


def test_quantities_become_whole_lots() -> None:
    assert BTC.quantity_to_lots("0.5") == 5_000
    with pytest.raises(InvalidCommand, match=r"quantity '0.00005' for BTC-USD .* lot size 0.0001"):
        BTC.quantity_to_lots("0.00005")
    with pytest.raises(InvalidCommand, match=r"one lot, 0.0001"):
        BTC.quantity_to_lots(0)


def test_price_has_as_many_decimals_as_the_tick_size() -> None:
    assert str(BTC.ticks_to_price(6_400_010)) == "64000.10"
    assert str(BTC.lots_to_quantity(5_000)) == "0.5000"
    assert str(BTC.ticks_to_price(0)) == "0.00"
    assert str(Market("X", "2.5").ticks_to_price(3)) == "7.5"
    assert str(Market("X", 100).ticks_to_price(3)) == "300"
    assert str(Market("X", "1E-18").ticks_to_price(MOST)) == "9.223372036854775807"


sizes = st.builds(
    lambda mantissa, exponent: Decimal(f"{mantissa}E{exponent}"),
    st.integers(1, 10_000),
    st.integers(-18, 3),
)


@pytest.mark.long
@given(sizes, st.integers(1, MOST))
@settings(max_examples=200)
def test_ticks_and_prices_round_trip_exactly(size, ticks) -> None:
    market = Market("X", tick_size=size, lot_size=size)
    price = market.ticks_to_price(ticks)
    assert Fraction(price) == Fraction(size) * ticks
    assert market.price_to_ticks(price) == market.price_to_ticks(str(price)) == ticks
    assert market.quantity_to_lots(market.lots_to_quantity(ticks)) == ticks


@pytest.mark.long
@given(sizes, st.decimals(allow_nan=False, allow_infinity=False, places=6, min_value=0))
@settings(max_examples=200)
def test_price_is_accepted_only_if_multiple_of_tick(size, price) -> None:
    ticks = Fraction(price) / Fraction(size)
    market = Market("X", tick_size=size)
    if ticks.denominator == 1 and 1 <= ticks <= MOST:
        assert market.price_to_ticks(price) == ticks
    else:
        with pytest.raises(InvalidCommand):
            market.price_to_ticks(price)


def test_conversions_ignore_decimal_context() -> None:
    plain = Market("X", "0.000000000123456789", "123456789123456789")
    price = plain.ticks_to_price(MOST)
    with localcontext(prec=3, rounding=ROUND_UP, Emax=2, Emin=-2, capitals=0) as context:
        context.traps[Inexact] = True
        context.traps[FloatOperation] = True
        strict = Market("X", "0.000000000123456789", "123456789123456789")
        assert str(strict.ticks_to_price(MOST)) == str(price)
        assert strict.price_to_ticks(price) == MOST
        assert strict.price_to_ticks(str(price)) == MOST
        assert Genesis("n", [strict]).network_id == Genesis("n", [plain]).network_id
        with pytest.raises(InvalidCommand, match=r"tick size 0.000000000123456789"):
            strict.price_to_ticks(Decimal("1.2345"))
    assert strict == plain


# Markets


def test_markets_with_numerically_equal_sizes_are_equal() -> None:
    first, second = Market("X", "0.010", "1e2"), Market("X", Decimal("1E-2"), 100)
    assert first == second and hash(first) == hash(second) and repr(first) == repr(second)
    assert (str(first.tick_size), str(first.lot_size)) == ("0.01", "100")


IMPOSSIBLE_SIZES = [0, "-1", "0.0", 0.01, True, "NaN", None, "1E-19", 1 << 63]


@pytest.mark.parametrize(
    ("field", "reason", "value"),
    each(
        ("symbol", "ASCII", ["", "A" * 33, "A B", "A\n", "\x7f", "É", "A\0", None, b"A", 7]),
        ("self_trade", "allow, cancel-resting, cancel-incoming, cancel-both", ["maybe"]),
        ("tick_size", "tick_size of X", IMPOSSIBLE_SIZES),
        ("lot_size", "lot_size of X", IMPOSSIBLE_SIZES),
    ),
)
def test_invalid_market_error_identifies_field(field, reason, value) -> None:
    with pytest.raises(InvalidGenesis, match=reason):
        Market(**{"symbol": "X", field: value})


def test_market_accepts_boundary_symbols_and_sizes() -> None:
    assert [Market(symbol).symbol for symbol in ("!", "~" * 32)] == ["!", "~" * 32]
    assert Market("X", MOST).price_to_ticks(MOST * MOST) == MOST
    assert Market("X", "1E-18").price_to_ticks("0.000000000000000001") == 1


# Genesis


@pytest.mark.parametrize(
    ("genesis", "fields", "network_id"),
    [
        (
            Genesis("demo", [BTC]),
            [3, b"demo", 0, [[b"BTC-USD", b"0.01", b"0.0001", 0]], [], [], 0, 16_384],
            "10ec6b613cd420f34f2a55dee0b5d632664d0fe74bd4364ccbfaee19bf10fecf",
        ),
        (
            Genesis(
                "démo",
                [Market("BTC-USD", "0.010", "1E2", "cancel-both"), Market("A")],
                members=[KEYS[1], KEYS[0], KEYS[1]],
                start=1_000,
                witnesses=KEYS[:2],
                checkpoint_every=300,
            ),
            [
                *(3, "démo".encode(), 1_000),
                [[b"BTC-USD", b"0.01", b"100", 3], [b"A", b"1", b"1", 0]],
                *(sorted(KEYS[:2]), sorted(KEYS[:2]), 0, 300),
            ],
            "5845c3bd7ce7cee9e57ba1f68dacf13dbe88a418015ec83b30369c4bd0aca545",
        ),
    ],
)
def test_network_id_is_hash_of_encoded_fields(genesis, fields, network_id) -> None:
    assert genesis.encode() == cbor2.dumps(fields)
    hashed = blake3(b"\x14gossipbook/1 network" + cbor2.dumps(fields)).hexdigest()
    assert genesis.network_id.hex() == hashed == network_id


def test_network_id_ignores_member_order_and_names() -> None:
    first = Genesis("demo", [BTC], members=KEYS, start=None)
    second = Genesis("demo", (BTC,), members=[*KEYS[::-1], *KEYS], start=0)
    names = ("alice", "Bob-2.x_y", "c", "d")
    named = Genesis("demo", [BTC], members=dict(zip(names, KEYS, strict=True)))
    assert first == second == named and hash(first) == hash(second) == hash(named)
    assert first.network_id == second.network_id == named.network_id
    assert first.members == tuple(sorted(KEYS))
    assert (first.names, named.names) == ({}, dict(zip(KEYS, names, strict=True)))


def test_market_indexes_follow_the_order_in_the_genesis() -> None:
    genesis = Genesis("demo", [Market("B"), Market("A")])
    assert [genesis.market_index(symbol) for symbol in ("B", "A")] == [0, 1]
    for unknown in ("C", "a", "", None, 0, ["A"]):
        with pytest.raises(UnknownMarket, match="its markets are B, A"):
            genesis.market_index(unknown)


def test_unknown_market_error_truncates_long_market_list() -> None:
    genesis = Genesis("demo", [Market(f"M{number}") for number in range(1024)])
    assert genesis.market_index("M1023") == 1023
    with pytest.raises(UnknownMarket, match="M7 and 1016 more"):
        genesis.market_index("X")


def test_is_member_accepts_unlisted_keys_only_in_an_open_network() -> None:
    assert Genesis("demo", [BTC]).is_member(KEYS[0])
    closed = Genesis("demo", [BTC], members=KEYS[:1])
    assert closed.is_member(KEYS[0])
    assert not closed.is_member(KEYS[1])


def test_start_is_converted_to_milliseconds_since_1970() -> None:
    start = datetime(2026, 1, 2, 3, 4, 5, 678_999, tzinfo=UTC)
    expected = 1_767_323_045_678
    assert Genesis("demo", [BTC], start=start).start_ms == expected
    elsewhere = start.astimezone(timezone(timedelta(hours=-5)))
    assert Genesis("demo", [BTC], start=elsewhere).start_ms == expected
    assert Genesis("demo", [BTC], start=expected).start == expected
    assert Genesis("demo", [BTC], start=datetime(1970, 1, 1, tzinfo=UTC)).start_ms == 0
    assert Genesis("demo", [BTC]).start_ms == 0


MANY_MARKETS = [Market(str(number)) for number in range(1025)]
BAD_NAMES = ["", "-a", "a-", "a b", "a\u200bb", "a\n", "a\x1b[31m", "x" * 33, 7]


@pytest.mark.parametrize(
    ("field", "reason", "value"),
    each(
        ("start", "no time zone", [datetime(2026, 1, 1)]),
        ("start", "range", [datetime(1969, 12, 31, tzinfo=UTC), -1, MAX_START_MS + 1]),
        ("start", "milliseconds since 1970", [1.5, True, "2026-01-01"]),
        ("name", "1 to 64", ["", "n" * 65, "a\nb", "\x85", "\ud800", None, b"demo"]),
        ("markets", "0 markets|1025 markets", [[], MANY_MARKETS]),
        ("markets", "'BTC-USD' is given twice", [[BTC, Market("BTC-USD")]]),
        ("markets", "not a Market", [["BTC-USD"]]),
        ("markets", "must be a list", [BTC, "BTC-USD"]),
        ("members", "0 members; .* members=None", [[], {}]),
        ("members", "not a public key", [[bytes(32)], [KEYS[0][:31]], [KEYS[0].hex()[:63]], [7]]),
        ("members", "each member into a list", [KEYS[0]]),
        ("members", "is not allowed", [{name: KEYS[0]} for name in BAD_NAMES]),
        ("members", "two members have the same key", [{"alice": KEYS[0], "bob": KEYS[0]}]),
        ("witnesses", "each witness into a list", [KEYS[0], KEYS[0].hex()]),
        ("witnesses", "witness .* not a public key", [[KEYS[0][:31]], [7]]),
        ("quorum", "use one of two-thirds, majority", ["all", "", 0, 3]),
        ("checkpoint_every", "1 or more", [0, -1, MOST + 1, 1.0, True, "16384"]),
        ("rules", "rules 3 only", [0, 1, 2, 4, 3.0, True, None]),
        ("continues", "needs witnesses; name some", [END]),
    ),
)
def test_invalid_genesis_is_rejected_with_reason(field, reason, value) -> None:
    with pytest.raises(InvalidGenesis, match=reason):
        Genesis(**{"name": "demo", "markets": [BTC], field: value})


@pytest.mark.parametrize("members", [None, KEYS[:1], KEYS, {"alice": KEYS[0]}])
def test_network_has_no_witnesses_unless_they_are_named(members) -> None:
    genesis = Genesis("demo", [BTC], members)
    assert genesis.witnesses == ()
    assert genesis == Genesis("demo", [BTC], members, witnesses=[])


@pytest.mark.parametrize("members", [None, KEYS])
@pytest.mark.parametrize(("term", "value"), [("quorum", "majority"), ("checkpoint_every", 5)])
def test_term_that_needs_witnesses_is_refused_without_them(members, term, value) -> None:
    refusal = f"{term} needs witnesses.*; add `witnesses`, or remove {term}"
    with pytest.raises(InvalidGenesis, match=refusal):
        Genesis("demo", [BTC], members, **{term: value})
    witnessed = Genesis("demo", [BTC], members, witnesses=KEYS[:1], **{term: value})
    with pytest.raises(InvalidGenesis, match=refusal):
        witnessed.changed(witnesses=[])


def test_stored_genesis_keeps_terms_without_witnesses_and_its_id() -> None:
    data = cbor2.dumps([3, b"demo", 0, [[b"BTC-USD", b"0.01", b"0.0001", 0]], [], [], 1, 300])
    genesis = Genesis.decode(data)
    assert (genesis.witnesses, genesis.quorum, genesis.checkpoint_every) == ((), "majority", 300)
    assert genesis.network_id == blake3(b"\x14gossipbook/1 network" + data).digest()


def test_at_most_31_witnesses_can_be_named() -> None:
    many = [Keypair.from_seed(bytes([number]) * 32).peer_id for number in range(32)]
    assert Genesis("demo", [BTC], many, witnesses=many[:31]).witnesses == tuple(sorted(many[:31]))
    with pytest.raises(InvalidGenesis, match="32 witnesses; name up to 31"):
        Genesis("demo", [BTC], members=many, witnesses=many)


def test_explicit_witnesses_are_validated_sorted_and_deduplicated() -> None:
    named = [KEYS[2], KEYS[0], KEYS[2]]
    for members in (KEYS, None):
        genesis = Genesis("demo", [BTC], members=members, witnesses=named)
        assert genesis.witnesses == tuple(sorted([KEYS[0], KEYS[2]]))
    with pytest.raises(InvalidGenesis, match=f"witness {KEYS[2].hex()[:16]} is not a member"):
        Genesis("demo", [BTC], members=KEYS[:2], witnesses=named)


def test_checkpoint_interval_accepts_boundary_values() -> None:
    for count in (1, MOST):
        genesis = Genesis("demo", [BTC], witnesses=KEYS, checkpoint_every=count)
        assert Genesis.decode(genesis.encode()).checkpoint_every == count
    assert Genesis("demo", [BTC]).checkpoint_every == 16_384


def stored_genesis(name, markets, members, start, **terms):
    """Return a genesis as an old store may have it, with its terms even without witnesses."""
    return with_witness_terms(Genesis(name, markets, members, start, witnesses=members), **terms)


genesis_values = st.builds(
    stored_genesis,
    st.text(st.characters(min_codepoint=32, max_codepoint=0x2FFF), min_size=1, max_size=64).filter(
        lambda name: not any(0x7F <= ord(letter) < 0xA0 for letter in name)
    ),
    st.lists(
        st.builds(
            Market,
            st.text(st.characters(min_codepoint=33, max_codepoint=126), min_size=1, max_size=32),
            sizes,
            sizes,
            st.sampled_from(["allow", "cancel-resting", "cancel-incoming", "cancel-both"]),
        ),
        min_size=1,
        max_size=4,
        unique_by=lambda market: market.symbol,
    ),
    st.none() | st.lists(st.sampled_from(KEYS), min_size=1),
    st.integers(0, MAX_START_MS),
    quorum=st.sampled_from(["two-thirds", "majority"]),
    checkpoint_every=st.integers(1, MOST),
)


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:start=")
@given(genesis_values)
@settings(max_examples=100)
def test_genesis_round_trips(genesis) -> None:
    decoded = Genesis.decode(genesis.encode())
    assert decoded == genesis
    assert decoded.network_id == genesis.network_id
    assert decode(genesis.encode(), max_size=10_000) == cbor2.loads(genesis.encode())


MARKET = [b"X", b"0.01", b"1", 0]
LOW, HIGH = sorted(KEYS[:2])
FIELDS = {
    "rules": 3,
    "name": b"demo",
    "start": 0,
    "markets": [MARKET],
    "members": [],
    "witnesses": [],
    "quorum": 0,
    "checkpoint_every": 16_384,
}


def test_unmodified_sample_fields_decode_as_a_valid_genesis() -> None:
    assert Genesis.decode(cbor2.dumps([*FIELDS.values()])) == Genesis("demo", [Market("X", "0.01")])


def test_continuation_genesis_keeps_its_predecessors_when_decoded() -> None:
    plain = Genesis("demo", [Market("X")], witnesses=[ALICE])
    genesis = plain.changed(continues=END)
    assert Genesis.decode(genesis.encode()) == genesis != plain
    assert genesis.first_seal == 8 and plain.first_seal == 0
    assert genesis.follows(bytes(32)) and genesis.follows(bytes([1]) * 32)
    assert not genesis.follows(genesis.network_id) and not plain.follows(bytes(32))


def test_members_keep_their_names_when_other_fields_change() -> None:
    genesis = Genesis("demo", [Market("X")], {"alice": ALICE, "bob": BOB})
    assert genesis.changed(name="other").names == genesis.names
    assert genesis.changed(members=[ALICE]).names == {ALICE: "alice"}
    assert Genesis("demo", [Market("X")], [ALICE]).named_like(genesis).names == {ALICE: "alice"}


INVALID_CONTINUES = [
    0,
    [],
    [b"", 8, 7, bytes(32), bytes(32), 0, b""],
    [bytes(33), 8, 7, bytes(32), bytes(32), 0, b""],
    [bytes(32), 8, 9, bytes(32), bytes(32), 0, b""],
    [bytes(32), 0, 0, bytes(32), bytes(32), 0, b""],
    [bytes(32), 8, 7, bytes(31), bytes(32), 0, b""],
    [bytes(32), 8, 7, bytes(32), bytes(32), 9, b""],
    [bytes(32), 8, 7, bytes(32), bytes(32), 0, b"x"],
]
"""Invalid values of the encoded `continues` field."""


@pytest.mark.parametrize(
    ("field", "reason", "value"),
    each(
        ("rules", "rules 3 only", [2]),
        *[
            (f, "a genesis must be", [b""])
            for f in ("rules", "start", "quorum", "checkpoint_every")
        ],
        *[(f, "a genesis must be", [5]) for f in ("name", "markets", "members", "witnesses")],
        ("quorum", "a genesis must be", [2]),
        ("name", "not a valid genesis", [b"\xff", b""]),
        ("start", "out of range", [1 << 62]),
        ("checkpoint_every", "1 or more", [0]),
        ("markets", "0 markets|twice", [[], [MARKET, MARKET]]),
        ("markets", "array of symbol", [[5], [MARKET[:3]], [[b"X", 1, b"1", 0]]]),
        ("markets", "array of symbol", [[[b"X", b"1", b"1", last]] for last in (4, b"")]),
        ("markets", "form", [[[b"X", size, b"1", 0]] for size in (b"0.010", b"1E2", b"+1")]),
        ("markets", "not positive", [[[b"X", b"0", b"1", 0]]]),
        ("markets", "not a valid genesis", [[[b"X\xff", b"1", b"1", 0]]]),
        ("members", "out of order", [[HIGH, LOW], [LOW, LOW]]),
        ("members", "not a public key", [[bytes(32)], [5]]),
        ("witnesses", "out of order", [[HIGH, LOW], [LOW, LOW]]),
        ("witnesses", "not a public key", [[bytes(32)]]),
        ("continues", "`continues` field must be", INVALID_CONTINUES),
    ),
)
def test_decode_rejects_invalid_or_non_canonical_genesis(field, reason, value) -> None:
    with pytest.raises(EncodingError, match=reason):
        Genesis.decode(cbor2.dumps([*{**FIELDS, field: value}.values()]))


@pytest.mark.parametrize("item", [[], b"", [*FIELDS.values()][:-1], [*FIELDS.values(), [], []]])
def test_decode_rejects_wrong_field_count(item) -> None:
    with pytest.raises(EncodingError, match=r"a genesis must be \[rules, name"):
        Genesis.decode(cbor2.dumps(item))


def test_trailing_bytes_are_refused() -> None:
    with pytest.raises(EncodingError):
        Genesis.decode(Genesis("demo", [BTC]).encode() + b"\0")


def test_genesis_and_market_are_immutable_and_picklable() -> None:
    genesis = Genesis("demo", [BTC], members=KEYS)
    assert pickle.loads(pickle.dumps(genesis)) == genesis
    assert pickle.loads(pickle.dumps(genesis)).market_index("BTC-USD") == 0
    renamed = dataclasses.replace(genesis, name="other")
    assert (renamed.name, renamed.markets, renamed.members) == ("other", (BTC,), genesis.members)
    assert renamed.network_id != genesis.network_id
    assert dataclasses.replace(BTC, tick_size="0.5").price_to_ticks("1.5") == 3
    with pytest.raises(dataclasses.FrozenInstanceError):
        genesis.name = "other"


def test_computed_prices_and_quantities_round_to_ticks_and_lots() -> None:
    market = Market("TEA", tick_size="0.05", lot_size="0.1")
    assert market.round_price(9.52, "buy") == Decimal("9.50")
    assert market.round_price(9.52, "sell") == Decimal("9.55")
    assert market.round_price("9.55", "sell") == market.round_price(9.55, "buy") == Decimal("9.55")
    assert market.round_quantity(0.1 + 0.2) == Decimal("0.3")
    assert market.round_price(0.01, "sell") == Decimal("0.05")
    with pytest.raises(InvalidCommand, match=r"less than one tick, 0\.05"):
        market.round_price(0.01, "buy")
    with pytest.raises(InvalidCommand, match=r"less than one lot, 0\.1"):
        market.round_quantity(0.09)


UNITS = st.sampled_from(["0.01", "0.05", "0.1", "1", "25", "0.00000001", "0.0003"]).map(Decimal)


@given(UNITS, st.integers(1, 10**7), st.integers(1, 10**7))
def test_float_with_rounding_error_snaps_to_intended_tick(unit, first, second) -> None:
    """Sums, differences and products of whole ticks are inexact as floats."""
    market, tick = Market("TEA", unit, unit), float(unit)
    computed = {
        first * tick: first,
        first * tick + second * tick: first + second,
        abs(first * tick - second * tick): abs(first - second),
    }
    for value, ticks in computed.items():
        if ticks:
            meant = market.ticks_to_price(ticks)
            assert market.round_price(value, "buy") == market.round_price(value, "sell") == meant
            assert market.round_quantity(value) == meant


@pytest.mark.long
@given(UNITS, st.integers(0, 10**7), st.fractions("1/1000", "999/1000"))
def test_float_between_ticks_rounds_down_for_buy_and_up_for_sell(unit, below, part) -> None:
    market, value = Market("TEA", unit, unit), float((below + part) * Fraction(unit))
    assert market.round_price(value, "sell") == market.ticks_to_price(below + 1)
    if below:
        assert market.round_price(value, "buy") == market.ticks_to_price(below)
        assert market.round_quantity(value) == market.lots_to_quantity(below)


def test_keys_may_be_given_in_hex() -> None:
    key, markets = Keypair.from_seed(bytes(32)).peer_id, [Market("TEA")]
    expected = Genesis("club", markets, [key], witnesses=[key])
    assert Genesis("club", markets, [key.hex()], witnesses=[key.hex().upper()]) == expected
    named = Genesis("club", markets, {"ann": f"{key.hex()}\n"}, witnesses=[key])
    assert (named.network_id, named.names) == (expected.network_id, {key: "ann"})
    with pytest.raises(InvalidGenesis, match="64 hex digits"):
        Genesis("club", markets, [key.hex()[:8]])
    with pytest.raises(InvalidGenesis, match="same key"):
        Genesis("club", markets, {"ann": key, "bob": key.hex()})
