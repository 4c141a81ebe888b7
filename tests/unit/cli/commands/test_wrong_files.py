"""Each command refuses a file past its limit, and prints no control character from a file."""

import json
import os
from pathlib import Path

import pytest
from click.testing import CliRunner

import gossipbook as gb
from gossipbook.cli.app import gossipbook
from gossipbook.cli.prompt.names import read_names
from gossipbook.cli.replay import cases, runner
from gossipbook.cli.replay.table_heads import TableOptions
from gossipbook.services.web.tokens import load_token

CONTROLS = "\x1b]0;title\x07\x9b\x7f\u202e"
QUOTED = json.dumps(CONTROLS).replace("\x7f", "\\u007f")
MARKET = 'name = "n\\u202e"\n[[markets]]\nsymbol = "T"\n'


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def run(*arguments):
    return CliRunner().invoke(gossipbook, arguments, catch_exceptions=False, color=True)


def write_sparse(name, beginning, size_bytes):
    with open(name, "wb") as file:
        file.write(beginning.ljust(min(size_bytes, 1 << 20), b" "))
        file.truncate(size_bytes)


@pytest.mark.parametrize(
    ("command", "beginning", "limit"),
    [
        ("genesis", MARKET.encode(), 16 << 20),
        ("genesis --show", b"gossipbook network 1\n", 16 << 20),
        ("keygen --show", b"gossipbook key 1\n", 4 << 10),
        ("replay", b"side,price,quantity\n", 256 << 20),
    ],
)
def test_command_refuses_a_file_past_its_limit(command, beginning, limit):
    write_sparse("big", beginning, limit + 1)
    result = run(*command.split(), "big")
    assert result.exit_code == 2 and f"limit of {limit:,} bytes" in result.stderr


def test_names_and_token_files_have_limits():
    write_sparse("me.db.names", b"[members]\n", 1 << 30)
    with pytest.raises(gb.UsageError, match="limit of 16,777,216 bytes"):
        read_names("me.db")
    with pytest.raises(gb.UsageError, match="limit of 65,536 bytes"):
        load_token("me.db.names")


@pytest.mark.parametrize("line", ["some log line", '{"level": "info"}'])
def test_text_of_another_kind_is_refused_by_its_first_lines(line, monkeypatch):
    lines = iter([line] * 100_000)
    monkeypatch.setattr(cases, "read_lines", lambda path: lines)
    with pytest.raises(gb.UsageError, match="log:1: "):
        runner.read_file("log", TableOptions())
    assert len(list(lines)) > 98_000


@pytest.mark.parametrize("command", ["genesis", "replay"])
def test_key_file_in_place_of_text_is_refused_without_showing_it(command):
    gb.Keypair.generate().save("me.key")
    result = run(command, "me.key")
    assert result.exit_code == 2 and "but a key file" in result.stderr


def test_table_is_replayed_from_a_pipe():
    reading, writing = os.pipe()
    os.write(writing, b"side,price,quantity\nbuy,10,2\nsell,10,1\n")
    os.close(writing)
    result = run("replay", "--json", f"/dev/fd/{reading}")
    os.close(reading)
    assert json.loads(result.stdout)["trades"] == [[1, 0, 10, 1]]


@pytest.mark.parametrize(
    ("command", "text"),
    [
        ("genesis", MARKET),
        ("genesis", f"{MARKET}{QUOTED} = 1"),
        ("genesis", f"{MARKET}funds.{QUOTED} = 1"),
        ("genesis", f"{MARKET}a = b{CONTROLS}"),
        ("genesis --show", CONTROLS),
        ("keygen --show", CONTROLS),
        ("audit", CONTROLS),
        ("replay", f'{{"op": "case", "name": {QUOTED}}}'),
        ("replay", f'{{"op": "case", "name": "n", "amend_policy": {QUOTED}}}'),
        ("replay", f'{{"op": {CONTROLS}}}'),
        ("replay", '{"op": "case", "name": "n"}\n{"op": "expect", "reject_seqs": [1]}'),
        ("replay", f"side,price,quantity,symbol\nbuy,1,1,A\nbuy,1,1,{CONTROLS}"),
    ],
)
def test_control_characters_in_a_file_or_its_name_are_printed_as_escapes(command, text):
    Path(f"f{CONTROLS}").write_text(text, "utf-8")
    output = run(*command.split(), f"f{CONTROLS}").output
    assert r"\x1b]0;title\x07" in output
    assert "\x1b]" not in output and not set(output) & set("\x07\x9b\x7f\u202e")
