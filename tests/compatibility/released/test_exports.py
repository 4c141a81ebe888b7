"""A release's cursor files resume their exports, and its backups can be read and restored.

``write_exports.py`` wrote them.
"""

import csv
import json
import shutil
from decimal import Decimal
from pathlib import Path

import pytest
import trio
from compatibility.released.contents import differences, terms_and_ledgers
from compatibility.released.stores import (
    HERE,
    command,
    linked,
    load_store,
    named,
    read_json,
    unpack_tar,
)
from compatibility.released.write import limit
from compatibility.released.write_exports import BACKED_UP, SELECTIONS
from support.virtual_time import virtual_time

each_release = pytest.mark.parametrize("packed", sorted(HERE.glob("*/backups.tar.gz")), ids=named)


@pytest.mark.parametrize("cursors", sorted(HERE.glob("*/*.cursors")), ids=named)
def test_cursor_file_resumes_with_the_remaining_trade_once(cursors: Path, tmp_path: Path) -> None:
    store = load_store(cursors.with_name("revised.db.gz"), tmp_path).store
    recorded = read_json(cursors.with_name("cursors.json"))[cursors.stem]
    options = *SELECTIONS[cursors.stem], "--cursors", shutil.copy(cursors, tmp_path)
    rows = exported(store, *options)
    assert [(row["market"], Decimal(row["price"])) for row in rows] == [("LOTS", 90.5)]
    assert differences([*csv.DictReader(recorded)], rows) == []
    assert exported(store, *options) == []


@each_release
@pytest.mark.parametrize("name", BACKED_UP)
@pytest.mark.usefixtures("roots_of_the_release")
def test_backup_has_the_books_and_trades_of_its_store(
    packed: Path, name: str, tmp_path: Path
) -> None:
    unpack_tar(packed, tmp_path)
    backup, recorded = tmp_path / name / f"{name}.db", read_json(packed.with_name(f"{name}.json"))
    audit = json.loads(command("audit", backup, "--json"))
    assert (audit["sound"], audit["book_root"]) == (True, recorded["audit"]["book_root"])
    assert differences([*csv.DictReader(recorded["export"])], exported(backup)) == []


@pytest.mark.long
@virtual_time
@each_release
async def test_restored_backup_signs_only_once_another_peer_confirms_its_log(
    packed: Path, tmp_path: Path
) -> None:
    unpack_tar(packed, tmp_path)
    witness = load_store(packed.with_name("witness.db.gz"), tmp_path)
    original = load_store(packed.with_name("archive.db.gz"), tmp_path)
    restored = original._replace(store=tmp_path / "archive" / "archive.db")
    async with linked(restored) as (bob,):
        found = await terms_and_ledgers(bob)
        assert differences(original.recorded["terms_and_ledgers"], found) == []
        await trio.sleep(30)
        assert bob.damage == () and not bob.can_submit
    async with linked(witness, restored) as (alice, bob):
        with trio.fail_after(60):
            assert (await bob.place(limit("sell", "1", "0.001"))).state == "filled"
        assert not alice.proofs()


def exported(store: Path, *options: object) -> list[dict[str, str]]:
    return [*csv.DictReader(command("trades", store, *options).splitlines())]
