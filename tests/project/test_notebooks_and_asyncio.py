"""Trio peers in programs that do not run trio: the errors raised, and the use of anyio's portal
from synchronous code. ``test_aio.py`` tests the asyncio API.

Trio's clock advances only in ``advance_clock``, so each test controls how long a write takes.
"""

import asyncio
import inspect
import re
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from operator import attrgetter
from pathlib import Path
from typing import Any

import anyio
import httpx
import pytest
import trio
from anyio.from_thread import BlockingPortal, start_blocking_portal
from support.notebook import run_cell
from support.scenario import GENESIS, limit
from support.trio_peers import keypair
from trio.testing import MockClock, wait_all_tasks_blocked

import gossipbook as gb
from gossipbook import aio

ROOT = Path(__file__).parents[2]
PAGE = "docs/guides/asyncio.md"


@dataclass
class ThreadedPeer:
    """A peer that runs in another thread. Its store takes a second for each write."""

    portal: BlockingPortal
    clock: MockClock
    peer: gb.Peer

    def quantities(self) -> list[int]:
        """Return the quantities of all submitted orders."""
        return [
            int(record.command.quantity) for record in self.portal.call(self.peer.commands, "ONE")
        ]

    def advance_clock(self, seconds: float) -> None:
        """Advance trio's clock once all trio tasks are blocked."""
        self.portal.call(wait_all_tasks_blocked)
        self.portal.call(self.clock.jump, seconds)
        self.portal.call(wait_all_tasks_blocked)

    async def until(self, condition: Callable[[Any], object]) -> None:
        """Wait until the condition is true for the peer's own log."""
        async with asyncio.timeout(60):
            while not self.portal.call(lambda: condition(self.peer.running.own)):
                await asyncio.sleep(0)


@contextmanager
def peer_in_a_thread() -> Iterator[ThreadedPeer]:
    clock = MockClock()
    opening = gb.open_peer(GENESIS, keypair(1), store=gb.MemoryStore(write_s=1))
    with (
        start_blocking_portal("trio", {"clock": clock}) as portal,
        portal.wrap_async_context_manager(opening) as peer,
    ):
        yield ThreadedPeer(portal, clock, peer)


# ---------------------------------------------------------------- use outside trio's thread


def without_event_loop(main: Callable[[], Awaitable[None]]) -> None:
    """Run a coroutine by stepping it directly, as an unsupported event loop would."""
    main().__await__().send(None)


def in_a_portal_of_asyncio(main: Callable[[], Awaitable[None]]) -> None:
    with start_blocking_portal() as portal:
        portal.call(main)


@pytest.mark.parametrize(
    "run", [lambda main: asyncio.run(main()), anyio.run, in_a_portal_of_asyncio, without_event_loop]
)
def test_open_peer_without_trio_raises_with_a_remedy_and_creates_no_store(
    run: Callable[[Callable[[], Awaitable[None]]], None], tmp_path: Path
) -> None:
    async def main() -> None:
        async with gb.open_peer(GENESIS, keypair(1), store=tmp_path / "alice.db"):
            pass

    with pytest.raises(gb.UsageError, match=r"gossipbook\.aio\.open_peer.*portal") as caught:
        run(main)
    assert PAGE in str(caught.value) and (ROOT / PAGE).exists()
    assert not list(tmp_path.iterdir())


PROPERTIES = [
    name
    for name, member in inspect.getmembers(gb.Peer)
    if isinstance(member, property) and not name.startswith("_") and name != "peer_id"
]
CALLS: dict[str, Callable[[gb.Peer], Any]] = {
    "submit": lambda peer: asyncio.run(peer.submit(limit())),
    "subscribe": lambda peer: asyncio.run(peer.subscribe().__aenter__()),
    "events": lambda peer: asyncio.run(peer.events().__aenter__()),
    "wait_until_equal": lambda peer: trio.run(gb.wait_until_equal, [peer]),
    "book": lambda peer: peer.book("ONE"),
    "trades": lambda peer: peer.trades("ONE"),
    "commands": lambda peer: peer.commands("ONE"),
    "depth": lambda peer: peer.depth("ONE"),
    "fills": lambda peer: peer.fills("ONE"),
    "history": lambda peer: peer.history("ONE"),
    "orders": lambda peer: peer.orders(),
    "order": lambda peer: peer.order(gb.OrderId("ONE", peer.peer_id, 0, 0)),
    "join": lambda peer: peer.join("bob"),
    "links": lambda peer: peer.links(),
    "peers": lambda peer: peer.peers(),
    "proofs": lambda peer: peer.proofs(),
    "statistics": lambda peer: peer.statistics(),
    **{name: attrgetter(name) for name in PROPERTIES},
}


