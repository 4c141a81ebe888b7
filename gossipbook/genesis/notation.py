"""Formats amounts without an exponent. By default, Python prints a small amount as 1.95E-10, which
traders misread.
"""

from dataclasses import fields
from decimal import Decimal
from typing import Any, Final

_MAX_ZEROS: Final = 64  # no valid amount has more, and 1E+999999999 would fill the memory


def digits(number: Decimal | float) -> str:
    """Return the number without an exponent, unless it is far out of any market's range."""
    exact = number if isinstance(number, Decimal) else Decimal(str(number))
    return (
        f"{exact:f}" if exact.is_finite() and abs(exact.adjusted()) <= _MAX_ZEROS else str(number)
    )


def counted(count: int, singular: str, plural: str = "") -> str:
    """Return a number with its noun, as in "1 order" and "1,200 orders"."""
    noun = singular if count == 1 else plural or f"{singular}s"
    return f"{count:,} {noun}"


def plain_repr(value: object) -> str:
    """Return `repr(value)`, but print numbers without an exponent. This also applies to the numbers
    in a dict.
    """
    if isinstance(value, Decimal):
        return f"Decimal('{digits(value)}')"
    if isinstance(value, float):
        return digits(value)
    if isinstance(value, dict):
        items = [f"{plain_repr(key)}: {plain_repr(item)}" for key, item in value.items()]
        return f"{{{', '.join(items)}}}"
    return repr(value)


def public_fields(record: Any) -> list[str]:
    """Return the names of a dataclass's fields, without those that begin with an underscore."""
    return [field.name for field in fields(record) if not field.name.startswith("_")]


def record_repr(record: Any) -> str:
    """Return the usual repr of a dataclass or NamedTuple, with its amounts in plain digits."""
    names = getattr(record, "_fields", None) or public_fields(record)
    arguments = [f"{name}={plain_repr(getattr(record, name))}" for name in names]
    return f"{type(record).__name__}({', '.join(arguments)})"
