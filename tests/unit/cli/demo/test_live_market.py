"""`gossipbook demo --web`: a market with two web pages that runs until it is stopped."""

import errno
import json
import os
import re
import signal
import socket
import subprocess
import sys
import time
from contextlib import suppress
from urllib.request import Request, urlopen

import pytest
from click.testing import CliRunner

import gossipbook as gb
from gossipbook.cli.app import gossipbook
from gossipbook.cli.commands.demo import MARKETS, NAMES
from gossipbook.cli.demo import live_market

DEADLINE_S = 120


def run(*options):
    return CliRunner().invoke(gossipbook, ["demo", "--web", *options])


def read(page, path):
    address, _, token = page.partition("#token=")
    request = Request(address + path, headers={"Authorization": f"Bearer {token}"})
    with urlopen(request, timeout=DEADLINE_S) as response:
        return response.read()


pytestmark = pytest.mark.skipif(os.name != "posix", reason="needs POSIX signals")


@pytest.fixture
def started():
    """`gossipbook demo --web` in a subprocess, and the two URLs that it prints."""
    command = [sys.executable, "-m", "gossipbook", "demo", "--web", "--markets", "1"]
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as process:
        assert "alice, bob, carol, dave, erin and frank trade BTC-USD" in process.stdout.readline()
        lines = [process.stdout.readline() for _ in range(2)]
        yield process, [re.search(r"http://\S+", line)[0] for line in lines]
        process.kill()


@pytest.mark.long
def test_two_pages_show_one_market_until_an_interrupt(started):
    process, pages = started
    assert all(re.fullmatch(r"http://127\.0\.0\.1:\d+/#token=[\w-]+", page) for page in pages)
    assert len(set(pages)) == 2
    peers = [json.loads(read(page, "api/peer")) for page in pages]
    assert [peer["name"] for peer in peers] == ["alice", "bob"]
    assert all(b"<title>gossipbook</title>" in read(page, "") for page in pages)
    deadline_s = time.monotonic() + DEADLINE_S
    final = [[], []]
    while not all(final):
        assert time.monotonic() < deadline_s, "no trade became final"
        final = [
            json.loads(read(page, "api/trades?market=BTC-USD&last=1000&final=true"))
            for page in pages
        ]
    assert json.dumps(final[0][0]) == json.dumps(final[1][0])
    process.send_signal(signal.SIGINT)
    _, errors = process.communicate(timeout=DEADLINE_S)
    assert process.returncode == 130
    assert errors == "gossipbook demo: interrupted\n"


@pytest.mark.long
def test_sigterm_is_reraised_after_cleanup(started):
    process, _ = started
    process.send_signal(signal.SIGTERM)
    _, errors = process.communicate(timeout=DEADLINE_S)
    assert process.returncode == -signal.SIGTERM
    assert errors == ""


def two_free_ports():
    """Return a free port whose successor is free, too."""
    while True:
        with socket.create_server(("127.0.0.1", 0)) as first, suppress(OSError, OverflowError):
            port = first.getsockname()[1]
            socket.create_server(("127.0.0.1", port + 1)).close()
            return port


@pytest.mark.long
def test_pages_are_served_on_two_consecutive_ports():
    port, narration = two_free_ports(), []

    def show(at_s, sentence):
        narration.append(sentence)
        if "Ctrl-C" in sentence:
            signal.raise_signal(signal.SIGINT)

    live_market.LiveMarket(MARKETS[:1], NAMES[:5], gb.Link(), 1, show, opens=False, port=port).run()
    assert narration[1].startswith(f"alice's page: http://127.0.0.1:{port}/#token=")
    assert narration[2].startswith(f"bob's page: http://127.0.0.1:{port + 1}/#token=")


@pytest.mark.long
def test_closed_stdout_raises_broken_pipe_error():
    def show(at_s, sentence):
        raise BrokenPipeError(errno.EPIPE, "closed")

    market = live_market.LiveMarket(
        markets=MARKETS[:1], names=NAMES[:5], link=gb.Link(), seed=1, show=show, opens=False
    )
    with pytest.raises(BrokenPipeError):
        market.run()


@pytest.mark.long
def test_tentative_trades_are_resolved_after_the_partition_heals(monkeypatch):
    """Takes a few seconds of real time, because a thread serves the pages."""
    monkeypatch.setattr(live_market, "CONNECTED_S", 1.0)
    monkeypatch.setattr(live_market, "PARTITION_S", 2.0)
    monkeypatch.setattr(live_market, "ORDERS_PER_S", 60.0)
    narration = []

    def show(at_s, sentence):
        narration.append(sentence)
        if "are decided" in sentence:
            signal.raise_signal(signal.SIGINT)

    market = live_market.LiveMarket(
        markets=MARKETS[:1], names=NAMES[:5], link=gb.Link(), seed=1, show=show, opens=False
    )
    assert market.run() == signal.SIGINT
    assert narration[4].startswith("bob and carol cut off from the rest for 2 s")
    assert narration[5] == "the partition heals"
    seen, final, gone = map(int, re.findall(r"\d+", narration[6]))
    assert seen == final + gone > 0


@pytest.mark.long
def test_without_witnesses_the_sides_of_a_partition_converge_on_one_root(monkeypatch):
    monkeypatch.setattr(live_market, "CONNECTED_S", 1.0)
    monkeypatch.setattr(live_market, "PARTITION_S", 2.0)
    monkeypatch.setattr(live_market, "ORDERS_PER_S", 30.0)
    narration = []

    def show(at_s, sentence):
        narration.append(sentence)
        if "both have" in sentence:
            signal.raise_signal(signal.SIGINT)

    market = live_market.LiveMarket(
        MARKETS[:1], NAMES[:5], gb.Link(), 1, show, opens=False, max_witnesses=0
    )
    assert market.run() == signal.SIGINT
    here, there = re.findall(r"\b[0-9a-f]{8}\b", narration[5])
    assert here != there
    assert re.fullmatch(r"both have the root \w{8}; .* \d+ at alice, \d+ at bob", narration[6])
    assert "final" not in " ".join(narration)


@pytest.mark.parametrize(
    ("options", "words"),
    [
        (("--page", "story.html"), "which --web does not run"),
        (("--processes", "5"), "leave out --processes"),
        (("--orders", "50"), "leave out --orders"),
        (("--json",), "--web has no end"),
        (("--keep", "folder"), "--web persists nothing"),
        (("--peers", "4"), "--web needs 5 peers or more, not 4"),
    ],
)
def test_web_rejects_options_that_do_not_apply(options, words):
    result = run(*options)
    assert result.exit_code == 2
    assert words in " ".join(result.stderr.split())


def test_error_for_missing_web_extra_shows_the_install_command(monkeypatch):
    monkeypatch.delitem(sys.modules, "gossipbook.services.web", raising=False)
    monkeypatch.setitem(sys.modules, "uvicorn", None)
    result = run()
    assert result.exit_code == 2
    assert "pip install '.[web]'" in " ".join(result.stderr.split())
