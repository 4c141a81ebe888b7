"""Processes of 0.3 are upgraded one by one, over TLS on loopback, while trading continues."""

from pathlib import Path
from random import Random

import pytest
import trio
from e2e.club import Club, ask_as_text, open_club
from e2e.incidents import approve, units_refined
from e2e.machines import TODAY, source_of
from support.trio_peers import until
from support.virtual_time import real_time

pytestmark = [pytest.mark.long, real_time]


async def test_rolling_upgrade_keeps_trading_and_ends_with_equal_ledgers(
    commit: str, tmp_path: Path
) -> None:
    software = source_of(commit, tmp_path / commit)
    async with open_club(tmp_path, software, orders_per_s=1.0) as club:
        await until_traded(club, "TEA")
        for machine in club.machines:
            for upgraded in club.machines[: club.machines.index(machine)]:
                assert not (await upgraded.ask("status"))["upgrade"]["active"]
            if machine is club.machines[-1]:
                assert f"must be upgraded: {machine.name}" in await ask_as_text(
                    club.machines[0], "health"
                )
            assert "upgrade" not in await machine.ask("status"), "it runs the released code"
            await machine.stop()
            machine.software = TODAY
            await club.start(machine)
            await club.until_healthy()
        with trio.fail_after(60):
            while not (await club.machines[0].ask("status"))["upgrade"]["active"]:
                await trio.sleep(0.25)

        await approve(club, "list JAM")
        club.symbols.append("JAM")
        await units_refined(club, Random(0))
        await until_traded(club, "JAM")
        await club.finish()
    for log in tmp_path.glob("*.log"):
        assert "broke a rule" not in log.read_text(), log


async def until_traded(club: Club, symbol: str) -> None:
    await until(lambda: symbol in club.history.final_ids, f"a final trade in {symbol}", within_s=60)
