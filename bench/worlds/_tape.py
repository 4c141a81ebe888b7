"""Replays a tape of flash1-dev/matching-engine-benchmark, and hashes the reports in its format.

A tape has a 16-byte header and 40-byte records. The report stream has one line per event, ordered
by record and then by kind:

    0,seq,side,order,price,quantity      new order accepted
    1,seq,price,quantity,maker,taker     trade
    2,seq,side,order,price               order cancelled, or unfilled remainder of an IOC order
    3,seq,side,order,price,quantity      order modified
    4,seq,order    5,seq,order           cancel rejected, modify rejected

The lines are generated from the engine's events, outside the timed section.

To generate a tape, run this in a checkout of
https://github.com/flash1-dev/matching-engine-benchmark:

    g++ -O2 -std=c++20 workload/generator.cpp -o generator
    ./generator normal normal.bin 1000000 23

Compare ``reports_sha256`` with that project's ``reference/correctness_hash.txt``, on which 160
engines agree. Two million messages take about 2 GB of memory.
"""

import gc
from collections.abc import Iterator, Sequence
from hashlib import sha256
from struct import Struct
from time import perf_counter

from bench.worlds import Measures
from gossipbook.book.events import Cancelled, Rejected, Trade
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.order_types import GTC, IOC
from gossipbook.book.payload import Cancellation, Instruction, Placement, Replacement
from gossipbook.errors import UsageError
from gossipbook.genesis import Market
from gossipbook.identity import PeerId

HEADER = Struct("<QII")  # magic, version, records
MAGIC = 0x4D4542575F303031
MAX_TAPE_BYTES = 512 << 20  # 13 million messages, which take about 13 GB to replay
NEW, CANCEL, MODIFY = range(3)
AUTHOR = PeerId(bytes(32))


RECORD = Struct("<BBBxIQQq8x")
Record = tuple[int, int, int, int, int, int, int]
"""Kind, side, IOC flag, quantity, sequence number, order id, and price in ticks."""


def play(path: str) -> Measures:
    """Run a tape's orders through the matching engine. Return the messages per second and the
    SHA-256 of the resulting report lines.
    """
    try:
        records = read_tape(_read_limited(path))
    except (OSError, ValueError) as error:
        raise UsageError(f"tape = {path!r}: {error}") from None
    instructions = list(to_instructions(records))
    engine = MatchingEngine(Market("TAPE"))
    gc.collect()
    gc.freeze()
    start_s = perf_counter()
    for seq, instruction in enumerate(instructions):
        engine.apply((AUTHOR, seq, 0), instruction)
    rate = len(records) / (perf_counter() - start_s)
    stream = sha256()
    for number, line in enumerate(report_lines(engine, records)):
        stream.update(f"\n{line}".encode() if number else line.encode())
    return {"messages_per_s": rate, "reports_sha256": stream.hexdigest()}


def _read_limited(path: str) -> bytes:
    with open(path, "rb") as file:
        data = file.read(HEADER.size)
        magic, _, count = HEADER.unpack(data.ljust(HEADER.size))
        if magic != MAGIC:
            return data
        if count * RECORD.size > MAX_TAPE_BYTES:
            raise ValueError(f"the tape exceeds the limit of {MAX_TAPE_BYTES:,} bytes; shorten it")
        return data + file.read(count * RECORD.size + 1)


def read_tape(data: bytes) -> list[Record]:
    """Parse a tape into records. Raises ValueError if it is truncated or has another format."""
    magic, version, count = HEADER.unpack_from(data.ljust(HEADER.size))
    if (magic, version, len(data)) != (MAGIC, 1, HEADER.size + count * RECORD.size):
        raise ValueError("not a complete version 1 tape; see bench/worlds/_tape.py")
    return list(RECORD.iter_unpack(memoryview(data)[HEADER.size :]))


def to_instructions(records: Sequence[Record]) -> Iterator[Instruction]:
    """Convert each tape record to a matching engine instruction. A cancel or modify refers to its
    order by the index of the record that placed the order.
    """
    placed: dict[int, int] = {}
    for index, (kind, side, ioc, quantity, _, order, price) in enumerate(records):
        # Unknown order: a self-reference, which the engine rejects.
        target = placed.get(order, index)
        if kind == NEW:
            placed[order] = index
            yield Placement(0, side, price, quantity, IOC if ioc else GTC)
        elif kind == CANCEL:
            yield Cancellation(0, target, 0)
        else:
            yield Replacement(0, target, 0, price, quantity, 0)


def report_lines(engine: MatchingEngine, records: Sequence[Record]) -> Iterator[str]:
    """Yield one line per matching event, in the external benchmark's report format."""
    for position, (kind, side, _, quantity, seq, order, price) in enumerate(records):
        outcome, *others = engine.events(position)
        if isinstance(outcome, Rejected):
            yield f"{4 if kind == CANCEL else 5},{seq},{order}"
            continue
        if kind == NEW:
            yield f"0,{seq},{side},{order},{price},{quantity}"
        for event in (outcome, *others):
            if isinstance(event, Trade):
                maker = records[event.maker.seq][5]
                yield f"1,{seq},{event.price},{event.quantity},{maker},{order}"
            elif isinstance(event, Cancelled):
                yield f"2,{seq},{int(event.side == 'sell')},{order},{event.price}"
        if kind == MODIFY:
            yield f"3,{seq},{side},{order},{price},{quantity}"
