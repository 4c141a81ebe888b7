"""Network files round-trip exactly, and any corruption is detected."""

import os
import quopri
from collections.abc import Callable
from pathlib import Path
from textwrap import fill, indent
from unicodedata import normalize

import pytest

import gossipbook as gb
from gossipbook.errors import UsageError
from gossipbook.genesis.file import checksum

ALICE, BOB = (gb.Keypair.from_seed(bytes([number]) * 32).peer_id for number in (1, 2))
MARKETS = [gb.Market("ONE"), gb.Market("TWO")]
OPEN = gb.Genesis("demo", [gb.Market("BTC-USD", tick_size="0.01")], start=5)
CLOSED = gb.Genesis("club", MARKETS, members=[ALICE, BOB], witnesses=[ALICE, BOB])
WATCHED = gb.Genesis("club", MARKETS, witnesses=[BOB], quorum="majority")
MEMBERS = {"bob-2": BOB, "alice": ALICE}
NAMED = gb.Genesis("club", MARKETS, members=MEMBERS, witnesses=MEMBERS.values())


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "one.network"


@pytest.fixture
def text(path: Path) -> str:
    """Save ``NAMED`` at ``path``, and return the file's text."""
    NAMED.save(path)
    return path.read_text()


@pytest.mark.parametrize(
    "genesis", [OPEN, CLOSED, NAMED, WATCHED], ids=["open", "closed", "named", "watched"]
)
def test_network_file_round_trips(genesis: gb.Genesis, path: Path) -> None:
    genesis.save(path)
    loaded = gb.Genesis.load(path)
    assert (loaded, loaded.names) == (genesis, genesis.names)


def test_members_without_names_round_trip(path: Path) -> None:
    """A member has no name if, for example, it was admitted after the network began."""
    only_alice = CLOSED.named_like(
        gb.Genesis("club", MARKETS, members={"alice": ALICE}, witnesses=[ALICE])
    )
    only_alice.save(path)
    loaded = gb.Genesis.load(path)
    assert (loaded, loaded.names) == (CLOSED, {ALICE: "alice"})


