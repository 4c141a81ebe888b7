"""`to_jsonable` converts every public result. Its output is frozen: a key may be added to the forms
below, but none may be removed or changed.
"""

import json
import re
from dataclasses import dataclass, fields, is_dataclass
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal, localcontext
from enum import IntEnum, StrEnum
from typing import Any, NamedTuple

import pytest
import trio
from compatibility.programs.peer_events import _header
from support.trio_peers import keypair
from support.virtual_time import virtual_time
from trio.testing import MockClock

import gossipbook as gb
from gossipbook import market_data
from gossipbook.gossip.outbox import GossipStatistics
from gossipbook.histogram import Distribution
from gossipbook.replica.listing import Listing
from gossipbook.replica.membership import Proposal
from gossipbook.replica.trade_sums import Forgotten
from gossipbook.services import json_fields

ANN, BOB = keypair(1).peer_id, b"\xbb" * 32
A, B = ANN.hex(), "bb" * 32
BID, OFFER = gb.OrderId("TEA", ANN, 0, 0), gb.OrderId("TEA", BOB, 2, 1)
BID_ID, OFFER_ID = f"TEA/{A}/0/0", f"TEA/{B}/2/1"
PRICE, TWO, THREE = Decimal("9.50"), Decimal(2), Decimal(3)
NOON, AT_NOON = datetime(2026, 1, 31, 12, tzinfo=UTC), "2026-01-31T12:00:00.000+00:00"
TEA = gb.Market("TEA", tick_size="0.01")
GENESIS = gb.Genesis("shop", [TEA], {"ann": ANN}, witnesses=[ANN])

TRADE = gb.Trade(
    OFFER, OFFER, BID, PRICE, TWO, "sell", "TEA", None, NOON, final=True, maker_ref="job-17"
)
FILL = gb.Fill(BID, "buy", PRICE, TWO, PRICE, NOON, None, TRADE.id, BOB, "job-17", None)
STATUS = gb.OrderStatus(BID, "open", "buy", PRICE, THREE, Decimal(1), TWO, None, NOON, ref="job-17")
RECEIPT = gb.Receipt(BID, BID, b"\x01\x02", int)
POSITION = market_data.Position(TWO, Decimal(0), Decimal("19.00"), Decimal(0))
REJECTED = gb.Rejected(BID, "expired")

BIDDING = {"order_id": BID_ID, "side": "buy", "price": "9.50", "quantity": "2", "expires": None}
TRADE_FORM = {
    "type": "Trade",
    "id": TRADE.id,
    "market": "TEA",
    "time": AT_NOON,
    "final": True,
    "command_id": OFFER_ID,
    "taker": OFFER_ID,
    "maker": BID_ID,
    "taker_side": "sell",
    "price": "9.50",
    "quantity": "2",
    "taker_limit": None,
    "taker_expires": None,
    "maker_expires": None,
    "taker_ref": None,
    "maker_ref": "job-17",
}
JOB = BIDDING | {"ref": "job-17", "time": AT_NOON, "market": "TEA"}
FILL_FORM = JOB | {"limit": "9.50", "trade_id": TRADE.id, "counterparty": B, "other_ref": None}
OPEN = {"state": "open", "remaining": "1", "filled": "2", "reason": None}
STATUS_FORM = JOB | OPEN | {"quantity": "3", "final": False}
RECEIPT_FORM = {"command_id": BID_ID, "order_id": BID_ID, "entry_id": "0102"}
POSITION_FORM = {
    "bought": "2",
    "sold": "0",
    "spent": "19.00",
    "received": "0",
    "quantity": "2",
    "cash": "-19.00",
    "average_buy_price": "9.50",
    "average_sell_price": None,
}
REJECTED_FORM = {"type": "Rejected", "command_id": BID_ID, "reason": "expired"}
TEA_FORM = {
    "symbol": "TEA",
    "tick_size": "0.01",
    "lot_size": "1",
    "self_trade": TEA.self_trade,
    "funds": None,
    "opens": None,
    "closes": None,
    "max_open_orders": None,
    "patient": False,
    "family": False,
    "every": None,
    "ahead": None,
    "offset": None,
}
DAYS = gb.Market("TEA/*", "0.01", every=timedelta(days=1), ahead=7, offset=timedelta(hours=12))

