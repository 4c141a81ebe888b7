"""Opening a store caches the names in the genesis, for commands that read the store later."""

from pathlib import Path

import pytest
from support.trio_peers import keypair
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.storage.member_names import load_member_names, save_names

ALICE, BOB, CAROL = (keypair(number).peer_id for number in (1, 2, 3))


async def open_once(store: Path, members: dict[str, gb.PeerId] | list[gb.PeerId]) -> None:
    keys = members.values() if isinstance(members, dict) else members
    genesis = gb.Genesis("names", [gb.Market("TEA")], members, witnesses=keys)
    async with gb.SqliteStore(store).open(genesis, ALICE):
        pass


@virtual_time
async def test_name_cache_keeps_the_latest_names_if_a_genesis_has_none(
    tmp_path: Path,
) -> None:
    store = tmp_path / "me.db"
    await open_once(store, [ALICE, BOB])
    assert not (tmp_path / "me.db.members").exists()
    await open_once(store, {"alice": ALICE, "bob": BOB})
    await open_once(store, {"alice": ALICE, "robert": BOB})
    await open_once(store, [ALICE, BOB])
    assert load_member_names(store) == {ALICE: "alice", BOB: "robert"}


def test_former_member_keeps_its_name_until_another_key_takes_it(tmp_path: Path) -> None:
    store = tmp_path / "me.db"
    save_names(store, {ALICE: "alice", BOB: "bob"})
    save_names(store, {CAROL: "Bob"})
    assert load_member_names(store) == {ALICE: "alice", CAROL: "Bob"}


def test_corrupt_and_cut_off_lines_are_ignored(tmp_path: Path) -> None:
    lines = f"{ALICE.hex()} alice\n{BOB.hex()} b\xffb\n{CAROL.hex()} car"
    (tmp_path / "me.db.members").write_text(lines, "latin-1")
    assert load_member_names(tmp_path / "me.db") == {ALICE: "alice"}


@virtual_time
async def test_unwritable_file_is_logged_and_the_store_opens(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    (tmp_path / "me.db.members").mkdir()
    await open_once(tmp_path / "me.db", {"alice": ALICE})
    assert "me.db.members cannot be written" in caplog.text
    assert not list(tmp_path.glob("*.gossipbook-draft-*"))
