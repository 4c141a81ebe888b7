"""Converts results to plain JSON values, for programs that serve or store them.

A record becomes an object with its public fields. `_ADJUSTMENTS` lists what a class adds to them or
leaves out. The output is a frozen format: `tests/unit/peer/core/test_json_values.py` has that of
every class.

Classes are identified by name, so that `import gossipbook` need not load their modules.
"""

from collections.abc import Callable, Mapping
from dataclasses import is_dataclass
from datetime import datetime, timedelta
from decimal import Decimal
from functools import lru_cache
from math import isfinite
from typing import Any, TypeAlias

from gossipbook.errors import UsageError
from gossipbook.genesis.funds import FundsTable
from gossipbook.genesis.notation import public_fields

_Fields: TypeAlias = dict[str, Any]

_MAX_EXACT_INTEGER = 2**53
"""JavaScript reads numbers as doubles, and so rounds larger integers."""

_MAX_EXPONENT = 1_000
"""Far above that of any sum of trades. The digits of 1E+999999999 would fill the memory."""


def to_jsonable(value: object) -> Any:
    """Return a result as dicts, lists, strings, numbers, booleans and None, for `json.dumps` or a
    web framework.

    `value` is anything that a peer returns, such as a trade, fill, order, result, book or bill. It
    may also be a list, tuple, dict or dataclass that contains such values. A record becomes a dict
    of its attributes. Amounts become exact decimal text, keys and hashes hex, order ids their
    `str()`, and times ISO 8601 (docs/reference/orders.md#json). An integer beyond 2^53 becomes
    text, because JavaScript would round it. A peer accepts cursors, order ids and client ids as
    that text.

    Raises UsageError for a value that has no JSON form, such as a peer or a keypair.
    """
    try:
        return _convert(value)
    except RecursionError:
        raise _no_json_form(value, "it contains itself, or is nested too deeply") from None


def _convert(value: Any) -> Any:
    if value is None or isinstance(value, bool):
        return value
    if isinstance(value, str):
        return str.__str__(value)  # str(value) would give an enum member's name
    if isinstance(value, int):
        integer = int(value)  # `str` would refuse one of over 4,300 digits
        return integer if abs(integer) <= _MAX_EXACT_INTEGER else f"{Decimal(integer):f}"
    if isinstance(value, Decimal | float):
        return _number(value)
    if isinstance(value, bytes):
        return value.hex()
    if isinstance(value, datetime):
        return value.isoformat(timespec="auto" if value.microsecond % 1000 else "milliseconds")
    if isinstance(value, timedelta):
        return value.total_seconds()
    return _composite(value)


def _composite(value: Any) -> Any:
    classes = _class_names(value.__class__)
    if "book.commands.CommandId" in classes:
        return str(value)
    if isinstance(value, FundsTable):  # rows, because one of its keys may be None
        return [{"peer_id": _convert(key), **_convert(funds)} for key, funds in value.items()]
    if (record := _record(value, classes)) is not None:
        return {name: _convert(field) for name, field in record.items()}
    if isinstance(value, Mapping):
        return _object(value)
    if isinstance(value, list | tuple):
        return [_convert(item) for item in value]
    if hasattr(value, "__await__"):
        raise _no_json_form(value, "await the call first")
    raise _no_json_form(value, "pass a peer's results, or lists, dicts or dataclasses of them")


def _number(number: Decimal | float) -> str | float:
    if isinstance(number, float) and isfinite(number):
        return float(number)
    if (
        isinstance(number, Decimal)
        and number.is_finite()
        and abs(number.adjusted()) < _MAX_EXPONENT
    ):
        return f"{number:f}"
    raise _no_json_form(number, "pass a finite number of a size that a market can have")


def _object(mapping: Mapping[Any, Any]) -> _Fields:
    converted: _Fields = {}
    for key, item in mapping.items():
        name = _convert(key)
        if type(name) not in (str, int):
            raise _no_json_form(key, "a dict's key must be text, an integer, amount, id or time")
        if str(name) in converted:
            raise _no_json_form(key, f"another key of its dict is also {str(name)!r}; rename one")
        converted[str(name)] = _convert(item)
    return converted


