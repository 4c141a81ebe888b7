"""Processes lose one of them, and take it back; the others trade on as if nothing had been."""

from __future__ import annotations

import signal
import sys
from collections.abc import Sequence
from pathlib import Path

import pytest
import trio
from e2e.club import Club, founded
from e2e.conditions import Way
from e2e.history import Broken, Ledger
from e2e.incidents import HELD, SWALLOWED
from e2e.machines import Machine
from support.virtual_time import real_time

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="proxies find diallers by /proc")

ORDERS_PER_S = 10.0
LIMIT_S = 120.0
"""For what takes seconds: a test machine may be busy."""


async def until_linked(machines: Sequence[Machine], count: int) -> None:
    """Return when each has so many links."""
    with trio.fail_after(LIMIT_S):
        for machine in machines:
            while (await machine.ask("status"))["links"] != count:
                await trio.sleep(0.1)


async def until_more_orders(club: Club, count: int) -> None:
    """Return when so many more orders were acknowledged."""
    wanted = len(club.ledger.ends) + count
    with trio.fail_after(LIMIT_S):
        while len(club.ledger.ends) < wanted:
            await trio.sleep(0.1)


@pytest.mark.long
@real_time
@pytest.mark.parametrize(
    ("loss", "has_witnesses"),
    [
        ("killed", True),
        ("held", False),
        pytest.param("stopped", False, marks=pytest.mark.long),
        pytest.param("swallowed", True, marks=pytest.mark.long),
    ],
)
async def test_a_lost_peer_is_dropped_and_taken_back(
    tmp_path: Path, loss: str, has_witnesses: bool
) -> None:
    """It is the one from which all others heard of each other."""
    options = {"has_witnesses": has_witnesses, "orders_per_s": ORDERS_PER_S}
    async with founded(tmp_path, **options) as club:
        await until_linked(club.machines, 4)
        lost, *others = club.machines
        if loss == "killed":
            await lost.kill()
        elif loss == "stopped":
            lost.signal(signal.SIGSTOP)
        else:
            club.isolate([lost], HELD if loss == "held" else SWALLOWED)
        await until_linked(others, 3)
        await until_more_orders(club, 50)
        if loss == "killed":
            await club.start(lost)
        elif loss == "stopped":
            lost.signal(signal.SIGCONT)
        else:
            await until_linked([lost], 0)
            await lost.ask("buy 1 95 in TEA")  # its own log was confirmed: it trades on, alone
            club.heal()
        await until_linked(club.machines, 4)
        await club.until_well(LIMIT_S)
        await club.end(LIMIT_S)


@pytest.mark.long
@real_time
async def test_a_peer_that_is_killed_while_it_fetches_goes_on_from_its_store(
    tmp_path: Path,
) -> None:
    """It has a new disk. Of the addresses that it knows, one does not answer and one refuses."""
    async with founded(tmp_path, orders_per_s=100.0) as club:
        await until_more_orders(club, 600)
        for machine in club.machines:
            club.retire(machine)
        deaf, refusing, *_, empty = club.machines
        await deaf.proxy.be_deaf()
        refusing.proxy.refuse()
        await empty.kill()
        empty.lose_disk()
        club.isolate([empty], Way(bytes_per_s=20_000))
        await club.start(empty)
        with trio.fail_after(LIMIT_S):
            while (await empty.ask("status"))["entries"] < 50:
                await trio.sleep(0.02)
        club.isolate([empty], HELD)
        await empty.ask("wait seconds 1")  # then what has come is on the disk
        await empty.kill()
        await club.start(empty)
        assert 50 <= (await empty.ask("status"))["entries"] < 600, "it was killed half-way"
        club.heal()
        await until_linked([empty], 4)
        await club.end(LIMIT_S)


def test_a_broken_promise_is_noticed_by_what_users_were_told() -> None:
    order = {"id": "TEA/alice/1", "state": "open"}
    filled = order | {"state": "filled", "final": True, "filled": "2", "remaining": "0"}
    trade = {"taker": "TEA/bob/1", "maker": order["id"], "time": "noon", "price": "9"}
    ledger = Ledger()
    ledger.acknowledge("alice", 1, order)
    with pytest.raises(Broken, match="placed twice"):
        ledger.acknowledge("alice", 1, order | {"id": "TEA/alice/2"})
    ledger.note_orders("alice", [filled])
    with pytest.raises(Broken, match="ended for good"):
        ledger.note_orders("alice", [filled | {"filled": "1"}])
    ledger.note_trades([trade | {"final": True, "quantity": "3"}])
    with pytest.raises(Broken, match="taken back: 3 were told, 2 are left"):
        ledger.check_trades({})
