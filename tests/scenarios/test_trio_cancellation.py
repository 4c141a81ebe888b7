"""Cancellation safety: a cancelled peer operation takes effect either completely or not at all.

Each operation is cancelled after 0, 1, 2, ... scheduler steps (``support.cancellation``), until it
completes. After each run, the test checks the peer itself, another peer, the store, and the same
peer after a restart.
"""

import itertools
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio
from support.cancellation import Attempt, cancelled_after
from support.ledger import Ledger
from support.scenario import GENESIS, limit
from support.trio_peers import all_linked, keypair, until
from support.virtual_time import real_time, virtual_time

import gossipbook as gb
from gossipbook import SqliteStore
from gossipbook.storage.interface import Store

pytestmark = virtual_time

MARKETS = ("ONE", "TWO")
OURS, OTHERS = 60, 50
"""The price of the order whose submit is cancelled, and the price of all other orders."""


@dataclass
class Harness:
    """Alice, whose operations are cancelled, and Bob, who observes the effects."""

    network: gb.MemoryNetwork
    store: gb.MemoryStore
    alice: gb.Peer
    bob: gb.Peer
    nursery: trio.Nursery


@asynccontextmanager
async def new_harness(*, linked: bool = True) -> AsyncIterator[Harness]:
    """Yield two peers with one order. With ``linked=False`` there is no order, and Bob has not yet
    confirmed Alice's head.
    """
    network = gb.MemoryNetwork(link=gb.Link(latency=(0.002, 0.002)))
    store = gb.MemoryStore(write_s=0.1)
    async with (
        gb.open_peer(GENESIS, keypair(2), transport=network.transport("b"), alone=True) as bob,
        gb.open_peer(
            GENESIS, keypair(1), transport=network.transport("a"), bootstrap=["b"], store=store
        ) as alice,
        trio.open_nursery() as nursery,
    ):
        if linked:
            await until(lambda: all_linked([alice, bob]), "linked")
            await alice.submit(limit(price=OTHERS))
        yield Harness(network, store, alice, bob, nursery)


def prices_at(peer: gb.Peer) -> list[int]:
    """Return the prices of all limit orders that a peer has applied, open or closed."""
    orders = [record.command for record in peer.commands("ONE")]
    return sorted(int(order.price) for order in orders if isinstance(order, gb.LimitOrder))


def prices_in(store: gb.MemoryStore) -> list[int]:
    """Return the prices of all persisted orders."""
    orders = [
        order for entry in store._kept.entries for _, pairs in entry.decoded for _, order in pairs
    ]
    return sorted(order.price for order in orders)


# ------------------------------------------------------------------ submit


def situation_of(peer: gb.Peer) -> str:
    """Return the stage of the latest ``submit`` call: not started, waiting, being written, or
    answered.
    """
    own, pending = peer.running.own, list(peer._driver.submissions._calls)
    if not pending:
        return "answered" if OURS in prices_at(peer) else "outside"
    if own.is_queued(pending[-1]):
        return "queued" if own.guard.is_confirmed else "unconfirmed"
    return "in flight"


async def check_submit(harness: Harness, attempt: Attempt[gb.Receipt], others: int) -> None:
    """Assert that the order is in both peers' logs if ``submit`` returned a receipt, and otherwise
    in neither. Also assert that no submission is left pending.
    """
    alice, bob = harness.alice, harness.bob
    await until(lambda: alice.statistics().queued_submits == 0, "the other submits have completed")
    if not harness.store.failing:
        receipt = await alice.submit(limit(price=OTHERS))  # flushes anything still queued
        assert receipt.command_id.seq == alice.entry_count - 1
        others += 1
    with trio.fail_after(10):
        await gb.wait_until_equal([alice, bob])
    assert alice._driver.submissions._calls == {}
    assert alice.running.own.in_flight is None
    expected = [OTHERS] * others + [OURS] * (attempt.result is not None)
    assert prices_at(alice) == prices_at(bob) == prices_in(harness.store) == expected
    if attempt.result is not None:
        status = bob.order(attempt.result.order_id)
        assert status is not None and status.price == OURS


