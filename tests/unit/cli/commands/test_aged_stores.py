"""The commands that read a whole store give the same results if they pack it, and show progress."""

import sqlite3
from contextlib import closing, nullcontext
from pathlib import Path

import pytest
from support.aged_stores import AgedMarket
from support.repetition import repeated
from support.tiny_windows import tiny_windows
from unit.cli.ledgers import run

from gossipbook.cli.common import progress
from gossipbook.storage.sqlite.reader import Reader

pytestmark = pytest.mark.long

READING, REPLAYING = "reading the store", "replaying the orders"
COMMANDS = {
    "backup peer.db copy": [READING],
    "audit peer.db --json": [READING, REPLAYING, "verifying signatures"],
    "record peer.db": [READING, REPLAYING, "writing the tape"],
    "continue peer.db terms.network": [READING, REPLAYING, "sealing the history"],
    "members peer.db": [],
    "trades peer.db --tentative": [],
}


def prepare(market: AgedMarket, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    folder.mkdir()
    monkeypatch.chdir(folder)
    entries = [entry for author in market.authors for entry in author.entries]
    market.store_of(Path("peer.db"), entries)
    market.terms.save("terms.network")


def results_of(command: str) -> tuple[object, ...]:
    result = run(*command.split())
    paths = [path for path in Path().rglob("*") if path.is_file() and path.suffix != ".lock"]
    output = result.output.replace(str(Path.cwd()), "")
    return result.exit_code, output, {path: path.read_bytes() for path in paths}


@pytest.mark.parametrize("flaw", [None, "signature", "checksum"])
@pytest.mark.parametrize("seed", repeated(range(3), in_ci=1))
@pytest.mark.parametrize("command", COMMANDS)
def test_packing_changes_no_output_or_file(tmp_path, monkeypatch, command, seed, flaw):
    market = AgedMarket(seed)
    if flaw == "signature":
        for author in market.authors:
            author.entries[4] = author.entries[4].changed(signature=bytes(64))
    results = []
    for name, windows in {"decoded": nullcontext(), "packed": tiny_windows()}.items():
        prepare(market, tmp_path / name, monkeypatch)
        if flaw == "checksum":
            with closing(sqlite3.connect("peer.db")) as connection, connection:
                connection.execute("UPDATE entries SET payload = x'00' WHERE seq = 11")
        with windows:
            results.append(results_of(command))
    assert results[0] == results[1]


@pytest.mark.parametrize("command", COMMANDS)
def test_command_holds_only_recent_entries_and_shows_its_stages(tmp_path, monkeypatch, command):
    stages, held_counts, read_all = [], [], Reader.read_all

    def stage_bar(bars, name, total):
        stages.append(name)
        return nullcontext(lambda _: None)

    def counting(reader, *arguments):
        loaded = read_all(reader, *arguments)
        held_counts.append(len(loaded.entries))
        return loaded

    prepare(AgedMarket(0), tmp_path / "market", monkeypatch)
    monkeypatch.setattr(progress, "_stage_bar", stage_bar)
    monkeypatch.setattr(Reader, "read_all", counting)
    with tiny_windows():
        assert run(*command.split()).exit_code == 0
    assert max(held_counts) < 15  # of 90, of which ten are in the last second
    assert [*dict.fromkeys(stages)] == COMMANDS[command]
