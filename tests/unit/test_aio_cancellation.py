"""Every awaitable of the asyncio API, cancelled at each of its steps.

The calls are found by introspection. If a new one has a required parameter with a new name, give
it a value in ``Bench.arguments``. If it writes, give it a test, and list it in ``WRITES``.
"""

import asyncio
import inspect
import threading
from dataclasses import replace
from functools import partial
from types import SimpleNamespace

import pytest
import trio
from support.co_op import CO_OP, FINER_TEA, pass_live_checkpoints, tea
from support.lockstep import Cancelling, Lockstep, finish, run_steps
from support.repetition import distinct
from support.trio_peers import keypair

import gossipbook as gb
from gossipbook import aio
from gossipbook.aio import _threads
from gossipbook.market_data import Depth
from gossipbook.replica.listing import Listing

OWN = keypair(1)
MARKETS = (*CO_OP.markets, gb.Market("ITEM/*", family=True))
GENESIS = replace(CO_OP, markets=MARKETS, members=(OWN.peer_id,), witnesses=(OWN.peer_id,))

METHODS = {name: method for name, method in vars(aio.Peer).items() if not name.startswith("_")}
CALLS = {name for name, method in METHODS.items() if inspect.iscoroutinefunction(method)}
CALLS -= {"wait_until_closed"}  # this market never closes; see peer/test_states.py
WRITES = {"submit", "place", "cancel_orders", "approve", "withdraw_approvals"}

WAYS_IN_CI = ["twice", "scope"]
OTHER_WAYS = [way for way in Cancelling.WAYS if way not in WAYS_IN_CI]
every_way = pytest.mark.parametrize("way", distinct(WAYS_IN_CI + OTHER_WAYS, in_ci=len(WAYS_IN_CI)))


def test_every_awaitable_of_the_module_is_covered():
    functions = {"open_peer", "open_peers", "wait_until_equal"}
    functions |= {"join_market", "open_folder", "start_market"}
    assert set(aio.__all__) == {*functions, "Peer", "Subscription"}
    assert METHODS.keys() - CALLS == {"subscribe", "events", "wait_until_closed"}
    awaited = inspect.getmembers(aio.Subscription, inspect.iscoroutinefunction)
    assert {name for name, _ in awaited} == {"__aenter__", "__aexit__", "__anext__"}


class Bench:
    """A sole witness that runs in lockstep with the test."""

    def __init__(self, peer, lockstep, way):
        self.peer, self._lockstep = peer, lockstep
        self.finish = partial(finish, lockstep.step)
        cancelling = Cancelling(way, lockstep.step)
        self.each_step, self.cancel_after = cancelling.each_step, cancelling.cancel_after

    async def arguments(self):
        """Return a value for each required parameter of the calls, by its name."""
        inviter = self.peer._peer._runtime.inviter
        inviter._address = "127.0.0.1:7000"  # as if it listened for TLS
        receipt = await self.finish(self.peer.submit(tea("buy", "1", 1), client_id=1))
        await self.finish(self.peer.wait_until_final(receipt))
        return {
            "address": "nowhere",
            "client_id": 1,
            "command_id": receipt.order_id,
            "function": lambda peer: peer.wait_until_caught_up(),
            "family": "ITEM/*",
            "invitation": await self.finish(self.peer.invite()),
            "key": OWN.peer_id,
            "listing": Listing(FINER_TEA, (), 1),
            "market": "TEA",
            "order_id": receipt.order_id,
            "receipt": receipt,
            "symbol": "TEA",
        }

    async def place(self, quantity):
        await self.finish(self.peer.place(tea("buy", "1", quantity)))

    async def quantities(self):
        return [
            int(record.command.quantity) for record in await self.finish(self.peer.commands("TEA"))
        ]

    async def settle(self):
        await run_steps(self._lockstep.step, 0, 12)

    async def check_nothing_is_left(self):
        await self.settle()
        driver = self.peer._peer._runner
        assert not [task for task in self._lockstep.tasks if "call_async" in task.name]
        assert (len(driver.updates), len(driver.events), len(driver.submissions)) == (0, 0, 0)
        assert not self.peer._supervisor._calls and aio.TRIO._leases == 1
        assert asyncio.all_tasks() == {asyncio.current_task()}


