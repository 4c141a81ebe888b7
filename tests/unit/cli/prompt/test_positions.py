"""`position` and `fills` at the prompt."""

import json
import re
from functools import partial
from pathlib import Path
from urllib.request import ProxyHandler, Request, build_opener

import pytest
import trio
from support.trio_peers import keypair
from support.virtual_time import real_time, virtual_time
from unit.cli.desks import desk
from unit.cli.ledgers import ALICE, BOB, CO_OP, alice_and_bob, deal, pass_checkpoints

import gossipbook as gb
from gossipbook.cli.prompt.control_socket import answer_clients, exchange
from gossipbook.cli.prompt.session import Session
from gossipbook.services.web import serve


async def lines_of(peer: gb.Peer, command: str) -> list[str]:
    return [line.text for line in (await Session(peer).answer(command)).lines]


@virtual_time
async def test_position_includes_pruned_trades_for_each_market_and_member() -> None:
    async with alice_and_bob(gb.MemoryNetwork()) as (alice, bob):
        await deal(alice, bob, "buy", "2.50", "10")
        await deal(bob, alice, "buy", "2.40", "3")
        await pass_checkpoints(alice)
        assert alice.trades("TEA") == []
        assert await lines_of(alice, "position") == [
            "market  position   cash  bought  sold",
            "TEA           -7  17.80       3    10",
            "IDLE           0      0       0     0",
        ]
        assert await lines_of(alice, "position in tea member bob") == [
            "market  position    cash  bought  sold",
            "TEA            7  -17.80      10     3",
        ]


@virtual_time
async def test_position_shows_the_totals_of_all_keys_of_a_member() -> None:
    async with alice_and_bob(gb.MemoryNetwork()) as (alice, bob):
        await deal(alice, bob, "buy", "2.50", "10")
        await Session(alice).answer(f"replace-key bob {keypair(9).peer_id.hex()}")
        for command in ("position member bob", "position in TEA member bob"):
            answer = await Session(alice).answer(command)
            assert answer.lines[1].text.split() == ["TEA", "10", "-25.00", "10", "0"]
            assert answer.fields["other_keys"] == [bob.peer_id.hex()]
        assert answer.fields["bought"] == "10"


@virtual_time
async def test_tentative_trade_affects_the_position_but_not_final_fills() -> None:
    network = gb.MemoryNetwork()
    async with alice_and_bob(network) as (alice, bob):
        await alice.place(gb.LimitOrder("TEA", "sell", price=2, quantity=5))
        await gb.wait_until_equal([alice, bob])
        network.partition([bob])
        session = Session(bob)
        await session.answer("buy 5 2")
        assert (await session.answer("position in TEA")).fields["quantity"] == "5"
        assert (await session.answer("position final in TEA")).fields["quantity"] == "0"
        assert await lines_of(bob, "fills") == ["TEA: no final fills"]


@pytest.mark.long
@virtual_time
async def test_fills_command_paginates_trades_whose_entries_were_pruned() -> None:
    async with alice_and_bob(gb.MemoryNetwork()) as (alice, bob):
        await deal(alice, alice, "buy", "1", "2")
        await deal(bob, bob, "buy", "2", "4")
        await deal(alice, bob, "buy", "3", "6")
        await pass_checkpoints(alice)
        assert alice.trades("TEA") == []
        assert await lines_of(alice, "fills 1") == [
            "TEA: 2 final fills",
            "time (UTC)           order  side  price  quantity  role   counterparty",
            "2026-01-01 00:00:00  #2     buy    1.00         2  taker  alice",
            "2026-01-01 00:00:00  #1     sell   1.00         2  maker  alice",
            "for the next page, repeat the command with `from 1`",
        ]
        rest = (await Session(alice).answer("fills from 1")).fields
        (fill,) = rest["fills"]
        assert (fill["side"], fill["price"], fill["counterparty"]) == ("sell", "3.00", BOB.hex())
        assert rest["next"] == 3
        bobs = (await Session(alice).answer("fills member bob")).fields["fills"]
        assert [(fill["side"], fill["quantity"]) for fill in bobs] == [
            ("buy", "4"),
            ("sell", "4"),
            ("buy", "6"),
        ]


