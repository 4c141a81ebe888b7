"""Exact arithmetic on prices and quantities, independent of the caller's decimal context.

Python rounds each sum of Decimals to the precision of the thread's context: 28 digits by default,
and any library may lower it. A market's amounts may need more. Parsing, comparing and printing a
Decimal never round.
"""

import decimal
from contextlib import AbstractContextManager
from decimal import Decimal
from typing import Final

DIGITS: Final = 100
"""A precision that keeps all sums exact: a price and a quantity have up to 38 digits each, so a sum
of 2^64 products has up to 96.
"""

ZERO: Final = Decimal(0)

_FAULTS: Final = [decimal.InvalidOperation, decimal.DivisionByZero, decimal.Overflow]
_EXACT: Final = decimal.Context(prec=DIGITS, traps=_FAULTS)
_PRICES: Final = decimal.Context(prec=40, traps=_FAULTS)
_AVERAGES: Final = decimal.Context(prec=28, traps=_FAULTS)

add: Final = _EXACT.add
subtract: Final = _EXACT.subtract
multiply: Final = _EXACT.multiply


def average(total: Decimal, count: Decimal) -> Decimal:
    """Return ``total`` divided by ``count``. The result is exact if it fits in 40 digits, as every
    price does. Otherwise it is rounded to 28 significant digits, half to even.
    """
    quotient = _PRICES.divide(total, count)
    return quotient if multiply(quotient, count) == total else _AVERAGES.divide(total, count)


def exact_sums() -> AbstractContextManager[decimal.Context]:
    """Return a decimal context in which sums and products of prices and quantities are exact. It
    differs from the caller's context only in its precision, and also applies to user code.
    """
    return decimal.localcontext(prec=max(decimal.getcontext().prec, DIGITS))