@pytest.fixture
def lockstep(monkeypatch):
    lockstep = Lockstep()
    options = {"clock": lockstep.clock, "instruments": [lockstep]}
    monkeypatch.setattr(aio.TRIO, "backend_options", options)
    yield lockstep
    assert not [thread for thread in threading.enumerate() if "trio-portal" in thread.name]


@pytest.fixture
def run(lockstep, way):
    """Return a decorator that runs an async function with a bench, and then checks for leaks."""

    async def main(test):
        transport = gb.MemoryNetwork().transport("here")
        store = gb.MemoryStore(write_s=0.03)
        async with aio.open_peer(GENESIS, OWN, transport=transport, store=store) as peer:
            with lockstep:
                bench = Bench(peer, lockstep, way)
                await bench.place(1)
                await test(bench, peer)
                await bench.check_nothing_is_left()

    return lambda test: asyncio.run(main(test))


# ---------------------------------------------------------------- reads


@pytest.mark.long
@every_way
def test_cancelled_read_leaves_nothing_and_can_be_repeated(run):
    @run
    async def _(bench, peer):
        values = await bench.arguments()
        for name in sorted(CALLS - WRITES, key=lambda name: (name == "join", name)):
            _, *parameters = inspect.signature(METHODS[name]).parameters.values()
            arguments = [values[p.name] for p in parameters if p.default is p.empty]
            call = partial(getattr(peer, name), *arguments)
            expected = await bench.finish(call())
            async for task in bench.each_step(call):
                result = await bench.finish(call()) if task.cancelled() else task.result()
                assert result == expected or name in ("invite", "now", "statistics"), name
            await bench.check_nothing_is_left()


@pytest.mark.long
@every_way
def test_cancelled_wait_until_equal_leaves_nothing(run):
    @run
    async def _(bench, peer):
        async for task in bench.each_step(partial(aio.wait_until_equal, [peer, peer])):
            assert task.cancelled() or task.result() is None


@pytest.mark.long
@every_way
def test_cancelled_read_of_stored_ledger_blocks_can_be_repeated(run):
    @run
    async def _(bench, peer):
        await bench.finish(
            peer.place([tea("sell", "10", 3), tea("buy", "10", 1), tea("buy", "10", 2)])
        )
        await bench.finish(peer.call(pass_live_checkpoints))
        assert await bench.finish(peer.trades("TEA")) == []
        async for _ in bench.each_step(partial(peer.ledger, "TEA")):
            assert [trade.quantity for trade in await bench.finish(peer.ledger("TEA"))] == [1, 2]


@every_way
def test_error_of_a_call_does_not_replace_its_cancellation(run):
    @run
    async def _(bench, peer):
        *_, last = [task async for task in bench.each_step(partial(peer.book, "RUM"))]
        assert isinstance(last.exception(), gb.UnknownMarket)


# ---------------------------------------------------------------- writes


@pytest.mark.long
@every_way
@pytest.mark.parametrize("name", ["submit", "place"])
def test_receipts_tell_whether_a_cancelled_order_was_placed(run, way, name):
    @run
    async def _(bench, peer):
        def call():
            return getattr(peer, name)(tea("buy", "1", number), client_id=number)

        number, seen = 2, set()
        async for _ in bench.each_step(call):
            receipts = await bench.finish(peer.receipts(number))
            await bench.settle()
            assert (await bench.quantities()).count(number) == len(receipts)
            await bench.finish(call())
            assert await bench.quantities() == [*range(1, number + 1)]
            seen.add(len(receipts))
            number += 1
        assert seen == ({1} if way == "scope" else {0, 1})


@pytest.mark.parametrize("way", ["twice"])
def test_call_that_its_caller_has_abandoned_never_overtakes_the_next_one(run):
    """Trio starts tasks that arrive together in random order, so this tries many times."""

    @run
    async def _(bench, peer):
        for number in range(2, 12):
            task = asyncio.create_task(peer.submit(tea("buy", "1", number), client_id=number))
            for _ in range(2):
                await asyncio.sleep(0)
                task.cancel()
            await asyncio.wait([task])
            receipts = await bench.finish(peer.receipts(number))
            await bench.settle()
            assert (await bench.quantities()).count(number) == len(receipts)


