"""Peers in programs that do not run trio: what is refused there, and what anyio's portal does in
plain code. ``test_aio.py`` has the front for asyncio.

Trio's clock stands still in these tests until ``let_pass`` moves it. So storing an order takes as
long as a test wants.
"""

from __future__ import annotations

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
import pytest
from anyio.from_thread import BlockingPortal, start_blocking_portal
from support.notebook import run_cell
from support.scenario import GENESIS, limit
from support.trio_peers import keypair
from trio.testing import MockClock, wait_all_tasks_blocked

import gossipbook as gb
from gossipbook import aio

ROOT = Path(__file__).parents[1]
PAGE = "docs/guides/asyncio.md"


@dataclass
class FromOutside:
    """A peer that runs in another thread. Its store takes a second for each write."""

    portal: BlockingPortal
    clock: MockClock
    peer: gb.Peer

    def quantities(self) -> list[int]:
        """The orders that stand, by their quantities."""
        return [
            int(record.command.quantity) for record in self.portal.call(self.peer.commands, "ONE")
        ]

    def let_pass(self, seconds: float) -> None:
        """Move trio's clock, as soon as everything there waits for something."""
        self.portal.call(wait_all_tasks_blocked)
        self.portal.call(self.clock.jump, seconds)
        self.portal.call(wait_all_tasks_blocked)

    async def until(self, condition: Callable[[Any], object]) -> None:
        """Wait until something holds for the peer's own log."""
        async with asyncio.timeout(60):
            while not self.portal.call(lambda: condition(self.peer.running.own)):
                await asyncio.sleep(0)


@contextmanager
def peer_in_a_thread() -> Iterator[FromOutside]:
    clock = MockClock()
    opening = gb.open_peer(GENESIS, keypair(1), store=gb.MemoryStore(write_s=1))
    with (
        start_blocking_portal("trio", {"clock": clock}) as portal,
        portal.wrap_async_context_manager(opening) as peer,
    ):
        yield FromOutside(portal, clock, peer)


# ---------------------------------------------------------------- what is refused


def by_hand(main: Callable[[], Awaitable[None]]) -> None:
    """As under an event loop that nobody has heard of."""
    main().__await__().send(None)


def in_a_portal_of_asyncio(main: Callable[[], Awaitable[None]]) -> None:
    with start_blocking_portal() as portal:
        portal.call(main)