@pytest.mark.parametrize("use_peer", CALLS.values(), ids=CALLS)
def test_call_from_another_thread_raises_with_a_remedy(use_peer: Callable[[gb.Peer], Any]) -> None:
    with peer_in_a_thread() as threaded:
        with pytest.raises(gb.UsageError, match=r"aio\.open_peer.*portal\.call\(peer") as caught:
            use_peer(threaded.peer)
        assert PAGE in str(caught.value)


def test_any_thread_can_print_a_peer_or_read_a_closed_peer() -> None:
    with peer_in_a_thread() as threaded:
        peer = threaded.peer
        assert repr(peer) == f"<Peer {peer.peer_id.hex()[:8]}, 0 entries, 0 links>"
        root = threaded.portal.call(lambda: peer.root)
    assert peer.root == root
    assert peer.book("ONE").orders == ()


def test_returned_values_can_be_read_in_any_thread() -> None:
    with peer_in_a_thread() as threaded:
        portal, peer = threaded.portal, threaded.peer
        submitting = portal.start_task_soon(peer.submit, limit(quantity=3))
        threaded.advance_clock(1)
        receipt = submitting.result(60)
        book = portal.call(peer.book, "ONE")
        assert (receipt.seen_by(), book.best_bid.quantity) == (0, 3)
        assert book.root == portal.call(lambda: peer.book("ONE").root)


# ---------------------------------------------------------------- cancellation


def test_submission_via_portal_succeeds_if_cancelled_during_the_write() -> None:
    async def main(threaded: ThreadedPeer) -> None:
        submit = threaded.portal.call_async(threaded.peer.submit, limit(quantity=1))
        submitting = asyncio.create_task(submit)
        await threaded.until(lambda own: own.in_flight)
        submitting.cancel()
        await asyncio.sleep(0)
        threaded.advance_clock(0.5)
        await asyncio.sleep(0)
        assert not submitting.done()  # it waits for the store
        threaded.advance_clock(1)
        with pytest.raises(asyncio.CancelledError):
            await submitting
        assert threaded.quantities() == [1]

    with peer_in_a_thread() as threaded:
        asyncio.run(main(threaded))


def test_submission_via_portal_has_no_effect_if_cancelled_while_queued() -> None:
    async def main(threaded: ThreadedPeer) -> None:
        portal, peer = threaded.portal, threaded.peer
        first = asyncio.create_task(portal.call_async(peer.submit, limit(quantity=1)))
        await threaded.until(lambda own: own.in_flight)
        second = asyncio.create_task(portal.call_async(peer.submit, limit(quantity=2)))
        await threaded.until(lambda own: own.queued_count)
        second.cancel()
        with pytest.raises(asyncio.CancelledError):
            await second
        threaded.advance_clock(1)
        await first
        assert threaded.quantities() == [1]

    with peer_in_a_thread() as threaded:
        asyncio.run(main(threaded))


