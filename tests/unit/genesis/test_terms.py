"""Funds and trading hours: validation, encoding, pickling, amendment and network files."""

import copy
import pickle
import sys
from dataclasses import replace
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal, localcontext
from enum import Enum
from functools import cache
from pathlib import Path
from struct import pack
from typing import Any

import pytest

import gossipbook as gb
from gossipbook import Funds, Market
from gossipbook.book.payload import MAX_PAYLOAD_BYTES
from gossipbook.errors import EncodingError, InvalidGenesis, UsageError
from gossipbook.genesis import network
from gossipbook.genesis.file import checksum
from gossipbook.genesis.funds import MAX_FUNDED_KEYS
from gossipbook.genesis.timestamps import EPOCH, MAX_START_MS, time_at
from gossipbook.replica.approval_payload import decode_approval, encode_listing
from gossipbook.util.encoding import MAX_INTEGER, encode

ALICE, BOB = sorted(gb.Keypair.from_seed(bytes([number]) * 32).peer_id for number in (1, 2))
NINE, TEN, NOON = (datetime(2030, 1, 31, hour, tzinfo=UTC) for hour in (9, 10, 12))
ROWS = {BOB: Funds(cash="0.05"), None: Funds("1.5", 500)}
PLAIN = Market("X", "0.5", "0.1", "cancel-both")
FULL = Market("X", "0.5", "0.1", "cancel-both", funds=ROWS, opens=NINE, closes=TEN)


@cache
def many_keys() -> list[gb.PeerId]:
    return [gb.Keypair.from_seed(n.to_bytes(32)).peer_id for n in range(MAX_FUNDED_KEYS)]


# -------------------------------------------------------------------- values


@pytest.mark.parametrize(
    ("amounts", "message"),
    [
        ({"cash": 0.1}, 'funds: cash=0.1 is a float, which is not exact; write it in quotes'),
        ({"quantity": "five"}, "funds: quantity='five' is not a plain decimal number; write"),
        ({"cash": Decimal("NaN")}, "funds: cash=NaN is not a finite number; write"),
        ({"quantity": True}, "funds: quantity=True is a bool; write"),
        ({"cash": None}, "funds: cash=None is a NoneType; write"),
    ],
)  # fmt: skip
def test_invalid_amount_error_gives_field_value_and_remedy(
    amounts: dict[str, Any], message: str
) -> None:
    for make in (Funds, Funds()._replace):
        with pytest.raises(InvalidGenesis) as caught:
            make(**amounts)
        assert str(caught.value).startswith(message)


@pytest.mark.parametrize(
    ("terms", "message"),
    [
        ({"funds": Funds(cash=-1)}, "funds of X: cash=-1 is negative; give 0 or more"),
        ({"funds": Funds(Decimal("-1e999999"))}, r"quantity=-1E\+999999 is negative; give"),
        ({"funds": Funds(cash="0.07")}, r"funds: cash 0.07 for X .* 0.05; write 0.05 or 0.10$"),
        ({"funds": Funds("0.15")}, r"funds: quantity 0.15 for X .* lot size 0.1; write 0.1 or 0.2"),
        ({"funds": Funds(10**18)}, "funds: quantity 10{18} for X is too large; the most is"),
        ({"funds": 500}, r"funds of X: 500 is not allowed; give Funds\("),
        ({"funds": (5, 500)}, r"funds of X: \(5, 500\) is not allowed; give Funds\("),
        ({"funds": {}}, "funds of X: {} is not allowed; give"),
        ({"funds": {ALICE: 5}}, r"funds of X: 5 is not allowed; give Funds\("),
        ({"funds": {"alice": Funds()}}, "funds of X: 'alice' is not a public key; give"),
        ({"funds": {bytes(32): Funds()}}, "funds of X: '0{64}' is not a public key; give"),
        (
            {"funds": dict.fromkeys(range(1_301))},
            "funds of X: 1,301 rows, .* 1,300 fit; use the key None",
        ),
        ({"opens": NINE.replace(tzinfo=None)}, "opens of X: 2030-01-31 09:00:00 .* zone; write"),
        ({"closes": "10:00"}, "closes of X: '10:00' is not a datetime with a time zone; write"),
        ({"closes": NINE.date()}, r"closes of X: datetime.date\(2030, 1, 31\) is not a datetime"),
        ({"closes": EPOCH}, "closes of X: 1970-01-01 .* is out of range; give"),
        ({"opens": datetime.max.replace(tzinfo=UTC)}, "opens of X: 9999-12-31 .* range; give"),
        ({"opens": TEN, "closes": TEN}, "closes of X: .*10:00.* not after opens, .*10:00.*; give"),
    ],
)
def test_error_for_bad_funds_or_hours_gives_value_and_remedy(
    terms: dict[str, Any], message: str
) -> None:
    with pytest.raises(InvalidGenesis, match=message):
        Market("X", "0.5", "0.1", **terms)


