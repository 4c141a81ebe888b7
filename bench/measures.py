"""The meaning of each measure and setting, read from the tables of README.md beside this file."""

from __future__ import annotations

from collections.abc import Callable
from math import log, log2
from pathlib import Path
from typing import Any, NamedTuple

README = Path(__file__).resolve().parent / "README.md"


class Meaning(NamedTuple):
    """A setting or a measure in words, for an axis, the head of a column, or a legend."""

    label: str
    unit: str = ""
    """"%" shows a share of 1 in per cent."""

    @property
    def axis(self) -> str:
        return f"{self.label} ({self.unit})" if self.unit else self.label

    def words(self, value: Any) -> str:
        """A value for a table, a tick or a legend."""
        if isinstance(value, list | tuple):
            return " to ".join(dict.fromkeys(map(self.words, value)))
        if isinstance(value, bool) or not isinstance(value, int | float):
            return str(value)
        if self.unit == "%":
            return f"{100 * value:.3g}"
        if value == int(value):
            return f"{int(value):,}"
        return f"{value:,.0f}" if abs(value) >= 1_000 else f"{value:.3g}"


def _read() -> dict[str, Meaning]:
    """The lines of all tables that begin with a name: | `all_s` | time to all peers | s | ... |"""
    lines = README.read_text(encoding="utf-8").splitlines()
    rows = [line.split("|") for line in lines if line[:3] == "| `"]
    return {row[1].strip(" `"): Meaning(row[2].strip(), row[3].strip()) for row in rows}


MEANINGS = _read()
HEADLINES = (
    "all_s",
    "final_s",
    "late_share",
    "caught_up_s",
    "detected_s",
    "proven_s",
    "joined_s",
    "taken_back_0s",
    "priority_lost",
    "bytes_per_delivery",
    "hops",
    "peer_bytes_per_s",
    "settled_s",
)
"""The main measures of the simulated world and its watchers, shown if a scenario names none."""
REFERENCES: dict[str, Callable[[float, int], float]] = {
    "push model": lambda peers, fanout: log(peers, fanout + 1) + log(peers) / fanout,
    "log2 N + ln N": lambda peers, _: log2(peers) + log(peers),
    "log3 N": lambda peers, _: log(peers, 3),
}
"""Rounds until all peers are informed, by the number of peers and the fan-out. The last two ignore
the fan-out: they hold for one push a round, and for one push and one pull."""


def meaning(name: str) -> Meaning:
    """The meaning of a name; the name itself if README.md does not have it."""
    return MEANINGS.get(name, Meaning(name))