async def cancel_submit_at_every_step(
    prepare: Callable[[Harness], Awaitable[None]], *, others: int, linked: bool = True
) -> dict[object, set[str]]:
    """Cancel ``submit`` after each possible scheduler step, and return the outcomes by stage.

    Another task may still pick up a queued submission before the cancellation is delivered.
    """
    outcomes: dict[object, set[str]] = {}
    for step_count in itertools.count():
        trio._core._run._r.seed(0)  # or a shorter run could end the sweep early
        async with new_harness(linked=linked) as harness:
            await prepare(harness)
            attempt = await cancelled_after(
                step_count,
                partial(harness.alice.submit, limit(price=OURS)),
                where=partial(situation_of, harness.alice),
            )
            await check_submit(harness, attempt, others)
        if not attempt.was_interrupted:
            assert not attempt.cancelled
            break
        outcomes.setdefault(attempt.situation, set()).add(outcome_of(attempt))
    return outcomes


def outcome_of(attempt: Attempt[gb.Receipt]) -> str:
    if attempt.cancelled:
        return "cancelled"
    return "submitted" if attempt.error is None else type(attempt.error).__name__


async def nothing(_: Harness) -> None:
    pass


async def test_submission_is_in_every_log_unless_it_was_cancelled() -> None:
    outcomes = await cancel_submit_at_every_step(nothing, others=1)
    assert outcomes["outside"] == {"cancelled"}
    assert outcomes["in flight"] == {"submitted"}


@pytest.mark.long
async def test_submit_queued_behind_another_can_be_cancelled() -> None:
    async def begin_another(harness: Harness) -> None:
        harness.nursery.start_soon(harness.alice.submit, limit(price=OTHERS))
        await trio.testing.wait_all_tasks_blocked()
        assert situation_of(harness.alice) == "in flight"

    outcomes = await cancel_submit_at_every_step(begin_another, others=2)
    assert "cancelled" in outcomes["queued"]
    assert outcomes["in flight"] == {"cancelled", "submitted"}, (
        "the other submit is in flight, or ours is"
    )


@pytest.mark.long
async def test_submit_waiting_for_the_double_sign_check_can_be_cancelled() -> None:
    outcomes = await cancel_submit_at_every_step(nothing, others=0, linked=False)
    assert outcomes["outside"] == {"cancelled"}
    assert "cancelled" in outcomes["unconfirmed"]
    assert outcomes["in flight"] == {"submitted"}


async def test_submit_whose_write_fails_leaves_no_trace() -> None:
    """Whether ``submit`` is cancelled or raises, its order exists nowhere."""

    async def break_the_disk(harness: Harness) -> None:
        harness.store.failing = True

    outcomes = await cancel_submit_at_every_step(break_the_disk, others=1)
    assert outcomes["in flight"] == {"cancelled"}
    assert outcomes["outside"] <= {"cancelled", "WriteRolledBack"}, "before the write, and after it"
    assert len(outcomes) == 2


async def cancel_one_of_many(step_count: int) -> Attempt[list[gb.Receipt]]:
    """Queue four submissions behind a fifth, then queue a batch and cancel it."""
    answered: list[gb.Receipt] = []
    async with new_harness() as harness:
        alice, bob = harness.alice, harness.bob

        async def submit() -> None:
            answered.append(await alice.submit(limit(price=OTHERS)))

        for _ in range(5):
            harness.nursery.start_soon(submit)
        await trio.testing.wait_all_tasks_blocked()
        assert alice.running.own.queued_count == 4
        attempt = await cancelled_after(
            step_count,
            partial(alice.submit, [limit(price=OURS)] * 3),
            where=partial(situation_of, alice),
        )
        await until(lambda: len(answered) == 5, "the others are answered")
        with trio.fail_after(10):
            await gb.wait_until_equal([alice, bob])
        expected = [OTHERS] * 6 + [OURS] * (0 if attempt.cancelled else 3)
        assert prices_at(bob) == prices_in(harness.store) == expected
        receipts = answered + (attempt.result or [])
        orders = {record.command_id: record.command for record in bob.commands("ONE")}
        for receipt in receipts:
            order = orders.pop(receipt.command_id)
            assert isinstance(order, gb.LimitOrder)
            assert order.price == (OTHERS if receipt in answered else OURS)
        assert len(orders) == 1, "only the harness's initial order remains"
    return attempt


@pytest.mark.long
async def test_cancelling_one_queued_submit_does_not_affect_the_others() -> None:
    """The submissions would share an entry, which is written without the cancelled one."""
    situations = set()
    for step_count in itertools.count():
        attempt = await cancel_one_of_many(step_count)
        if not attempt.was_interrupted:
            break
        situations.add(attempt.situation)
    assert situations >= {"queued", "in flight"}


