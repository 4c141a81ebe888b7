"""The rare events of an old market without witnesses, on three processes with TLS and stores.

Ann's store is seeded with signed entries of one command each, dated ten to a second. Then:

    join       Bob fetches them all, while Ann trades
    first      Bob is killed, and starts from his store without its cache, as after an upgrade
    restart    Bob stops, and starts again
    candles    Bob makes his first candles: from `history`, by a subscription, and as the page does
    return     Cat, away since the first second, brings one order of that time, and fetches the rest
    tools      all stop, and the commands backup, audit, record and trades read Ann's store
    continue   Ann becomes the sole witness of a continuation, and the others follow

Running peers must end each stage with equal books. A full run takes long, so each stage prints its
measures.
"""

import os
import sys
import tempfile
from collections.abc import Iterator
from contextlib import closing, redirect_stderr, redirect_stdout
from functools import partial
from itertools import islice
from pathlib import Path
from time import monotonic, process_time
from typing import Any

import trio

import gossipbook as gb
from bench.worlds import Measures
from bench.worlds._logs import AUTHORS, EPOCH_MS, GENESIS, MARKET, SYMBOL, Log, sample_log
from bench.worlds._peer_processes import PeerProcess, PeerProcesses, open_processes
from bench.worlds._requests import Answer, keypair_of
from bench.worlds._step_meter import StepMeter
from gossipbook import continue_network
from gossipbook.book.payload import to_instructions
from gossipbook.experiments.worlds._platform import peak_memory_bytes, resident_bytes
from gossipbook.log.entry import Entry
from gossipbook.replica.checkpoint import CheckpointCertificate
from gossipbook.replica.footprint import unsealed_bytes
from gossipbook.replica.stored import Write
from gossipbook.storage.sqlite.database import LogFile

SETTINGS: dict[str, Any] = {"orders": 1_000_000, "directory": ""}

ORDERS_PER_S = 10
LIMIT_S = 3_600
POLL_S = 0.2
OLD_ORDER = gb.LimitOrder(SYMBOL, "buy", price=65_000, quantity=1)
"""It takes the first asks of the history, so later trades change."""


