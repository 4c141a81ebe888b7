"""HTTP write requests: batches, retries, null fields, and input validation."""

import json
from decimal import Decimal

import pytest
from support.co_op import CO_OP, pass_live_checkpoints, tea
from support.virtual_time import real_time
from support.web_client import api_of

import gossipbook as gb
from gossipbook.services.web.decoding import decode_body
from gossipbook.services.web.requests import NewOrder

ORDER = {"market": "TEA", "side": "buy", "price": "10.00", "quantity": "2"}
PLACE = ORDER | {"action": "place"}


@real_time
async def test_batch_is_one_entry_and_its_retry_signs_nothing() -> None:
    async with gb.open_peers(CO_OP, 1, witnesses=1) as (peer,), api_of(peer) as api:
        receipts = await peer.submit([tea("sell", "10.00", 5), tea("sell", "12.00", 5)])
        cheap, dear = (str(receipt.order_id) for receipt in receipts)
        commands = [
            {"action": "cancel", "id": cheap},
            {"action": "replace", "id": dear, "reduce_by": 1},
            PLACE,
            {"action": "cancel", "id": cheap},
            PLACE | {"market": "JAM", "price": None, "type": "market"},
        ]
        batch = {"commands": commands, "client_id": 7, "wait": "final"}
        result = await api.ok("POST /api/batch", batch)
        assert [(o["state"], o["remaining"], o.get("refused")) for o in result["orders"]] == [
            ("cancelled", "0", None),
            ("open", "4", None),
            ("open", "2", None),
            ("cancelled", "0", "already-cancelled"),
            ("cancelled", "0", None),
        ]
        assert all(order["final"] for order in result["orders"])
        assert result["client_id"] == 7
        assert await api.ok("POST /api/batch", batch) == result
        other = await api.request("POST /api/batch", batch | {"commands": commands[:2]})
        assert (other.status, peer.entry_count) == (400, 2)


@real_time
async def test_every_write_echoes_its_client_id_and_takes_effect_once() -> None:
    async with gb.open_peers(CO_OP, 1, witnesses=1) as (peer,), api_of(peer) as api:
        assert (await api.ok("GET /api/peer"))["last_client_id"] is None
        large = 2**63 - 3
        order = f"/api/orders?id=TEA/{peer.peer_id.hex()}/0/0"
        writes = [
            ("POST /api/orders", ORDER | {"quantity": 10, "client_id": large}, large, "10"),
            (f"PATCH {order}", {"reduce_by": 3, "client_id": f"{large + 1}"}, f"{large + 1}", "7"),
            (f"DELETE {order}&client_id={large + 2}&wait=final", None, f"{large + 2}", "0"),
        ]
        for route, body, client_id, remaining in writes:
            for _ in range(2):
                result = await api.ok(route, body)
                assert (result["client_id"], result["remaining"]) == (client_id, remaining)
                assert result.get("refused") is None
        assert result["final"] and peer.entry_count == 3
        assert (await api.ok("GET /api/peer"))["last_client_id"] == str(2**63 - 1)


@pytest.mark.long
@real_time
async def test_status_reports_the_highest_client_id_even_after_pruning() -> None:
    async with gb.open_peers(CO_OP, 1, witnesses=1) as (peer,):
        for client_id in (500, 900):
            await peer.place(gb.MarketOrder("TEA", "buy", quantity=1), client_id=client_id)
        await pass_live_checkpoints(peer)
        async with api_of(peer) as api:
            assert (await api.ok("GET /api/peer"))["last_client_id"] == "900"
            old = await api.request("POST /api/orders", ORDER | {"client_id": 600})
            assert old.error == (409, "ClientIdTooOld")
            assert (await api.ok("POST /api/orders", ORDER | {"client_id": 901}))["state"] == "open"


def order_in(text: str) -> gb.Command:
    return decode_body(text.encode(), NewOrder).command()


@real_time
async def test_batch_error_identifies_the_command_with_an_off_tick_price() -> None:
    async with gb.open_peers(CO_OP, 1, witnesses=1) as (peer,), api_of(peer) as api:
        batch = {"commands": [PLACE, PLACE | {"price": "10.001"}]}
        response = await api.request("POST /api/batch", batch)
        assert (response.status, peer.entry_count) == (400, 0)
        assert "commands[1]: price" in str(response)


@pytest.mark.long
@real_time
async def test_refused_cancellation_is_not_reported_as_done_after_pruning() -> None:
    async with gb.open_peers(CO_OP, 1, witnesses=1) as (peer,), api_of(peer) as api:
        gone = await peer.place(gb.MarketOrder("TEA", "buy", quantity=1))
        route = f"DELETE /api/orders?id={gone.order.order_id}&client_id=9&wait=final"
        assert (await api.ok(route))["refused"] == "already-cancelled"
        await pass_live_checkpoints(peer)
        assert (await api.ok(route))["refused"] == "unknown"


def test_null_is_treated_as_an_absent_field() -> None:
    nulls = dict.fromkeys(["type", "time_in_force", "post_only", "expires_s", "client_id", "wait"])
    assert order_in(json.dumps(ORDER | nulls)) == tea("buy", "10.00", 2)
    at_market = ORDER | nulls | {"type": "market", "price": None}
    assert order_in(json.dumps(at_market)) == gb.MarketOrder("TEA", "buy", quantity=2)