@pytest.mark.long
@every_way
def test_cancelled_cancel_orders_can_be_repeated(run):
    @run
    async def _(bench, peer):
        async for _ in bench.each_step(peer.cancel_orders):
            await bench.finish(peer.cancel_orders())
            assert await bench.finish(peer.orders("TEA")) == []
            await bench.place(1)


@pytest.mark.long
@every_way
def test_cancelled_approval_can_be_repeated(run):
    @run
    async def _(bench, peer):
        def call():
            return peer.approve(gb.ListMarket(gb.Market(f"M{number}")))

        async def symbols():
            await bench.place(1)
            await bench.place(1)  # a listing takes effect one seal after its approval
            return [market.symbol for market in (await bench.finish(peer.genesis())).markets]

        number = 0
        async for _ in bench.each_step(call):
            if f"M{number}" not in await symbols():
                await bench.finish(call())
            number += 1
            assert await symbols() == ["TEA", "JAM", "ITEM/*", *[f"M{n}" for n in range(number)]]


@pytest.mark.long
@every_way
def test_cancelled_withdrawal_can_be_repeated(run):
    @run
    async def _(bench, peer):
        call = partial(peer.withdraw_approvals, "TEA")
        async for task in bench.each_step(call):
            assert task.cancelled() or task.exception() is None
            await bench.finish(call())


# ---------------------------------------------------------------- subscriptions


def quantities_in(item):
    """Return the quantities in an update, or the depth at the one price in a change of depth."""
    if isinstance(item, gb.Update):
        return [int(event.quantity) for event in item.events]
    return [int(quantity) for quantity in item.bids.values()]


SUBSCRIPTIONS = {
    "final": lambda peer, _: peer.subscribe("TEA", final=True),
    "since": lambda peer, start: peer.subscribe("TEA", final=True, since=start),
    "aggregate": lambda peer, _: peer.subscribe("TEA", aggregate=Depth()),
}


@every_way
@pytest.mark.parametrize("kind", SUBSCRIPTIONS)
@pytest.mark.parametrize("first", ["__anext__", "__aenter__"])
def test_subscription_works_after_its_start_was_cancelled(run, kind, first):
    @run
    async def _(bench, peer):
        start = await bench.finish(peer.final_position("TEA"))
        await bench.place(2)
        expected = {"since": [2], "aggregate": [3]}.get(kind, [1, 2])
        updates = SUBSCRIPTIONS[kind](peer, start)

        def call():
            return getattr(updates, first)()

        async for task in bench.each_step(call):
            if first == "__aenter__" and task.cancelled():
                await bench.check_nothing_is_left()
            is_read = first == "__anext__" and not task.cancelled()
            item = task.result() if is_read else await bench.finish(anext(updates))
            assert quantities_in(item) == expected
            await bench.finish(updates.__aexit__(None, None, None))
            assert await bench.finish(anext(updates, None)) is None, "delivered twice"
            await bench.check_nothing_is_left()
            updates = SUBSCRIPTIONS[kind](peer, start)


@pytest.mark.long
@every_way
@pytest.mark.parametrize("kind", ["final", "aggregate"])
def test_cancelled_read_neither_loses_nor_repeats_nor_delays_an_item(run, kind):
    @run
    async def _(bench, peer):
        updates = SUBSCRIPTIONS[kind](peer, None)
        await bench.finish(anext(updates))
        await bench.place(1)
        depth = 2
        async for task in bench.each_step(partial(anext, updates)):
            item = await bench.finish(anext(updates)) if task.cancelled() else task.result()
            assert quantities_in(item) == [depth if kind == "aggregate" else depth - 1]
            await bench.finish(peer.place(tea("buy", "1", 1 if kind == "aggregate" else depth)))
            depth += 1
        await bench.finish(updates.__aexit__(None, None, None))


@pytest.mark.parametrize("way", ["once", "scope"])
def test_cancelled_first_read_of_events_misses_no_later_event(run):
    @run
    async def _(bench, peer):
        for steps in range(1, 12):
            events = peer.events()
            assert (await bench.cancel_after(steps, partial(anext, events))).cancelled()
            await bench.finish(peer.call(lambda peer: peer._driver.events.publish("event")))
            assert await bench.finish(anext(events)) == "event"
            await bench.finish(events.__aexit__(None, None, None))


