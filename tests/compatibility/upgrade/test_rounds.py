"""Rounds with fresh funds over TLS on loopback, with a witness and a guest in processes of 0.14."""

import csv
import os
import subprocess
import sys
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from datetime import timedelta
from decimal import Decimal
from pathlib import Path

import pytest
import trio
from campaigns.e2e.machines import in_thread, source_of
from compatibility.released.members import TIMEOUT_S, Members
from compatibility.upgrade.mixed_network import RELEASE_0_14
from support.trio_peers import until
from support.virtual_time import real_time

import gossipbook as gb
from gossipbook.market_data import Position

pytestmark = pytest.mark.long

HALT = gb.ListMarket(gb.Market("MUG", closes=gb.HALTED), clear="funds")
HOUR = timedelta(hours=1)
NAMES = "ann", "bob", "cat", "dan"


class Classroom:
    """Ann is a witness and Dan a guest of this version. Bob and Cat have those roles on 0.14."""

    def __init__(self, members: Members, software: Path, ann: gb.Peer, dan: gb.Peer) -> None:
        self._members, self._software = members, software
        self.ann, self.dan = ann, dan

    async def ask(self, name: str, line: str) -> dict:
        return await in_thread(self._members.running[name].ask, line)

    async def until(self, name: str, line: str, condition: Callable[[dict], object]) -> dict:
        with trio.fail_after(TIMEOUT_S):
            while not condition(answer := await self.ask(name, line)):
                await trio.sleep(0.05)
        return answer

    async def list_at_ann(self, change: gb.ListMarket) -> None:
        """Bob agrees with the command that his prompt offers."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(lambda: self.ann.approve(change, wait=True))
            members = await self.until("bob", "members", lambda answer: answer["changes"])
            await self.ask("bob", members["changes"][0]["command"])

    async def list_at_bob(self, line: str) -> None:
        """Ann answers the request."""
        async with self.ann.events() as events, trio.open_nursery() as nursery:
            nursery.start_soon(self.ask, "bob", line)
            async for event in events:
                if isinstance(event, gb.ApprovalRequested):
                    await self.ann.approve(event.change, wait=True)
                    break
        await self.until("bob", "members", lambda answer: not answer["changes"])

    async def use_up_funds(self, *, lots: int, price: int) -> None:
        """Check that all have exactly these funds. Dan then sells all to Cat, and Bob all to Ann,
        for all their cash.
        """
        funds = gb.Funds(lots, lots * price)
        for peer in self.ann, self.dan:
            await until(lambda peer=peer: peer.available("MUG", final=True) == funds, "fresh funds")
        for name in "bob", "cat":
            await self.until(name, "funds", lambda answer: _funds_in(answer) == funds)
        sold = await self.dan.place(gb.LimitOrder("MUG", "sell", price=price, quantity=lots))
        assert sold.order.expires == self.dan.genesis.market("MUG").closes
        await self.ask("cat", f"buy {lots} {price}")
        await self.ask("bob", f"sell {lots} {price}")
        await self.ann.place(gb.LimitOrder("MUG", "buy", price=price, quantity=lots))
        refused = await self.ann.place(gb.LimitOrder("MUG", "buy", price=1, quantity=1))
        assert refused.order.reason == "insufficient-funds"
        await self.until("cat", "funds", lambda answer: _funds_in(answer) == (2 * lots, 0))
        await until(lambda: not self.ann.book("MUG", final=True).orders, "all orders have traded")

    async def net_at(self, name: str) -> dict[str, tuple[Decimal, Decimal]]:
        """Return the net export of release 0.14."""
        store = self._members.running[name].store
        export = await trio.run_process(
            [sys.executable, "-P", "-m", "gossipbook", "trades", store, "--net"],
            env={**os.environ, "PYTHONPATH": str(self._software)},
            capture_stdout=True,
            stderr=subprocess.DEVNULL,
        )
        rows = csv.DictReader(export.stdout.decode().splitlines())
        return {row["member"]: (Decimal(row["quantity"]), Decimal(row["cash"])) for row in rows}


def _funds_in(answer: dict) -> gb.Funds | None:
    rows = [row for row in answer["available"] if row["cash"] is not None]
    return gb.Funds(rows[0]["quantity"], rows[0]["cash"]) if rows else None


@asynccontextmanager
async def classroom(folder: Path) -> AsyncIterator[Classroom]:
    software = source_of(RELEASE_0_14, folder / "source")
    with Members(folder) as members, trio.fail_after(2 * TIMEOUT_S):
        async with gb.start_market(folder / "ann", gb.Market("MUG"), listen="127.0.0.1:0") as ann:
            invitation = ann.invite(uses=3)
            for name in "bob", "cat":
                members.run(name, "join", invitation, "--no-listen", software=software)
            async with gb.join_market(invitation, folder / "dan", listen=False) as dan:
                room = Classroom(members, software, ann, dan)
                for name in "cat", "bob":
                    await room.until(name, "status", lambda answer: answer["can_sign"])
                bob = next(key for key, name in ann.all_names.items() if name == "bob")
                await ann.approve(gb.Admit(bob, witness=True), wait=True)
                yield room
    for log in folder.glob("*.log"):
        assert "broke a rule" not in log.read_text(), log


@real_time
async def test_rounds_with_0_14_have_fresh_funds_and_equal_ledgers_and_bills(
    tmp_path: Path,
) -> None:
    """The quorum needs both witnesses. Ann lists the first and last round, and Bob the second."""
    async with classroom(tmp_path) as room:
        ann, dan = room.ann, room.dan

        async def open_at_ann(funds: gb.Funds) -> None:
            await room.list_at_ann(HALT)
            market = gb.Market("MUG", funds=funds, closes=ann.now() + HOUR)
            await room.list_at_ann(gb.ListMarket(market))

        await open_at_ann(gb.Funds(2, 20))
        await room.use_up_funds(lots=2, price=10)
        closes = (ann.now() + 2 * HOUR).strftime("%Y-%m-%dT%H:%MZ")
        for line in "halt MUG", "list MUG clear funds":
            await room.list_at_bob(line)
        await room.list_at_bob(f"list MUG quantity 3 cash 21 closes {closes}")
        await room.use_up_funds(lots=3, price=7)
        await open_at_ann(gb.Funds(1, 5))
        await room.use_up_funds(lots=1, price=5)
        await room.list_at_ann(gb.ListMarket(gb.Market("MUG", closes=ann.now())))

        for peer in ann, dan:
            await peer.wait_until_closed("MUG")
            for start, lots, cash in (None, 6, 46), (2, 4, 26), (4, 1, 5):
                buyer, seller = (
                    Position(bought=lots, spent=cash),
                    Position(sold=lots, received=cash),
                )
                bills = [await peer.bill("MUG", start, member=name) for name in NAMES]
                assert bills == [buyer, seller, buyer, seller]
        ledger = await ann.ledger("MUG")
        assert len(ledger) == 6 and ledger == await dan.ledger("MUG")
        expected = [(trade.id, trade.price, trade.quantity) for trade in ledger]
        for name in "bob", "cat":
            page = await room.until(name, "ledger", lambda answer: len(answer["trades"]) == 6)
            rows = [(t["id"], Decimal(t["price"]), Decimal(t["quantity"])) for t in page["trades"]]
            assert rows == expected
            net = await room.net_at(name)
            assert net == dict(zip(NAMES, [(6, -46), (-6, 46)] * 2, strict=True))
