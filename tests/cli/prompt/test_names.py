"""Local member names: assigning them at the prompt, and loading them from ``STORE.names``."""

from __future__ import annotations

from pathlib import Path

import pytest
from cli.desks import ALICE, BOB, GENESIS, MARKETS, MEMBERS
from support.trio_peers import keypair
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.cli.prompt.names import load_names
from gossipbook.cli.prompt.session import Session

pytestmark = virtual_time
DAVE, ERIN = keypair(4).peer_id, keypair(5).peer_id


async def test_assigned_name_is_displayed_and_survives_restart(tmp_path: Path) -> None:
    store = str(tmp_path / "me.db")
    alone = gb.Genesis("alone", MARKETS, members=MEMBERS, witnesses=[ALICE.peer_id])
    async with gb.open_peer(alone, ALICE) as peer:
        session = Session(peer, store)
        await session.answer(f"admit {DAVE.hex()}")
        await session.answer(f"name {DAVE.hex()[:8]} dave")
        await session.answer(f"name {ERIN.hex()} erin")
        assert session.names.peer(DAVE) == "dave"
        members = (await session.answer("members")).fields["members"]
        assert {member["name"] for member in members} == {*GENESIS.names.values(), "dave"}
        assert [item.value for item in session.complete("remove d")[1]] == ["dave"]
        await session.answer("name dave dave.smith")
        assert peer.names[DAVE] == "dave.smith"
    async with gb.open_peer(GENESIS, ALICE) as peer:
        load_names(peer, store)
        assert peer.names == {**GENESIS.names, DAVE: "dave.smith", ERIN: "erin"}
        assert DAVE not in GENESIS.names


@pytest.mark.parametrize(
    ("line", "message"),
    [
        (f"name {DAVE.hex()} BOB", f"BOB is the name of {BOB.peer_id.hex()}; choose another"),
        (f"name {DAVE.hex()} a/b", "'a/b' is not allowed; use 1 to 32 letters and digits"),
        ("name dave dave", "unknown key 'dave'"),
        (f"name {DAVE.hex()}", "Missing argument 'NAME'"),
    ],
)
async def test_invalid_or_taken_name_is_refused(tmp_path: Path, line: str, message: str) -> None:
    async with gb.open_peer(GENESIS, ALICE) as peer:
        with pytest.raises(gb.UsageError) as caught:
            await Session(peer, str(tmp_path / "me.db")).answer(line)
        assert message in str(caught.value) and peer.names == GENESIS.names
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("[members", "Expected ']'"),
        ("dave = 1", "write [members]"),
        ("[members]\ndave = 'ca93'", "is not a public key"),
        (f"[members]\nbob = '{DAVE.hex()}'", "bob is the name of"),
    ],
)
async def test_malformed_names_file_is_ignored_and_not_overwritten(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, text: str, message: str
) -> None:
    file = tmp_path / "me.db.names"
    file.write_text(text)
    async with gb.open_peer(GENESIS, ALICE) as peer:
        load_names(peer, str(tmp_path / "me.db"))
        assert message in caplog.text and peer.names == GENESIS.names
        if "bob" not in text:
            with pytest.raises(gb.UsageError, match="fix the file, or remove it"):
                await Session(peer, str(tmp_path / "me.db")).answer(f"name {ERIN.hex()} erin")
    assert file.read_text() == text