FORMS: list[tuple[object, object]] = [
    (BID, BID_ID),
    (TRADE, TRADE_FORM),
    (FILL, FILL_FORM),
    (STATUS, STATUS_FORM),
    (RECEIPT, RECEIPT_FORM),
    (POSITION, POSITION_FORM),
    (REJECTED, REJECTED_FORM),
    (
        gb.OrderResult(STATUS, (FILL,), RECEIPT),
        {"order": STATUS_FORM, "fills": [FILL_FORM], "receipt": RECEIPT_FORM}
        | OPEN
        | {"average_price": "9.50"},
    ),
    (gb.BookOrder(BID, "buy", PRICE, TWO), BIDDING | {"ref": None}),
    (gb.PriceLevel(PRICE, TWO, 1), {"price": "9.50", "quantity": "2", "orders": 1}),
    (gb.Carried(BID, "buy", PRICE, TWO), BIDDING | {"type": "Carried", "command_id": BID_ID}),
    (
        gb.CommandRecord(BID, gb.CancelOrder(OFFER), REJECTED, NOON),
        {"command_id": BID_ID, "outcome": REJECTED_FORM, "time": AT_NOON}
        | {"command": {"type": "CancelOrder", "order_id": OFFER_ID}},
    ),
    (gb.FillPage(cursor="hwFI"), {"fills": [], "cursor": "hwFI"}),
    (
        gb.LedgerPage([TRADE], next=8, first=7, begins=NOON),
        {"trades": [TRADE_FORM], "numbers": [], "next": 8, "first": 7, "begins": AT_NOON}
        | {"deferred": False, "unresolved": []},
    ),
    (
        Forgotten(TEA, NOON, {ANN: (2, 0, 1900, 0)}, True, range(5, 10**9)),
        {"market": TEA_FORM, "latest": AT_NOON, "is_whole": True}
        | {"sums": {A: POSITION_FORM | {"received": "0.00"}}}
        | {"trades": {"start": 5, "stop": 10**9}},
    ),
    (
        gb.Market("TEA", tick_size="0.01", funds={ANN: gb.Funds(5, "1.5"), None: gb.Funds()}),
        TEA_FORM
        | {
            "funds": [
                {"peer_id": None, "quantity": "0", "cash": "0.00"},
                {"peer_id": A, "quantity": "5", "cash": "1.50"},
            ]
        },
    ),
    (
        DAYS,
        TEA_FORM
        | {"symbol": "TEA/*", "family": True, "every": 86_400.0, "ahead": 7, "offset": 43_200.0},
    ),
    (
        GENESIS,
        {"name": "shop", "markets": [TEA_FORM], "members": [A], "witnesses": [A]}
        | {"names": {A: "ann"}, "network_id": GENESIS.network_id.hex(), "continues": None}
        | {"start": 0, "rules": GENESIS.rules, "quorum": "two-thirds"}
        | {"checkpoint_every": GENESIS.checkpoint_every},
    ),
    (
        gb.Membership((ANN,), (ANN, BOB), is_majority=False),
        {"witnesses": [A], "members": [A, B], "is_majority": False, "quorum": 1, "proposals": []},
    ),
    (
        market_data.DepthChange(4, {PRICE: TWO}, {}),
        {"number": 4, "bids": {"9.50": "2"}, "asks": {}},
    ),
]

