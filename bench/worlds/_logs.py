"""Synthetic order flow of a busy market, and signed logs that contain it."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing
from functools import cache, partial
from pathlib import Path
from typing import Any, Literal

import gossipbook as gb
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.payload import Instruction, encode_payload, to_instructions
from gossipbook.log.clock import hlc_at
from gossipbook.log.entry import NO_ENTRY, Entry, sign_entry
from gossipbook.randomness import SeededRandom
from gossipbook.replica.stored import Write
from gossipbook.storage.sqlite.database import LogFile

SYMBOL = "BTC-USD"
MARKET = gb.Market(SYMBOL, "0.01", "0.0001")
GENESIS = gb.Genesis("bench logs", [MARKET])
MIDDLE = 6_400_000
EPOCH_MS = 1_767_225_600_000  # 2026-01-01 UTC
AUTHORS = [gb.Keypair.from_seed(bytes([1 + number]) * 32) for number in range(16)]
RESTING = 3_000
REFRESH_EVERY = 256

Key = tuple[gb.PeerId, int, int]


def commands(resting: Callable[[], list[Any]], random: SeededRandom, target: int) -> Iterator[Any]:
    """Yield one author's commands.

    Half of the orders trade immediately, and cancels keep about ``target`` orders resting.
    """
    while True:
        own = resting()
        cancels = (REFRESH_EVERY + len(own) - target) // 8
        for _ in range(REFRESH_EVERY):
            side = random.below(2)
            if own and random.below(REFRESH_EVERY) < cancels:
                yield gb.CancelOrder(gb.OrderId(SYMBOL, *own.pop(random.below(len(own)))))
            elif random.below(2):
                yield _order(side, -random.between(1, 60), 10 * random.between(1, 10), "gtc")
            else:
                yield _order(side, 80, 7 * random.between(1, 10), "ioc")


@cache  # there are few distinct orders, and constructing one takes as long as matching it
def _order(side: int, beyond: int, size: int, time_in_force: Any) -> gb.LimitOrder:
    """Return a limit order that crosses the mid price by ``beyond`` ticks."""
    price = MARKET.ticks_to_price(MIDDLE + (-beyond if side else beyond))
    quantity = MARKET.lots_to_quantity(100 * size)
    name: Literal["buy", "sell"] = "sell" if side else "buy"
    return gb.LimitOrder(SYMBOL, name, price=price, quantity=quantity, time_in_force=time_in_force)


def order_flow(count: int, batch: int, seed: int) -> Iterator[tuple[Key, Instruction]]:
    """Yield the commands of 16 randomly interleaved authors. Each command comes with its (author,
    seq, index) key, which assumes ``batch`` commands per entry.

    The commands are also applied to a matching engine, so that the authors can keep about 3,000
    orders resting.
    """
    random, engine = SeededRandom(seed).child("flow"), MatchingEngine(MARKET)
    ids = [keypair.peer_id for keypair in AUTHORS]
    streams = [
        commands(
            partial(engine.resting, author_id), random.child(author_id.hex()), RESTING // len(ids)
        )
        for author_id in ids
    ]
    counts = [0] * len(ids)
    for _ in range(count):
        author = random.below(len(ids))
        (instruction,) = to_instructions(next(streams[author]), GENESIS, ids[author])
        key = ids[author], *divmod(counts[author], batch)
        engine.apply(key, instruction)
        counts[author] += 1
        yield key, instruction


class Log:
    """A builder of one author's signed log."""

    def __init__(self, keypair: gb.Keypair, genesis: gb.Genesis = GENESIS) -> None:
        self._keypair, self._length, self._head = keypair, 0, NO_ENTRY
        self._network_id = genesis.network_id
        self.basket: list[Instruction] = []

    def write(self, now_ms: int, instructions: Sequence[Instruction] = ()) -> Entry:
        """Sign and return the next entry. It contains ``instructions``, or by default the
        instructions collected in ``self.basket``.
        """
        entry = sign_entry(
            self._keypair,
            network_id=self._network_id,
            seq=self._length,
            prev=self._head,
            hlc=hlc_at(now_ms),
            payload=encode_payload(instructions or self.basket),
        )
        self._length, self._head = self._length + 1, entry.id
        self.basket.clear()
        return entry


def sample_log(count: int, batch: int, seed: int, *, gap_ms: int = 1) -> Iterator[Entry]:
    """Yield the commands of ``order_flow`` in signed entries, oldest first.

    Each author's last entry may have fewer than ``batch`` commands.
    """
    logs = {keypair.peer_id: Log(keypair) for keypair in AUTHORS}
    for number, ((author, _, _), instruction) in enumerate(order_flow(count, batch, seed)):
        logs[author].basket.append(instruction)
        if len(logs[author].basket) == batch:
            yield logs[author].write(EPOCH_MS + number * gap_ms)
    yield from (log.write(EPOCH_MS + count * gap_ms) for log in logs.values() if log.basket)


def write_store(
    path: Path, genesis: gb.Genesis, entries: Iterable[Entry], owner: gb.Keypair = AUTHORS[0]
) -> None:
    """Create a file store with these entries, of which the last must be the latest."""
    entries = [*entries]
    with closing(LogFile(path, genesis, owner.peer_id)) as file:
        file.load()
        file.append(Write(entries, clock_high_water=entries[-1].hlc))
