"""Matching cases: files of JSON lines with commands and the results that they must have.

A case begins with `{"op": "case", "name": ...}`. Then come lines of the kinds below, each with the
name of its class as "op"; an `Expect` ends the case. An unknown field is an error: a misspelt check
would otherwise always pass.
"""

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Any, NamedTuple, TypeAlias

from msgspec import UNSET, Meta, Struct, UnsetType, ValidationError, convert

from gossipbook.book.order_types import OrderTypeName
from gossipbook.errors import UsageError
from gossipbook.genesis import Side
from gossipbook.genesis.amounts import Unit
from gossipbook.util.text import is_comment, lines_of

MAX_INTEGER = (1 << 63) - 1

Positive: TypeAlias = Annotated[int, Meta(ge=1, le=MAX_INTEGER)]
Natural: TypeAlias = Annotated[int, Meta(ge=0, le=MAX_INTEGER)]

Trade: TypeAlias = tuple[int, int, int, int]  # taker, maker, price, quantity
Level: TypeAlias = tuple[int, int, int]  # price, quantity, orders
Queue: TypeAlias = tuple[int, list[tuple[int, int]]]  # price, then id and quantity of each order


class Line(Struct, frozen=True, forbid_unknown_fields=True, tag_field="op", tag=str.lower):
    """A line of a case. Prices are ticks, quantities are lots."""


class Limit(Line, frozen=True):
    id: Natural
    side: Side
    price: Positive
    qty: Positive
    tif: OrderTypeName


class Market(Line, frozen=True):
    id: Natural
    side: Side
    qty: Positive
    tif: OrderTypeName = "ioc"  # changes nothing


class Cancel(Line, frozen=True):
    id: Natural


class Amend(Line, frozen=True):
    """`qty` is the new remaining quantity, `delta` a change of it; `requeue` loses the place."""

    id: Natural
    price: Positive | None = None
    qty: Natural | None = None
    delta: int | None = None
    requeue: bool = False

    def __post_init__(self) -> None:
        if self.qty is not None and self.delta is not None:
            raise ValueError("`qty` and `delta` both say the size; give one of them")
        if self.price is self.qty is self.delta is None and not self.requeue:
            raise ValueError("it changes nothing; give `price`, `qty`, `delta` or `requeue`: true")


class Check(Line, frozen=True):
    """The state that the command before it must lead to. Pairs are bids and asks."""

    new_trades: list[Trade] | UnsetType = UNSET
    l2: tuple[list[Level], list[Level]] | UnsetType = UNSET
    orders: tuple[int, int] | UnsetType = UNSET
    volume: tuple[int, int] | UnsetType = UNSET


class Expect(Line, frozen=True):
    """The result of the case. `reject_seqs` are the places of rejected commands, from 0."""

    trades: list[Trade] | UnsetType = UNSET
    reject_seqs: list[int] | UnsetType = UNSET
    bids: list[Queue] | UnsetType = UNSET
    asks: list[Queue] | UnsetType = UNSET
    report_sha256: str | UnsetType = UNSET  # of another program's report: not compared


class Heading(Struct, frozen=True, tag_field="op", tag="case"):
    """Begins a case; other fields describe it."""

    name: Annotated[str, Meta(min_length=1)]
    amend_policy: str = "both"


Command: TypeAlias = Limit | Market | Cancel | Amend
Step: TypeAlias = Command | Check | Expect


class Legend(NamedTuple):
    """Translates the numbers of a case back into the terms of the table that it was made from."""

    symbol: str | None
    ids: list[str]
    """The table's id of each order, by its number in the case."""
    tick: Unit
    lot: Unit


class Case(NamedTuple):
    """A case, and its steps in order; each with its place in the file, as "file:line"."""

    where: str
    name: str
    amend_policy: str
    steps: list[tuple[str, Step]]
    doubt: str = ""
    """A reason in the file why it may come out otherwise; for people."""
    warns_of_rejections: bool = False
    """True for formats that cannot state which rejections they expect."""
    legend: Legend | None = None

    @property
    def is_complete(self) -> bool:
        """Whether the case ends with an `Expect`."""
        return bool(self.steps) and isinstance(self.steps[-1][1], Expect)


def read_cases(path: str | Path, lines: Sequence[str] | None = None) -> list[Case]:
    """All cases of a file, or of its ``lines``. Raises UsageError, naming the line and what is
    wrong with it."""
    cases: list[Case] = []
    for number, text in enumerate(lines_of(path) if lines is None else lines, 1):
        where = f"{path}:{number}"
        if not text.strip() or is_comment(text):
            continue
        try:
            line = convert(json.loads(text, object_pairs_hook=_without_repetition), Heading | Step)
            if isinstance(line, Heading):
                cases.append(Case(where, line.name, line.amend_policy, []))
            elif not cases or cases[-1].is_complete:
                raise ValueError('this stands outside a case; begin one with {"op": "case"}')
            else:
                cases[-1].steps.append((where, line))
        except (ValueError, RecursionError, ValidationError) as error:
            raise UsageError(f"{where}: {error}, in {text[:100]}") from None
    if not cases:
        raise UsageError(f'{path}: there is no {{"op": "case"}} line in this file')
    return cases


def _without_repetition(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    fields = dict(pairs)
    if len(fields) < len(pairs):
        raise ValueError("a field is given twice")
    return fields