KEYS = {
    "Accepted": "type command_id order_id side price quantity expires",
    "Admit": "type key witness",
    "ApprovalRequested": "type change approved_by missing",
    "CancelOrder": "type order_id",
    "Cancelled": "type command_id order_id quantity reason side price expires",
    "Candle": "ms open high low close volume",
    "CaughtUp": "type",
    "ClockSkew": "type offset_us beyond_bound",
    "Continued": "networks number final_number final_id contents_hash sums_since sums_digest",
    "Demote": "type key",
    "DialRefused": "type address reason",
    "Distribution": "bounds counts total largest latest",
    "Divergence": "type status peer_id cut market side price_ticks ours theirs detail",
    "FellBehind": "type reason",
    "Finality": "seal complete stalled present needed witnesses",
    "FinalityResumed": "type",
    "FinalityStalled": "type present needed witnesses cause round_trip_s",
    "LogsOverlap": "type author time",
    "CommandsVoided": "type command_ids order_ids client_ids is_certain is_key_closed",
    "FloodDetected": "type peer_id throttled",
    "ForkProven": "type proof key_goes_on",
    "Funds": "quantity cash",
    "GossipStatistics": "sent_count sent_bytes received_count received_bytes novel_entries "
    "novel_bytes duplicate_entries duplicate_bytes refused_messages "
    "throttled_requests fetch_timeouts bisections audits divergences "
    "links_lost",
    "LimitOrder": "type market side price quantity time_in_force post_only expires ref",
    "LinkStatus": "peer_id address dialled since_s phi round_trip_s clock_offset_s entries_ahead "
    "entries_behind queued_bytes book_equal via",
    "ListMarket": "type market clear if_absent",
    "Listing": "market approved_by missing",
    "ListingOverruled": "type market reason",
    "MarketOrder": "type market side quantity ref",
    "MembersChanged": "type members witnesses",
    "Name": "type key name",
    "NetworkContinued": "type genesis",
    "PeerDown": "type peer_id reason",
    "PeerStatistics": "entries held_back_entries authors trades busted_trades applied_commands "
    "undone_commands deepest_undo latest_undo undo_depths fork_proofs divergences links caught_up "
    "queued_submits queue_drops commits commit_times_s gossip seals unsealed_entries final_trades "
    "finality_stalled unsigned_checkpoints guests tunnels relayed_tunnels relayed_bytes "
    "overlapping_authors void_commands logs",
    "PeerUp": "type peer_id",
    "Proposal": "change approved_by missing",
    "Reachability": "address reached_from reached_at",
    "Remove": "type key",
    "Replace": "type old new",
    "ReplaceOrder": "type order_id price quantity reduce_by expires",
    "Replaced": "type command_id order_id price quantity previous kept_place side previous_price "
    "expires previous_expires",
    "SyncProgress": "checkpoint received_bytes total_bytes",
    "Update": "market position undone events final final_position forgotten reasons",
    "WitnessStatus": "peer_id problem away_since absence lacks_quorum",
}
"""The keys of the records whose forms hold only their fields, and perhaps a type."""

TESTED_ALONE = {"Book", "ForkProof"}
NO_RESULTS = {
    *("GossipConfig", "Link", "ReplicaSettings", "Keypair", "Verifier", "Peer", "Subscription"),
    *("MemoryNetwork", "MemoryTransport", "TlsTransport", "MemoryStore", "SqliteStore"),
    *("Aggregate", "Candles", "Depth", "Positions", "Windows"),
}
PARTS_OF_RESULTS = Distribution, Forgotten, GossipStatistics, Listing, Proposal
PUBLIC_CLASSES = {cls.__name__: cls for cls in PARTS_OF_RESULTS} | {
    value.__name__: value
    for module in (gb, market_data)
    for value in (getattr(module, name) for name in module.__all__)
    if isinstance(value, type) and not issubclass(value, BaseException)
}


def test_every_public_class_has_a_frozen_form_or_is_no_result() -> None:
    with_form = {type(value).__name__ for value, _ in FORMS}
    assert PUBLIC_CLASSES.keys() == with_form | KEYS.keys() | TESTED_ALONE | NO_RESULTS


@pytest.mark.parametrize(("value", "form"), FORMS, ids=[type(value).__name__ for value, _ in FORMS])
def test_result_has_its_frozen_form_also_in_lists_and_dicts(value: object, form: object) -> None:
    assert checked(value) == form
    assert checked({BOB: [value, (value,)]}) == {B: [form, [form]]}


@pytest.mark.parametrize("name", KEYS)
def test_record_has_its_frozen_keys(name: str) -> None:
    expected = {key: name if key == "type" else "aa" for key in KEYS[name].split()}
    assert checked(filled_with(b"\xaa", PUBLIC_CLASSES[name])) == expected