@pytest.mark.parametrize(
    "run", [lambda main: asyncio.run(main()), anyio.run, in_a_portal_of_asyncio, by_hand]
)
def test_a_peer_opened_without_trio_says_how_and_leaves_no_store(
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
ASKED: dict[str, Callable[[gb.Peer], Any]] = {
    "submit": lambda peer: asyncio.run(peer.submit(limit())),
    "subscribe": lambda peer: asyncio.run(peer.subscribe().__aenter__()),
    "events": lambda peer: asyncio.run(peer.events().__aenter__()),
    "wait_until_equal": lambda peer: asyncio.run(gb.wait_until_equal([peer])),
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


@pytest.mark.parametrize("ask", ASKED.values(), ids=ASKED)
def test_a_running_peer_answers_no_other_thread_and_says_how(ask: Callable[[gb.Peer], Any]) -> None:
    with peer_in_a_thread() as outside:
        with pytest.raises(gb.UsageError, match=r"aio\.open_peer.*portal\.call\(peer") as caught:
            ask(outside.peer)
        assert PAGE in str(caught.value)


def test_a_peer_is_shown_in_every_thread_and_read_there_when_it_is_closed() -> None:
    with peer_in_a_thread() as outside:
        peer = outside.peer
        assert repr(peer) == f"<Peer {peer.peer_id.hex()[:8]}, 0 entries, 0 links>"
        root = outside.portal.call(lambda: peer.root)
    assert peer.root == root
    assert peer.book("ONE").orders == ()


def test_what_a_peer_returns_can_be_read_in_every_thread() -> None:
    with peer_in_a_thread() as outside:
        portal, peer = outside.portal, outside.peer
        submitting = portal.start_task_soon(peer.submit, limit(quantity=3))
        outside.let_pass(1)
        receipt = submitting.result(60)
        book = portal.call(peer.book, "ONE")
        assert (receipt.seen_by(), book.best_bid.quantity) == (0, 3)
        assert book.root == portal.call(lambda: peer.book("ONE").root)


# ---------------------------------------------------------------- what cancelling does


def test_an_order_that_was_being_stored_when_asyncio_gave_up_stands() -> None:
    async def main(outside: FromOutside) -> None:
        submit = outside.portal.call_async(outside.peer.submit, limit(quantity=1))
        submitting = asyncio.create_task(submit)
        await outside.until(lambda own: own.in_flight)
        submitting.cancel()
        await asyncio.sleep(0)
        outside.let_pass(0.5)
        await asyncio.sleep(0)
        assert not submitting.done()  # it waits for the store
        outside.let_pass(1)
        with pytest.raises(asyncio.CancelledError):
            await submitting
        assert outside.quantities() == [1]

    with peer_in_a_thread() as outside:
        asyncio.run(main(outside))


def test_an_order_that_waited_for_its_turn_when_asyncio_gave_up_is_not_submitted() -> None:
    async def main(outside: FromOutside) -> None:
        portal, peer = outside.portal, outside.peer
        first = asyncio.create_task(portal.call_async(peer.submit, limit(quantity=1)))
        await outside.until(lambda own: own.in_flight)
        second = asyncio.create_task(portal.call_async(peer.submit, limit(quantity=2)))
        await outside.until(lambda own: own.queued_count)
        second.cancel()
        with pytest.raises(asyncio.CancelledError):
            await second
        outside.let_pass(1)
        await first
        assert outside.quantities() == [1]

    with peer_in_a_thread() as outside:
        asyncio.run(main(outside))


def test_an_order_is_submitted_although_nobody_waits_for_the_call_any_more(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Ctrl-C strikes where ``portal.call`` waits: in ``Future.result``."""

    def interrupted(future: object, timeout: float | None = None) -> None:
        raise KeyboardInterrupt

    with peer_in_a_thread() as outside:
        with monkeypatch.context() as patched, pytest.raises(KeyboardInterrupt):
            patched.setattr("concurrent.futures.Future.result", interrupted)
            outside.portal.call(outside.peer.submit, limit(quantity=1))
        asyncio.run(outside.until(lambda own: own.in_flight))
        outside.let_pass(1)
        assert outside.quantities() == [1]


def test_a_call_that_nobody_waited_for_can_be_repeated() -> None:
    with peer_in_a_thread() as outside:
        submit = partial(outside.peer.submit, limit(quantity=1), client_id=7)
        first = outside.portal.start_task_soon(submit)
        asyncio.run(outside.until(lambda own: own.in_flight))
        outside.let_pass(2)
        for _ in range(2):
            assert outside.portal.call(submit) == first.result(60)
        assert outside.quantities() == [1]


# ---------------------------------------------------------------- the page


def test_the_cells_of_the_page_run_in_turn() -> None:
    """Its other code is run by ``test_docs.py``."""
    _ledger_excerpt, *cells = blocks_of("py")
    assert len(cells) == 3

    async def notebook() -> None:
        names: dict[str, Any] = {}
        shown = [await run_cell(cell, names) for cell in cells]
        assert str(shown[1]) == "sell 10 at 9.50 in TEA-EUR: resting"
        assert "closed" in repr(names["peer"])

    asyncio.run(notebook())


def test_the_function_of_the_page_tells_what_a_timeout_left_behind() -> None:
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


def blocks_of(language: str) -> list[str]:
    text = (ROOT / PAGE).read_text()
    return re.findall(rf"^```{language}\n(.*?)^```$", text, re.DOTALL | re.MULTILINE)