def test_fractional_funds_error_suggests_setting_tick_and_lot_size() -> None:
    """The error occurs when a listing sets only a market's funds, and the market's tick size is
    below 1.
    """
    with pytest.raises(InvalidGenesis, match="write 2 or 3, or give tick_size and lot_size"):
        Market("X", funds=Funds(cash="2.50"))


def test_markets_with_equivalent_funds_and_hours_are_equal() -> None:
    rows = {None: Funds(Decimal("1.500"), "5e2"), BOB: Funds(Decimal("-0"), "0.050")}
    opens = NINE.astimezone(timezone(timedelta(hours=2))) + timedelta(microseconds=999)
    with localcontext(prec=2):
        same = replace(FULL, funds=rows, opens=opens)
    assert (same, hash(same), repr(same)) == (FULL, hash(FULL), repr(FULL))
    assert same.fields() == FULL.fields()
    assert (
        len({FULL, *[replace(FULL, **{term: None}) for term in ("funds", "opens", "closes")]}) == 4
    )


def test_funds_are_a_read_only_copy() -> None:
    rows = dict(ROWS)
    market = replace(FULL, funds=rows)
    rows.clear()
    assert market.funds == ROWS and [*market.funds] == [None, BOB]
    with pytest.raises(TypeError):
        market.funds[ALICE] = Funds(1)


def test_market_without_funds_or_hours_is_backward_compatible() -> None:
    values = "X", Decimal("0.5"), Decimal("0.1"), "cancel-both"
    assert PLAIN.fields() == [b"X", b"0.5", b"0.1", 3] and hash(PLAIN) == hash(values)
    assert repr(PLAIN) == (
        "Market(symbol='X', tick_size=Decimal('0.5'), lot_size=Decimal('0.1'), "
        "self_trade='cancel-both')"
    )
    assert Market("X") == Market("X", 1, 1, "allow") and type(Market("X").self_trade) is str
    assert FULL.without_terms() == PLAIN and not PLAIN.has_terms


def test_self_trade_policy_accepts_string_enum_member() -> None:
    policies = Enum("policies", {"BOTH": "cancel-both"}, type=str)
    assert replace(PLAIN, self_trade=policies.BOTH).fields() == PLAIN.fields()


def test_changing_market_units_converts_its_funds() -> None:
    finer = replace(FULL, tick_size="0.1")
    assert (finer.funds, finer.opens, finer.closes) == (ROWS, NINE, TEN)
    assert finer.endowments == {None: (50_000, 15), BOB: (5, 0)}


def test_market_is_open_at_opening_time_but_not_at_closing_time() -> None:
    ms = timedelta(milliseconds=1)
    times = NINE - ms, NINE, TEN - ms, TEN
    assert [FULL.is_open(time) for time in times] == [False, True, True, False]
    assert all(PLAIN.is_open(time) for time in times)


@pytest.mark.parametrize(
    "value", [ROWS[None], FULL, FULL.funds, gb.ListMarket(FULL, clear=["opens", "funds"])], ids=type
)
def test_pickles_and_copies_round_trip(value: object) -> None:
    hashed = hash(value)
    for again in (pickle.loads(pickle.dumps(value)), copy.deepcopy(value)):
        assert (type(again), again, hash(again)) == (type(value), value, hashed)


def test_repr_evaluates_to_the_market() -> None:
    names = {
        "Market": Market,
        "Funds": Funds,
        "Decimal": Decimal,
        "datetime": sys.modules["datetime"],
    }
    assert eval(repr(FULL), names) == FULL


# -------------------------------------------------------------------- amendments


