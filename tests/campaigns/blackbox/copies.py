"""Bob trades from three machines, whose files he keeps copying over each other.

The peers are real, with key files and SQLite stores, and run in virtual time. Machines are killed,
cut off and given wrong clocks, and the witnesses prune their history. Each of Bob's calls bids its
client id as the price, and nobody sells. So the final book shows which calls count, and how often.

In the end each machine runs alone. It must sign again, and know the fate of every receipt that its
store has held.
"""

import shutil
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from unittest.mock import patch

import trio
from campaigns.blackbox.history import require
from campaigns.blackbox.scenes import until
from trio.testing import MockClock

import gossipbook as gb
from gossipbook.log.entry import NO_ENTRY
from gossipbook.storage.sqlite.store import OpenSqliteStore
from gossipbook.testing.cluster import unwrapping_groups
from gossipbook.util.clocks import VIRTUAL_EPOCH_S
from gossipbook.util.disk import scratch_folder

MARKET = "TEA"
CASH = 100_000
FILLER = gb.LimitOrder(MARKET, "buy", price=1, quantity=1, time_in_force="ioc")
CHECKPOINT_EVERY = 20
STEPS = 30
PAUSES_S = (0.01, 0.05, 0.15, 0.5, 2, 4)
"""The short ones let a kill fall between a proof, its seal, and the writes that follow."""
CLOCK_ERRORS_S = (0, 0, 0, 0, -20, 3)
SETTLING_S = 5
REFUSALS = (*gb.RETRYABLE_ERRORS, gb.ClientIdTooOld)


def play_seed(seed: int) -> Counter[str]:
    """Play a drawn story, and return its counts. Raises Violation."""
    return play(Story.wander, seed)


def play(steps, seed: int = 0) -> Counter[str]:
    """Play ``steps(story)``, and judge the outcome."""
    counts: Counter[str] = Counter()
    parents: dict[bytes, bytes] = {}
    write = OpenSqliteStore.write

    async def write_and_record(store, transaction) -> None:
        await write(store, transaction)
        for entry in (*transaction.entries, *transaction.asides):
            parents[entry.id] = entry.prev

    async def main(folder: Path) -> None:
        async with trio.open_nursery() as nursery:
            story = Story(Random(f"copies {seed}"), folder, nursery, counts)
            await story.found()
            await steps(story)
            await story.judge(parents)
            nursery.cancel_scope.cancel()

    with (
        scratch_folder() as folder,
        patch.object(OpenSqliteStore, "write", write_and_record),
        unwrapping_groups(),
    ):
        trio.run(main, folder, clock=MockClock(autojump_threshold=0))
    return counts


@dataclass(eq=False)
class Machine:
    """A folder with a key and a store, and what the program that uses them has seen."""

    folder: Path
    peer: gb.Peer | None = None
    receipts: list[gb.Receipt] = field(default_factory=list)
    reported: set[gb.CommandId] = field(default_factory=set)
    doubted: set[gb.CommandId] = field(default_factory=set)
    """The reported commands whose outcome is unknown."""
    is_intact: bool = False
    """Whether its files are as a run left them that was able to sign."""
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    stopped: trio.Event = field(default_factory=trio.Event)

    def __str__(self) -> str:
        return self.folder.name