class UndecidedStore(gb.MemoryStore):
    """A store that persists each write, but raises ``WriteUndecided`` a second later."""

    @asynccontextmanager
    async def open(self, genesis: gb.Genesis, peer_id: gb.PeerId) -> AsyncIterator[Any]:
        async with super().open(genesis, peer_id) as opened:
            persist = opened.write

            async def write(*args: Any) -> None:
                await persist(*args)
                await trio.sleep(1)
                raise gb.WriteUndecided("the disk does not answer")

            opened.write = write  # type: ignore[method-assign]
            yield opened


async def test_cancelled_submit_raises_write_undecided() -> None:
    """``Cancelled`` would promise that nothing was submitted, but here the order was persisted."""
    async with gb.open_peer(GENESIS, keypair(1), store=UndecidedStore()) as peer:
        with trio.move_on_after(0.5) as scope, pytest.raises(gb.WriteUndecided):
            await peer.submit(limit(price=OURS))
        assert scope.cancel_called and not scope.cancelled_caught
        await trio.sleep(5)
        assert prices_at(peer) == [OURS]


@pytest.mark.parametrize("timeout_s", [0.0, 0.5, 0.999, 1.0, 1.001, 1.5, 1.999, 2.0, 2.5])
async def test_submit_on_a_slow_disk_either_times_out_or_places_the_order(
    timeout_s: float,
) -> None:
    """Each write takes a second, and the order under test is in the second write."""
    async with new_harness() as harness:
        harness.store.write_s = 1
        harness.nursery.start_soon(harness.alice.submit, limit(price=OTHERS))
        await trio.testing.wait_all_tasks_blocked()
        receipt: gb.Receipt | None = None
        with trio.move_on_after(timeout_s) as scope:
            receipt = await harness.alice.submit(limit(price=OURS))
        assert scope.cancelled_caught == (receipt is None)
        await trio.sleep(5)
        assert prices_at(harness.bob).count(OURS) == (receipt is not None)
        assert prices_at(harness.alice) == prices_at(harness.bob)


# ------------------------------------------------------------------ subscribe and events


async def read_updates(peer: gb.Peer) -> None:
    ledger = Ledger()
    async with peer.subscribe() as updates:
        for _ in range(4):  # two snapshots, and two updates
            ledger.apply(await anext(updates))


async def read_events(peer: gb.Peer) -> None:
    async with peer.events() as events:
        assert isinstance(await anext(events), gb.PeerUp)
        with trio.move_on_after(0.01):
            await anext(events)


async def follow(
    peer: gb.Peer, ledger: Ledger, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
) -> None:
    async with peer.subscribe() as updates:
        task_status.started()
        async for update in updates:
            ledger.apply(update)


async def submit_two(peer: gb.Peer) -> None:
    for _ in range(2):
        await peer.submit(limit(price=OTHERS))


async def cancel_a_reader(
    step_count: int, read: Callable[[gb.Peer], Awaitable[None]], *, has_other_reader: bool
) -> Attempt[None]:
    """Cancel one reader, and check that a concurrent and a later reader are unaffected."""
    second, third = Ledger(), Ledger()
    async with new_harness() as harness:
        alice = harness.alice
        if has_other_reader:
            await harness.nursery.start(follow, alice, second)
        harness.nursery.start_soon(submit_two, alice)
        attempt = await cancelled_after(step_count, partial(read, alice))
        assert attempt.error is None
        audiences = alice._driver.updates, alice._driver.events
        assert tuple(map(len, audiences)) == (has_other_reader, 0)
        assert alice.replica.watched is has_other_reader
        await until(lambda: alice.entry_count == 3, "both orders are submitted")
        with trio.move_on_after(0.1):
            await follow(alice, third)
        third.check(alice, MARKETS)
        assert alice.replica.watched is has_other_reader
        harness.nursery.cancel_scope.cancel()
    if has_other_reader:
        second.check(alice, MARKETS)
    return attempt


@pytest.mark.long
@pytest.mark.parametrize("has_other_reader", [False, True])
@pytest.mark.parametrize("read", [read_updates, read_events])
async def test_cancelled_reader_leaks_no_subscription(
    read: Callable[[gb.Peer], Awaitable[None]], has_other_reader: bool
) -> None:
    situations = set()
    for step_count in itertools.count():
        attempt = await cancel_a_reader(step_count, read, has_other_reader=has_other_reader)
        if not attempt.was_interrupted:
            break
        situations.add(attempt.situation)
    assert len(situations) >= 4, "cancelled at several of its own checkpoints"


# ------------------------------------------------------------------ peer lifecycle