@pytest.mark.parametrize(
    ("listing", "changes"),
    [
        (gb.ListMarket(replace(PLAIN, tick_size="0.1")), {"tick_size": "0.1"}),
        (gb.ListMarket(Market("X", closes=NOON)), {"closes": NOON}),
        (gb.ListMarket(Market("X", closes=gb.HALTED)), {"opens": None, "closes": gb.HALTED}),
        (gb.ListMarket(Market("X", funds={BOB: Funds(2)})),
         {"funds": ROWS | {BOB: Funds(2, "0.05")}}),
        (gb.ListMarket(Market("X"), clear="closes"), {"closes": None}),
        (gb.ListMarket(Market("X", funds=Funds(2)), clear=["funds"]), {"funds": Funds(2)}),
        (gb.ListMarket(Market("X", self_trade="allow"), clear="opens"),
         {"self_trade": "allow", "opens": None}),
    ],
)  # fmt: skip
def test_amendment_keeps_the_funds_and_hours_that_it_omits(
    listing: gb.ListMarket, changes: dict[str, Any]
) -> None:
    genesis = gb.Genesis("club", [FULL], [ALICE, BOB], witnesses=[ALICE, BOB])
    for given in (listing, pickle.loads(pickle.dumps(listing))):
        assert given.applied_to(genesis) == replace(FULL, **changes)


# -------------------------------------------------------------------- bytes


def row(key: bytes = b"", cash: int = 1, lots: int = 1) -> bytes:
    return pack(">32sQQ", key, cash, lots)


@pytest.mark.parametrize(
    "terms",
    [
        [0, 0, b""],
        [5, 5, b""],
        [0, MAX_START_MS + 1, b""],
        [MAX_INTEGER, 0, b""],
        [0, 0, row()[:-1]],
        [0, 0, row() + row()],
        [0, 0, row(BOB) + row(ALICE)],
        [0, 0, row(ALICE) + row()],
        [0, 0, row(b"\1")],
        [0, 0, row(cash=1 << 63)],
        [0, 0, row(lots=(1 << 64) - 1)],
        [0, 0, row() * 1_301],
        [0, 0, [row()]],
        [b"", 1, b""],
        [0, 1],
        [0, 1, b"", 0],
    ],
    ids=lambda terms: repr(terms)[:24],
)
def test_invalid_or_non_canonical_terms_are_rejected(terms: list[Any]) -> None:
    fields = [*PLAIN.fields(), *terms]
    assert decode_approval(encode([4, fields, 0])) is None
    with pytest.raises(EncodingError):
        gb.Genesis.decode(encode([3, b"club", 0, [fields], [ALICE], [ALICE], 0, 100]))


def test_old_format_listing_with_funds_or_hours_is_rejected() -> None:
    assert decode_approval(encode([3, FULL.fields()])) is None


@pytest.mark.parametrize("size", [b"0.000000000000000001", b"%d" % MAX_INTEGER])
def test_extreme_funds_and_hours_survive_encoding_and_decoding(size: bytes) -> None:
    fields = [b"X", size, size, 0, 1, MAX_START_MS, row(ALICE, MAX_INTEGER, MAX_INTEGER)]
    assert Market.read_strictly(fields).fields() == fields


@pytest.mark.long
def test_size_limits_allow_largest_market_but_not_oversized_genesis() -> None:
    size, times = "9.223372036854775807", {"opens": TEN, "closes": time_at(MAX_START_MS)}
    market = Market("X" * 32, size, size, funds=dict.fromkeys(many_keys(), Funds()), **times)
    assert len(encode_listing(market, gb.Genesis("club", [market]))) + 4 <= MAX_PAYLOAD_BYTES
    markets = [copy.copy(market) for _ in range(68)]
    for number, each in enumerate(markets):
        object.__setattr__(each, "symbol", f"M{number}")  # without checking 1,300 keys again
    with pytest.raises(InvalidGenesis, match=r"funds .* at most 4,194,304 fit; name fewer keys"):
        gb.Genesis("club", markets)


# -------------------------------------------------------------------- networks and their files


def test_open_network_allows_only_per_key_funds() -> None:
    with pytest.raises(InvalidGenesis, match=r"funds of X: .* open network.*; list the members"):
        gb.Genesis("open", [FULL])
    by_key = replace(FULL, funds={ALICE: Funds(1), None: Funds()})
    assert gb.Genesis("open", [by_key]).markets == (by_key,)


