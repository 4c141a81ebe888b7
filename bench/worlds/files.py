"""Measures how processing time grows with input size. The inputs are order tables, matching test
cases, network files and prompt commands.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from time import process_time
from typing import Any

import trio

import gossipbook as gb
from bench.worlds import Measures
from bench.worlds._platform import require_fine_clock
from gossipbook.cli.common.genesis_toml import read_toml
from gossipbook.cli.prompt.session import Session
from gossipbook.cli.replay.runner import read_file, run_case

SETTINGS: dict[str, Any] = {"lines": 10_000}


def run(settings: dict[str, Any], seed: int) -> Measures:
    """For each kind of input, measure how much the CPU time grows when the input is 10 times
    larger.
    """
    require_fine_clock(process_time)
    random, lines = Random(seed), settings["lines"]
    kinds: dict[str, tuple[Callable[[int], str], Callable[[Path], object]]] = {
        "table_times": (lambda count: _table(random, count), _play),
        "cases_times": (lambda count: _case(random, count), _play),
        "toml_times": (lambda count: _markets(count // 100), lambda path: read_toml(str(path))),
        "cancel_times": (lambda count: str(count // 10), lambda path: trio.run(_cancel, path)),
    }
    measures: Measures = {}
    with TemporaryDirectory() as folder:
        path = Path(folder) / "input"
        for name, (write, read) in kinds.items():
            taken_s = []
            for count in (lines, 10 * lines):
                path.write_text(write(count))
                start_s = process_time()
                read(path)
                taken_s.append(process_time() - start_s)
            measures[name] = taken_s[1] / taken_s[0]
    return measures


def _play(path: Path) -> None:
    for case in read_file(str(path)):
        run_case(case)


def _table(random: Random, count: int) -> str:
    rows = [f"{random.choice(['buy', 'sell'])},{random.randint(90, 110)},3" for _ in range(count)]
    return "\n".join(["side,price,quantity", *rows])


def _case(random: Random, count: int) -> str:
    lines = ['{"op": "case", "name": "many"}']
    for number in range(count):
        side, price = random.choice(["buy", "sell"]), random.randint(90, 110)
        fields = f'"id": {number}, "side": "{side}", "price": {price}, "qty": 3, "tif": "gtc"'
        lines.append(f'{{"op": "limit", {fields}}}')
    return "\n".join(lines)


def _markets(count: int) -> str:
    return "\n".join(['name = "many"', *[f'[[markets]]\nsymbol = "M{at}"' for at in range(count)]])


async def _cancel(path: Path) -> None:
    """Place orders, 50 per entry, and then cancel them by number in a single prompt command. The
    file at ``path`` holds the number of orders.
    """
    entries = int(path.read_text()) // 50
    order = gb.LimitOrder("A", "buy", price=1, quantity=1)
    genesis = gb.Genesis("files", [gb.Market("A")])
    async with gb.open_peer(genesis, gb.Keypair.generate(), alone=True) as peer:
        for _ in range(entries):
            await peer.submit([order] * 50)
        numbers = [f"{entry}.{place}" for entry in range(1, entries + 1) for place in range(2, 51)]
        await Session(peer, "").answer(f"cancel {' '.join(numbers)}")