def test_submission_via_portal_succeeds_if_the_caller_is_interrupted(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Ctrl-C interrupts ``portal.call`` while it waits in ``Future.result``."""

    def interrupted(future: object, timeout: float | None = None) -> None:
        raise KeyboardInterrupt

    with peer_in_a_thread() as threaded:
        with monkeypatch.context() as patched, pytest.raises(KeyboardInterrupt):
            patched.setattr("concurrent.futures.Future.result", interrupted)
            threaded.portal.call(threaded.peer.submit, limit(quantity=1))
        asyncio.run(threaded.until(lambda own: own.in_flight))
        threaded.advance_clock(1)
        assert threaded.quantities() == [1]


def test_abandoned_submission_via_portal_can_be_retried_by_client_id() -> None:
    with peer_in_a_thread() as threaded:
        submit = partial(threaded.peer.submit, limit(quantity=1), client_id=7)
        first = threaded.portal.start_task_soon(submit)
        asyncio.run(threaded.until(lambda own: own.in_flight))
        threaded.advance_clock(2)
        for _ in range(2):
            assert threaded.portal.call(submit) == first.result(60)
        assert threaded.quantities() == [1]


# ---------------------------------------------------------------- the asyncio guide


def test_notebook_cells_of_the_guide_run_in_order() -> None:
    """``test_docs.py`` runs the asyncio guide's other code blocks."""
    _service_excerpt, *cells = blocks_of("py")
    assert len(cells) == 3

    async def notebook() -> None:
        names: dict[str, Any] = {}
        shown = [await run_cell(cell, names) for cell in cells]
        assert str(shown[1]) == "sell 10 at 9.50 in TEA-EUR: resting"
        assert "closed" in repr(names["peer"])

    asyncio.run(notebook())


def test_guides_timeout_example_shows_whether_the_order_was_submitted() -> None:
    (block,) = [block for block in blocks_of("python") if "def submit_within" in block]
    page: dict[str, Any] = {"asyncio": asyncio}
    exec(block, page)

    async def main() -> None:
        async with aio.open_peer(GENESIS, keypair(1)) as peer:
            too_late = await page["submit_within"](0, peer, limit(), 7)
            (receipt,) = await page["submit_within"](60, peer, limit(), 7)
            assert too_late in ([], [receipt])  # it may have been quick
            assert await page["submit_within"](0, peer, limit(), 7) == [receipt]

    asyncio.run(main())


@pytest.mark.long
def test_guides_service_of_a_guest_starts_before_its_host(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (block,) = [block for block in blocks_of("python") if "FastAPI(" in block]
    page: dict[str, Any] = {}
    exec(compile(block, PAGE, "exec", dont_inherit=True), page)
    app, bid = page["app"], {"side": "buy", "price": "9.6", "quantity": "4", "client_id": 1}
    client = httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://tea")
    market = gb.Market("TEA-EUR", tick_size="0.01")
    host = partial(aio.start_market, "ann", market, listen="127.0.0.1:0")
    monkeypatch.chdir(tmp_path)

    async def first_start() -> list[Any]:
        async with host() as ann:
            await ann.place(gb.LimitOrder("TEA-EUR", "sell", price="9.5", quantity=10))
            monkeypatch.setenv("INVITATION", await ann.invite())
            async with app.router.lifespan_context(app):
                result = (await client.post("/orders", params=bid)).json()
                assert (result["state"], result["average_price"]) == ("filled", "9.50")
                refused = await client.post("/orders", params=bid | {"price": "9.601"})
                assert refused.status_code == 422
                trades: list[Any] = (await client.get("/trades")).json()
                assert [trade["maker"] for trade in trades] == [f"TEA-EUR/{ann.peer_id.hex()}/0/0"]
                return trades

    async def main() -> None:
        async with asyncio.timeout(60), client:
            trades = await first_start()
            monkeypatch.delenv("INVITATION")
            async with app.router.lifespan_context(app):
                assert (await client.get("/trades")).json() == trades
                assert (await client.post("/orders", params=bid)).status_code == 503
                async with host():
                    await app.state.peer.wait_until_caught_up()
                second = bid | {"client_id": 2}
                assert (await client.post("/orders", params=second)).status_code == 504
                async with host():
                    while (reply := await client.post("/orders", params=second)).is_server_error:
                        await asyncio.sleep(0.1)
                    assert reply.json()["filled"] == "4"
                    assert len((await client.get("/trades")).json()) == 2

    asyncio.run(main())


def blocks_of(language: str) -> list[str]:
    text = (ROOT / PAGE).read_text()
    return re.findall(rf"^```{language}\n(.*?)^```$", text, re.DOTALL | re.MULTILINE)
