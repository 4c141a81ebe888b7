"""A store's path always names the same file, despite SQLite's special names, links and chdir."""

from contextlib import closing
from pathlib import Path

import pytest
import trio
from reference.authors import GENESIS
from support.store_files import OWNER, FilledStore, checkpoint_after, opened, written_by

import gossipbook as gb
from gossipbook.peer.offline.stored_peer import read_store
from gossipbook.replica.stored import Write
from gossipbook.storage.sqlite.files import connect


@pytest.mark.parametrize("name", ["file:a.db", "file:b.db?mode=memory", ":memory:"])
def test_special_sqlite_name_is_an_ordinary_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    key = gb.Keypair.from_seed(bytes(32))
    genesis = gb.Genesis("paths", [gb.Market("TEA")], [key.peer_id], witnesses=[key.peer_id])

    async def create() -> None:
        async with gb.SqliteStore(name).open(genesis, key.peer_id) as store:
            await store.write(Write(votes_from=1))

    monkeypatch.chdir(tmp_path)
    trio.run(create)
    assert read_store(name).loaded.votes_from == 1
    gb.last_word(name, key)
    gb.continue_network(name, "next.network")
    files = {path.name for path in tmp_path.iterdir()}
    assert files == {name, f"{name}.lock", f"{name}.until-0", "next.network"}


def test_open_store_ignores_a_change_of_working_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    log, elsewhere = written_by(1, 3), tmp_path / "elsewhere"
    elsewhere.mkdir()

    async def main() -> None:
        async with gb.SqliteStore("peer.db", keep="all").open(GENESIS, OWNER) as store:
            await store.write(Write(log))
            monkeypatch.chdir(elsewhere)
            assert await store.was_written(log)  # reopens the file
            await store.write(Write(checkpoint=checkpoint_after(7, log), is_anew=True))

    monkeypatch.chdir(tmp_path)
    trio.run(main)
    assert list(elsewhere.iterdir()) == []
    assert len(opened(tmp_path / "peer.db.until-0").entries) == 3


def test_symbolic_link_shares_lock_and_write_ahead_log_with_its_target(tmp_path: Path) -> None:
    store = FilledStore(tmp_path / "running.db")
    store.commit(written_by(1, 3))
    (tmp_path / "to_running.db").symlink_to(store.path)
    (tmp_path / "to_crashed.db").symlink_to(store.found_after(tmp_path / "crashed.db"))
    with pytest.raises(gb.StoreError, match="in use by another peer"):
        opened(tmp_path / "to_running.db")
    store.close()
    assert len(read_store(tmp_path / "to_crashed.db").loaded.entries) == 3


def test_file_on_a_windows_share_can_be_read(tmp_path, monkeypatch):
    """Here, //tmp/x is /tmp/x. On Windows its URI is file://tmp/x, with a server's name."""
    with closing(connect(tmp_path / "a.db")) as connection:
        connection.execute("PRAGMA user_version = 7")
    monkeypatch.setattr(Path, "as_uri", lambda path: f"file:{path}")
    with closing(connect(Path(f"/{tmp_path}/a.db"), access="read")) as connection:
        assert connection.execute("PRAGMA user_version").fetchone() == (7,)
