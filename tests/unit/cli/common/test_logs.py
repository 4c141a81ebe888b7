"""Log output: text and JSON formats, levels, stderr, and file rotation."""

import json
import logging
import re
import sys
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
import trio
from support.virtual_time import virtual_time
from unit.cli.desks import ALICE, BOB, GENESIS

import gossipbook as gb
from gossipbook.cli.common.logs import (
    JsonLines,
    TextLines,
    configure,
    name_peers,
    without_event_warnings,
)
from gossipbook.cli.prompt.session import Session
from gossipbook.gossip.overlay.peering import NO_ROOM
from gossipbook.peer.final.event_log import FinalLog
from gossipbook.util.times import parse_time

LINKS = logging.getLogger("gossipbook.links")
TIME = r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\.\d{3}[-+]\d\d:\d\d"


def record(message: str, level: int = logging.INFO, **extra: object) -> logging.LogRecord:
    made = logging.getLogger("gossipbook.links").makeRecord(
        "gossipbook.links", level, "file.py", 1, message, (), None, extra=extra
    )
    made.created = 1_795_266_185.123
    return made


# ------------------------------------------------------------------ destinations


@virtual_time
@pytest.mark.parametrize("place", ["terminal", "terminal with a log file", "pipe"])
async def test_stall_is_logged_unless_its_notification_shares_the_screen(
    place: str, capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    file, shown = tmp_path / "log", list[str]()
    configure("warning", as_json=False, file=str(file) if "file" in place else None)
    async with gb.open_peer(GENESIS, ALICE) as peer, trio.open_nursery() as nursery:
        session = Session(peer, notify=lambda notice: shown.append(notice.line.text))
        news = session.news
        nursery.start_soon(news.watch if place == "pipe" else news.watch_at_terminal)
        await session.answer("sell 1 10")
        await trio.sleep(30)
        nursery.cancel_scope.cancel()
    (notification,) = shown
    assert notification == (
        "no trade becomes final: 1 witness is connected, 3 are needed; this peer has no link to "
        "any other. See `members`"
    )
    logged = file.read_text() if "file" in place else capsys.readouterr().err
    assert logged.count("no trade becomes final") == (place != "terminal")


@pytest.mark.parametrize(
    "event",
    [
        gb.ClockSkew(90_000_000, True),
        gb.DialRefused("a:1", NO_ROOM),
        gb.Divergence("unresolved", BOB.peer_id, 5, None, None, None, b"", b""),
        gb.ListingOverruled(gb.Market("TEA"), "another listing"),
    ],
)
def test_only_warnings_about_events_are_withheld_and_only_for_a_while(
    event: gb.PeerEvent, capsys: pytest.CaptureFixture[str]
) -> None:
    configure("warning", as_json=True, file=None)
    log = FinalLog(ALICE.peer_id, finality=None)
    with without_event_warnings():
        log.event(event, None, 0)
        LINKS.warning("not an event")
    log.event(event, None, 0)
    lines = [json.loads(line) for line in capsys.readouterr().err.splitlines()]
    assert [line["message"] for line in lines] == ["not an event", str(event)]
    assert not any(name.startswith("_") for name in lines[1])


def test_log_follows_replaced_stderr(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """A prompt replaces stderr while a line is being typed."""
    configure("info", as_json=False, file=None)
    LINKS.info("first")
    out, err = capsys.readouterr()
    assert (out, len(err.splitlines())) == ("", 1)
    assert re.fullmatch(rf"{TIME} INFO  links: first\n", err)
    with (tmp_path / "elsewhere").open("w") as elsewhere:
        monkeypatch.setattr(sys, "stderr", elsewhere)
        LINKS.info("second")
    assert (tmp_path / "elsewhere").read_text().endswith("links: second\n")


@pytest.mark.parametrize(
    ("level", "logged"),
    [
        ("debug", "debug info warning error"),
        ("INFO", "info warning error"),
        ("warning", "warning error"),
        ("Error", "error"),
    ],
)
def test_level_filters_records(level: str, logged: str, capsys: pytest.CaptureFixture[str]) -> None:
    configure(level, as_json=False, file=None)
    for name in ("debug", "info", "warning", "error"):
        getattr(LINKS, name)(name)
    assert [line.split()[-1] for line in capsys.readouterr().err.splitlines()] == logged.split()


def test_log_file_is_appended_to_and_reopened_after_rotation(tmp_path: Path) -> None:
    file = tmp_path / "log"
    file.write_text("before\n")
    configure("info", as_json=False, file=str(file))
    LINKS.info("one")
    file.rename(tmp_path / "log.1")
    LINKS.info("two")
    assert (tmp_path / "log.1").read_text().splitlines()[0] == "before"
    assert "links: one" in (tmp_path / "log.1").read_text()
    assert "links: two" in file.read_text() and "one" not in file.read_text()


def test_other_loggers_are_not_configured(capsys: pytest.CaptureFixture[str]) -> None:
    configure("debug", as_json=False, file=None)
    logging.getLogger("somebody.else").info("not ours")
    assert capsys.readouterr().err == ""
    assert logging.getLogger().level == logging.WARNING


# ------------------------------------------------------------------ formats


@pytest.mark.parametrize(
    ("level", "name"),
    [
        (logging.DEBUG, "DEBUG"),
        (logging.INFO, "INFO "),
        (logging.WARNING, "WARN "),
        (logging.ERROR, "ERROR"),
    ],
)
def test_text_line_has_time_level_logger_and_message(level: int, name: str) -> None:
    local = datetime.fromtimestamp(1_795_266_185.123).strftime("%Y-%m-%d %H:%M:%S")
    line = TextLines().format(record("a1b2c3d4 is linked", level, peer="a1b2c3d4"))
    assert line.startswith(f"{local}.123") and line[29:] == f" {name} links: a1b2c3d4 is linked"
    assert parse_time(line[:29], require_zone=True).timestamp() == 1_795_266_185.123


def test_json_line_includes_extra_fields() -> None:
    line = JsonLines().format(
        record("a1b2c3d4 is gone", logging.WARNING, peer="a1b2c3d4", seq=7, own="0d1f2a3b")
    )
    assert "\n" not in line
    assert json.loads(line) == {
        "ts": datetime.fromtimestamp(1_795_266_185, UTC).strftime("%Y-%m-%dT%H:%M:%S") + ".123Z",
        "level": "warning",
        "logger": "gossipbook.links",
        "message": "a1b2c3d4 is gone",
        "peer": "a1b2c3d4",
        "seq": 7,
        "own": "0d1f2a3b",
    }


def test_values_unknown_to_json_are_written_as_text() -> None:
    line = json.loads(JsonLines().format(record("x", path=Path("/a"), ts="not this")))
    assert line["path"] == "/a"
    assert line["ts"].startswith("2026-11-21T"), "an extra field must not override the timestamp"


@pytest.mark.parametrize(
    ("received", "written"),
    [
        ("gone: x\n2026-11-21 00:00:00.000 INFO  links: fake", r"gone: x\n2026"),
        ("\x1b[2Jclean", r"\x1b[2Jclean"),
        ("\x9b2J and \u202e", r"\x9b2J and \u202e"),
        ("Grüße, 注文", "Grüße, 注文"),
    ],
)
def test_control_characters_from_peers_are_escaped(received: str, written: str) -> None:
    line = TextLines().format(record(received))
    assert written in line and line.isprintable()
    assert json.loads(JsonLines().format(record(received)))["message"] == received
    assert JsonLines().format(record(received)).isprintable()


@pytest.mark.parametrize("as_json", [False, True])
def test_traceback_is_logged(as_json: bool, tmp_path: Path) -> None:
    file = tmp_path / "log"
    configure("info", as_json=as_json, file=str(file))
    try:
        raise ValueError("broken")
    except ValueError:
        LINKS.exception("it failed")
    text: Any = file.read_text()
    if as_json:
        text = json.loads(text)["traceback"]
    assert "Traceback" in text and text.rstrip().endswith("ValueError: broken")


def test_text_line_shows_member_name_before_peer_id() -> None:
    configure("info", as_json=False, file=None)
    key = gb.PeerId(bytes.fromhex("a1b2c3d4" * 8))
    names = [{}]
    name_peers(lambda: names[-1])
    names.append({key: "dave"})
    (handler,) = logging.getLogger("gossipbook").handlers
    line = handler.format(record("a1b2c3d4 is linked; a1b2c3d40 and a1b2c3d5 are not"))
    assert line.endswith(" dave (a1b2c3d4) is linked; a1b2c3d40 and a1b2c3d5 are not")


def test_text_line_shows_an_announced_name_once() -> None:
    ann, eve = gb.PeerId(b"\xaa" * 32), gb.PeerId(b"\xee" * 32)
    formatter = TextLines()
    formatter.follow_names(lambda: {ann: "ann (aaaaaaaa)", eve: "aaaaaaaa (eeeeeeee)"})
    line = formatter.format(record("aaaaaaaa, ann (aaaaaaaa), aaaaaaaa (eeeeeeee)"))
    assert line.endswith(": ann (aaaaaaaa), ann (aaaaaaaa), aaaaaaaa (eeeeeeee)")
