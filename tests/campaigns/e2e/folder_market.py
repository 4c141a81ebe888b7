"""A small market beside the club, whose members run `gossipbook start` and `join` in their folders.

It has one witness, and runs only during its own incidents. Each of them begins where the last one
ended, so roles and keys change over the year, while every member repeats its first command.
"""

import json
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import trio
from campaigns.e2e.history import Violation
from campaigns.e2e.machines import Answer, in_thread

from bench.worlds._members import Member

FOUNDER, GUESTS = "ann", ("ben", "cat")
START = "start", "--funds", "1000", "100000", "--listen", "127.0.0.1:0"
WITHIN_S = 45.0
POLL_S = 0.1


class FolderMarket:
    """The members' commands and processes, and the trades that they have seen become final."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.witness = FOUNDER
        self.commands: dict[str, tuple[str, ...]] = {FOUNDER: START}
        self.running: dict[str, Member] = {}
        self._trades: list[Answer] = []

    @property
    def plain_members(self) -> list[str]:
        return [name for name in self.commands if name != self.witness]

    @asynccontextmanager
    async def day(self) -> AsyncIterator[None]:
        """Found the market if necessary. On entry and on exit, no member runs."""
        try:
            if not self.directory.exists():
                self.directory.mkdir()
                invitation = await self.run(FOUNDER)
                for name in GUESTS:
                    self.commands[name] = "join", str(invitation)
                    await self.run(name)
                await self.trade(*GUESTS)
                await self.stop_all()
            yield
            await self.stop_all()
            for log in self.directory.glob("*.log"):
                assert "Traceback" not in log.read_text(), f"{log} contains a traceback"
        finally:
            while self.running:
                self.running.popitem()[1].kill()

    async def run(self, name: str) -> str | None:
        """Repeat a member's command, and wait for its prompt. Return the invitation that it prints,
        if any. Raises ProcessFailed.
        """
        member = self.running[name] = Member(name, self.directory)
        member.run(*self.commands[name])
        first = await self.ask(name, "whoami")
        if first["line"]:
            return None
        json.loads(await in_thread(member.process.stdout.readline))  # the response to `whoami`
        return str(first["invitation"])

    async def ask(self, name: str, line: str) -> Answer:
        answer: Answer = await in_thread(self.running[name].ask, line)
        return answer

    async def stop(self, name: str) -> None:
        await in_thread(self.running.pop(name).leave)

    async def stop_all(self) -> None:
        for name in [*self.running]:
            await self.stop(name)

    async def until(self, description: str, condition: Callable[[], Awaitable[bool]]) -> None:
        """Wait for a condition. Raises ``Violation`` with the members' logs."""
        with trio.move_on_after(WITHIN_S):
            while not await condition():
                await trio.sleep(POLL_S)
            return
        logs = (f"\n--- {name}\n{member.logged()}" for name, member in self.running.items())
        raise Violation(f"not within {WITHIN_S:g} s: {description}{''.join(logs)}")

    async def trade(self, seller: str, buyer: str) -> None:
        """Make a trade, and check that all running members add it to the same final trades."""
        for name, side in (seller, "sell"), (buyer, "buy"):

            async def is_ready(name: str = name) -> bool:
                status = await self.ask(name, "status")
                return bool(status["can_sign"] and status["caught_up"])

            await self.until(f"{name} can trade", is_ready)
            await self.ask(name, f"{side} 1 100")
        count = len(self._trades) + 1
        for name in self.running:

            async def is_final(name: str = name) -> bool:
                return len(await self._ledger(name)) >= count

            await self.until(f"{count} trades are final at {name}", is_final)
            ledger = await self._ledger(name)
            if ledger[: len(self._trades)] != self._trades or len(ledger) != count:
                raise Violation(f"the final trades of {name} are {ledger}, not {self._trades}")
            self._trades = ledger
            assert not (await self.ask(name, "status"))["fork_proofs"], f"{name} has a fork proof"

    async def _ledger(self, name: str) -> list[Answer]:
        trades = (await self.ask(name, "ledger 10000"))["trades"]
        fields = "id", "price", "quantity", "time"
        return [{field: trade[field] for field in fields} for trade in trades]
