"""Random corruption of store files: every case must be refused, reported or harmless.

A set of stores is filled once, some with an uncheckpointed write-ahead log. Each trial corrupts a
copy of one and opens it, with one of four allowed outcomes::

    refused    StoreError, which names the file
    reported   ``damage`` describes it; a prefix of each log is loaded, and nothing is altered
    stale      only if the write-ahead log was corrupted: the state after an earlier commit.
               SQLite drops the tail of such a log, as after a crash, which is why a peer
               checks its log's length with other peers before it signs.
    harmless   everything is loaded

Otherwise the loss of own entries must be detected: the true length is known, or the log is suspect.
The lost data is then written back, as peers would supply it, with a new row for every table, and
the reopened store must hold everything. This also exposes latent corruption in indexes and free
space.
"""

import sqlite3
import tempfile
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import cache
from itertools import product
from pathlib import Path

import pytest
from reference.authors import GENESIS, TestAuthor, at
from support.repetition import soak_except
from support.store_files import (
    CONSENSUS_WRITE,
    OWNER,
    PAGE_BYTES,
    Contents,
    FilledStore,
    checkpoint_after,
    consensus_write_of,
    contents_of,
    encoded,
    filled,
    opened,
    peer_at,
    proof_against,
    tamper,
    written_by,
)

from gossipbook.errors import StoreError
from gossipbook.log.entry import Entry
from gossipbook.log.fork import ForkProof
from gossipbook.randomness import SeededRandom
from gossipbook.replica.stored import StoredState, Write
from gossipbook.storage.sqlite.database import LogFile

SHARDS = 4
TRIALS_PER_SHARD = 500


# ------------------------------------------------------------------ the original stores


@dataclass(frozen=True)
class Original:
    """A filled store: its files, and what it held after each commit."""

    name: str
    main: bytes
    log: bytes  # the write-ahead log; empty where everything was checkpointed
    states: tuple[Contents, ...]
    entries: tuple[Entry, ...]
    proofs: tuple[ForkProof, ...]
    next_own: Entry

    @property
    def whole(self) -> Contents:
        return self.states[-1]


Commits = list[list[Entry]]


def one_entry() -> Commits:
    return [written_by(1, 1)]


def only_others() -> Commits:
    return [written_by(2, 10), written_by(3, 1), written_by(4, 6)]


def several_authors() -> Commits:
    logs = [written_by(number, 12) for number in (1, 2, 3, 4)]
    return [[log[step] for log in logs] for step in range(12)]


def long_logs() -> Commits:
    logs = [written_by(number, 100) for number in (2, 1, 3)]
    return [log[start : start + 10] for start in range(0, 100, 10) for log in logs]


def large_entries() -> Commits:
    logs = [TestAuthor(number) for number in (1, 2)]
    return [
        [log.write(hlc=at(step), payload=bytes([step]) * (1_500 * step)) for log in logs]
        for step in range(8)
    ]


BANK: tuple[Callable[[], Commits], ...] = (
    one_entry,
    only_others,
    several_authors,
    long_logs,
    large_entries,
)


