"""A story: its beginning and end, and the steps that its episodes share.

A member that has left for good returns only if the market has stalled without a quorum.
"""

import trio
from campaigns.autopilot.club import Kind
from campaigns.autopilot.judge import PATIENCE_S, Judge
from campaigns.autopilot.world import weighted
from campaigns.blackbox.history import require

import gossipbook as gb

KINDS = {Kind.VOLUNTEER: 10, Kind.PLAIN: 1}


class Story:
    def __init__(self, club, hosting, draw, counts):
        self.club, self.draw, self.counts = club, draw, counts
        self.hosting = hosting
        self.judge = Judge(club, counts)
        self._is_trading = True
        self._morning_s = 0

    async def play(self, plot):
        """Found the market, run ``plot(self)`` while members trade, and judge the end."""
        club = self.club
        await club.found(gb.Market("TEA", funds=club.world.funds))
        await self.admit([Kind.VOLUNTEER])  # which has the second open port
        await self.judge.check_trade(*club.members)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._trade_and_watch, nursery)
            await plot(self)
            await self.end_faults()
            self._is_trading = False
            await self.hosting.finish()
            await self.judge.check_end(self.hosting)
            nursery.cancel_scope.cancel()
        gone = [member for member in club.members if not member.is_running]
        self.counts["members gone for good"] += len(gone)
        self.counts["founders outlived"] += club.members[0] in gone

    async def _trade_and_watch(self, nursery):
        while True:
            self.judge.check_history()
            if self._is_trading and self.draw.random() < 0.04:
                self.club.submit_somewhere()
            if self._is_trading and self.club.world.has_hosts:
                self.hosting.perhaps_begin(nursery)
            await trio.sleep_until(max(trio.current_time() + 0.25, self._morning_s))

    async def until_change(self):
        """Wait for the middle of a change of the witnesses, if one begins soon."""
        club, before = self.club, self.club.membership().witnesses
        if self.judge.is_settled and not any(member.is_stopping for member in club.witnesses()):
            return
        with trio.move_on_after(20):
            while club.membership().witnesses == before and not club.membership().approvals:
                await trio.sleep(0.03)
            await trio.sleep(self.draw.choice([0, 0.02, 0.1]))
            self.counts["waits for a change"] += 1

    def victims(self):
        """Draw one or more members, mostly witnesses."""
        club, draw = self.club, self.draw
        witnesses = [member for member in club.witnesses() if member.is_healthy]
        pool = witnesses if witnesses and draw.random() < 0.7 else club.healthy
        victims = draw.sample(pool, min(len(pool), draw.choice([1, 1, 1, 2, 2, 3, 5])))
        for victim in victims:
            victim.has_left_for_good = draw.random() < 0.5
        return victims

    def kinds(self, count):
        return [weighted(self.draw, KINDS) for _ in range(count)]

    async def rest(self, duration_s):
        """Let time pass in which nobody trades."""
        self.club.note(f"a night of {duration_s} s begins")
        self._morning_s = trio.current_time() + duration_s
        await trio.sleep_until(self._morning_s)

    # ---------------------------------------------------------------- what the members do about it

    async def admit(self, kinds):
        invitation = self.draw.choice(self.club.inviters()).peer.invite(uses=40)
        with trio.move_on_after(2 * PATIENCE_S) as limit:
            async with trio.open_nursery() as nursery:
                for kind in kinds:
                    self.counts[f"joins as {kind.name.lower()}"] += 1
                    nursery.start_soon(self.club.join, kind, invitation)
        require(not limit.cancelled_caught, "a guest can join", f"{kinds}")

    async def settle(self):
        await self.end_faults()
        await self.judge.wait_until_settled()

    async def end_faults(self):
        self.club.end_faults()
        await self._open_ports()
        await self.resume()
        await trio.sleep(1)
        if not all(member.peer.caught_up for member in self.club.healthy):
            self.club.share_addresses()

    async def _open_ports(self):
        for member in self.club.members:
            if self.club.world.has_nat and member.is_dialable and not member.is_running:
                await self.club.start(member)

    async def resume(self):
        """Demand progress, and end a stall that the lack of a quorum excuses."""
        if not await self.judge.check_progress():
            await self._end_stall()

    async def _end_stall(self):
        """Bring back witnesses one by one, until they have a quorum."""
        club = self.club
        club.end_faults()
        await self._open_ports()
        while not await self.judge.check_progress():
            needed = [*club.witnesses(), *club.witnesses(club.healthy)]
            self.counts["recalls"] += 1
            await club.start(next(member for member in needed if not member.is_running))
