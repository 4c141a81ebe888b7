"""The manual's hosts run with the autopilot, from the first line after a restart without a seat."""

import asyncio
import runpy
from contextlib import asynccontextmanager
from datetime import timedelta
from functools import partial

import pytest
import trio
from click.testing import CliRunner
from project.test_taught_bots import ROOT, printed
from support.club import club, seated
from support.trio_peers import until
from support.virtual_time import real_time, virtual_time

import gossipbook as gb
from gossipbook import aio
from gossipbook.cli.app import gossipbook
from gossipbook.cli.prompt import control_socket

pytestmark = pytest.mark.long

OPTIONS = {"listen": "127.0.0.1:0", "autopilot": True}


@asynccontextmanager
async def seat_at_a_server(folder, market):
    """Found the market in the folder "ann", and stop once a server can take the seat."""

    async def serve(invitation, task_status):
        async with gb.join_market(invitation, folder / "server", **OPTIONS) as server:
            task_status.started(server)
            await trio.sleep_forever()

    with trio.fail_after(120):
        async with trio.open_nursery() as nursery:
            async with gb.start_market(folder / "ann", market, **OPTIONS) as ann:
                server = await nursery.start(serve, ann.invite())
            await until(lambda: server.membership.witnesses == (server.peer_id,), "the handover")
            yield server
            assert server.membership.witnesses == (server.peer_id,)
            nursery.cancel_scope.cancel()


@virtual_time
async def test_loop_of_rounds_goes_on_after_a_restart():
    page = printed("docs/guides/markets.md", "def host_rounds", gb=gb, trio=trio)
    terms = gb.Funds(quantity=2, cash=20), timedelta(seconds=5)
    async with club(2) as cluster:
        ann, bob = cluster.peers
        await ann.approve(gb.ListMarket(gb.Market("MUG-0", closes=gb.HALTED)), wait=True)
        with trio.move_on_after(2):
            await page.host_rounds(ann, *terms)
        await cluster.leave(0)
        await trio.sleep(10)
        with trio.move_on_after(12):
            await page.host_rounds(await cluster.restart(0), *terms)
        symbols = [market.symbol for market in bob.genesis.revisions]
        assert symbols[1:5] == ["MUG-0", "MUG-1", "MUG-2", "MUG-3"] and seated(cluster) == [1]


@real_time
async def test_guest_buys_once_although_it_joins_twice_and_ask_halts(tmp_path):
    market, store = gb.Market("KWH", tick_size="0.01"), str(tmp_path / "ann/me.db")
    async with (
        seat_at_a_server(tmp_path, market),
        gb.start_market(tmp_path / "ann", market, **OPTIONS) as ann,
    ):
        invitation = ann.invite()
        await ann.place(gb.LimitOrder("KWH", "sell", price=40, quantity=10))
        for _ in range(2):
            async with gb.join_market(invitation, tmp_path / "bob", listen="127.0.0.1:0") as bob:
                order = gb.LimitOrder("KWH", "buy", price=50, quantity=3)
                result = await bob.place(order, client_id=1, retry=True)
                assert str(result) == "buy 3 at 50.00 in KWH: filled; 40.00 on average"
                assert bob.position("KWH").bought == 3
        async with control_socket.answer_clients(ann, store):
            words = ["ask", store, "halt", "KWH"]
            result = await trio.to_thread.run_sync(CliRunner().invoke, gossipbook, words)
        assert result.exit_code == 0, result.output
        assert ann.genesis.market("KWH").closes == gb.HALTED


@pytest.mark.release
@real_time
async def test_host_of_the_contest_invites_closes_and_bills(tmp_path, monkeypatch):
    lines = []
    names = {"print": lambda line, **_: lines.append(line)}
    host = runpy.run_path(ROOT / "examples/contest/host.py", names)
    bot = runpy.run_path(ROOT / "examples/contest/bot.py", names)
    monkeypatch.setattr(gb, "start_market", partial(gb.start_market, autopilot=True))
    async with seat_at_a_server(tmp_path, host["KWH"]), trio.open_nursery() as nursery:
        nursery.start_soon(host["main"], tmp_path / "ann", "127.0.0.1:0", 2, 1)
        await until(lambda: bool(lines), "the host invites")
        await bot["main"](lines[0].split()[2], tmp_path / "bob")
        await until(lambda: any("serving bots" in line for line in lines), "the host has billed")
        nursery.cancel_scope.cancel()
    first, second = (line for line in lines if line.startswith("bill of bob"))
    assert first == second


@pytest.mark.release
@real_time
async def test_host_halts_and_invites_under_asyncio(tmp_path):
    async def host():
        async with asyncio.timeout(60), aio.start_market(tmp_path / "ann", **OPTIONS) as ann:
            await ann.approve(gb.ListMarket(gb.Market("TEA", closes=gb.HALTED)))
            async with aio.join_market(await ann.invite(), tmp_path / "bob", listen=False):
                pass

    async with seat_at_a_server(tmp_path, gb.Market("TEA")) as server:
        await trio.to_thread.run_sync(asyncio.run, host())
        assert server.genesis.market("TEA").closes == gb.HALTED
        assert "bob" in server.all_names.values()
