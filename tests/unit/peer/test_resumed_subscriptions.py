"""Resuming a subscription from a saved cursor (``since=``), as a market data recorder does."""

import pickle
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from datetime import timedelta
from functools import partial
from pathlib import Path
from random import Random

import pytest
import trio
from support.repetition import repeated
from support.scenario import limit
from support.trio_peers import at_address, keypair, linked_peers
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.market_data import Candle, Candles, Positions

pytestmark = virtual_time

SEALED = gb.Genesis(
    "followed", [gb.Market("ONE")], witnesses=[keypair(1).peer_id], checkpoint_every=60
)


@dataclass
class Rows:
    """A recorder's database: a table of upserted candles, and its saved aggregate and cursor."""

    candles: dict[int, Candle] = field(default_factory=dict)
    saved: tuple[bytes, int] | None = None

    def write(self, changes: list[Candle]) -> None:
        for candle in changes:
            known = self.candles.get(candle.ms)
            assert known is None or known.volume <= candle.volume, "a good row was overwritten"
            self.candles[candle.ms] = candle


async def record(peer: gb.Peer, rows: Rows, *, saves: bool) -> None:
    candles, since = Candles(timedelta(seconds=2)), None
    if saves and rows.saved is not None:
        data, since = rows.saved
        candles = pickle.loads(data)
    async with peer.subscribe("ONE", aggregate=candles, final=True, since=since) as changes:
        async for changed in changes:
            rows.write(changed)
            assert changes.final_position is not None
            rows.saved = pickle.dumps(candles), changes.final_position


@pytest.mark.long
@pytest.mark.parametrize("seed", repeated(range(8), in_ci=1))
async def test_restarted_recorder_never_overwrites_a_candle_with_a_partial_one(
    seed: int, tmp_path: Path
) -> None:
    random, network = Random(seed), gb.MemoryNetwork()
    resumed, from_scratch, expected = Rows(), Rows(), Rows()
    async with (
        linked_peers(1, genesis=SEALED, network=network) as (alice,),
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(partial(record, alice, expected, saves=False))

        async def trade_for_a_while() -> None:
            for _ in range(random.randint(5, 25)):
                await alice.submit(limit(random.choice(["buy", "sell"]), random.randint(9, 11)))
                await trio.sleep(random.choice([0.02, 0.1, 0.5]))

        for run in range(12):
            async with opening(network, tmp_path) as bob, trio.open_nursery() as bobs_tasks:
                bobs_tasks.start_soon(partial(record, bob, resumed, saves=True))
                bobs_tasks.start_soon(partial(record, bob, from_scratch, saves=False))
                await trade_for_a_while()
                if run == 11:
                    await trio.sleep(5)
                bobs_tasks.cancel_scope.cancel()
            if run < 11:
                await trio.sleep(random.choice([0, 1, 3]))
        nursery.cancel_scope.cancel()
    assert resumed.candles == expected.candles and len(expected.candles) > 10
    assert from_scratch.candles.keys() <= expected.candles.keys()


@pytest.mark.long
async def test_resuming_an_aggregate_from_pruned_history_raises_history_forgotten(
    tmp_path: Path,
) -> None:
    """The error is raised at once, although only other peers have pruned the history."""
    network = gb.MemoryNetwork()
    async with linked_peers(1, genesis=SEALED, network=network) as (alice,):
        async with opening(network, tmp_path) as bob:
            await alice.place([limit("sell"), limit("buy")])
            candles = Candles(timedelta(minutes=1))
            async with bob.subscribe("ONE", aggregate=candles, final=True) as changes:
                await anext(changes)
                since = changes.final_position
        while alice.replica.history("ONE").retained.pruned_count < 2:
            await alice.place([limit("sell"), limit("buy")])
        async with opening(network, tmp_path) as bob:
            assert bob.replica.history("ONE").retained.pruned_count == 0
            with pytest.raises(gb.HistoryForgotten, match="start over"):
                async with bob.subscribe("ONE", aggregate=candles, final=True, since=since):
                    pass
        network.partition(["two"])
        async with opening(network, tmp_path) as bob:
            since = bob.history("ONE").final_position
            async with bob.subscribe("ONE", aggregate=Positions(), final=True, since=since):
                assert trio.current_time() > 10, "an offline peer resumes after the timeout"


async def test_resuming_an_aggregate_requires_a_final_only_subscription() -> None:
    async with linked_peers(1, genesis=SEALED) as (alice,):
        with pytest.raises(gb.UsageError, match="final=True"):
            async with alice.subscribe("ONE", aggregate=Positions(), since=0):
                pass


def opening(network: gb.MemoryNetwork, folder: Path) -> AbstractAsyncContextManager[gb.Peer]:
    return at_address(network, 2, "two", "0", genesis=SEALED, store=folder / "store")


@pytest.mark.long
async def test_resuming_from_a_pruned_cursor_raises_history_forgotten() -> None:
    async with linked_peers(1, genesis=SEALED) as (peer,):
        while not peer.replica.history("ONE").retained.pruned_count:
            await peer.wait_until_final(await peer.submit(limit()))
        with pytest.raises(gb.HistoryForgotten, match="start over"):
            async with peer.subscribe("ONE", since=1):
                pass


async def test_resuming_from_a_future_cursor_waits_until_the_peer_reaches_it() -> None:
    async with linked_peers(1, genesis=SEALED) as (peer,), trio.open_nursery() as nursery:
        read = list[gb.Update]()

        async def follow_from_two() -> None:
            async with peer.subscribe("ONE", since=2) as updates:
                read.append(await anext(updates))

        nursery.start_soon(follow_from_two)
        for _ in range(2):
            await trio.sleep(1)
            assert not read
            await peer.submit(limit())
        await trio.sleep(1)
        (update,) = read
        assert (update.position, update.final_position, update.events) == (2, 2, ())


@pytest.mark.parametrize(
    "wrong", [{"since": -1}, {"since": "7.0"}, {"since": 1, "history": False}], ids=str
)
async def test_resuming_from_an_invalid_cursor_raises_usage_error(wrong: dict[str, object]) -> None:
    async with linked_peers(1, genesis=SEALED) as (peer,):
        with pytest.raises(gb.UsageError, match="final_position"):
            async with peer.subscribe("ONE", **wrong):  # type: ignore[call-overload]
                pass


async def test_resuming_in_a_network_without_witnesses_raises_no_finality() -> None:
    async with linked_peers(1) as (peer,):
        with pytest.raises(gb.NoFinality):
            async with peer.subscribe("ONE", since=0):
                pass