def test_book_has_its_levels_orders_and_root() -> None:
    cluster = gb.sim.Cluster(gb.Genesis("shop", [TEA]), peers=1)
    cluster.submit(0, gb.LimitOrder("TEA", "buy", price="9.5", quantity=2))
    peer = cluster.peers[0]
    assert checked(peer.book("TEA")) == {
        "market": "TEA",
        "bids": [{"price": "9.50", "quantity": "2", "orders": 1}],
        "asks": [],
        "orders": [BIDDING | {"order_id": f"TEA/{peer.peer_id.hex()}/0/0", "ref": None}],
        "root": peer.book("TEA").root.hex(),
    }


def test_fork_proof_can_be_decoded_from_its_form() -> None:
    proof = gb.ForkProof(ANN, 3, _header(ANN, b"a"), _header(ANN, b"b"))
    assert checked(proof) == {"author": A, "log": A, "seq": 3, "encoded": proof.encode().hex()}


PROPERTIES_WITHOUT_FORM = {"replica", "running"}


@pytest.mark.long
@virtual_time
async def test_whatever_a_peer_returns_is_converted() -> None:
    async with gb.open_peers(gb.Genesis("shop", [TEA]), 2, witnesses=2) as (ann, bob):
        offer = await ann.place(gb.LimitOrder("TEA", "sell", price="9.5", quantity=3))
        await bob.place(gb.MarketOrder("TEA", "buy", quantity=2))
        names = [name for name in dir(gb.Peer) if isinstance(getattr(gb.Peer, name), property)]
        names = [name for name in names if name[0] != "_" and name not in PROPERTIES_WITHOUT_FORM]
        form = checked({name: getattr(ann, name) for name in names})
        assert form["peer_id"] == ann.peer_id.hex()
        queries = "book depth trades fills commands history position exposure orders"
        assert all(checked(getattr(ann, name)("TEA")) for name in queries.split())
        assert all(checked([offer, ann.links(), ann.peers(), ann.statistics(), ann.now()]))
        assert checked(await ann.ledger("TEA"))["numbers"] == [0]
        assert checked(await bob.bill("TEA"))["cash"] == "-19.00"


def test_keys_that_the_http_api_shares_have_the_same_values() -> None:
    served = json_fields.trade_fields(TRADE, ANN)
    assert served.items() - checked(TRADE).items() == {("own_side", "buy")}
    assert json_fields.pick(STATUS, *json_fields.ORDER_FIELDS).items() <= checked(STATUS).items()
    assert json_fields.pick(POSITION, *json_fields.POSITION_FIELDS) == checked(POSITION)


def test_only_a_family_has_the_fields_of_one() -> None:
    sizes = {"market": "TEA/*", "tick_size": "0.01", "lot_size": "1"}
    slots = {"family": True, "every_s": 86_400, "ahead": 7, "offset_s": 43_200}
    items = gb.Market("TEA/*", "0.01", family=True)
    assert json_fields.market_fields(gb.Market("TEA/*", "0.01")) == sizes
    assert json_fields.market_fields(items) == sizes | {"family": True}
    assert json_fields.market_fields(DAYS) == sizes | slots
    assert json_fields.terms_fields(DAYS) == dict.fromkeys(["funds", "opens", "closes"]) | slots


class Colour(StrEnum):
    RED = "red"


class Size(IntEnum):
    LARGE = 3


class Quote(NamedTuple):
    price: Decimal


@dataclass
class Trade:
    """A program's own class, which has the name of one of gossipbook's."""

    quotes: list[Quote]
    _secret: str = "hidden"


@pytest.mark.parametrize(
    ("value", "form"),
    [
        (Decimal("1E-18"), "0.000000000000000001"),
        ([2**53, -(2**53)], [9007199254740992, -9007199254740992]),
        ([2**53 + 1, -(2**53) - 1], ["9007199254740993", "-9007199254740993"]),
        (Decimal("2E+3"), "2000"),
        (Decimal("0E-8"), "0.00000000"),
        (Decimal("-1234567890123456789012345678901.50"), "-1234567890123456789012345678901.50"),
        (Decimal(2**252), str(2**252)),  # the largest price times the largest quantity
        (NOON + timedelta(microseconds=1), "2026-01-31T12:00:00.000001+00:00"),
        (NOON.astimezone(timezone(timedelta(hours=1))), "2026-01-31T13:00:00.000+01:00"),
        (timedelta(minutes=1, milliseconds=500), 60.5),
        ([None, True, 1, 0.5, "a", Colour.RED, Size.LARGE], [None, True, 1, 0.5, "a", "red", 3]),
        ({BID: 1, NOON: 2, 7: 3, Colour.RED: 4}, {BID_ID: 1, AT_NOON: 2, "7": 3, "red": 4}),
        (Trade([Quote(PRICE)]), {"quotes": [{"price": "9.50"}]}),
    ],
)
def test_plain_values_are_exact_in_any_decimal_context(value: object, form: object) -> None:
    with localcontext(prec=2):
        assert json.dumps(checked(value)) == json.dumps(form)


