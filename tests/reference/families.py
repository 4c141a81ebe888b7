"""Reference model of labels, suffixes and slots, as docs/reference/wire.md specifies them."""

from datetime import UTC, datetime, timedelta

from gossipbook.genesis import EPOCH, Market

MILLISECOND = timedelta(milliseconds=1)
MINUTE = timedelta(minutes=1)


def split_label(label: bytes) -> tuple[bytes, str | None]:
    """Return the suffix and the reference of a well-formed label."""
    suffix, *rest = label.split(b" ", 1)
    return suffix, rest[0].decode() if rest else None


def is_label(item: object, *, of_order: bool) -> bool:
    if not isinstance(item, bytes):
        return False
    try:
        suffix, ref = split_label(item)
    except UnicodeDecodeError:
        return False
    if len(suffix) > 32 or not all(0x21 <= byte <= 0x7E and byte not in b"*/" for byte in suffix):
        return False
    if ref is None:
        return True
    has_control = any(ord(letter) < 0x20 or 0x7F <= ord(letter) <= 0x9F for letter in ref)
    return of_order and 1 <= len(ref.encode()) <= 128 and not has_control


def symbol_in(market: Market, suffix: bytes) -> str | None:
    """Return the symbol of the family's market with this well-formed suffix, if it has one."""
    symbol = market.symbol[:-1] + suffix.decode()
    if market.every:
        return symbol if close_ms_of(market, suffix) else None
    return symbol if market.family and suffix and len(symbol) <= 32 else None


def covers(family: Market, symbol: str) -> bool:
    """Return whether a symbol names a market of this family."""
    suffix = symbol.removeprefix(family.symbol[:-1]).encode()
    return is_label(suffix, of_order=False) and symbol_in(family, suffix) == symbol


def close_ms_of(slots: Market, suffix: bytes) -> int | None:
    """Return the close of the slot with this suffix, if there is one."""
    offset = slots.offset or timedelta()
    form = "%Y-%m-%dT%H:%M:%S" if slots.every % MINUTE or offset % MINUTE else "%Y-%m-%dT%H:%M"
    try:
        close = datetime.strptime(suffix.decode(), form).replace(tzinfo=UTC)
    except ValueError:
        return None
    is_close = close.strftime(form).encode() == suffix and (close - EPOCH) % slots.every == offset
    close_ms = (close - EPOCH) // MILLISECOND
    return close_ms if is_close and 0 < close_ms < 2**47 else None


def is_slot_open(slots: Market, close_ms: int, time_ms: int) -> bool:
    return close_ms - slots.ahead * slots.every // MILLISECOND <= time_ms < close_ms


def kept_count(slots: Market) -> int:
    return 2 * slots.ahead + MINUTE // slots.every