@cache
def original(fill: Callable[[], Commits], checkpointed: bool) -> Original:
    """Return a store filled with these commits, with fork proofs and addresses in between."""
    commits, proofs = fill(), []
    with tempfile.TemporaryDirectory() as folder:
        store = FilledStore(Path(folder) / "store.db")
        for step, entries in enumerate(commits):
            store.commit(entries, (), at(step), [peer_at(20 + step % 9, f"address {step}")])
            if step % 3 == 1:
                proofs.append(proof_against(30 + step // 3))
                store.commit((), proofs[-1:], at(step))
            if step == len(commits) // 2:
                store.commit((), (), at(step), sealing=CONSENSUS_WRITE)
                store.file.make_durable()
        if checkpointed:
            store.file.make_durable()
        found = store.found_after(Path(folder) / "found.db")
        main, log = found.read_bytes(), Path(f"{found}-wal").read_bytes()
        store.close()
    written = tuple(entry for commit in commits for entry in commit)
    own = TestAuthor(1)
    own.entries = [entry for entry in written if entry.author == OWNER]
    return Original(
        name=f"{fill.__name__}, {'' if checkpointed else 'not '}checkpointed",
        main=main,
        log=log,
        states=tuple(store.states),
        entries=written,
        proofs=tuple(proofs),
        next_own=own.write(hlc=at(1_000)),
    )


# ------------------------------------------------------------------ damage


class Files:
    """The bytes of a store to corrupt, and a description of each change."""

    def __init__(self, original: Original) -> None:
        self.main = bytearray(original.main)
        self.log: bytearray | None = bytearray(original.log)
        self.done: list[str] = []
        self.log_is_corrupted = False

    def flip(self, offset: int, bit: int) -> None:
        self.main[offset] ^= 1 << bit
        self.done.append(f"main: byte {offset} of page {offset // PAGE_BYTES + 1}, bit {bit}")

    def note_log_change(self, label: str) -> None:
        self.done.append(f"write-ahead log: {label}")
        self.log_is_corrupted = True

    def put(self, path: Path) -> None:
        path.write_bytes(self.main)
        if self.log is not None:
            Path(f"{path}-wal").write_bytes(self.log)


def flip_bits_anywhere(files: Files, random: SeededRandom) -> None:
    for _ in range(random.choice([1, 1, 2, 4, 16])):
        files.flip(random.below(len(files.main)), random.below(8))


def flip_a_bit_of_the_header(files: Files, random: SeededRandom) -> None:
    files.flip(random.below(100), random.below(8))


def flip_a_bit_of_a_page_header(files: Files, random: SeededRandom) -> None:
    page = random.below(len(files.main) // PAGE_BYTES)
    start = 100 if page == 0 else 0
    files.flip(page * PAGE_BYTES + start + random.below(20), random.below(8))


def flip_a_bit_in_use(files: Files, random: SeededRandom) -> None:
    """Flip a bit in a non-zero byte, since most of a small file is zeros that are never read."""
    page = random.below(len(files.main) // PAGE_BYTES) * PAGE_BYTES
    used = [at for at in range(page, page + PAGE_BYTES) if files.main[at]]
    files.flip(random.choice(used) if used else page, random.below(8))


def cut_off(files: Files, random: SeededRandom) -> None:
    length = random.below(len(files.main))
    if random.below(2):
        length -= length % PAGE_BYTES
    del files.main[length:]
    files.done.append(f"main: cut to {length} bytes")


def zero_a_page(files: Files, random: SeededRandom) -> None:
    page = random.below(len(files.main) // PAGE_BYTES)
    files.main[page * PAGE_BYTES : (page + 1) * PAGE_BYTES] = bytes(PAGE_BYTES)
    files.done.append(f"main: page {page + 1} zeroed")


def zero_a_sector(files: Files, random: SeededRandom) -> None:
    sector = random.below(len(files.main) // 512)
    files.main[sector * 512 : (sector + 1) * 512] = bytes(512)
    files.done.append(f"main: sector {sector} zeroed")


def swap_two_pages(files: Files, random: SeededRandom) -> None:
    first, second = random.sample(range(len(files.main) // PAGE_BYTES), 2)
    a, b = (slice(page * PAGE_BYTES, (page + 1) * PAGE_BYTES) for page in (first, second))
    files.main[a], files.main[b] = files.main[b], files.main[a]
    files.done.append(f"main: pages {first + 1} and {second + 1} swapped")


def garbage_in_a_sector(files: Files, random: SeededRandom) -> None:
    sector = random.below(len(files.main) // 512)
    files.main[sector * 512 : (sector + 1) * 512] = random.bits(512 * 8).to_bytes(512, "big")
    files.done.append(f"main: sector {sector} is garbage")


def flip_bits_in_the_log(files: Files, random: SeededRandom) -> None:
    assert files.log
    for _ in range(random.choice([1, 1, 2, 8])):
        offset, bit = random.below(len(files.log)), random.below(8)
        files.log[offset] ^= 1 << bit
        files.note_log_change(f"byte {offset}, bit {bit}")


def cut_off_the_log(files: Files, random: SeededRandom) -> None:
    assert files.log
    length = random.below(len(files.log))
    del files.log[length:]
    files.note_log_change(f"cut to {length} bytes")


def remove_the_log(files: Files, random: SeededRandom) -> None:
    files.log = None
    files.note_log_change("removed")


def corrupt_both(files: Files, random: SeededRandom) -> None:
    random.choice(TO_THE_LOG[:3])(files, random)
    random.choice(TO_THE_MAIN_FILE)(files, random)


Damage = Callable[[Files, SeededRandom], None]

TO_THE_MAIN_FILE: tuple[Damage, ...] = (
    flip_bits_anywhere,
    flip_bits_anywhere,
    flip_a_bit_of_the_header,
    flip_a_bit_of_a_page_header,
    flip_a_bit_in_use,
    flip_a_bit_in_use,
    cut_off,
    zero_a_page,
    zero_a_sector,
    swap_two_pages,
    garbage_in_a_sector,
)
TO_THE_LOG: tuple[Damage, ...] = (
    flip_bits_in_the_log,
    cut_off_the_log,
    remove_the_log,
    corrupt_both,
)


# ------------------------------------------------------------------ a trial


def run_trial(number: int, folder: Path) -> list[str]:
    """Corrupt a store and open it, and return the outcomes. ``number`` is the seed."""
    random = SeededRandom(number)
    source = original(BANK[number % len(BANK)], checkpointed=number // len(BANK) % 2 == 0)
    files = Files(source)
    random.choice((*TO_THE_MAIN_FILE, *TO_THE_LOG) if source.log else TO_THE_MAIN_FILE)(
        files, random
    )
    path = folder / f"{number}.db"
    files.put(path)
    try:
        return list(judge(source, path, may_be_stale=files.log_is_corrupted))
    except BaseException as error:
        error.add_note(f"trial {number}: {source.name}; {'; '.join(files.done)}")
        raise


def judge(source: Original, path: Path, *, may_be_stale: bool) -> Iterator[str]:
    """Open a corrupt store, write back what it lost, and yield the outcomes."""
    try:
        file = LogFile(path, GENESIS, OWNER)
    except StoreError as error:
        assert str(path) in str(error)
        yield "refused"
        return
    with closing(file):
        loaded = file.load()
        found = contents_of(loaded)
        yield from classify(source, loaded, found, may_be_stale)
        expected = write_back(source, file, found)
    check_whole(path, expected)


def classify(
    source: Original, loaded: StoredState, found: Contents, may_be_stale: bool
) -> Iterator[str]:
    """Yield the outcomes of opening the file. Raises AssertionError if one is not allowed."""
    allowed = source.states if may_be_stale else (source.whole,)
    if loaded.damage:
        yield "reported"
        assert any(found.is_part_of(state) for state in allowed), "something was altered"
        assert found.clock_high_water in {0, *(state.clock_high_water for state in allowed)}
    else:
        assert found in allowed, "something is missing or altered, and nothing was reported"
        yield "harmless" if found == source.whole else "stale"
    if any(found.length(author) < len(log) for author, log in source.whole.logs.items()):
        yield "entries lost"
    if found.length() < source.whole.length():
        yield "own entries lost"
        detected = loaded.own_suspect or loaded.own_length > found.length()
        stale = found.length() in {state.length() for state in allowed}
        assert detected or stale, "our own log would be continued from a damaged copy"


def write_back(source: Original, file: LogFile, found: Contents) -> Contents:
    """Write the lost entries and a new row for every table, and return the expected content."""
    lengths = {author: len(log) for author, log in found.logs.items()}
    missing = [entry for entry in source.entries if entry.seq >= lengths.get(entry.author, 0)]
    new = [source.next_own, *written_by(50, 1)]
    proofs = [*source.proofs, proof_against(51)]
    peers = [*source.whole.peers, peer_at(52)]
    more = Write.merged([CONSENSUS_WRITE, consensus_write_of(2)])
    write = Write([*missing, *new], proofs, at(2_000), dict(peers), signed=True)
    try:
        file.append(write._replace(asides=more.asides, seals=more.seals, votes=more.votes))
    except sqlite3.Error as error:
        raise AssertionError(f"it opens, but cannot be written to: {error}") from error
    return source.whole.after(new, proofs, at(2_000), peers, more)


def check_whole(path: Path, expected: Contents) -> None:
    """Check that the reopened store has the expected content. Also check that the peer's own log is
    no longer marked as possibly incomplete.
    """
    with closing(LogFile(path, GENESIS, OWNER)) as file:
        loaded = file.load()
    assert loaded.damage == []
    assert contents_of(loaded) == expected
    assert (loaded.own_length, loaded.own_suspect) == (expected.length(), False)


# ------------------------------------------------------------------ the tests


AT_LEAST = {
    "refused": 8,
    "reported": 120,
    "harmless": 90,
    "stale": 20,
    "entries lost": 90,
    "own entries lost": 60,
}
"""The minimum count of each outcome in one batch of trials, about half of the typical count."""


REGRESSIONS = (
    *(624, 692, 1690, 2231, 2510, 3242, 3520, 3775),  # an error message that is not UTF-8
    *(4035, 14113, 19394, 26272, 29680),  # a corrupt table definition that allows a second row
    *(15861, 21853),  # a NULL seq
)
"""The seeds of trials that once failed."""


@pytest.mark.parametrize("number", REGRESSIONS)
def test_previously_undetected_corruption_is_handled(number: int, tmp_path: Path) -> None:
    assert run_trial(number, tmp_path)


@pytest.mark.long
@pytest.mark.release
@pytest.mark.parametrize("shard", soak_except(range(SHARDS), 0))
def test_random_corruption_is_refused_reported_or_harmless(shard: int, tmp_path: Path) -> None:
    outcomes: Counter[str] = Counter()
    for number in range(shard * TRIALS_PER_SHARD, (shard + 1) * TRIALS_PER_SHARD):
        outcomes.update(run_trial(number, tmp_path))
        for path in tmp_path.iterdir():
            path.unlink()
    rare = {label: outcomes[label] for label, count in AT_LEAST.items() if outcomes[label] < count}
    assert not rare, f"outcomes are too rare: {rare} of {outcomes}"


# ------------------------------------------------------------------ single bits


def with_checkpoint(path: Path, *, keep_all: bool) -> bytes:
    """Return a store with rows in every table, and a checkpoint between seals 1 and 2."""
    filled(path)
    with closing(LogFile(path, GENESIS, OWNER, keep="all" if keep_all else "recent")) as file:
        file.load()
        file.append(consensus_write_of(2)._replace(votes_from=1))
        file.append(Write(checkpoint=checkpoint_after(1, written_by(1, 3), written_by(2, 4))))
    return path.read_bytes()


def unreported_changes(path: Path, content: bytes, bits: Iterable[tuple[int, int]]) -> list[str]:
    """Flip each (offset, bit) in turn. Return the flips that change the loaded content but are not
    reported as corruption.
    """

    def read(data: bytes) -> StoredState:
        path.write_bytes(data)
        with closing(LogFile(path, GENESIS, OWNER)) as file:
            return file.read()

    def summary(loaded: StoredState) -> tuple[object, ...]:
        own = loaded.own_length, loaded.own_suspect, loaded.votes_from
        return contents_of(loaded), loaded.vouched, loaded.checkpoint, own

    expected, unreported = summary(read(content)), []
    for offset, bit in bits:
        flipped = bytearray(content)
        flipped[offset] ^= 1 << bit
        with suppress(StoreError):
            loaded = read(bytes(flipped))
            if not loaded.damage and summary(loaded) != expected:
                unreported.append(f"byte {offset}, bit {bit}")
    return unreported


def before_live_sealing(content: bytes, count: int) -> list[int]:
    """Return the offsets of the ``count`` bytes that precede the data of each unarchived row in the
    table ``sealing``.
    """
    starts = [content.rindex(data) for data in encoded(consensus_write_of(2))]
    return [offset for start in starts for offset in range(start - count, start)]


@pytest.mark.long
@pytest.mark.parametrize("keep_all", [False, True])
def test_corrupt_kind_or_number_of_an_unarchived_vote_is_reported(
    tmp_path: Path, keep_all: bool
) -> None:
    content = with_checkpoint(tmp_path / "store.db", keep_all=keep_all)
    bits = product(before_live_sealing(content, 2), range(8))
    assert unreported_changes(tmp_path / "store.db", content, bits) == []


@pytest.mark.long
@pytest.mark.parametrize(
    ("keep_all", "stride"),
    [
        (False, 13),
        pytest.param(True, 13, marks=pytest.mark.release),
        pytest.param(False, 1, marks=pytest.mark.soak),
        pytest.param(True, 1, marks=pytest.mark.soak),
    ],
)
def test_flipped_bit_in_any_byte_is_harmless_or_reported(
    tmp_path: Path, keep_all: bool, stride: int
) -> None:
    """Flips the lowest and the highest bit of the bytes in use after the schema's page."""
    content = with_checkpoint(tmp_path / "store.db", keep_all=keep_all)
    used = [at for at in range(PAGE_BYTES, len(content)) if any(content[at - 8 : at + 8])]
    assert unreported_changes(tmp_path / "store.db", content, product(used[::stride], (0, 7))) == []


def test_pruning_keeps_a_vote_whose_number_is_corrupt(tmp_path: Path) -> None:
    path = tmp_path / "store.db"
    filled(path)
    with closing(LogFile(path, GENESIS, OWNER)) as file:
        file.load()
        file.append(consensus_write_of(3))
        file._connection.execute("UPDATE sealing SET number = 1 WHERE kind = 2 AND number = 3")
        file.append(Write(checkpoint=checkpoint_after(1)))
    assert "a vote or a seal" in opened(path).damage[0]


def test_corrupt_certificate_row_key_is_reported_and_repaired(tmp_path: Path) -> None:
    path = tmp_path / "store.db"
    whole = filled(path)
    tamper(path, "UPDATE vouched SET number = 3 WHERE number = 1")
    assert "checkpoint 1 has key 3" in opened(path).damage[0]
    assert contents_of(opened(path)) == whole