@dataclass
class PeerRun:
    """One run of a peer from opening to closing, and the receipt that its caller got."""

    peer: gb.Peer | None = None
    receipt: gb.Receipt | None = None
    over: bool = False

    def stage(self) -> str:
        if self.peer is None:
            return "opening"
        if self.over:
            return "closing"
        return "open" if self.receipt is None else "submitted"


async def run_peer(run: PeerRun, transport: gb.MemoryTransport, store: Store) -> None:
    """Open a peer, submit an order, wait briefly, and close it."""
    async with gb.open_peer(
        GENESIS, keypair(1), transport=transport, bootstrap=["b"], store=store
    ) as run.peer:
        run.receipt = await run.peer.submit(limit(price=OURS))
        await trio.sleep(0.004)
        run.over = True


async def check_restart(
    bob: gb.Peer, run: PeerRun, transport: gb.MemoryTransport, store: Store
) -> None:
    """Assert that the peer restarts at once on the same store and address, and resumes its log."""
    submitted = run.receipt is not None
    if run.peer is not None:
        assert run.peer._driver.closed and run.peer._driver.submissions._calls == {}
        with pytest.raises(gb.PeerClosed):
            await run.peer.submit(limit(price=OURS))
    async with gb.open_peer(
        GENESIS, keypair(1), transport=transport, bootstrap=["b"], store=store
    ) as again:
        assert again.entry_count == submitted
        receipt = await again.submit(limit(price=OTHERS))
        assert receipt.command_id.seq == submitted
        with trio.fail_after(60):
            await gb.wait_until_equal([again, bob])
        assert prices_at(bob) == [OTHERS] + [OURS] * submitted
        assert bob.proofs() == []


async def cancel_peer_run(step_count: int, store: Store) -> Attempt[None]:
    network = gb.MemoryNetwork(link=gb.Link(latency=(0.002, 0.002)))
    transport, run = network.transport("a"), PeerRun()
    async with gb.open_peer(
        GENESIS, keypair(2), transport=network.transport("b"), alone=True
    ) as bob:
        await trio.testing.wait_all_tasks_blocked()
        tasks = trio.lowlevel.current_statistics().tasks_living
        attempt = await cancelled_after(
            step_count, partial(run_peer, run, transport, store), where=run.stage
        )
        assert attempt.error is None
        await until(lambda: bob.peers() == [], "bob has noticed", within_s=2)
        await trio.testing.wait_all_tasks_blocked()
        assert trio.lowlevel.current_statistics().tasks_living == tasks, "no task is left"
        await check_restart(bob, run, transport, store)
    return attempt


@pytest.mark.long
@pytest.mark.parametrize("kind", ["memory", "disk"])
async def test_cancelled_peer_releases_its_store_and_address(kind: str, tmp_path: Path) -> None:
    stages: Counter[object] = Counter()
    for step_count in itertools.count():
        store = gb.MemoryStore(write_s=0.003)
        path = tmp_path / f"{step_count}.db"
        attempt = await cancel_peer_run(
            step_count, store if kind == "memory" else SqliteStore(path)
        )
        if not attempt.was_interrupted:
            break
        stages[attempt.situation] += 1
    assert set(stages) == {"opening", "open", "submitted", "closing"}
    assert all(count >= 2 for count in stages.values()), "each at several steps"


@pytest.mark.long
@real_time
async def test_peer_cancelled_by_a_real_timeout_releases_its_store(
    tmp_path: Path,
) -> None:
    """In real time, with worker threads, a write in progress completes before the peer closes."""
    cut_short = 0
    for milliseconds in range(0, 60, 5):
        network, run = gb.MemoryNetwork(), PeerRun()
        transport, store = network.transport("a"), SqliteStore(tmp_path / f"{milliseconds}.db")
        async with gb.open_peer(
            GENESIS, keypair(2), transport=network.transport("b"), alone=True
        ) as bob:
            with trio.move_on_after(milliseconds / 1_000) as scope:
                await run_peer(run, transport, store)
            cut_short += scope.cancelled_caught
            await check_restart(bob, run, transport, store)
    assert cut_short > 0


# ------------------------------------------------------------------ waiting


async def test_cancelling_wait_until_equal_has_no_side_effects() -> None:
    async with new_harness() as harness:
        peers = [harness.alice, harness.bob]
        with trio.fail_after(10):
            await gb.wait_until_equal(peers)
        before = [(peer.root, peer.frontier_root) for peer in peers]
        for step_count in range(8):
            await cancelled_after(step_count, partial(gb.wait_until_equal, peers))
            assert [(peer.root, peer.frontier_root) for peer in peers] == before
