"""The OpenAPI document lists every route, and a real server conforms to it."""

import json
import os
import re
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from urllib.parse import urljoin
from urllib.request import urlopen

import pytest
import trio
from support.co_op import TEA, tea
from support.trio_peers import keypair, until
from support.virtual_time import real_time
from support.web_client import TOKEN, api_of

import gossipbook as gb
from gossipbook.services.web.api import Api

pytestmark = real_time

KEYS = {"alice": keypair(1), "bob": keypair(2)}
MEMBERS = {name: key.peer_id for name, key in KEYS.items()}
FUNDED = gb.Market(
    "JAM",
    funds={MEMBERS["alice"]: gb.Funds(quantity=1_000, cash=1_000_000)},
    closes=datetime(2200, 1, 1, tzinfo=UTC),
)
SLOTS = gb.Market("CPU/*", every=timedelta(days=1), ahead=2, funds=gb.Funds(1, 1))
GENESIS = gb.Genesis("schema", [TEA, FUNDED, SLOTS], MEMBERS, witnesses=[MEMBERS["alice"]])
MANUAL = Path(__file__).parents[4] / "docs/reference/http_api.md"

CHECKS = (
    *("not_a_server_error", "status_code_conformance", "content_type_conformance"),
    *("response_schema_conformance", "negative_data_rejection", "unsupported_method"),
    "ignored_auth",
)
"""The Schemathesis checks to run. `positive_data_acceptance` is left out, because a schema cannot
require a price to be a multiple of the tick size.
"""


def two_peers() -> Any:
    return gb.open_peers(GENESIS, 2, keypairs=list(KEYS.values()))


@pytest.mark.long
async def test_openapi_document_and_reference_list_every_route() -> None:
    async with two_peers() as (alice, _), api_of(alice) as api:
        document = await api.ok("GET /api/openapi.json")
        routes = Api(alice, None, TOKEN).app().routes
    served = {
        f"{method} {route.path}"
        for route in routes
        for method in getattr(route, "methods", ())
        if route.path.startswith("/api/") and method != "HEAD"
    }
    paths = document["paths"].items()
    assert {f"{method.upper()} {path}" for path, item in paths for method in item} == served
    assert set(re.findall(r"`([A-Z]+ /api/[a-z_.]+)", MANUAL.read_text())) == served
    base = urljoin("https://localhost/market/api/openapi.json", document["servers"][0]["url"])
    assert base == "https://localhost/market/"


def tighten(schema: Any) -> None:
    """Modify a schema so that a response with an undocumented field fails validation."""
    for component in schema["components"]["schemas"].values():
        component["additionalProperties"] = False


def restrict(schema: Any, values: dict[str, list[str]]) -> None:
    """Restrict parameters and request fields to these values, so that requests reach the book."""
    for item in schema["paths"].values():
        for parameter in [each for operation in item.values() for each in operation["parameters"]]:
            if parameter["name"] in values:
                parameter["schema"]["enum"] = values[parameter["name"]]
    for request in ("NewOrder", "Place", "Replace", "Cancel"):
        properties = schema["components"]["schemas"][request]["properties"]
        for name in properties.keys() & values.keys():
            properties[name]["enum"] = values[name]


@pytest.mark.long
@pytest.mark.release
async def test_schemathesis_finds_no_deviation_from_the_openapi_document(tmp_path: Path) -> None:
    async with two_peers() as (alice, bob), api_of(alice) as api:
        await bob.place(tea("sell", "10.00", 3))
        placed = await alice.place([tea("buy", "10.00", 2), tea("sell", "900.00", 1_000)])
        order_ids = [str(result.order.order_id) for result in placed]
        document = await api.ok("GET /api/openapi.json")
        tighten(document)
        names = {"author": list(KEYS), "member": list(KEYS)}
        restrict(document, {"market": ["TEA", "JAM", "CPU/*"], "id": order_ids, **names})
        feed = document["paths"]["/api/final_fills"]["get"]["parameters"]
        feed[:] = [parameter for parameter in feed if parameter["name"] != "wait"]  # 25 s each
        amendment = document["paths"]["/api/orders"]["patch"]["requestBody"]["content"]
        amendment["application/json"]["example"] = {"reduce_by": "1"}  # random ones are invalid
        (tmp_path / "openapi.json").write_text(json.dumps(document))
        command = [
            *(sys.executable, "-m", "schemathesis.cli", "run", "openapi.json"),
            *("--url", f"http://127.0.0.1:{api.port}", "-H", f"Authorization: Bearer {TOKEN}"),
            *("--exclude-path", "/api/stream"),  # it never ends; the next test covers it
            *("--checks", ",".join(CHECKS), "--phases", "examples,coverage,fuzzing"),
            *("--seed", "1", "--max-examples", "15", "--generation-database", "none"),
            *("--suppress-health-check", "all", "--request-timeout", "60"),
        ]
        with trio.fail_after(600):
            run = await trio.run_process(
                command,
                cwd=tmp_path,
                env=os.environ | {"no_proxy": "127.0.0.1"},
                capture_stdout=True,
                check=False,
            )
        assert run.returncode == 0, run.stdout.decode()
        records = alice.commands("TEA")[3:] + alice.commands("JAM")
        kinds = {type(record.command) for record in records}
        assert kinds >= {gb.LimitOrder, gb.ReplaceOrder, gb.CancelOrder}, "writes reached the book"


@pytest.mark.long
async def test_stream_messages_conform_to_the_openapi_document() -> None:
    from jsonschema_rs import Draft202012Validator  # comes with schemathesis

    messages: list[Any] = []

    def read(port: int) -> None:
        url = f"http://127.0.0.1:{port}/api/stream?market=TEA&market=JAM&market=CPU/*&token={TOKEN}"
        with urlopen(url, timeout=60) as stream:
            events = (line for line in stream if line.startswith(b"data: "))
            messages.extend(json.loads(event[6:]) for event in events)

    def has(*keys: str) -> bool:
        return set(keys) <= {key for message in messages for key in message}

    async with two_peers() as (alice, bob), trio.open_nursery() as nursery, api_of(alice) as api:
        document = await api.ok("GET /api/openapi.json")
        nursery.start_soon(trio.to_thread.run_sync, read, api.port)
        await until(lambda: len(messages) >= 4, "the stream has begun")
        await bob.place(tea("sell", "10.00", 3))
        await alice.place(
            [tea("buy", "10.00", 2), gb.LimitOrder("JAM", "buy", price=1, quantity=1)]
        )
        await alice.approve(gb.ListMarket(gb.Market("RUM")))
        await until(lambda: has("final", "event"), "a trade is final, and a market is listed")
    tighten(document)
    content = document["paths"]["/api/stream"]["get"]["responses"]["200"]["content"]
    schema = content["text/event-stream"]["schema"] | {"components": document["components"]}
    validator = Draft202012Validator(schema)
    assert [message for message in messages if not validator.is_valid(message)] == []
    types = {message["type"] for message in messages}
    assert types == {"peer", "event", "snapshot", "family", "change"}