def run(settings: dict[str, Any], seed: int) -> Measures:
    with tempfile.TemporaryDirectory(dir=settings["directory"] or None) as name:
        folder, cat = Path(name), keypair_of("cat")
        history = sample_log(settings["orders"], 1, seed, gap_ms=1_000 // ORDERS_PER_S)
        old_entry = Log(cat).write(EPOCH_MS, to_instructions(OLD_ORDER, GENESIS, cat.peer_id))
        _seed_store(folder, "ann", history)
        _seed_store(folder, "cat", iter([old_entry]))
        return trio.run(_play, folder, settings["orders"])


def _seed_store(folder: Path, name: str, entries: Iterator[Entry]) -> None:
    with closing(LogFile(folder / f"{name}.db", GENESIS, keypair_of(name).peer_id)) as file:
        file.load()
        while chunk := list(islice(entries, 10_000)):
            file.append(Write(chunk, clock_high_water=chunk[-1].hlc))


async def _play(folder: Path, order_count: int) -> Measures:
    measures: Measures = {}
    async with open_processes(folder, GENESIS) as processes:
        story = _Story(processes, order_count)
        await story.open("ann", alone=True)
        stages = {
            "join": story.join,
            "first": story.start_without_cache,
            "restart": story.restart,
            "candles": story.make_candles,
            "return": story.bring_old_order,
            "tools": story.run_tools,
            "continue": story.continue_network,
            "follow": story.follow,
        }
        for name, stage in stages.items():
            began_s = monotonic()
            with trio.fail_after(LIMIT_S):
                found = await stage()
            found[f"{name}_wall_s"] = monotonic() - began_s
            print(*[f"{key}={value:.2f}" for key, value in found.items()], file=sys.stderr)
            measures |= found
    return measures


class _Story:
    """The running peers, and the stages, each of which returns its measures."""

    def __init__(self, processes: PeerProcesses, order_count: int) -> None:
        self._processes = processes
        self._order_count = order_count  # so far; Ann's new orders can share entries
        self._peers: dict[str, PeerProcess] = {}
        self._bootstrap: list[str] = []
        self._last_state: Answer = {}

    async def open(self, name: str, **options: Any) -> None:
        peer = self._peers[name] = await self._processes.start(name)
        options |= {"listen": "127.0.0.1:0", "bootstrap": self._bootstrap}
        await _call(peer, "meter_steps")
        opened = await peer.ask("open", limit_s=LIMIT_S, **options)
        self._bootstrap = self._bootstrap or [opened["address"]]
        await _call(peer, "usage")  # returns once the history is matched

    async def join(self) -> Answer:
        ann = self._peers["ann"]
        before = await _call(ann, "usage")
        await _call(ann, "take_longest_step_s")
        await ann.ask("start_trading", orders_per_s=ORDERS_PER_S)
        await self.open("bob")
        await _call(self._peers["bob"], "catch_up", entries=before["entries"])
        traded = await ann.ask("stop_trading")
        assert not traded["failures"], traded["failures"]
        self._order_count += len(traded["submits"])
        server, joiner = await self._equal_books()
        return {
            "join_cpu_s": joiner["cpu_s"],
            "serve_cpu_s": server["cpu_s"] - before["cpu_s"],
            "join_matched_times": joiner["applied"] / self._order_count,
            "join_links_lost": joiner["links_lost"],
            "join_step_s": await _call(self._peers["bob"], "take_longest_step_s"),
            "serve_step_s": await _call(ann, "take_longest_step_s"),
            "join_peak_mb": joiner["peak_mb"],
            "joined_mb": await _call(self._peers["bob"], "resident_mb"),
            "estimated_mb": await _call(self._peers["bob"], "estimated_mb"),
            "stored_mb": (self._processes.folder / "bob.db").stat().st_size / 1e6,
        }

    async def start_without_cache(self) -> Answer:
        self._peers["bob"].kill()
        await self._peers["bob"].wait()
        (self._processes.folder / "bob.db.cache").unlink(missing_ok=True)
        return await self._start_again("first")

    async def restart(self) -> Answer:
        await self._peers["bob"].end()
        measures = await self._start_again("restart")
        cache = self._processes.folder / "bob.db.cache"
        return measures | {
            "restarted_mb": await _call(self._peers["bob"], "resident_mb"),
            "cache_mb": cache.stat().st_size / 1e6 if cache.exists() else 0.0,
        }

    async def _start_again(self, stage: str) -> Answer:
        await self.open("bob")
        await self._peers["bob"].ask("submit", count=1, limit_s=LIMIT_S)
        self._order_count += 1
        _, bob = await self._equal_books()
        return {
            f"{stage}_cpu_s": bob["cpu_s"],
            f"{stage}_step_s": await _call(self._peers["bob"], "take_longest_step_s"),
            f"{stage}_peak_mb": bob["peak_mb"],
        }

    async def make_candles(self) -> Answer:
        measures: Answer = {}
        for way in ("history", "subscribed", "page"):
            await _call(self._peers["bob"], "take_longest_step_s")
            cpu_s = await _call(self._peers["bob"], "first_candles_s", way=way)
            step_s = await _call(self._peers["bob"], "take_longest_step_s")
            measures |= {f"{way}_candles_cpu_s": cpu_s, f"{way}_candles_step_s": step_s}
        return measures

    async def bring_old_order(self) -> Answer:
        await self._peers["ann"].ask("start_reading", history=False)
        ann_before, bob_before = await self._equal_books()
        await _call(self._peers["ann"], "take_longest_step_s")
        await self.open("cat")
        await _call(self._peers["cat"], "catch_up", entries=ann_before["entries"] + 1)
        self._order_count += 1
        ann, bob, cat = await self._equal_books()
        return {
            "return_cpu_s": cat["cpu_s"],
            "return_links_lost": cat["links_lost"],
            "late_cpu_s": bob["cpu_s"] - bob_before["cpu_s"],
            "late_matched_times": (bob["applied"] - bob_before["applied"]) / self._order_count,
            "late_step_s": await _call(self._peers["bob"], "take_longest_step_s"),
            "late_peak_mb": bob["peak_mb"],
            "late_subscribed_step_s": await _call(self._peers["ann"], "take_longest_step_s"),
            "late_subscribed_cpu_s": ann["cpu_s"] - ann_before["cpu_s"],
            "late_subscribed_peak_mb": ann["peak_mb"],
        }

    async def run_tools(self) -> Answer:
        self._last_state = await _call(self._peers["ann"], "trading_state")
        for peer in self._peers.values():
            await peer.end()
        self._bootstrap = []
        store, copy = (str(self._processes.folder / name) for name in ("ann.db", "copy"))
        measures: Answer = {}
        for words in (["backup", store, copy], ["audit", store], ["record", store]):
            measures |= await self._operate("run_command", words=words)
        return measures | await self._operate("export_trades", store=store)

    async def continue_network(self) -> Answer:
        return await self._operate("add_witness", folder=str(self._processes.folder))

    async def _operate(self, function: str, **arguments: Any) -> Answer:
        """Call a function in a new process, so that its peak of memory is its own."""
        operator = await self._processes.start("operator")
        measures: Answer = await _call(operator, function, **arguments)
        await operator.end()
        return measures

    async def follow(self) -> Answer:
        genesis = self._processes.genesis = gb.Genesis.load(self._processes.folder / "next.network")
        checkpoint = CheckpointCertificate.first(genesis).name(genesis.network_id)
        await self.open("ann", alone=True)
        async with trio.open_nursery() as nursery:
            for name in ("bob", "cat"):
                nursery.start_soon(partial(self.open, name, checkpoint=checkpoint))
        await self._equal_books()
        for peer in self._peers.values():
            assert await _call(peer, "trading_state") == self._last_state, "trades have changed"
        placed = await self._peers["bob"].ask("submit", count=1, until_final=True, limit_s=LIMIT_S)
        assert not placed["failures"], placed["failures"]
        _, bob, _ = await self._equal_books()
        return {
            "follow_cpu_s": bob["cpu_s"],
            "follow_peak_mb": bob["peak_mb"],
            "continued_mb": await _call(self._peers["ann"], "resident_mb"),
        }

    async def _equal_books(self) -> list[Answer]:
        """Wait until all peers have equal logs and books, and return the ``usage`` of each."""
        while True:
            answers = [await _call(peer, "usage") for peer in self._peers.values()]
            assert not any(answer["bans"] for answer in answers), "a correct peer was banned"
            if len({answer["roots"] for answer in answers}) == 1:
                return answers
            await trio.sleep(POLL_S)


async def _call(peer: PeerProcess, function: str, **arguments: Any) -> Any:
    return await peer.ask("call", function=f"old_market:{function}", limit_s=LIMIT_S, **arguments)


# ==================================================================== in a peer's process


_meter = StepMeter()


async def meter_steps(_: None) -> None:
    trio.lowlevel.add_instrument(_meter)


async def take_longest_step_s(_: gb.Peer) -> float:
    """Return the longest step since the previous call, or since the process began."""
    longest_s, _meter.longest_s = _meter.longest_s, 0.0
    return longest_s


async def usage(peer: gb.Peer) -> Answer:
    """Wait for any replay. Return the peer's roots, and what its process has used so far."""
    while peer.replica.has_pending_work and not peer.genesis.witnesses:
        await trio.sleep(POLL_S)
    statistics = peer.statistics()
    return {
        "roots": (peer.frontier_root + peer.root).hex(),
        "entries": peer.entry_count,
        "applied": statistics.applied_commands,
        "links_lost": statistics.gossip.links_lost,
        "bans": statistics.gossip.refused_messages,
        "cpu_s": process_time(),
        "peak_mb": peak_memory_bytes() / 1e6,
    }


async def resident_mb(_: gb.Peer) -> float:
    return resident_bytes() / 1e6


async def estimated_mb(peer: gb.Peer) -> float:
    return unsealed_bytes(peer.replica) / 1e6


async def catch_up(peer: gb.Peer, entries: int) -> None:
    while peer.replica.entry_count < entries:
        await trio.sleep(POLL_S)
    await peer.wait_until_caught_up()


async def trading_state(peer: gb.Peer) -> Answer:
    """Return the price levels and the positions, which a continuation must preserve."""
    positions = [peer.position(SYMBOL, author=author.peer_id) for author in AUTHORS]
    return {"depth": repr(peer.depth(SYMBOL, levels=100_000)), "positions": repr(positions)}


async def first_candles_s(peer: gb.Peer, way: str) -> float:
    """Return the CPU time until a new reader has the market's candles of one minute."""
    from gossipbook.market_data import Candles  # lazy: the join's memory must not include these
    from gossipbook.services.recent_trades import read_charted
    from gossipbook.services.web.feed import CHARTED_TRADES, MarketFeed

    await trio.lowlevel.checkpoint()
    began_s = process_time()
    if way == "history":
        Candles("1m").feed(peer.history(SYMBOL))
    elif way == "page":
        MarketFeed(peer, SYMBOL, "1m", await read_charted(peer, SYMBOL, CHARTED_TRADES)).snapshot()
    else:
        async with peer.subscribe(SYMBOL, aggregate=Candles("1m")) as changes:
            await anext(changes)
    return process_time() - began_s


async def export_trades(_: None, store: str) -> Answer:
    """Unlike ``run_command``, this keeps no output in memory."""
    from gossipbook.cli.app import gossipbook

    with open(os.devnull, "w") as nowhere, redirect_stdout(nowhere), redirect_stderr(nowhere):
        gossipbook.main(["trades", store, "--tentative"], standalone_mode=False)
    return _used_by("trades")


async def run_command(_: None, words: list[str]) -> Answer:
    from click.testing import CliRunner  # lazy: the peers' memory must not include these

    from gossipbook.cli.app import gossipbook

    result = CliRunner().invoke(gossipbook, words, catch_exceptions=False)
    assert result.exit_code == 0, result.output
    return _used_by(words[0])


async def add_witness(_: None, folder: str) -> Answer:
    terms = gb.Genesis(GENESIS.name, [MARKET], witnesses=[keypair_of("ann").peer_id])
    continue_network(Path(folder, "ann.db"), Path(folder, "next.network"), terms)
    return _used_by("continue")


def _used_by(tool: str) -> Answer:
    return {f"{tool}_cpu_s": process_time(), f"{tool}_peak_mb": peak_memory_bytes() / 1e6}
