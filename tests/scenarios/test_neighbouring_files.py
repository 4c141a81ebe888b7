"""Nothing that writes a file destroys a user's file with a similar name."""

import re
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock
from unit.cli.ledgers import run

import gossipbook as gb
from gossipbook.cli.ledger.cursors import Cursors, save_cursors
from gossipbook.cli.prompt.names import write_names
from gossipbook.peer.folder.member_folder import MemberFolder
from gossipbook.storage.sqlite.ledger_file import LedgerFile

KEYPAIR = gb.Keypair.from_seed(bytes(32))
GENESIS = gb.Genesis(
    "market", [gb.Market("TEA")], members={"ann": KEYPAIR.peer_id}, witnesses=[KEYPAIR.peer_id]
)
NAMES = (
    *("market.network", "me.key", "cursors", "story.html", "me.db", "me.db.next"),
    *(f"me.db.{suffix}" for suffix in ("members", "names", "ledger", "tape", "until-1")),
)
SUFFIXES = ("new", "next", "mended", "unfinished", "stopped", "tmp", "part", "old", "bak")
CONTENT = b"a user's own file\n" * 10


def trade():
    async def main():
        async with gb.open_peer(GENESIS, KEYPAIR, store="me.db", alone=True) as peer:
            await peer.place(gb.LimitOrder("TEA", "buy", price=1, quantity=1))

    trio.run(main, clock=MockClock(autojump_threshold=0))


def save_network():
    GENESIS.save("market.network")
    GENESIS.save("market.network", replace=True)


def repair_store():
    trade()
    with closing(sqlite3.connect("me.db")) as connection, connection:
        connection.execute("DELETE FROM meta")

    async def main():
        async with gb.SqliteStore("me.db").open(GENESIS, KEYPAIR.peer_id):
            pass

    trio.run(main)
    assert Path("me.db.damaged-1").exists()


def create_ledger():
    with closing(LedgerFile(Path("me.db.ledger").absolute())) as ledger:
        ledger._replace([])


def continue_network():
    trade()
    gb.continue_network("me.db", "market.network")
    assert Path("me.db.until-1").exists()


def record_tape():
    trade()
    assert run("record", "me.db").exit_code == 0


def write_page():
    assert run("demo", "--page", "story.html").exit_code == 0


WRITERS = {
    "network": save_network,
    "key": lambda: KEYPAIR.save("me.key"),
    "key of a folder": lambda: MemberFolder(Path.cwd()).load_or_create_key(),
    "cursors": lambda: save_cursors(Path("cursors"), Cursors("00", [], False, {}, {})),
    "names": lambda: write_names("me.db", GENESIS.names),
    "store": trade,
    "repair": repair_store,
    "ledger": create_ledger,
    "continuation": continue_network,
    "tape": record_tape,
}


@pytest.mark.parametrize(
    "write",
    [
        *(pytest.param(write, id=name) for name, write in WRITERS.items()),
        pytest.param(write_page, id="page", marks=[pytest.mark.long, pytest.mark.release]),
    ],
)
def test_writing_leaves_similar_names_alone_and_no_draft(write, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    neighbours = [Path(f"{name}.{suffix}") for name in NAMES for suffix in SUFFIXES]
    for file in neighbours:
        file.write_bytes(CONTENT)
    write()
    assert [file for file in neighbours if not file.exists() or file.read_bytes() != CONTENT] == []
    assert list(tmp_path.glob("*gossipbook-draft*")) == []


@pytest.mark.parametrize("suffix", [".lock", "-wal", "-shm", "-journal"])
def test_start_refuses_a_key_with_the_name_of_a_working_file(suffix, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    KEYPAIR.save(f"me.db{suffix}")
    with pytest.raises(gb.StoreError, match=f"A key file is never overwritten.*me.db{suffix}"):
        trade()
    assert gb.Keypair.load(f"me.db{suffix}").peer_id == KEYPAIR.peer_id


def test_no_other_module_renames_files():
    """A further one should use ``util/disk.py``, or else be added to the test above."""
    package = Path(gb.__file__).parent
    renaming = re.compile(r"\bos\.(replace|rename|link)\(|\bshutil\.move\(")
    modules = [file for file in package.rglob("*.py") if renaming.search(file.read_text("utf-8"))]
    assert {file.relative_to(package).as_posix() for file in modules} == {
        "util/disk.py",
        "storage/sqlite/files.py",  # from a ``draft_path``
        "peer/offline/backup.py",  # this and the next from a new temporary folder
        "experiments/launch.py",
    }
