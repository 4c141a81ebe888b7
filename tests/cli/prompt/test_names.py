"""Names of members whom no genesis names: at the prompt, in a file beside the store, in the log."""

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


async def test_a_name_is_used_everywhere_and_known_after_a_restart(tmp_path: Path) -> None:
    store = str(tmp_path / "me.db")
    alone = gb.Genesis("alone", MARKETS, members=MEMBERS, witnesses=[ALICE.peer_id])
    async with gb.open_peer(alone, ALICE) as peer:
        session = Session(peer, store)
        await session.answer(f"admit {DAVE.hex()}")
        await session.answer(f"name {DAVE.hex()[:8]} dave")
        await session.answer(f"name {ERIN.hex()} erin")
        assert session.names.peer(DAVE) == "dave"
        told = (await session.answer("members")).fields["members"]
        assert {member["name"] for member in told} == {*GENESIS.names.values(), "dave"}
        assert [item.value for item in session.complete("remove d")[1]] == ["dave"]
        await session.answer("name dave dave.smith")
        assert peer.names[DAVE] == "dave.smith"
    async with gb.open_peer(GENESIS, ALICE) as peer:
        load_names(peer, store)
        assert peer.names == {**GENESIS.names, DAVE: "dave.smith", ERIN: "erin"}
        assert DAVE not in GENESIS.names


@pytest.mark.parametrize(
    ("line", "words"),
    [
        (f"name {DAVE.hex()} BOB", f"BOB is the name of {BOB.peer_id.hex()}; choose another"),
        (f"name {DAVE.hex()} a/b", "'a/b' is not allowed; use 1 to 32 letters and digits"),
        ("name dave dave", "'dave' names no key here"),
        (f"name {DAVE.hex()}", "Missing argument 'NAME'"),
    ],
)
async def test_a_name_that_cannot_be_is_refused(tmp_path: Path, line: str, words: str) -> None:
    async with gb.open_peer(GENESIS, ALICE) as peer:
        with pytest.raises(gb.UsageError) as caught:
            await Session(peer, str(tmp_path / "me.db")).answer(line)
        assert words in str(caught.value) and peer.names == GENESIS.names
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("[members", "Expected ']'"),
        ("dave = 1", "write [members]"),
        ("[members]\ndave = 'ca93'", "is not a public key"),
        (f"[members]\nbob = '{DAVE.hex()}'", "bob is the name of"),
    ],
)
async def test_a_file_that_is_broken_stops_no_peer_and_is_not_overwritten(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, text: str, words: str
) -> None:
    file = tmp_path / "me.db.names"
    file.write_text(text)
    async with gb.open_peer(GENESIS, ALICE) as peer:
        load_names(peer, str(tmp_path / "me.db"))
        assert words in caplog.text and peer.names == GENESIS.names
        if "bob" not in text:
            with pytest.raises(gb.UsageError, match="mend the file, or remove it"):
                await Session(peer, str(tmp_path / "me.db")).answer(f"name {ERIN.hex()} erin")
    assert file.read_text() == text
