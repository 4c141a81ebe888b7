"""The shortcut that converts a Decimal to ticks or lots."""

from decimal import Decimal
from fractions import Fraction

import pytest

from gossipbook.genesis.amounts import count_of

SIZES = ["1", "1000", "0.01", "0.03", "0.25", "1E-18", str(2**63 - 1)]
VALUES = [
    *("1", "0.03", "0.75", "64000.010", "3E+3", "1E-18", "1E-19", "0", "-3", "-0", "1E+19"),
    *(str(2**63 - 1), str(2**63), str((2**63 - 1) ** 2), "1." + "0" * 50 + "1"),
]


@pytest.mark.parametrize("size", SIZES)
def test_count_is_the_exact_quotient_if_that_is_whole_and_in_range(size):
    for value in VALUES:
        quotient = Fraction(value) / Fraction(size)
        is_valid = quotient.denominator == 1 and 0 < quotient < 2**63
        assert count_of(Decimal(size), Decimal(value)) == (quotient if is_valid else 0), value


def test_unusual_values_are_left_to_the_full_check():
    texts = "NaN", "sNaN", "Infinity", "1E+999999999", "1E-999999999", "1." + "0" * 200
    for value in *map(Decimal, texts), "1", 1, 1.0, None:
        assert count_of(Decimal(1), value) == 0
