"""Rows: commands with their timestamps. Rows sort in merge order, and pack into bytes."""

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import accumulate, chain, groupby, repeat, zip_longest
from operator import add, getitem, itemgetter, sub
from typing import Any, TypeAlias

from gossipbook.book.export import Commands
from gossipbook.book.level import Key
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.payload import MAX_COMMANDS, Cancellation, Instruction, Placement, Replacement
from gossipbook.identity import PeerId
from gossipbook.log.entry import KIND_COMMANDS, NO_ENTRY, Entry, MergeKey
from gossipbook.log.ids import (
    FIRST_FURTHER_NUMBER,
    MAX_FURTHER_LENGTH,
    LogId,
    located,
    log_beginning_at,
    numbered,
)
from gossipbook.replica.listed_markets import Revision
from gossipbook.replica.packed.compression import pack, pack_columns, unpack, unpack_columns

Row: TypeAlias = tuple[int, Key, Instruction]
"""(effective hlc, key, command)"""

START: MergeKey = (-1, PeerId(b""), 0)
END: MergeKey = (1 << 64, PeerId(b""), 0)
"""Merge keys before and after those of all entries."""

_KINDS = {len(kind._fields) - 1: kind for kind in (Placement, Cancellation, Replacement)}
"""Each kind of command, by the number of its integers. The label follows those."""

_SLICES = {length: slice(length) for length in _KINDS}
_SEQ_MASK = (1 << 32) - 1  # no memory holds a longer log


def key_of(row: Row) -> MergeKey:
    hlc, (author, seq, _), _ = row
    return hlc, author, seq


def before(key: MergeKey) -> Any:
    """Return a row without a command that sorts just before those of the entry with this key."""
    hlc, author, seq = key
    return hlc, (author, seq, -1), None


def after(key: MergeKey) -> Any:
    """Return a value that sorts just after the rows of the entry with this key."""
    hlc, author, seq = key
    return hlc, (author, seq, MAX_COMMANDS)


def count_through(rows: Sequence[Row], key: MergeKey) -> int:
    """Return the number of sorted rows up to and including the entry with this key."""
    return bisect_left(rows, after(key))


