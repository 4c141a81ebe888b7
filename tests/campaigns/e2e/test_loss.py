"""Real processes detect the loss of a peer, keep trading, and reconnect when it returns."""

import signal
import sys
from collections.abc import Sequence
from pathlib import Path

import pytest
import trio
from campaigns.e2e.club import Club, open_club
from campaigns.e2e.conditions import Condition
from campaigns.e2e.history import History, Violation
from campaigns.e2e.incidents import BLACKHOLED, HELD
from campaigns.e2e.machines import Machine
from support.repetition import distinct
from support.virtual_time import real_time

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="proxies find diallers by /proc")

ORDERS_PER_S = 10.0
LIMIT_S = 120.0
"""A generous timeout for steps that take seconds, since the test machine may be busy."""


async def until_linked(machines: Sequence[Machine], count: int) -> None:
    """Wait until each peer has exactly ``count`` links."""
    with trio.fail_after(LIMIT_S):
        for machine in machines:
            while (await machine.ask("status"))["links"] != count:
                await trio.sleep(0.1)


async def until_more_orders(club: Club, count: int) -> None:
    """Wait until ``count`` more orders are acknowledged."""
    wanted = len(club.history.outcomes) + count
    with trio.fail_after(LIMIT_S):
        while len(club.history.outcomes) < wanted:
            await trio.sleep(0.1)


@pytest.mark.long
@pytest.mark.release
@real_time
@pytest.mark.parametrize(
    ("loss", "has_witnesses"),
    distinct(
        [
            ("held", False),
            ("killed", True),
            ("stopped", False),
            ("blackholed", True),
        ],
        in_ci=1,
    ),
)
async def test_lost_peer_is_dropped_and_reconnects(
    tmp_path: Path, loss: str, has_witnesses: bool
) -> None:
    """The lost peer is the first one, through which the others discovered each other."""
    options = {"has_witnesses": has_witnesses, "orders_per_s": ORDERS_PER_S}
    async with open_club(tmp_path, **options) as club:
        await until_linked(club.machines, 4)
        lost, *others = club.machines
        if loss == "killed":
            await lost.kill()
        elif loss == "stopped":
            lost.signal(signal.SIGSTOP)
        else:
            club.isolate([lost], HELD if loss == "held" else BLACKHOLED)
        await until_linked(others, 3)
        await until_more_orders(club, 50)
        if loss == "killed":
            await club.start(lost)
        elif loss == "stopped":
            lost.signal(signal.SIGCONT)
        else:
            await until_linked([lost], 0)
            # Its own log head is confirmed, so it trades while partitioned.
            await lost.ask("buy 1 95 in TEA")
            club.heal()
        await until_linked(club.machines, 4)
        await club.until_healthy(LIMIT_S)
        await club.finish(LIMIT_S)


@pytest.mark.long
@pytest.mark.release
@real_time
async def test_peer_killed_while_fetching_resumes_from_its_store(
    tmp_path: Path,
) -> None:
    """The peer starts with an empty disk. One bootstrap address is silent, and one refuses.

    A read by its trader would hold the prompt until the fetch has ended, so stale reads are on.
    """
    async with open_club(tmp_path, orders_per_s=100.0) as club:
        await until_more_orders(club, 600)
        for machine in club.machines:
            club.stop_trading(machine)
        silent, refusing, *_, empty = club.machines
        await silent.proxy.drop_syns()
        refusing.proxy.refuse()
        await empty.kill()
        empty.lose_disk()
        club.isolate([empty], Condition(bytes_per_s=20_000))
        await club.start(empty, "--stale-reads")
        with trio.fail_after(LIMIT_S):
            while (await empty.ask("status"))["entries"] < 50:
                await trio.sleep(0.02)
        club.isolate([empty], HELD)
        await empty.ask("wait seconds 1")  # let it persist the entries that it has received
        await empty.kill()
        await club.start(empty, "--stale-reads")
        assert 50 <= (await empty.ask("status"))["entries"] < 600, "the peer was killed mid-fetch"
        club.heal()
        await until_linked([empty], 4)
        await club.finish(LIMIT_S)


def test_checker_detects_duplicate_orders_and_altered_final_results() -> None:
    order = {"id": "TEA/alice/1", "state": "open"}
    filled = order | {"state": "filled", "final": True, "filled": "2", "remaining": "0"}
    trade = {"taker": "TEA/bob/1", "maker": order["id"], "time": "noon", "price": "9"}
    history = History()
    history.acknowledge("alice", 1, order)
    with pytest.raises(Violation, match="placed twice"):
        history.acknowledge("alice", 1, order | {"id": "TEA/alice/2"})
    history.record_orders("alice", [filled])
    with pytest.raises(Violation, match="final outcome of"):
        history.record_orders("alice", [filled | {"filled": "1"}])
    history.record_trades([trade | {"final": True, "quantity": "3"}])
    with pytest.raises(Violation, match="rolled back: 3 were reported, 2 are left"):
        history.check_trades({})


def test_checker_accepts_only_complete_final_fills_as_an_outcome() -> None:
    order = {"id": "TEA/alice/1", "state": "open", "quantity": "2"}
    trade = {"maker": order["id"], "time": "noon", "price": "9", "quantity": "1", "final": True}
    first, second = trade | {"taker": "TEA/bob/1"}, trade | {"taker": "TEA/bob/2"}
    history = History()
    history.acknowledge("alice", 1, order)
    history.record_trades([first, first, second | {"final": False}])
    assert not history.is_filled(order["id"])
    history.record_trades([second])
    assert history.is_filled(order["id"])