class Story:
    def __init__(self, random: Random, folder: Path, nursery: trio.Nursery, counts) -> None:
        self._random, self._nursery, self._counts = random, nursery, counts
        self.network = gb.MemoryNetwork(seed=random.getrandbits(32), link=gb.Link(latency=0.02))
        self.witnesses = [Machine(folder / f"witness{n}") for n in range(random.choice((1, 1, 4)))]
        self.cat = Machine(folder / "cat")
        self.bobs = [Machine(folder / f"bob{number}") for number in range(3)]
        self._call_count = 0

    async def found(self) -> None:
        members, keys = [*self.witnesses, self.cat, self.bobs[0]], []
        for machine in members:
            keypair = gb.Keypair.from_seed(self._random.randbytes(32))
            machine.folder.mkdir()
            keypair.save(machine.folder / "key")
            keys.append(keypair.peer_id)
        self._key = keys[-1]
        self._genesis = gb.Genesis(
            "copies",
            [gb.Market(MARKET, funds=gb.Funds(cash=CASH))],
            members=keys,
            witnesses=keys[: len(self.witnesses)],
            checkpoint_every=CHECKPOINT_EVERY,
        )
        for machine in members:
            await self.start(machine, alone=True)
        for witness in self.witnesses:
            await witness.peer.approve(gb.Name(self._key, "bob"))
        await self.bobs[0].peer.place(self._bid(self._new_call()), client_id=self._call_count)
        await self.stop(self.bobs[0])
        for spare in self.bobs[1:]:
            self.copy(self.bobs[0], spare)

    async def wander(self) -> None:
        random = self._random
        for _ in range(STEPS):
            bob, other = random.sample(self.bobs, 2)
            helper = random.choice([self.cat, self.witnesses[0]])
            match random.choice(["bob"] * 6 + ["copy", "helper", "split", "heal", "heal", "prune"]):
                case "bob" if bob.peer is None:
                    error_s = random.choice(CLOCK_ERRORS_S)
                    await self.start(bob, alone=random.random() < 0.7, clock_error_s=error_s)
                    await self.bid(bob)
                case "bob" if random.random() < 0.4:
                    await self.bid(bob, repeats=random.random() < 0.3)
                case "bob":
                    await random.choice([self.stop, self.kill])(bob)
                case "copy" if bob.peer is None and other.peer is None:
                    self.copy(bob, other)
                case "helper":
                    await (self.kill if helper.peer else self.start)(helper)
                case "split":
                    self.network.partition([str(bob), *random.choice([[], [str(self.cat)]])])
                case "heal":
                    self.network.heal()
                case "prune" if self.witnesses[0].peer is not None:
                    await self.prune()
            await trio.sleep(random.choice(PAUSES_S))

    # ---------------------------------------------------------------- steps

    async def start(self, machine: Machine, *, alone=False, clock_error_s=0) -> None:
        """With ``alone``, it signs without asking whether its store is out of date."""
        contacts = [str(it) for it in (*self.witnesses, self.cat) if it is not machine]
        options = {
            "store": machine.folder / "store.db",
            "transport": self.network.transport(str(machine)),
            "bootstrap": contacts,
            "clock": lambda: VIRTUAL_EPOCH_S + trio.current_time() + clock_error_s,
            "seed": self._random.getrandbits(62),
        }
        try:
            await self._nursery.start(self._run, machine, {**options, "alone": alone or None})
        except gb.UsageError:  # a store that is known to be incomplete may not start alone
            require(not machine.is_intact, "an intact store is not lost", f"{machine} is refused")
            await self._nursery.start(self._run, machine, options)
        is_lost = machine.is_intact and machine.peer.running.is_store_lost
        require(not is_lost, "an intact store is not lost", str(machine))

    async def _run(self, machine: Machine, options: dict, *, task_status) -> None:
        machine.scope, machine.stopped = trio.CancelScope(), trio.Event()
        async with gb.open_peer(self._genesis, machine.folder / "key", **options) as peer:
            damage = peer._driver.damage
            require(not damage, "an intact store is not corrupt", f"{machine}: {damage}")
            with machine.scope:
                async with peer.events(buffer=10_000) as events:
                    machine.peer = peer
                    task_status.started()
                    async for event in events:
                        if isinstance(event, gb.CommandsVoided):
                            machine.reported.update(event.command_ids)
                            machine.doubted.update(() if event.is_certain else event.command_ids)
        machine.peer = None
        machine.stopped.set()

    async def stop(self, machine: Machine) -> None:
        machine.is_intact = machine.peer.can_submit
        machine.scope.cancel()
        await machine.stopped.wait()

    async def kill(self, machine: Machine) -> None:
        """Stop a peer without a word, and undo what it writes while it closes."""
        contents = {file: file.read_bytes() for file in machine.folder.iterdir()}
        watermark = machine.folder / "store.watermark"
        kept = machine.folder.with_suffix(".watermark")
        kept.hardlink_to(watermark)  # written anew, it would show that it was restored
        machine.peer._driver.cut_off()
        await self.stop(machine)
        kept.replace(watermark)
        kept.unlink(missing_ok=True)  # a rename between links to one file leaves both
        for file, content in contents.items():
            if not (file.exists() and file.read_bytes() == content):
                file.write_bytes(content)
        self._counts["kills"] += 1

    def copy(self, source: Machine, target: Machine) -> None:
        shutil.rmtree(target.folder, ignore_errors=True)
        shutil.copytree(source.folder, target.folder)
        target.receipts, target.is_intact = [*source.receipts], False
        target.reported, target.doubted = {*source.reported}, {*source.doubted}

    async def bid(self, machine: Machine, *, repeats=False) -> None:
        call = self._random.randint(1, self._call_count) if repeats else self._new_call()
        with trio.move_on_after(1), suppress(*REFUSALS):
            machine.receipts.append(await machine.peer.submit(self._bid(call), client_id=call))

    async def prune(self) -> None:
        with trio.move_on_after(SETTLING_S), suppress(*REFUSALS):
            for _ in range(3):
                await self.witnesses[0].peer.place([FILLER] * CHECKPOINT_EVERY)

    def _new_call(self) -> int:
        self._call_count += 1
        return self._call_count

    def _bid(self, call: int) -> gb.LimitOrder:
        return gb.LimitOrder(MARKET, "buy", price=call, quantity=1)

    # ---------------------------------------------------------------- the judge

    async def judge(self, parents: dict[bytes, bytes]) -> None:
        self.network.heal()
        for machine in self.bobs:
            if machine.peer is not None:
                await self.stop(machine)
        for machine in (*self.witnesses, self.cat):
            if machine.peer is None:
                await self.start(machine)
        for machine in self.bobs:
            for _ in range(2):
                await self.start(machine)
                await self._settle(machine)
                self._check_receipts(machine, parents)
                await self.stop(machine)
        await self.start(bob := self.bobs[0])
        await self._settle(bob)
        await self._check_retries(bob)
        self._counts["forks"] += len(bob.peer.proofs())

    async def _settle(self, machine: Machine) -> None:
        """A process that has seen a copy sign, or a second fork, may need another start."""
        peers = [self.witnesses[0].peer, machine.peer]

        def is_settled() -> bool:
            is_final = all(peer.finality.complete and peer.caught_up for peer in peers)
            return is_final and peers[0].root == peers[1].root and machine.peer.can_submit

        await trio.sleep(SETTLING_S)
        await until(is_settled, "a surviving key signs again", poll_s=0.5)

    def _check_receipts(self, machine: Machine, parents: dict[bytes, bytes]) -> None:
        sealed = self._sealed_ids(parents)
        for receipt in machine.receipts:
            is_final, where = machine.peer.is_final(receipt), f"{receipt} at {machine}"
            if receipt.entry_id in sealed:
                is_doubted = receipt.command_id in machine.doubted
                require(is_final or is_doubted, "a sealed receipt is final", where)
                self._counts["unknown outcomes"] += not is_final
            else:
                require(not is_final, "no void receipt is final", where)
                require(receipt.command_id in machine.reported, "void orders are reported", where)
                self._counts["void receipts"] += 1

    def _sealed_ids(self, parents: dict[bytes, bytes]) -> set[bytes]:
        """The receipt of a pruned call has no entry's id, and is final."""
        sealed = {NO_ENTRY}
        for log in self.witnesses[0].peer.replica.key_logs.of(self._key):
            entry_id = log.begin_at(log.sealed_length).head_id
            while entry_id != NO_ENTRY:
                sealed.add(entry_id)
                entry_id = parents[entry_id]
        return sealed

    async def _check_retries(self, machine: Machine) -> None:
        """Repeat every call. Each then counts once, unless its id is too old to be checked."""
        peer, host, rule = machine.peer, self.witnesses[0].peer, "each call counts once"
        expected = {*self._final_prices()}
        for call in range(1, self._call_count + 1):
            with suppress(gb.ClientIdTooOld):
                await peer.submit(self._bid(call), client_id=call, retry=True)
                expected.add(call)
        await self._settle(machine)
        prices = self._final_prices()
        require(prices == sorted(expected) and 1 in prices, rule, f"{prices}, not {expected}")
        funds, name = host.available(MARKET, self._key, final=True), host.name_of(self._key)
        is_kept = (funds.cash, name) == (CASH - sum(prices), "bob")
        require(is_kept, "a surviving key keeps its funds and name", f"{funds} of {name}")

    def _final_prices(self) -> list[int]:
        orders = self.witnesses[0].peer.book(MARKET, final=True).orders
        return sorted(int(order.price) for order in orders)
