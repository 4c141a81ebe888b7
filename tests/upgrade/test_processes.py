"""Processes of a release are upgraded over TLS on loopback, while trading continues."""

from itertools import pairwise, product
from pathlib import Path
from random import Random

import pytest
import trio
from e2e.club import LEDGER_PAGE, Club, open_club
from e2e.incidents import approve, units_refined
from e2e.machines import TODAY, Machine, source_of
from support.trio_peers import until
from support.virtual_time import real_time
from upgrade.mixed_network import RELEASE_0_3, RELEASE_0_4

import gossipbook as gb
from gossipbook.gossip.capabilities import TOO_OLD

pytestmark = [pytest.mark.long, real_time]


async def test_rolling_upgrade_from_0_4_keeps_trading_and_the_whole_ledger(tmp_path: Path) -> None:
    """Trades are final and pruned before, and each upgraded witness is needed for a quorum."""
    software = source_of(RELEASE_0_4, tmp_path / RELEASE_0_4)
    async with open_club(tmp_path, software, orders_per_s=2.0, checkpoint_every=32) as club:
        first = club.machines[0]
        assert (await first.command("--version")).endswith(" 0.4.0")
        await until_more_trades(club, first)
        await until(lambda: any(first.disk.glob("*.ledger")), "a checkpoint", within_s=60)
        await first.stop()
        for machine, following in pairwise([*club.machines, None]):
            machine.software = TODAY
            await club.start(machine)
            await club.until_healthy()
            if following is not None:
                await following.stop()
            await until_more_trades(club, machine)
        assert (await first.command("--version")).endswith(f" {gb.__version__}")
        for machine, symbol in product(club.machines, club.symbols):
            assert (await machine.ask(f"ledger 1 in {symbol}"))["first"] == 0
        await club.finish()
    check_no_bans(tmp_path)


async def test_upgrade_from_0_3_begins_with_a_quorum_and_ends_with_equal_ledgers(
    tmp_path: Path,
) -> None:
    software = source_of(RELEASE_0_3, tmp_path / RELEASE_0_3)
    async with open_club(tmp_path, software, orders_per_s=1.0) as club:
        await until_traded(club, "TEA")
        *quorum, last = club.machines
        for machine in quorum:
            await machine.stop()
            machine.software = TODAY
        for machine in quorum:
            await club.start(machine)
        await until(
            lambda: any(TOO_OLD in log.read_text() for log in tmp_path.glob("*.log")),
            "the refusal is logged",
            within_s=60,
        )
        await last.stop()
        last.software = TODAY
        await club.start(last)
        await club.until_healthy()
        with trio.fail_after(60):
            while not (await club.machines[0].ask("status"))["upgrade"]["active"]:
                await trio.sleep(0.25)

        await approve(club, "list JAM")
        club.symbols.append("JAM")
        await units_refined(club, Random(0))
        await until_traded(club, "JAM")
        await club.finish()


def check_no_bans(folder: Path) -> None:
    for log in folder.glob("*.log"):
        assert "broke a rule" not in log.read_text(), log


async def until_more_trades(club: Club, machine: Machine) -> None:
    """Wait until a peer has caught up, and its ledger has grown since."""

    async def count() -> int:
        pages = [await machine.ask(f"ledger {LEDGER_PAGE} in {symbol}") for symbol in club.symbols]
        return sum(len(page["trades"]) for page in pages)

    await club.until_healthy()
    before = await count()
    with trio.fail_after(60):
        while await count() == before:
            await trio.sleep(0.25)


async def until_traded(club: Club, symbol: str) -> None:
    await until(lambda: symbol in club.history.final_ids, f"a final trade in {symbol}", within_s=60)
