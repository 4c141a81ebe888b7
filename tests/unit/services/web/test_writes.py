"""Write requests over HTTP: a status that means "not placed" is never sent for a stored command."""

import json
import time
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest
import trio
from support.scenario import GENESIS, limit
from support.trio_peers import keypair, until
from support.virtual_time import real_time

import gossipbook as gb
from gossipbook.services import web
from gossipbook.services.web import writes
from gossipbook.storage.memory import OpenMemoryStore

pytestmark = real_time

STALLED = gb.Genesis("stalled", GENESIS.markets, witnesses=[keypair(9).peer_id])
ORDER = {"market": "ONE", "side": "buy", "price": 1, "quantity": 1}
FINAL_ORDER = ORDER | {"wait": "final"}


@dataclass
class Client:
    url: str
    responses: list[tuple[int, Any]] = field(default_factory=list)

    async def send(self, method: str, query: str = "", body: object = None) -> tuple[int, Any]:
        """Return the status and the JSON body of the response, and keep them in ``responses``."""
        data = None if body is None else json.dumps(body).encode()
        headers = {"authorization": "Bearer secret"}
        request = Request(f"{self.url}/api/orders?{query}", data, headers, method=method)
        self.responses.append(await trio.to_thread.run_sync(fetch, request))
        return self.responses[-1]


def fetch(request: Request) -> tuple[int, Any]:
    try:
        with urlopen(request, timeout=60) as response:
            return response.status, json.load(response)
    except HTTPError as error:
        with error:
            return error.code, json.load(error)


@asynccontextmanager
async def served(peer: gb.Peer) -> AsyncIterator[Client]:
    async with web.serve(peer, port=0, token="secret") as link:
        yield Client(link.partition("/#")[0])


def raising(error: Exception) -> Callable[..., Any]:
    def fail(*_: object, **__: object) -> None:
        raise error

    return fail


async def test_waiting_for_finality_without_witnesses_is_refused_before_placing() -> None:
    async with gb.open_peer(GENESIS, keypair(1)) as peer, served(peer) as client:
        status, body = await client.send("POST", body=FINAL_ORDER)
        assert (status, body["error"], peer.entry_count) == (400, "NoFinality", 0)