@pytest.mark.parametrize(
    ("value", "message"),
    [
        ([gb.Keypair.generate()], "(Keypair) has no JSON form: pass a peer's results"),
        ({1, 2}, "{1, 2} (set) has no JSON form"),
        (gb.Trade, "(type) has no JSON form"),
        (float("inf"), "inf (float) has no JSON form: pass a finite number"),
        (Decimal("NaN"), "pass a finite number"),
        (Decimal("1E+999999999"), "of a size that a market can have"),
        ({None: 1}, "None (NoneType) has no JSON form: a dict's key must be text"),
        ({(1, 2): 1}, "a dict's key must be text"),
        ({"aa": 1, b"\xaa": 2}, "another key of its dict is also 'aa'"),
    ],
)
def test_value_without_a_json_form_raises_usage_error(value: object, message: str) -> None:
    with pytest.raises(gb.UsageError, match=re.escape(message)):
        gb.to_jsonable(value)


def test_cursors_and_ids_are_accepted_as_text() -> None:
    async def main() -> None:
        async with gb.open_peers(gb.Genesis("shop", [TEA]), 1, witnesses=1) as (peer,):
            bid, client_id = gb.LimitOrder("TEA", "buy", price=1, quantity=2), 2**53 + 1
            placed = await peer.place(bid, client_id=client_id)
            assert await peer.place(bid, client_id=checked(client_id)) == placed
            assert await peer.receipts(checked(client_id)) == [placed.receipt]
            order_id, text = placed.order.order_id, checked(placed)["order"]["order_id"]
            assert peer.order(text) == placed.order
            assert isinstance(peer.outcome(text), gb.Accepted)
            assert gb.CancelOrder(text) == gb.CancelOrder(order_id)
            assert gb.ReplaceOrder(text, price=2) == gb.ReplaceOrder(order_id, price=2)
            await peer.place(gb.MarketOrder("TEA", "sell", quantity=1))
            for commands, trades in (1, 1), (2, 0):
                cursor = checked(-(8_200 << 40 | commands))  # after 8,200 expiries
                assert len(await peer.ledger("TEA", since=cursor)) == trades
                assert len(peer.fills("TEA", since=cursor)) == 2 * trades
            async with peer.subscribe("TEA", final=True, since="1") as updates:
                assert (await anext(updates)).final_position == 2

    trio.run(main, clock=MockClock(autojump_threshold=0))


def test_call_that_was_not_awaited_is_explained() -> None:
    call = trio.sleep(0)
    with pytest.raises(gb.UsageError, match="await the call first"):
        gb.to_jsonable(call)
    call.close()


def test_list_that_contains_itself_raises_usage_error() -> None:
    cycle: list[object] = []
    cycle.append(cycle)
    with pytest.raises(gb.UsageError, match="contains itself"):
        gb.to_jsonable(cycle)


def checked(value: object) -> Any:
    """Return a value's form, which must consist of exactly the types that `json.loads` gives."""
    form = gb.to_jsonable(value)
    assert repr(json.loads(json.dumps(form, allow_nan=False))) == repr(form)
    assert gb.to_jsonable(form) == form
    return form


def filled_with(value: object, cls: Any) -> object:
    """Return a record that has this value in every field, without its constructor's checks."""
    if not is_dataclass(cls):
        return tuple.__new__(cls, [value] * len(cls._fields))
    record = object.__new__(cls)
    for field in fields(cls):
        object.__setattr__(record, field.name, value)
    return record
