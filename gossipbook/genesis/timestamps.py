"""Conversion between datetimes and milliseconds since 1970."""

from datetime import UTC, datetime, timedelta
from functools import lru_cache
from typing import Final

MAX_START_MS: Final = (1 << 47) - 1  # a timestamp is milliseconds << 16 and stays below 2^63
EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


@lru_cache(maxsize=256)  # the orders and trades of one entry share their time
def time_at(ms: int) -> datetime:
    """Convert milliseconds since 1970 to a UTC datetime."""
    return EPOCH + timedelta(milliseconds=ms)


def ms_at(time: datetime) -> int:
    """Convert a datetime to milliseconds since 1970, rounded down."""
    return (time - EPOCH) // timedelta(milliseconds=1)