def split(rows: list[Row], size: int) -> Iterator[list[Row]]:
    """Split sorted rows between entries, into even pieces of about ``size`` to twice that."""
    length = -(-len(rows) // max(1, len(rows) // size))
    start = 0
    while start < len(rows):
        end = count_through(rows, key_of(rows[min(start + length, len(rows)) - 1]))
        yield rows[start:end]
        start = end


def rows_of(entries: Iterable[Entry], revision: Revision) -> list[Row]:
    """Return one market's rows in these decoded entries."""
    commands_in = revision.commands_in
    return [
        (hlc, key, command)
        for entry in entries
        for hlc in [entry.effective_hlc]
        for key, command in commands_in(entry.decoded)
    ]


def entries_of(rows: Iterable[Row], revision: Revision) -> list[Entry]:
    """Return stand-ins for the entries of these rows, with only what a live market reads."""
    entries = []
    for merge_key, group in groupby(rows, key_of):
        hlc, key, number = merge_key
        author, seq = located(key, number)
        entry = Entry(
            author=author,
            seq=seq,
            prev=NO_ENTRY,
            hlc=hlc,
            kind=KIND_COMMANDS,
            names=(),
            payload=b"",
            signature=b"",
            entry_id=NO_ENTRY,
        )
        entry.merge_key = merge_key
        entry.decoded = ((revision.number, tuple([row[1:] for row in group])),)
        entries.append(entry)
    return entries


def play(engine: MatchingEngine, rows: Iterable[Row]) -> None:
    apply = engine.apply
    for hlc, key, command in rows:
        apply(key, command, hlc >> 16, 0, hlc & 0xFFFF)  # ``Entry.time_ms`` and ``hlc_counter``


def pack_run(rows: Sequence[Row]) -> bytes:
    """Pack at least one row of one key, for a short wait. ``pack_rows`` is smaller, but slower."""
    hlcs, keys, instructions = zip(*rows, strict=True)
    _, numbers, indices = zip(*keys, strict=True)
    return pack([hlcs, numbers, indices, [*map(tuple, instructions)]])


def unpack_run(data: bytes, *, author: PeerId) -> list[Row]:
    """Return the rows that were given to ``pack_run``. Raises CorruptHistory."""
    hlcs, numbers, indices, values = unpack(data)
    kinds: list[Any] = [_KINDS[len(fields) - 1] for fields in values]
    instructions = map(tuple.__new__, kinds, values)
    return [*zip(hlcs, zip(repeat(author), numbers, indices), instructions, strict=True)]


def pack_rows(rows: Sequence[Row], numbers: Mapping[LogId, int]) -> bytes:
    """Pack at least one row. ``numbers`` has each log's index in a table."""
    hlcs, keys, instructions = zip(*rows, strict=True)
    return pack_commands(Commands(hlcs, keys, instructions), key_codes(keys, numbers))


def pack_commands(commands: Commands, codes: Sequence[int]) -> bytes:
    """Pack commands whose keys have these codes."""
    hlcs, _, instructions = commands
    gaps = [*map(sub, hlcs, (0, *hlcs))]
    numbers, labels = [[*map(itemgetter(part), instructions)] for part in (slice(-1), -1)]
    lengths, fields = bytes(map(len, numbers)), zip_longest(*numbers, fillvalue=0)
    return pack_columns([gaps[:1], gaps[1:], codes, labels, lengths, *fields])


def unpack_rows(data: bytes, authors: Sequence[LogId]) -> list[Row]:
    """Return the rows that were packed with this table of logs. Raises CorruptHistory."""
    return [*zip(*unpack_commands(data, authors), strict=True)]


def unpack_commands(data: bytes, authors: Sequence[LogId]) -> Commands:
    """As ``unpack_rows``, in columns."""
    first, gaps, codes, labels, lengths, *fields = unpack_columns(data)
    kinds: Iterator[Any] = map(_KINDS.__getitem__, lengths)
    numbers = map(getitem, zip(*fields, strict=True), map(_SLICES.__getitem__, lengths))
    values = map(add, numbers, zip(labels))
    hlcs = [*accumulate(chain(first, gaps))]
    return Commands(hlcs, keys_of(codes, authors), [*map(tuple.__new__, kinds, values)])


def unpack_stamps(data: bytes) -> tuple[Sequence[int], Sequence[int]]:
    """Return only the timestamps and the key codes of packed commands. Raises CorruptHistory."""
    first, gaps, codes, *_ = unpack_columns(data)
    return [*accumulate(chain(first, gaps))], codes


def key_codes(keys: Iterable[Key], numbers: Mapping[LogId, int]) -> list[int]:
    """Return an integer for each key."""
    codes = []
    log: LogId
    for key, number, index in keys:  # this inlines ``located``, since it runs for every command
        if number < FIRST_FURTHER_NUMBER:
            log, seq = key, number
        else:
            seq = number & MAX_FURTHER_LENGTH
            log = log_beginning_at(key, number - seq)
        codes.append(numbers[log] << 40 | seq << 8 | index)
    return codes


def codes_of_log(number: int) -> range:
    """Return the codes that the keys of a log can have, given its index in the table."""
    return range(number << 40, number + 1 << 40)


def keys_of(codes: Sequence[int], authors: Sequence[LogId]) -> list[Key]:
    starts = {number: numbered(authors[number], 0) for number in {code >> 40 for code in codes}}
    keys = []
    for code in codes:
        author, first_number = starts[code >> 40]
        keys.append((author, first_number + (code >> 8 & _SEQ_MASK), code & 255))
    return keys


def seq_in(code: int) -> int:
    """Return the seq, within its log, of the key with this code."""
    return code >> 8 & _SEQ_MASK


def key_with(code: int, authors: Sequence[LogId]) -> Key:
    """Return the key with one code, at a cost that does not grow with the table."""
    return *numbered(authors[code >> 40], seq_in(code)), code & 255


def logs_in(keys: Sequence[Key]) -> list[LogId]:
    """Return a sorted table with the logs of these commands, and with their keys."""
    logs: set[LogId] = {*map(itemgetter(0), keys)}
    starts = {
        (key, number & ~MAX_FURTHER_LENGTH)
        for key, number, _ in keys
        if number >= FIRST_FURTHER_NUMBER
    }
    logs.update([located(key, number)[0] for key, number in starts])
    return sorted(logs)