@pytest.mark.parametrize("first", [PLAIN, FULL])
def test_network_file_preserves_funds_and_hours(first: Market, tmp_path: Path) -> None:
    later = FULL, Market("Y", closes=gb.HALTED), Market("Z", funds={ALICE: Funds(7)}), PLAIN
    members = {"alice": ALICE, "bob": BOB}
    genesis = gb.Genesis("club", [first], members, witnesses=members.values()).with_revisions(later)
    genesis.save(tmp_path / "file")
    lines = (tmp_path / "file").read_text().splitlines()
    assert lines[0] == "gossipbook network 6"
    assert lines[5 : lines.index("genesis")] == [
        "# revision X 0.5 0.1 cancel-both",
        "# hours 1896080400000 1896084000000",
        "# funds * 1.5 500.00",
        f"# funds {BOB.hex()} 0.0 0.05",
        "# revision Y 1 1 allow",
        "# hours 0 1",
        "# revision Z 1 1 allow",
        f"# funds {ALICE.hex()} 7 0",
        "# revision X 0.5 0.1 cancel-both",
    ]
    loaded = gb.Genesis.load(tmp_path / "file")
    assert (loaded.revisions, loaded.names) == ((first, *later), genesis.names)


@pytest.mark.parametrize(
    "line",
    ["hours soon 0", "hours 0 -1", "hours 9 8", f"hours 0 {10**30}", "funds * 0.5 1",
     "funds * 1 NaN", "funds alice 1 1", "funds 00 1 1"],
)  # fmt: skip
def test_network_file_with_invalid_funds_or_hours_is_refused(line: str, tmp_path: Path) -> None:
    path = tmp_path / "file"
    gb.Genesis("club", [PLAIN], [ALICE], witnesses=[ALICE]).with_revisions([Market("Y")]).save(path)
    lines = path.read_text().splitlines()[:-1]
    lines.insert(lines.index("genesis"), f"# {line}")
    path.write_text("\n".join([*lines, f"end {checksum(lines)}"]))
    with pytest.raises(UsageError, match=r"is refused: .*(hours|closes|funds)"):
        gb.Genesis.load(path)


def test_genesis_size_limit_ignores_later_market_revisions(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    origin = gb.Genesis("club", [PLAIN], {"alice": ALICE}, witnesses=[ALICE])
    monkeypatch.setattr(network, "MAX_GENESIS_SIZE_BYTES", len(origin.encode()))
    origin.with_revisions([FULL]).save(tmp_path / "file")
    assert gb.Genesis.load(tmp_path / "file").markets == (FULL,)


def test_file_that_would_be_too_long_to_load_is_not_written(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(network, "MAX_FILE_BYTES", 1_000)
    genesis = gb.Genesis("club", [PLAIN], [ALICE], witnesses=[ALICE]).with_revisions([FULL] * 10)
    with pytest.raises(UsageError, match=r"at most 1,000 are read; save `genesis\.origin`"):
        genesis.save(tmp_path / "file")
    genesis.origin.save(tmp_path / "file")


@pytest.mark.parametrize("patient", [1, 0, "yes"])
def test_patient_takes_only_a_bool(patient: Any) -> None:
    with pytest.raises(InvalidGenesis, match="give True or False"):
        Market("TEA", patient=patient)


def test_patient_market_needs_witnesses() -> None:
    with pytest.raises(InvalidGenesis, match=r"TEA is patient.*add `witnesses`"):
        gb.Genesis("club", [Market("TEA", patient=True)], [ALICE, BOB])


def test_market_that_is_not_patient_keeps_its_encoding() -> None:
    assert Market("TEA", patient=False).fields() == [b"TEA", b"1", b"1", 0]
    assert repr(Market("TEA", patient=False)) == repr(Market("TEA"))


@pytest.mark.parametrize("rest", [[0], [0, 0], [3, 0], [0, 2], [1 << 32, 1], [0, 1, 1]])
def test_patience_has_only_one_encoding(rest: list[int]) -> None:
    with pytest.raises(EncodingError):
        Market.read_strictly([b"TEA", b"1", b"1", 0, 0, 0, b"", *rest])


def test_network_file_keeps_patience_even_if_its_lines_are_joined(tmp_path: Path) -> None:
    first = Market("TEA", max_open_orders=3, patient=True)
    later = Market("JAM", funds=ROWS, tick_size="0.01", lot_size="0.5", closes=TEN, patient=True)
    genesis = gb.Genesis("club", [first], [ALICE], witnesses=[ALICE]).with_revisions([later])
    genesis.save(path := tmp_path / "club.network")
    path.write_text(path.read_text().replace("\n", " "))
    assert gb.Genesis.load(path).markets == (first, later)


def test_funds_may_be_given_by_a_key_in_hex() -> None:
    key = gb.Keypair.from_seed(bytes(32)).peer_id
    assert Market("X", funds={key.hex(): Funds(1)}) == Market("X", funds={key: Funds(1)})
    with pytest.raises(InvalidGenesis, match="a key is given twice"):
        Market("X", funds={key.hex(): Funds(1), key: Funds(2)})
