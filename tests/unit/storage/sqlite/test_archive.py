"""An archive survives repairs, and is read from the earliest point that can be replayed."""

import json
import shutil
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
import trio
from reference.authors import GENESIS
from support.store_files import (
    OWNER,
    PAGE_BYTES,
    checkpoint_after,
    folder_in_memory,
    overwrite,
    root_page,
    tamper,
    written_by,
)
from support.trio_peers import at_address, keypair
from trio.testing import MockClock
from unit.cli.ledgers import run

import gossipbook as gb
from gossipbook.replica.stored import StoredState, Write
from gossipbook.storage.sqlite.database import LogFile
from gossipbook.storage.sqlite.reader import owner_of

KEY = keypair(1)
NETWORK = gb.Genesis("archived", [gb.Market("TEA")], witnesses=[KEY.peer_id], checkpoint_every=4)
BAD_ADDRESS = "INSERT INTO peers VALUES (x'01', x'02', x'03')"


async def place(peer: gb.Peer, trades: int, price: int) -> None:
    for _ in range(trades):
        await peer.place(gb.LimitOrder("TEA", "buy", price=price, quantity=1))
        await peer.place(gb.LimitOrder("TEA", "sell", price=price, quantity=1))
        await trio.sleep(0.2)
    await trio.sleep(1)


def trade(
    store: Path, price: int, *, trades: int = 10, genesis: gb.Genesis = NETWORK, keep: Any = "all"
) -> None:
    """Run the network's only witness, and make ``trades`` trades at ``price``. Each price uses its
    own hour of virtual time.
    """

    async def main() -> None:
        async with gb.open_peer(genesis, KEY, store=store, keep=keep, alone=True) as peer:
            await place(peer, trades, price)

    clock = MockClock(autojump_threshold=0)
    clock.jump(3_600 * price)
    trio.run(main, clock=clock)


@pytest.fixture(scope="module")
def original() -> Iterator[Path]:
    with folder_in_memory() as folder:
        trade(folder / "a.db", 1, trades=60)
        yield folder / "a.db"


@pytest.fixture
def store(original: Path, tmp_path: Path) -> Path:
    """An archive of 60 trades at price 1, one entry per order."""
    return Path(shutil.copyfile(original, tmp_path / "a.db"))


def rows_in(store: Path) -> set[tuple[object, ...]]:
    with closing(sqlite3.connect(store)) as connection:
        tables = ("entries", "sealing", "vouched")
        return {row for table in tables for row in connection.execute(f"SELECT * FROM {table}")}


def load(store: Path) -> StoredState:
    """Open and load the store without a choice of ``keep``."""
    with closing(LogFile(store, *owner_of(store))) as file:
        return file.load()


def prices_on(tape: Path | str) -> list[int]:
    table = Path(f"{tape}.csv")
    assert run("replay", tape, "--trades", table).exit_code == 0
    return [int(line.split(",")[4]) for line in table.read_text().splitlines()[1:]]


def recorded(store: Path, *, exit_code: int = 0) -> tuple[list[int], str]:
    """Record the store to a tape, and return the prices of its trades and the printed warnings."""
    tape = Path(f"{store}.tape")
    tape.unlink(missing_ok=True)
    result = run("record", store)
    assert result.exit_code == run("audit", store).exit_code == exit_code, result.output
    return prices_on(tape), result.stderr


def continued(store: Path) -> gb.Genesis:
    return gb.continue_network(store, store.with_name("next.network"))


# ------------------------------------------------------------------ repair


@pytest.mark.long
def test_repair_keeps_every_archived_row(store: Path) -> None:
    before = rows_in(store)
    tamper(store, BAD_ADDRESS)
    assert load(store).damage
    assert rows_in(store) == before
    assert recorded(store) == ([1] * 60, "")


@pytest.mark.long
@pytest.mark.parametrize("table", ["peers", "proofs", "authors"])
def test_repair_of_a_malformed_file_keeps_the_archive(store: Path, table: str) -> None:
    begin = load(store).begins[KEY.peer_id].length
    archived = {row for row in rows_in(store) if len(row) != 8 or row[1] in range(begin)}
    overwrite(store, root_page(store, table), bytes(PAGE_BYTES))
    assert load(store).damage
    assert rows_in(store) >= archived