@pytest.mark.parametrize("price", ["0.1", "1e-1", '"0.1"', '"+.10"', '"1E-1"'])
def test_price_is_read_exactly_from_a_number_or_text(price: str) -> None:
    order = order_in(f'{{"market": "TEA", "side": "buy", "quantity": 1, "price": {price}}}')
    assert order == tea("buy", "0.1", 1)


def test_json_number_is_parsed_with_more_precision_than_a_float() -> None:
    text = '{"market": "TEA", "side": "buy", "quantity": 1, "price": 1234567890.123456789012}'
    assert order_in(text).price == Decimal("1234567890.123456789012")


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_body_may_be_utf16_or_have_a_byte_order_mark(encoding: str) -> None:
    body = json.dumps(ORDER).encode(encoding)
    assert decode_body(body, NewOrder).command() == tea("buy", "10.00", 2)


OTHERS = f"TEA/{'a' * 64}/0/0"
HUGE = b'{"market": "TEA", "side": "buy", "quantity": 1, "price": 1e%s}'
MISTAKES = [
    ("POST /api/orders", ORDER | {"side": None}, "InvalidCommand", "'side' is missing"),
    ("POST /api/orders", ORDER | {"price": None}, "InvalidCommand", "'price' is missing"),
    ("POST /api/orders", ORDER | {"prise": None}, "UsageError", "'prise'"),
    ("POST /api/orders", ORDER | {"price": True}, "InvalidCommand", "price: True"),
    ("POST /api/orders", ORDER | {"price": "1_0"}, "InvalidCommand", "'1_0'"),
    ("POST /api/orders", ORDER | {"price": "NaN"}, "InvalidCommand", "'NaN'"),
    ("POST /api/orders", ORDER | {"side": "\ud800"}, "InvalidCommand", '"buy", "sell"'),
    ("POST /api/orders", ORDER | {"post_only": "true"}, "InvalidCommand", "true or false"),
    ("POST /api/orders", ORDER | {"expires_s": 1e300}, "InvalidCommand", "expires_s"),
    ("POST /api/orders", ORDER | {"client_id": True}, "UsageError", "client_id: True"),
    ("POST /api/orders", ORDER | {"client_id": 0}, "UsageError", "client_id: 0"),
    ("POST /api/orders", ORDER | {"client_id": 2**63}, "UsageError", "2^63"),
    ("POST /api/orders", HUGE % (b"9" * 25), "UsageError", "exponent"),
    ("POST /api/orders", HUGE % (b"9" * 15), "InvalidCommand", "price"),
    ("POST /api/batch", {"commands": []}, "InvalidCommand", "1 to 256"),
    ("POST /api/batch", {"commands": [PLACE] * 257}, "InvalidCommand", "1 to 256"),
    ("POST /api/batch", {"commands": [PLACE, ORDER]}, "InvalidCommand", "action"),
    ("POST /api/batch", {"commands": [PLACE | {"prise": 1}]}, "InvalidCommand", "prise"),
    ("POST /api/batch", {"commands": [PLACE | {"\ud800": 1}]}, "InvalidCommand", "commands"),
    ("POST /api/batch", {"commands": [PLACE | {"client_id": 1}]}, "InvalidCommand", "client_id"),
    ("POST /api/batch", {"commands": [PLACE, PLACE | {"price": None}]}, "InvalidCommand", "[1]"),
    ("POST /api/batch", {"commands": [PLACE, PLACE | {"price": 1.001}]}, "InvalidCommand", "1.001"),
    (
        "POST /api/batch",
        {"commands": [PLACE, {"action": "cancel", "id": OTHERS}]},
        "InvalidCommand",
        "only the author",
    ),
    ("DELETE /api/orders?market=TEA&client_id=1", None, "UsageError", "/api/batch"),
    ("GET /api/fills?market=TEA&since=-1", None, "UsageError", "'-1'"),
    ("GET /api/fills?market=TEA&since=0&last=1", None, "UsageError", "combined with since="),
    ("GET /api/fills?market=TEA&since=0&since=1", None, "UsageError", "duplicate"),
    ("GET /api/ledger?market=TEA&after=2026-01-31T12:00:00", None, "UsageError", "00Z"),
    ("GET /api/ledger?market=TEA&after=2026-01-31T17.30Z", None, "UsageError", "of an hour"),
    ("GET /api/orders?last=5", None, "UsageError", "closed=true"),
    ("GET /api/orders?closed=true&client_id=5", None, "UsageError", "leave out"),
]


@real_time
async def test_invalid_request_signs_nothing_and_names_its_cause() -> None:
    async with gb.open_peers(CO_OP, 1, witnesses=1) as (peer,), api_of(peer) as api:
        for route, body, error, words in MISTAKES:
            reply = await api.request(route, body)
            assert reply.error == (400, error), (route, body, reply.json)
            assert words in reply.json["message"], (route, body)
        unauthorized = await api.request("POST /api/batch", {"commands": [PLACE]}, authorization="")
        assert unauthorized.error == (401, "Unauthorized")
        assert peer.entry_count == 0

        allowed = (await api.request("PUT /api/orders")).headers["allow"]
        assert set(allowed.split(", ")) == {"GET", "HEAD", "POST", "PATCH", "DELETE"}