@pytest.mark.parametrize("way", ["twice"])
def test_read_that_overlaps_an_abandoned_one_shares_its_subscription_and_its_item(run):
    @run
    async def _(bench, peer):
        updates = peer.subscribe("TEA", final=True, history=False)
        reads = asyncio.gather(*[peer.call(updates._feed.fetch) for _ in range(2)])
        await bench.settle()
        await bench.place(2)
        await bench.finish(reads)
        assert len(updates._feed.fetched) == len(peer._peer._runner.updates) == 1
        await bench.finish(updates.__aexit__(None, None, None))


@pytest.mark.long
@every_way
def test_cancelled_subscribing_block_ends_its_subscription(run):
    @run
    async def _(bench, peer):
        async def read():
            async with peer.subscribe("TEA") as updates, peer.events() as events:
                kept.append((updates, events))  # garbage collection must not be needed
                return await anext(updates)

        kept = []
        async for _ in bench.each_step(read):
            await bench.check_nothing_is_left()


@every_way
def test_end_or_error_of_a_subscription_survives_a_cancelled_read(run):
    @run
    async def _(bench, peer):
        lagged, ended = peer.subscribe("TEA", buffer=1, history=False), peer.events()
        await bench.finish(lagged.__aenter__())
        await bench.finish(ended.__aexit__(None, None, None))
        await bench.place(2)
        await bench.place(3)
        assert quantities_in(await bench.finish(anext(lagged))) == [2]
        for updates, error in (
            (lagged, gb.SubscriberLagged),
            (ended, StopAsyncIteration),
            (peer.subscribe("RUM"), gb.UnknownMarket),
        ):
            *_, last = [task async for task in bench.each_step(partial(anext, updates))]
            assert isinstance(last.exception(), error)
        await bench.finish(lagged.__aexit__(None, None, None))


# ---------------------------------------------------------------- opening and closing


@pytest.fixture
def run_workers(monkeypatch):
    """Hold back the threads that open and close a peer. Return a function that runs them."""
    waiting = []

    def hold_back(**options):
        return SimpleNamespace(start=lambda: waiting.append(threading.Thread(**options)))

    def run_workers():
        while waiting:
            worker = waiting.pop(0)
            worker.start()
            worker.join()

    monkeypatch.setattr(_threads, "threading", SimpleNamespace(Thread=hold_back))
    return run_workers


@pytest.mark.long
@every_way
@pytest.mark.parametrize("is_refused", [False, True])
def test_cancelled_opening_or_closing_releases_thread_store_and_address(
    way, is_refused, run_workers
):
    network, store = gb.MemoryNetwork(), gb.MemoryStore()

    async def open_and_close(key=OWN):
        async with aio.open_peer(CO_OP, key, store=store, transport=network.transport("here")):
            await asyncio.sleep(0)

    async def main():
        await finish(run_workers, open_and_close())
        call = partial(open_and_close, keypair(2) if is_refused else OWN)
        async for task in Cancelling(way, run_workers).each_step(call):
            assert not [thread for thread in threading.enumerate() if "trio-portal" in thread.name]
            assert asyncio.all_tasks() == {asyncio.current_task()}
            if not task.cancelled():
                assert isinstance(task.exception(), gb.StoreError) == is_refused
            await finish(run_workers, open_and_close())

    asyncio.run(main())


@pytest.mark.parametrize("error", [None, ValueError("clean-up"), gb.UsageError("clean-up")])
def test_cancelled_function_with_a_nursery_raises_the_cancellation_or_its_error(error):
    async def bot(on_start, _):
        async with trio.open_nursery() as outer, trio.open_nursery() as inner:
            outer.start_soon(trio.sleep_forever)
            inner.start_soon(trio.sleep_forever)
            try:
                on_start()
                await trio.sleep_forever()
            finally:
                if error:
                    raise error

    async def main():
        started = asyncio.Event()
        on_start = partial(asyncio.get_running_loop().call_soon_threadsafe, started.set)
        async with aio.open_peer(GENESIS, OWN) as peer:
            task = asyncio.create_task(peer.call(partial(bot, on_start)))
            await started.wait()
            task.cancel()
            with pytest.raises(ExceptionGroup if error else asyncio.CancelledError) as raised:
                await task
            assert error is None or raised.group_contains(type(error), match="clean-up")
            assert await peer.orders() == []

    asyncio.run(main())
