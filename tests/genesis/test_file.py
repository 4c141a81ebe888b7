"""A network file is read as it was written, or not at all."""

import os
from collections.abc import Callable
from pathlib import Path

import pytest

import gossipbook as gb
from gossipbook.errors import UsageError
from gossipbook.genesis.file import checksum

ALICE, BOB = (gb.Keypair.from_seed(bytes([number]) * 32).peer_id for number in (1, 2))
MARKETS = [gb.Market("ONE"), gb.Market("TWO")]
OPEN = gb.Genesis("demo", [gb.Market("BTC-USD", tick_size="0.01")], start=5)
CLOSED = gb.Genesis("club", MARKETS, members=[ALICE, BOB])
WATCHED = gb.Genesis("club", MARKETS, witnesses=[BOB], quorum="majority")
NAMED = gb.Genesis("club", MARKETS, members={"bob-2": BOB, "alice": ALICE})


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "one.network"


@pytest.fixture
def text(path: Path) -> str:
    """The file of ``NAMED``, which stands at ``path``."""
    NAMED.save(path)
    return path.read_text()


@pytest.mark.parametrize(
    "genesis", [OPEN, CLOSED, NAMED, WATCHED], ids=["open", "closed", "named", "watched"]
)
def test_what_is_saved_is_loaded(genesis: gb.Genesis, path: Path) -> None:
    genesis.save(path)
    loaded = gb.Genesis.load(path)
    assert (loaded, loaded.names) == (genesis, genesis.names)


def test_some_members_may_lack_a_name(path: Path) -> None:
    """Such as those that were admitted before the witnesses listed a market."""
    only_alice = CLOSED.named_like(gb.Genesis("club", MARKETS, members={"alice": ALICE}))
    only_alice.save(path)
    loaded = gb.Genesis.load(path)
    assert (loaded, loaded.names) == (CLOSED, {ALICE: "alice"})


def test_the_file_holds_what_it_says_it_holds(text: str) -> None:
    lines = text.splitlines()
    assert lines[:3] == [
        "gossipbook network 1",
        "# club: ONE, TWO",
        f"id {CLOSED.network_id.hex()}",
    ]
    assert f"member {ALICE.hex()} alice" in lines and f"member {BOB.hex()} bob-2" in lines
    assert max(map(len, lines)) <= 78  # mail programs break longer lines


@pytest.mark.parametrize(
    "changed",
    [
        lambda text: text.replace("\n", "\r\n"),
        lambda text: "\ufeff" + text,
        lambda text: "\n\n" + text.replace("\n", "\n\n"),
        lambda text: "".join(f"   {line}  \n" for line in text.splitlines()),
        lambda text: text.rstrip("\n"),
    ],
    ids=["dos", "bom", "blank lines", "indented", "no last line break"],
)
def test_white_space_may_change_on_the_way(
    path: Path, text: str, changed: Callable[[str], str]
) -> None:
    path.write_bytes(changed(text).encode())
    assert gb.Genesis.load(path) == NAMED


def test_a_lost_line_and_a_changed_character_are_noticed_wherever_they_are(
    path: Path, text: str
) -> None:
    lines = text.splitlines()
    damaged = ["\n".join(lines[:at] + lines[at + 1 :]) for at in range(len(lines))]
    for at, character in enumerate(text):
        if not character.isspace():
            damaged.append(text[:at] + ("x" if character != "x" else "y") + text[at + 1 :])
    for other in damaged:
        path.write_text(other)
        with pytest.raises(UsageError):
            gb.Genesis.load(path)


def refusal_of(path: Path, data: str | bytes) -> str:
    """What is said about a file with this in it."""
    path.write_bytes(data if isinstance(data, bytes) else data.encode())
    with pytest.raises(UsageError) as refusal:
        gb.Genesis.load(path)
    assert repr(str(path)) in str(refusal.value)
    return str(refusal.value)


def test_damage_is_told_with_the_file_and_the_remedy(path: Path, text: str) -> None:
    for data, words in [
        (text.rpartition("end")[0], "is damaged: its end is missing; ask for it again"),
        (text.replace("alice", "alicf"), "is damaged: its checksum does not hold; ask for it"),
        (text.replace("network 1", "network 4"), "use the version of gossipbook that wrote it"),
    ]:
        assert words in refusal_of(path, data)


def test_what_somebody_else_put_together_is_refused(path: Path) -> None:
    """With the right checksum: only its maker can say what went wrong."""
    OPEN.save(path)
    head, about, network_id, *genesis, _ = path.read_text().splitlines()
    for forged, words in [
        ([f"id {CLOSED.network_id.hex()}", *genesis], "is not that of the network in it"),
        ([network_id, f"member {ALICE.hex()} a", *genesis], "is not that of the network in it"),
        ([network_id, "member 01 alice", *genesis], "is not a public key"),
        (
            [network_id, f"member {ALICE.hex()} \x1b[31m", *genesis],
            r"member name '\x1b[31m' is not allowed",
        ),
        ([network_id, "genesis", "gA=="], "a genesis is [rules"),
    ]:
        lines = [head, about, *forged]
        text = "\n".join([*lines, f"end {checksum(lines)}"])
        assert words in refusal_of(path, text)


def test_a_file_of_another_kind_is_called_by_its_name(path: Path, tmp_path: Path) -> None:
    gb.Keypair.generate().save(tmp_path / "me.key")
    for data, words in [
        ((tmp_path / "me.key").read_bytes(), "is no network file but a key file"),
        (b"SQLite format 3\0\x10\0\xff\xff" + bytes(99), "is no network file but a store"),
        (b"gossipbook tape 1\n\0\0\0\x05", "is no network file but a tape"),
        (b"\xff\xfe\x00", "is no network file; `gossipbook genesis MARKETS.toml` makes one"),
        (b"", "is no network file; `gossipbook genesis MARKETS.toml` makes one"),
    ]:
        assert words in refusal_of(path, data)
    toml = refusal_of(tmp_path / "m.toml", "name = 'demo'\n")
    assert f"is no network file; `gossipbook genesis {tmp_path / 'm.toml'}` makes one" in toml


def test_where_nothing_can_be_read_the_path_is_named(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match=r"there is no network file '.*nowhere'; .* makes one"):
        gb.Genesis.load(tmp_path / "nowhere")
    with pytest.raises(UsageError, match="no network can be read from"):
        gb.Genesis.load(tmp_path)


def test_nothing_is_overwritten_unasked(path: Path, text: str) -> None:
    with pytest.raises(UsageError, match="exists"):
        OPEN.save(path)
    assert path.read_text() == text
    OPEN.save(path, replace=True)
    assert gb.Genesis.load(path) == OPEN
    assert os.listdir(path.parent) == ["one.network"]


def test_the_largest_network_goes_into_a_file(path: Path) -> None:
    markets = [gb.Market(f"MARKET-{number:04}-{'X' * 18}", "0.000001") for number in range(1024)]
    genesis = gb.Genesis("large", markets, members=[ALICE])
    genesis.save(path)
    assert gb.Genesis.load(path) == genesis
