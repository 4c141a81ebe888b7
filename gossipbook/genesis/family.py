"""Families of markets: which symbols belong to one, and when a slot opens and closes.

Listing a market takes witnesses, and a network has at most 1,024. An app that trades new items, or
each quarter of an hour, therefore lists one *family*. It stands for every symbol under its prefix,
and what follows the prefix is the symbol's *suffix*::

    listed     a market of it           suffix
    ITEM/*     ITEM/sword               sword
    *          BTC                      BTC
    CPU/*      CPU/2027-01-09T10:45     2027-01-09T10:45      a *slot*, named by its close in UTC

These are replicated rules: each market has exactly one spelling, and all peers accept the same.
"""

import re
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from typing import Final, NamedTuple, TypeGuard

from gossipbook.errors import InvalidGenesis
from gossipbook.genesis.amounts import shorten
from gossipbook.genesis.timestamps import MAX_START_MS, ms_at, time_at

MAX_SYMBOL_LENGTH: Final = 32

SUFFIX_CHARACTER: Final = rb"[!-)+-.0-~]"
"""Printable ASCII, without the space, "*" and "/". So no two families share a symbol."""

SLOT_TERMS: Final = ("every", "ahead", "offset")
FAMILY_TERMS: Final = ("family", *SLOT_TERMS)
"""The fields of a market that make it a family. No listing can change them."""

MAX_AHEAD: Final = 4_096
"""Checkpoints have the funds of twice this many slots."""

_LONGEST_PERIOD: Final = timedelta(days=366)
_SECOND: Final = timedelta(seconds=1)
_is_suffix = re.compile(SUFFIX_CHARACTER + b"+").fullmatch
_is_like_slot = re.compile(rb"\d{4}-\d\d-\d\dT\d\d:\d\d(:\d\d)?").fullmatch


class Family(NamedTuple):
    """The symbols under a prefix. With a period, they are slots: one closes ``offset_ms`` after
    each multiple of ``every_ms`` since 1970, and opens ``ahead`` periods before that.
    """

    prefix: str
    every_ms: int = 0
    ahead: int = 0
    offset_ms: int = 0

    @staticmethod
    def of(symbol: str, every: object, ahead: object, offset: object) -> Family:
        """Return the family with these terms of a ``Market``. Raises InvalidGenesis."""
        if symbol != family_symbol_of(symbol):
            raise InvalidGenesis(
                f"{symbol} cannot be a family; end its symbol with /*, as in {symbol}/*, or write "
                "* alone for any symbol"
            )
        if every is None:
            if ahead is not None or offset is not None:
                raise InvalidGenesis(f"{symbol}: ahead and offset need a period; give every too")
            return Family(symbol[:-1])
        family = Family(symbol[:-1], *_checked_slot_terms(symbol, every, ahead, offset))
        if (excess := len(family.slot_symbol(0)) - MAX_SYMBOL_LENGTH) > 0:
            raise InvalidGenesis(
                f"the symbols of the slots of {symbol} would have over {MAX_SYMBOL_LENGTH} "
                f"characters; shorten it by {excess}"
            )
        return family

    @staticmethod
    def read(symbol: str, every_ms: int, ahead: int, offset_ms: int) -> Family:
        """Return the family with these encoded terms. Raises InvalidGenesis."""
        every, offset = [timedelta(milliseconds=ms) or None for ms in (every_ms, offset_ms)]
        return Family.of(symbol, every, ahead or None, offset)

    @property
    def longest_suffix(self) -> int:
        return MAX_SYMBOL_LENGTH - len(self.prefix)

    def has(self, suffix: bytes) -> bool:
        """Return whether the family has a market with this suffix."""
        if self.every_ms:
            return bool(self.hours_ms(suffix))
        return len(suffix) <= self.longest_suffix and _is_suffix(suffix) is not None

    def suffix_of(self, symbol: str) -> bytes:
        """Return the suffix of one of the family's markets; empty for any other symbol."""
        if not symbol.startswith(self.prefix) or not symbol.isascii():
            return b""
        suffix = symbol.removeprefix(self.prefix).encode()
        return suffix if self.has(suffix) else b""

    def slot_symbol(self, time_ms: int, later: int = 0) -> str:
        """Return the symbol of the first slot that closes after this time, or of a later one."""
        periods = (time_ms - self.offset_ms) // self.every_ms + 1 + later
        return self.prefix + _slot_name(self, periods * self.every_ms + self.offset_ms)

    def hours_ms(self, suffix: bytes) -> range:
        """Return the times at which a slot is open; empty unless the suffix names a slot."""
        return _hours_ms(self, suffix)


def family_symbol_of(symbol: str) -> str:
    """Return the symbol of the only family to which this one can belong."""
    prefix, slash, _ = symbol.rpartition("/")
    return f"{prefix}{slash}*"


@lru_cache(2 * MAX_AHEAD)  # each command and each event asks, and parsing takes 5 us
def _hours_ms(family: Family, suffix: bytes) -> range:
    _, every_ms, ahead, offset_ms = family
    if not every_ms or not _is_like_slot(suffix):
        return range(0)
    try:
        closes_ms = ms_at(datetime.fromisoformat(suffix.decode()).replace(tzinfo=UTC))
    except ValueError:
        return range(0)
    is_close = 0 < closes_ms <= MAX_START_MS and closes_ms % every_ms == offset_ms
    if not is_close or _slot_name(family, closes_ms) != suffix.decode():
        return range(0)
    return range(closes_ms - ahead * every_ms, closes_ms)


def _slot_name(family: Family, closes_ms: int) -> str:
    """Format a close. It has seconds only if some close of the family needs them."""
    has_seconds = family.every_ms % 60_000 or family.offset_ms % 60_000
    close = time_at(closes_ms).replace(tzinfo=None)
    return close.isoformat(timespec="seconds" if has_seconds else "minutes")


def _checked_slot_terms(
    symbol: str, every: object, ahead: object, offset: object
) -> tuple[int, int, int]:
    if not _is_whole_seconds(every) or not _SECOND <= every <= _LONGEST_PERIOD:
        raise InvalidGenesis(
            f"every={_shown(every)} for {symbol} is not allowed; give whole seconds, up to 366 "
            "days, as in timedelta(minutes=15)"
        )
    if ahead is None:
        ahead = 1
    if type(ahead) is not int or not 1 <= ahead <= MAX_AHEAD:
        raise InvalidGenesis(
            f"ahead={shorten(ahead)} for {symbol} is not allowed; give the number of slots that "
            f"are open at a time, from 1 to {MAX_AHEAD:,}"
        )
    if offset is None:
        offset = timedelta()
    if not _is_whole_seconds(offset) or not timedelta() <= offset < every:
        raise InvalidGenesis(
            f"offset={_shown(offset)} for {symbol} is not allowed; give whole seconds, from 0 to "
            f"less than the period of {every}"
        )
    return every // _SECOND * 1000, ahead, offset // _SECOND * 1000


def _is_whole_seconds(duration: object) -> TypeGuard[timedelta]:
    return isinstance(duration, timedelta) and not duration % _SECOND


def _shown(duration: object) -> str:
    return str(duration) if isinstance(duration, timedelta) else shorten(duration)
