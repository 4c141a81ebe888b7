"""Prompt commands from a pipe: splitting the input into lines, and answering each."""

import json
import os
from collections.abc import AsyncGenerator, Iterable
from contextlib import aclosing
from pathlib import Path
from typing import Any

import pytest
import trio
from support.trio_peers import keypair, until
from support.virtual_time import real_time, virtual_time

import gossipbook as gb
from gossipbook.cli.prompt.commands import prompt
from gossipbook.cli.prompt.pipe import Pipe, read_lines
from gossipbook.cli.prompt.session import READS, Session

GENESIS = gb.Genesis("machines", [gb.Market("BTC-USD", tick_size="0.01")])


async def each(lines: Iterable[str]) -> AsyncGenerator[str]:
    for line in lines:
        await trio.lowlevel.checkpoint()
        yield line


async def piped(lines: Iterable[str], **options: Any) -> Pipe:
    pipe = Pipe(None, **options)
    async with gb.open_peer(GENESIS, keypair(1)) as peer, aclosing(each(lines)) as incoming:
        await pipe.answer(Session(peer), incoming)
    return pipe


@virtual_time
async def test_each_line_is_answered_and_errors_have_line_numbers(
    capsys: pytest.CaptureFixture[str],
) -> None:
    pipe = await piped(
        ["# a script", "", "buy 1 50", "buy 1 50.001", "byu", "buy 1 5 fok", "orders"]
    )
    written, errors = capsys.readouterr()
    first, rejected, *_, last = written.splitlines()
    assert "REJECTED" in rejected, "a rejection is an answer, not a failure"
    assert first == "#1 buy 1 at 50.00 in BTC-USD: resting" and last.startswith("#1")
    assert [item.partition(":")[0] for item in errors.splitlines()] == ["line 4", "line 5"]
    assert pipe.failures == 2


@virtual_time
async def test_json_gives_one_object_for_each_command(capsys: pytest.CaptureFixture[str]) -> None:
    lines = ["# a script", "buy 1 50", "byu", "", "sell 1 50", "quit", "status"]
    pipe = await piped(lines, as_json=True)
    written, errors = capsys.readouterr()
    objects = [json.loads(line) for line in written.splitlines()]
    assert [(item["line"], item.get("command")) for item in objects] == [
        (2, "buy"),
        (3, None),
        (5, "sell"),
    ]
    assert "error" in objects[1] and len(errors.splitlines()) == pipe.failures == 1
    assert objects[2]["order"]["state"] == "filled"
    assert [item["price"] for item in objects[2]["trades"]] == ["50.00"]


async def markets_of_orders(script: str, symbols: str, folder: Path, **options: Any) -> list[str]:
    """Run a script's lines, which `;` separates. Return the markets of its orders, by price."""
    (folder / "script").write_text(script.replace("; ", "\n"))
    own = keypair(1).peer_id
    genesis = gb.Genesis("shop", [*map(gb.Market, symbols.split())], [own], witnesses=[own])
    with open(folder / "script") as stdin:
        pipe = Pipe(stdin, **options)
        async with gb.open_peer(genesis, keypair(1)) as peer, pipe.open(peer):
            await pipe.run(peer, [])
            orders = sorted(peer.orders(), key=lambda order: order.price)
    return [order.order_id.market for order in orders]


@pytest.mark.parametrize(
    ("symbols", "market", "script", "expected"),
    [
        ("TEA", None, "sell 1 1; byu 1 2; sell 1 3", "TEA TEA"),
        ("TEA", None, "market JAM; sell 1 1", ""),
        ("TEA", None, "list JAM; wait seconds 0.05; sell 1 1; sell 1 2 in JAM", "TEA JAM"),
        ("JAM TEA", None, "sell 1 1; sell 1 2 in TEA; sell 1 3; market TEA; sell 1 4", "TEA TEA"),
        ("JAM TEA", "TEA", "sell 1 1; cancel 9; sell 1; sell 1 2", "TEA TEA"),
        ("JAM TEA", "TEA", "market JAMM; sell 1 1; market JAM; sell 1 2", "JAM"),
        ("JAM TEA", "TEA", "market JAM now; market; sell 1 1; sell 1 2 in JAM", "JAM"),
        ("JAM TEA", "TEA", "markt JAM; sell 1 1", ""),
        ("JAM TEA", "TEA", "markets JAM; sell 1 1", ""),
    ],
)
@real_time
async def test_script_orders_only_in_a_market_that_is_beyond_doubt(
    symbols: str, market: str | None, script: str, expected: str, tmp_path: Path
) -> None:
    assert await markets_of_orders(script, symbols, tmp_path, market=market) == expected.split()


