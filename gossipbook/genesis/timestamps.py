"""Conversion between datetimes and milliseconds since 1970."""

from datetime import UTC, datetime, timedelta
from typing import Final

MAX_START_MS: Final = (1 << 47) - 1  # a timestamp is milliseconds << 16 and stays below 2^63
EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


def time_at(ms: int) -> datetime:
    """The time so many milliseconds after the beginning of 1970, in UTC."""
    return EPOCH + timedelta(milliseconds=ms)


def ms_at(time: datetime) -> int:
    """The whole milliseconds from the beginning of 1970 to this time."""
    return (time - EPOCH) // timedelta(milliseconds=1)