@pytest.mark.long
@pytest.mark.parametrize(("columns", "page_type"), [(8, 0x0A), (5, 0x0D)])
def test_repair_keeps_the_rows_between_two_destroyed_pages(
    store: Path, columns: int, page_type: int
) -> None:
    before, content = rows_in(store), store.read_bytes()
    checksums = {row: row[-1] for row in before if len(row) == columns}
    pages = {at: content[at : at + PAGE_BYTES] for at in range(0, len(content), PAGE_BYTES)}
    held = {
        at: {row for row, checksum in checksums.items() if bytes(checksum) in page}  # type: ignore[call-overload]
        for at, page in pages.items()
        if page[0] == page_type
    }
    first, _, third, *_ = [at for at, rows in held.items() if rows]
    for at in (first, third):
        overwrite(store, at, bytes(PAGE_BYTES))
    assert load(store).damage
    assert before - rows_in(store) <= held[first] | held[third]


def test_archived_entry_with_corrupt_seq_loses_no_other_row(store: Path) -> None:
    before = rows_in(store)
    tamper(store, "UPDATE entries SET seq = -1 WHERE seq = 30")
    tamper(store, "UPDATE entries SET seq = 1000 WHERE seq = 31")
    assert load(store).damage
    assert sorted(str(row[1]) for row in before - rows_in(store)) == ["30", "31"]


@pytest.mark.long
def test_history_after_a_repaired_gap_can_be_recorded_to_tape(store: Path) -> None:
    tamper(store, "DELETE FROM entries WHERE seq = 30")
    tamper(store, BAD_ADDRESS)
    trade(store, 2)
    prices, _ = recorded(store, exit_code=1)
    assert prices.count(2) == 10


@pytest.mark.long
def test_continued_network_keeps_its_archive_after_checkpoint_repair(store: Path) -> None:
    trade(store, 2, genesis=continued(store))
    tamper(store, "UPDATE beginning SET checksum = x'00'")
    assert load(store).damage
    assert recorded(store)[0] == [2] * 10


@pytest.mark.long
def test_migration_to_continued_network_preserves_repaired_archive(store: Path) -> None:
    following = continued(Path(shutil.copyfile(store, store.with_name("maker.db"))))
    before = rows_in(store)
    tamper(store, BAD_ADDRESS)

    async def main() -> list[str]:
        async with gb.SqliteStore(store).open(following, KEY.peer_id) as opened:
            return opened.stored.damage

    assert "the address of a peer is corrupt" in trio.run(main)
    (copy,) = store.parent.glob("a.db.until-*")
    assert rows_in(copy) == before


def test_archive_copies_with_the_same_seal_number_are_both_kept(
    tmp_path: Path,
) -> None:
    path, log = tmp_path / "a.db", written_by(1, 6)
    anew = Write(log[3:], checkpoint=checkpoint_after(7, log[:3]), is_anew=True)
    with closing(LogFile(path, GENESIS, OWNER, keep="all")) as file:
        file.append(Write(log, checkpoint=checkpoint_after(7, log[:3])))
        file.append(anew)
        file.append(anew)
    assert len(rows_in(tmp_path / "a.db.until-7")) == 6
    assert len(rows_in(tmp_path / "a.db.until-7-2")) == 3


# ------------------------------------------------------------------ reading


@pytest.mark.long
def test_continued_network_is_recorded_from_its_first_seal(tmp_path: Path) -> None:
    store = tmp_path / "a.db"
    trade(store, 1, trades=1)
    trade(store, 2, genesis=continued(store))
    prices, warnings = recorded(store)
    assert prices == [2] * 10
    assert "Incomplete" not in warnings and "Earlier history is in a.db.until-" in warnings
    assert json.loads(run("audit", store, "--json").output)["complete"]


@pytest.mark.long
def test_first_checkpoint_is_recomputed_or_reported_missing(store: Path) -> None:
    trade(store, 2, genesis=continued(store))
    (base,) = store.parent.glob("a.db.base-*")
    base.unlink()
    assert recorded(store)[0] == [2] * 10
    for copy in store.parent.glob("a.db.until-*"):
        copy.unlink()
    prices, warnings = recorded(store, exit_code=1)
    assert len(prices) < 10 and "the checkpoint before them is missing" in warnings


@pytest.mark.long
def test_archive_replays_across_a_market_listing(tmp_path: Path) -> None:
    store = tmp_path / "a.db"

    async def main() -> None:
        async with gb.open_peer(NETWORK, KEY, store=store, keep="all", alone=True) as peer:
            await place(peer, 3, 1)
            await peer.approve(gb.ListMarket(gb.Market("RICE")))
            await trio.sleep(3)
            await place(peer, 10, 2)

    trio.run(main, clock=MockClock(autojump_threshold=0))
    assert recorded(store)[0] == [1] * 3 + [2] * 10