@virtual_time
async def test_without_witnesses_there_is_a_position_but_no_final_fill() -> None:
    async with desk(keypair(1), gb.Genesis("open", [gb.Market("TEA")])) as alice:
        await alice.do("sell 2 5")
        await alice.do("buy 2 5")
        assert (await alice.do("position in TEA")).fields["bought"] == "2"
        assert "fills" not in (await alice.do("fills")).fields
        with pytest.raises(gb.NoFinality):
            await alice.do("position final")


@pytest.mark.long
@real_time
async def test_ask_command_returns_the_same_json_as_the_http_api(tmp_path: Path) -> None:
    store = str(tmp_path / "me.db")
    async with (
        gb.open_peer(CO_OP, keypair(1), store=store, alone=True) as peer,
        answer_clients(peer, store),
        serve(peer, port=0) as link,
    ):

        def get(route: str) -> object:
            address, _, token = link.partition("#token=")
            request = Request(f"{address}api/{route}", headers={"Authorization": f"Bearer {token}"})
            with build_opener(ProxyHandler({})).open(request) as got:
                return json.load(got)

        async def ask(command: str) -> dict[str, object]:
            fields = (await trio.to_thread.run_sync(exchange, store, command))["fields"]
            assert fields.pop("command") == command.split()[0]
            return fields

        await deal(peer, peer, "buy", "2.50", "10")
        await deal(peer, peer, "sell", "2.40", "3")
        fetch = partial(trio.to_thread.run_sync, get)
        assert await ask("position") == {"positions": await fetch("position")}
        for command, route in {
            "position final in TEA": "position?market=TEA&final=true",
            "fills in TEA": "fills?market=TEA",
            "fills 1 in TEA": "fills?market=TEA&limit=1",
            "fills from 1 in TEA": "fills?market=TEA&since=1",
            "fills from 9 in TEA": "fills?market=TEA&since=9",
        }.items():
            assert await ask(command) == await fetch(route), command


@virtual_time
async def test_tiny_and_huge_amounts_have_no_exponent() -> None:
    tiny = gb.Market("TEA", "0.00000000001", "0.00000001", funds=gb.Funds("0.001", "0.00000001"))
    markets = [tiny, gb.Market("BIG", "1E+3", "1E+2")]
    genesis = gb.Genesis("tiny", markets, {"alice": ALICE}, witnesses=[ALICE])
    commands = """\
        buy 0.00000003 0.00000000019; sell 0.00000001 0.00000000019; wait seconds 1; book; orders;
        orders all; order 1; trades; ledger; fills; position; position final; markets; terms; funds;
        buy 1 1; buy 1 0.000000000195; buy 0.000000001 1; buy 0.00000001 0.000000000001;
        replace 1 price 0.000000000195; replace 1 reduce 0.000000001; replace 1 reduce 0.00000009;
        buy 100 1500 in BIG; buy 100 1000 in BIG; buy 100 99999999999999999999999999999999999;
        list TEA tick 0.00000000003; list TEA lot 0.00000002; list TEA cash 0.000000000000000000001;
        list TEA cash 0; list TEA tick 0.000000000001; members; news; status"""
    async with desk(keypair(1), genesis) as alice:
        for command in commands.split(";"):
            try:
                lines, fields = await alice.do(command)
                printed = f"{[line.text for line in lines]} {json.dumps(fields)}"
            except gb.GossipbookError as error:
                printed = str(error)
            assert not re.search(r"(?<![\w/])\d+(\.\d+)?[eE][-+]\d", printed), (command, printed)
        assert len(alice.peer.trades("TEA")) == 1