@pytest.mark.long
@pytest.mark.parametrize(
    "ending", ["server stops", "server is cancelled", "peer closes", "timeout"]
)
async def test_interrupted_wait_for_finality_returns_the_order(
    ending: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    if ending == "timeout":
        monkeypatch.setattr(writes, "FINAL_S", 0)
    async with AsyncExitStack() as peer_stack:
        peer = await peer_stack.enter_async_context(gb.open_peer(STALLED, keypair(1)))
        async with trio.open_nursery() as nursery:
            with trio.CancelScope() as server_scope:
                async with served(peer) as client:
                    nursery.start_soon(client.send, "POST", "", FINAL_ORDER)
                    await until(peer.orders, "the order is placed")
                    if ending == "server is cancelled":
                        server_scope.cancel()
                        await trio.sleep_forever()
                    if ending == "peer closes":
                        await peer._driver.close(orderly=True)
                    if ending != "server stops":
                        await until(lambda: client.responses, "the request is answered")
    ((status, body),) = client.responses
    assert (status, body["id"], body["final"]) == (200, str(peer.orders()[0].order_id), False)


@pytest.mark.long
async def test_shutdown_withdraws_an_unsigned_order() -> None:
    config = gb.GossipConfig(confirm_timeout_us=60_000_000)
    async with gb.open_peer(GENESIS, keypair(1), alone=False, config=config) as peer:
        async with trio.open_nursery() as nursery, served(peer) as client:
            nursery.start_soon(client.send, "POST", "", ORDER)
            await until(lambda: peer.statistics().queued_submits, "the order is queued")
        ((status, body),) = client.responses
        assert (status, body["error"]) == (503, "PeerClosed")
        assert (peer.statistics().queued_submits, peer.entry_count) == (0, 0)


@pytest.mark.long
async def test_shutdown_during_a_slow_write_reports_an_unknown_outcome(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    write = OpenMemoryStore.write

    async def write_after_the_response(*arguments: Any) -> None:
        await until(lambda: client.responses, "the request is answered")
        await write(*arguments)

    async with gb.open_peer(GENESIS, keypair(1)) as peer:
        async with trio.open_nursery() as nursery, served(peer) as client:
            monkeypatch.setattr(OpenMemoryStore, "write", write_after_the_response)
            nursery.start_soon(client.send, "POST", "", ORDER)
            await until(lambda: peer.running.own.in_flight, "the order is being written")
        ((status, body),) = client.responses
        assert status == 500 and "may have taken effect" in body["message"]
        assert len(peer.orders()) == 1


@pytest.mark.long
@pytest.mark.parametrize(
    ("error", "status"),
    [(gb.HistoryForgotten("pruned"), 200), (KeyError("a bug"), 200), (gb.OrderVoided("void"), 409)],
    ids=repr,
)
async def test_error_while_awaiting_finality_is_returned_only_for_a_void_order(
    error: Exception, status: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with gb.open_peer(STALLED, keypair(1)) as peer, served(peer) as client:
        monkeypatch.setattr(peer, "wait_until_final", raising(error))
        assert (await client.send("POST", body=FINAL_ORDER))[0] == status


@pytest.mark.long
@pytest.mark.parametrize("error", [gb.UsageError("a bug"), KeyError("a bug")], ids=repr)
async def test_failure_to_read_the_result_reports_the_id_of_the_submitted_order(
    error: Exception, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with gb.open_peer(GENESIS, keypair(1)) as peer, served(peer) as client:
        monkeypatch.setattr(peer, "order", raising(error))
        first, second = (f"ONE/{peer.peer_id.hex()}/{seq}/0" for seq in (0, 1))
        requests = [
            ("POST", "", ORDER, first),
            ("POST", "", ORDER, second),
            ("PATCH", f"id={first}", {"price": 2}, first),
            ("DELETE", f"id={first}", None, first),
            ("DELETE", "market=ONE", None, second),
        ]
        for method, query, fields, order_id in requests:
            status, body = await client.send(method, query, fields)
            assert (status, body["error"]) == (500, "FailedAfterSubmit")
            assert body["submitted"] == [order_id]
        assert peer.entry_count == len(requests)


@pytest.mark.long
async def test_pruned_order_is_reported_as_placed(monkeypatch: pytest.MonkeyPatch) -> None:
    async with gb.open_peer(GENESIS, keypair(1)) as peer, served(peer) as client:
        monkeypatch.setattr(peer, "order", lambda order_id: None)
        status, body = await client.send("POST", body=ORDER)
        assert (status, body["state"], body["number"]) == (200, "unknown", "1")


@pytest.mark.long
@pytest.mark.parametrize("error", [gb.WriteUndecided("disk"), KeyError("a bug")], ids=repr)
async def test_submission_with_an_unknown_outcome_returns_status_500(
    error: Exception, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with gb.open_peer(GENESIS, keypair(1)) as peer, served(peer) as client:
        monkeypatch.setattr(peer, "submit", raising(error))
        status, body = await client.send("POST", body=ORDER)
    assert status == 500
    assert body["error"] == "WriteUndecided" or "may have taken effect" in body["message"]


@pytest.mark.long
async def test_failed_mass_cancellation_reports_its_partial_progress(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with gb.open_peer(GENESIS, keypair(1)) as peer, served(peer) as client:
        receipts = await peer.submit([limit()] * 200) + await peer.submit([limit()] * 100)
        submit = peer.submit

        async def submit_once(*arguments: Any, **options: Any) -> Any:
            monkeypatch.setattr(peer, "submit", raising(gb.ClockError("the clock has jumped")))
            return await submit(*arguments, **options)

        monkeypatch.setattr(peer, "submit", submit_once)
        status, body = await client.send("DELETE", "market=ONE")
        assert (status, body["error"]) == (500, "FailedAfterSubmit")
        assert "256 cancellations" in body["message"] and "the clock has jumped" in body["message"]
        assert body["submitted"] == [str(receipt.order_id) for receipt in receipts[:256]]
        assert (await client.send("DELETE", "market=ONE"))[0] == 503
        assert len(peer.orders()) == 44

        monkeypatch.undo()
        await peer.submit([limit()] * 256)
        status, body = await client.send("DELETE", "market=ONE")
        assert (status, len(body), peer.orders()) == (200, 300, [])


async def test_mass_cancellation_fails_while_an_order_is_dated_in_the_future() -> None:
    store, fast_clock = gb.MemoryStore(), lambda: time.time() + 7_200
    async with gb.open_peer(GENESIS, keypair(1), store=store, clock=fast_clock) as peer:
        await peer.submit(gb.MarketOrder("ONE", "buy", quantity=1))
    async with gb.open_peer(GENESIS, keypair(1), store=store) as peer, served(peer) as client:
        status, body = await client.send("DELETE", "market=ONE")
        assert (status, body["error"]) == (503, "ClockError") and "cancel again" in body["message"]


async def test_refusal_that_only_a_restart_can_cure_has_status_409() -> None:
    async with gb.open_peer(STALLED, keypair(1), alone=True) as peer, served(peer) as client:
        assert (await client.send("POST", "", ORDER))[0] == 200
        peer.running.own.guard.on_own_entries()  # as if from another process
        status, body = await client.send("POST", "", ORDER)
        assert (status, body["error"]) == (409, "RestartRequired") and "restart" in body["message"]