@pytest.mark.long
def test_archive_copy_uses_the_base_file_of_the_original_store(store: Path) -> None:
    second = continued(store)
    trade(store, 2, genesis=second)
    next(store.parent.glob("a.db.until-*")).unlink()
    gb.continue_network(store, store.with_name("third.network"))
    (copy,) = store.parent.glob("a.db.until-*")
    assert recorded(copy)[0] == [2] * 10


@pytest.mark.long
def test_state_synced_archive_is_recorded_from_its_checkpoint(tmp_path: Path) -> None:
    store, network = tmp_path / "late.db", gb.MemoryNetwork()

    async def main() -> None:
        async with at_address(network, 1, "a", genesis=NETWORK, alone=True) as peer:
            await place(peer, 10, 1)
            late = at_address(network, 2, "b", "a", genesis=NETWORK, store=store, keep="all")
            async with late as archivist:
                await archivist.wait_until_caught_up()
                # Before the first anti-entropy round, entries are pruned before they are fetched.
                await trio.sleep(3)
                await place(peer, 10, 2)

    trio.run(main, clock=MockClock(autojump_threshold=0))
    prices, warnings = recorded(store)
    assert prices.count(2) == 10 and prices.count(1) < 10 and "Incomplete" in warnings


def keeps_all(store: Path) -> bool:
    with closing(LogFile(store, NETWORK, KEY.peer_id)) as file:
        file.load()
        return file.keeps_all


@pytest.mark.long
@pytest.mark.parametrize("trades", [0, 10], ids=["before any checkpoint", "after checkpoints"])
def test_archive_stays_one_at_a_start_without_keep(tmp_path: Path, trades: int) -> None:
    store = tmp_path / "a.db"
    trade(store, 1, trades=trades)
    trade(store, 2, keep=None)
    assert recorded(store)[0] == [1] * trades + [2] * 10


@pytest.mark.long
def test_archive_without_a_readable_record_is_recognized_by_its_history(store: Path) -> None:
    tamper(store, "DELETE FROM meta")
    assert keeps_all(store)


@pytest.mark.long
def test_choice_survives_a_backup_a_repair_and_a_continuation(tmp_path: Path) -> None:
    store = tmp_path / "a.db"
    trade(store, 1, trades=1)
    assert load(store).checkpoint is None, "only the record can tell"
    assert run("backup", store, tmp_path / "copy").exit_code == 0
    assert keeps_all(tmp_path / "copy/a.db")
    tamper(tmp_path / "copy/a.db", BAD_ADDRESS)
    assert load(tmp_path / "copy/a.db").damage and keeps_all(tmp_path / "copy/a.db")
    trade(store, 2, genesis=continued(store), keep=None)
    assert recorded(store)[0] == [2] * 10


@pytest.mark.long
def test_keep_recent_ends_an_archive_for_later_starts_too(store: Path) -> None:
    trade(store, 2, trades=0, keep="recent")
    assert not keeps_all(store)
    trade(store, 3, keep=None)
    assert "holds nothing older" in recorded(store)[1]


@pytest.mark.long
def test_archiving_restarts_when_keep_all_is_enabled_again(
    store: Path, caplog: pytest.LogCaptureFixture
) -> None:
    for price in (2, 4):
        caplog.clear()
        trade(store, price, keep="recent")
        assert "holds an archive" in caplog.text
        assert "holds nothing older" in recorded(store)[1]
        trade(store, price + 1)
        prices, warnings = recorded(store)
        assert prices.count(price + 1) == 10 and "Incomplete" in warnings


@pytest.mark.long
@pytest.mark.parametrize(
    ("damage", "trades_before"),
    [
        ("UPDATE entries SET payload = x'00' WHERE seq = 40", 20),
        pytest.param("DELETE FROM entries WHERE seq = 40", 20, marks=pytest.mark.long),
        pytest.param(
            "DELETE FROM sealing WHERE number = 1 AND kind = 1", 0, marks=pytest.mark.long
        ),
        pytest.param(
            "DELETE FROM sealing WHERE number = 1 AND kind = 2", 0, marks=pytest.mark.long
        ),
    ],
)
def test_history_on_both_sides_of_an_archive_gap_is_recorded(
    store: Path, damage: str, trades_before: int
) -> None:
    tamper(store, damage)
    prices, warnings = recorded(store, exit_code=1)
    assert 0 < len(prices) < 10
    assert "the archive has a gap" in warnings and "Incomplete" in warnings
    before = [prices_on(tape) for tape in list(store.parent.glob("a.db.tape.until-*"))]
    assert before == ([[1] * trades_before] if trades_before else [])