def test_network_file_has_documented_layout(text: str) -> None:
    lines = text.splitlines()
    assert lines[:3] == [
        "gossipbook network 6",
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
def test_load_tolerates_whitespace_changes(
    path: Path, text: str, changed: Callable[[str], str]
) -> None:
    path.write_bytes(changed(text).encode())
    assert gb.Genesis.load(path) == NAMED


def wrapped(text: str, width: int = 72) -> str:
    return "\n".join(fill(line, width, break_on_hyphens=False) for line in text.splitlines())


MAIL_PROGRAMS: dict[str, Callable[[str], str]] = {
    "wrapped": wrapped,
    "wrapped at a hyphen": lambda text: text.replace("-", "-\n"),
    "reflowed": lambda text: wrapped(text.replace("\n", " "), 78),
    "quoted twice": lambda text: indent(wrapped(indent(text, "> "), 76), ">"),
    "in a message": lambda text: f"Hello,\n```\n{text}```\n-- \nAnn\n",
    "no-break spaces": lambda text: text.replace(" ", "\xa0"),
    "decomposed": lambda text: normalize("NFD", text),
    "quoted-printable": lambda text: quopri.encodestring(wrapped(text).encode()).decode(),
}


@pytest.mark.parametrize("program", MAIL_PROGRAMS)
def test_network_file_survives_mail(path: Path, program: str) -> None:
    revision = gb.Market("end", funds={BOB: gb.Funds(5, 500)}, closes=gb.HALTED)
    members = {"genesis": ALICE, "José-Luis": BOB}
    sent = gb.Genesis("member  id =41", MARKETS, members, witnesses=members.values())
    sent = sent.with_revisions([revision])
    sent.save(path)
    text = MAIL_PROGRAMS[program](path.read_text("utf-8"))
    for encoding in ("utf-8", "utf-16"):
        path.write_text(text, encoding, newline="\r\n")
        loaded = gb.Genesis.load(path)
        assert (loaded, loaded.names, loaded.revisions) == (sent, sent.names, sent.revisions)


@pytest.mark.long
def test_load_detects_any_lost_line_or_changed_character(path: Path, text: str) -> None:
    lines = text.splitlines()
    corrupt = ["\n".join(lines[:at] + lines[at + 1 :]) for at in range(len(lines))]
    for at, character in enumerate(text):
        if not character.isspace():
            corrupt.append(text[:at] + ("x" if character != "x" else "y") + text[at + 1 :])
    for other in corrupt:
        path.write_text(other)
        with pytest.raises(UsageError):
            gb.Genesis.load(path)


def load_error(path: Path, data: str | bytes) -> str:
    """Return the error message for loading a file with this content."""
    path.write_bytes(data if isinstance(data, bytes) else data.encode())
    with pytest.raises(UsageError) as refusal:
        gb.Genesis.load(path)
    assert repr(str(path)) in str(refusal.value)
    return str(refusal.value)


def test_corrupt_file_error_gives_path_and_remedy(path: Path, text: str) -> None:
    for data, message in [
        (text.rpartition("end")[0], "the end line is missing, or is not the last; ask for it"),
        (text.replace("alice", "alicf"), "in transit, so the checksum does not match; ask for it"),
        (f"{text}member {BOB.hex()} dave", "is not the last"),
        (text + indent(text, "> "), "several networks"),
        (text.replace("\n", "<br>\n"), "it is HTML"),
        ("{\\rtf1 " + text.replace("\n", "\\par\n"), "rich text"),
        ("Content-Transfer-Encoding: base64\n\nZ29z", "is an encoded email"),
        (text.encode("utf-16-le"), "another encoding"),
        (text.replace("alice", "José").encode("cp1252"), "0xe9, is not valid UTF-8"),
        (text.replace("network 6", "network 7"), "use the version of gossipbook that wrote it"),
    ]:
        assert message in load_error(path, data)


def test_inconsistent_file_with_valid_checksum_is_rejected(path: Path) -> None:
    OPEN.save(path)
    head, about, network_id, *genesis, _ = path.read_text().splitlines()
    for forged, message in [
        ([f"id {CLOSED.network_id.hex()}", *genesis], "does not match the file's genesis"),
        ([network_id, f"member {ALICE.hex()} a", *genesis], "does not match the file's genesis"),
        ([network_id, "member 01 alice", *genesis], "is not a public key"),
        (
            [network_id, f"member {ALICE.hex()} \x1b[31m", *genesis],
            r"member name '\x1b[31m' is not allowed",
        ),
        ([network_id, "genesis", "gA=="], "a genesis must be [rules"),
    ]:
        lines = [head, about, *forged]
        text = "\n".join([*lines, f"end {checksum(lines)}"])
        assert message in load_error(path, text)


def test_load_error_identifies_other_file_types(path: Path, tmp_path: Path) -> None:
    gb.Keypair.generate().save(tmp_path / "me.key")
    for data, message in [
        ((tmp_path / "me.key").read_bytes(), "is not a network file but a key file"),
        (b"SQLite format 3\0\x10\0\xff\xff" + bytes(99), "is not a network file but a store"),
        (b"gossipbook tape 1\n\0\0\0\x05", "is not a network file but a tape"),
        (b"\xff\xfe\x00", "is not a network file; `gossipbook genesis MARKETS.toml` makes one"),
        (
            b"",
            "is not a network file but an empty file; `gossipbook genesis MARKETS.toml` makes one",
        ),
    ]:
        assert message in load_error(path, data)
    toml = load_error(tmp_path / "m.toml", "name = 'demo'\n")
    assert f"is not a network file; `gossipbook genesis {tmp_path / 'm.toml'}` makes one" in toml


def test_load_error_reports_missing_or_unreadable_path(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match=r"there is no network file '.*nowhere'; .* makes one"):
        gb.Genesis.load(tmp_path / "nowhere")
    with pytest.raises(UsageError, match="cannot read the network file"):
        gb.Genesis.load(tmp_path)


def test_save_overwrites_only_with_replace(path: Path, text: str) -> None:
    with pytest.raises(UsageError, match="exists"):
        OPEN.save(path)
    assert path.read_text() == text
    OPEN.save(path, replace=True)
    assert gb.Genesis.load(path) == OPEN
    assert os.listdir(path.parent) == ["one.network"]


def test_network_with_maximum_markets_round_trips(path: Path) -> None:
    markets = [gb.Market(f"MARKET-{number:04}-{'X' * 18}", "0.000001") for number in range(1024)]
    genesis = gb.Genesis("large", markets, members=[ALICE], witnesses=[ALICE])
    genesis.save(path)
    assert gb.Genesis.load(path) == genesis