def _no_json_form(value: object, remedy: str) -> UsageError:
    return UsageError(f"{value!r:.80} ({type(value).__name__}) has no JSON form: {remedy}")


# ---------------------------------------------------------------- records


def _record(value: Any, classes: tuple[str, ...]) -> _Fields | None:
    """Return a record's fields, not yet converted, or None if the value is no record."""
    adjustments = [_ADJUSTMENTS[name] for name in classes if name in _ADJUSTMENTS]
    if is_dataclass(type(value)):
        names = public_fields(value)
    elif isinstance(value, tuple) and hasattr(value, "_fields"):
        names = list(value._fields)
    elif adjustments:
        names = []
    else:
        return None
    record = {name: getattr(value, name) for name in names if not name.startswith("_")}
    for adjust in adjustments:
        record = adjust(value, record)
    return record


@lru_cache(maxsize=256)  # more than gossipbook has classes of results
def _class_names(cls: type) -> tuple[str, ...]:
    """Return the names of a class and of its bases, if gossipbook defines them."""
    return tuple(
        f"{base.__module__}.{base.__name__}".removeprefix("gossipbook.")
        for base in cls.__mro__
        if base.__module__.startswith("gossipbook.")
    )


_Adjustment: TypeAlias = Callable[[Any, _Fields], _Fields]


def _attributes(*added: str, without: tuple[str, ...] = ()) -> _Adjustment:
    def adjust(value: Any, record: _Fields) -> _Fields:
        kept = {name: field for name, field in record.items() if name not in without}
        return kept | {name: getattr(value, name) for name in added}

    return adjust


def _with_type(value: Any, record: _Fields) -> _Fields:
    """Name the class of an event, command or change, which its fields do not always reveal."""
    return {"type": type(value).__name__, **record}


def _with_market(value: Any, record: _Fields) -> _Fields:
    return record | {"market": value.order_id.market}


def _ledger_page(page: Any, record: _Fields) -> _Fields:
    extent = _attributes("next", "first", "begins", "deferred", "unresolved")(page, record)
    return {"trades": list(page), "numbers": list(page.numbers), **extent}


def _fill_page(page: Any, _: _Fields) -> _Fields:
    return {"fills": list(page), "cursor": page.cursor}


def _fork_proof(proof: Any, _: _Fields) -> _Fields:
    return {"author": proof.key, "log": proof.author, "seq": proof.seq, "encoded": proof.encode()}


def _forgotten(forgotten: Any, record: _Fields) -> _Fields:
    """Convert the sums from ticks and lots. The trades' numbers can be too many for a list."""
    from gossipbook.market_data.positions import position_of  # every peer has loaded it

    sums = {key: position_of(forgotten.market, totals) for key, totals in forgotten.sums.items()}
    trades = {"start": forgotten.trades.start, "stop": forgotten.trades.stop}
    return record | {"sums": sums, "trades": trades}


_ADJUSTMENTS: dict[str, _Adjustment] = {
    "book.commands._Command": _with_type,
    "book.events._Event": _with_type,
    "book.events.Carried": _attributes("command_id"),
    "book.events.Fill": _with_market,
    "book.events.OrderStatus": _with_market,
    "book.events.Trade": _attributes("id"),
    "book.order_book.Book": _attributes("market", "bids", "asks", "orders", "root"),
    "gossip.framework.events.DescribedEvent": _with_type,
    "genesis.market.Market": _attributes(without=("endowments",)),
    "ledger.feed.FillPage": _fill_page,
    "ledger.query.LedgerPage": _ledger_page,
    "log.fork.ForkProof": _fork_proof,
    "market_data.positions.Position": _attributes(
        "quantity", "cash", "average_buy_price", "average_sell_price"
    ),
    "peer.core.receipts.OrderResult": _attributes(
        "state", "filled", "remaining", "reason", "average_price"
    ),
    "replica.membership.Membership": _attributes("quorum", "proposals", without=("approvals",)),
    "replica.requested.Requestable": _with_type,
    "replica.trade_sums.Forgotten": _forgotten,
}
"""How the fields of a class, and of its subclasses, differ from the keys of its JSON form."""