@real_time
async def test_script_without_a_market_reads_only_what_it_names_or_what_covers_all(
    capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    script = "book; fills; wait trades 1; markets; position; funds; orders; book in TEA"
    script += "; sell 1 5 in TEA; buy 1 5 in TEA; wait trades 1 in TEA within 1"
    await markets_of_orders(script, "JAM TEA", tmp_path, as_json=True)
    answers = [json.loads(line) for line in capsys.readouterr().out.splitlines()]
    assert [answer["line"] for answer in answers if "error" in answer] == [1, 2, 3]
    assert answers[0]["error"] == (
        "no market is selected, because the network has several; select one with `market SYMBOL`, "
        "or add `in SYMBOL` to the command"
    )
    assert answers[3]["current"] is None


async def piped_at_guest(network: gb.MemoryNetwork, lines: list[str], **options: Any) -> Pipe:
    pipe, transport = Pipe(None, as_json=True, **options), network.transport("guest")
    async with (
        gb.open_peer(GENESIS, keypair(2), transport=transport, bootstrap=["host"]) as peer,
        aclosing(each(lines)) as incoming,
        pipe.open(peer),
    ):
        await pipe.answer(pipe._session, incoming)
    return pipe


@virtual_time
async def test_read_waits_for_a_download_that_outlasts_the_wait_for_a_link(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, caplog
) -> None:
    monkeypatch.setattr("gossipbook.cli.prompt.pipe.UNLINKED_S", 1)
    network = gb.MemoryNetwork(link=gb.Link(latency=0.01, bandwidth=2_000))
    async with gb.open_peer(GENESIS, keypair(1), transport=network.transport("host")) as host:
        for _ in range(40):
            await host.submit(gb.LimitOrder("BTC-USD", "buy", price=1, quantity=1))
        started_s = trio.current_time()
        pipe = await piped_at_guest(network, ["  BOOK"])
    (level,) = json.loads(capsys.readouterr().out)["bids"]
    assert (level["orders"], pipe.failures) == (40, 0) and trio.current_time() > started_s + 2
    assert "the read waits: not caught up" in caplog.text and "--stale-reads" in caplog.text


@virtual_time
@pytest.mark.parametrize("stale_reads", [False, True])
async def test_reads_without_a_link_fail_after_one_wait_unless_they_may_be_stale(
    capsys: pytest.CaptureFixture[str], stale_reads: bool
) -> None:
    network = gb.MemoryNetwork()
    await piped_at_guest(network, [])  # so that the next start has lost its store
    started_s, lines = (
        trio.current_time(),
        ["status", *sorted(READS - {"order", "ledger", "final-fills", "bill", "funds"})],
    )
    pipe = await piped_at_guest(network, lines, stale_reads=stale_reads)
    assert trio.current_time() - started_s == pytest.approx(0 if stale_reads else 10, abs=0.5)
    errors = [line for line in capsys.readouterr().err.splitlines() if line.startswith("line")]
    unknown = ["fills", "orders", "position"]  # of an empty store
    failed = [lines[int(error.split()[1].rstrip(":")) - 1] for error in errors]
    assert failed == (unknown if stale_reads else lines[1:]) and pipe.failures == len(failed)
    remedy = "`wait caught-up`" if stale_reads else "--stale-reads"
    assert all("no peer is linked" in error and remedy in error for error in errors)


def test_reads_are_commands() -> None:
    assert set(prompt.commands) > READS


@real_time
async def test_lines_are_reassembled_across_partial_writes() -> None:
    reader, writer = os.pipe()
    lines: list[str] = []

    async def read() -> None:
        async with aclosing(read_lines(reader)) as incoming:
            async for line in incoming:
                lines.append(line)  # noqa: PERF401  # the test reads it meanwhile

    async with trio.open_nursery() as nursery:
        nursery.start_soon(read)
        for piece in (b"bu", b"y 1 50\nsel", b"l 1", b" 60\n\nboo", b"k"):
            os.write(writer, piece)
            await trio.sleep(0.01)
        await until(lambda: len(lines) == 3, "the whole lines are read")
        assert lines == ["buy 1 50", "sell 1 60", ""]
        os.close(writer)
    os.close(reader)
    assert lines == ["buy 1 50", "sell 1 60", "", "book"]


@pytest.mark.parametrize("pieces", [[b"?\n"], [b"\xff", b"\xfe?\0\n", b"\0"]])
@real_time
async def test_short_first_line_arrives_without_further_input(pieces: list[bytes]) -> None:
    reader, writer = os.pipe()

    async def write() -> None:
        for piece in pieces:
            os.write(writer, piece)
            await trio.sleep(0.01)

    with trio.fail_after(5):
        async with aclosing(read_lines(reader)) as lines, trio.open_nursery() as nursery:
            nursery.start_soon(write)
            assert await anext(lines) == "?"
    os.close(writer)
    os.close(reader)


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
@real_time
async def test_comment_ends_at_any_line_break(end: str, tmp_path: Path) -> None:
    (tmp_path / "script").write_text("# orders\nbuy 1 50\n", newline=end)
    with open(tmp_path / "script", "rb") as script:
        assert [line async for line in read_lines(script.fileno())] == ["# orders", "buy 1 50"]


@real_time
async def test_overlong_line_is_discarded() -> None:
    reader, writer = os.pipe()

    async def write() -> None:
        for _ in range(40):
            await trio.to_thread.run_sync(os.write, writer, b"x" * 60_000)
        os.close(writer)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(write)
        lines = [line async for line in read_lines(reader)]
    os.close(reader)
    assert lines == [None], "it is refused"


@pytest.mark.parametrize("mark", [b"", b"\xef\xbb\xbf"])
@real_time
async def test_no_part_of_an_overlong_first_line_is_run(mark: bytes, tmp_path: Path) -> None:
    (tmp_path / "script").write_bytes(mark + b"buy 1 50".ljust(200_000))
    with open(tmp_path / "script") as script:
        assert [line async for line in read_lines(script.fileno())] == [None]
