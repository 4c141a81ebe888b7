"""The campaign in which the members of a market with the autopilot come and go.

A story has a few episodes. A member that has left for good returns only if the market has stalled
without a quorum, and names it. Keep a failing seed in ``test_autopilot_stories.py``.
"""

import random
from collections import Counter

import trio
from campaigns.autopilot.club import Club, Kind
from campaigns.autopilot.judge import PATIENCE_S, Judge
from campaigns.blackbox.history import Violation, require
from campaigns.blackbox.scenes import until
from campaigns.crash.scratch import scratch
from campaigns.folders.machines import without_sockets

import gossipbook as gb
from gossipbook.testing.cluster import unwrapping_groups
from gossipbook.testing.determinism import run_deterministically

SIZES = {2: 30, 3: 60, 4: 45, 5: 35, 6: 20, 8: 6, 14: 3, 40: 1}
"""The numbers of first members, with their weights. The cost grows with their square."""
KINDS = {Kind.VOLUNTEER: 10, Kind.PLAIN: 1, Kind.RELEASED: 1}
LINKS = (
    gb.Link((0.001, 0.003)),
    gb.Link((0.005, 0.05)),
    gb.Link((0.03, 0.09), loss=0.01, tcp=True),
)
LIMIT_S = 3_000


def play_story(seed, *, size=None):
    """Play the seed's story, with ``size`` first members if that is given. Raises Violation."""
    draw, counts = random.Random(seed), Counter()
    member_count = size or _weighted(draw, SIZES)

    async def main():
        async with trio.open_nursery() as nursery:
            club = Club(folder, nursery, draw, has_nat=draw.random() < 0.2, link=draw.choice(LINKS))
            judge = Judge(club, counts)
            try:
                with unwrapping_groups():
                    await Story(club, judge, draw, counts).play(member_count)
            except (Violation, gb.GossipbookError) as error:
                error.add_note("\n".join([f"NAT: {club.has_nat}", *club.log, judge.describe()]))
                raise
            finally:
                for member in club.members:
                    if member.is_running:
                        await club.crash(member)

    with scratch() as folder, without_sockets(draw), unwrapping_groups():
        assert run_deterministically(main, seed=seed, limit_s=LIMIT_S), "the story never ends"
    return counts + Counter([f"stories of {member_count:2} members"])


class Story:
    def __init__(self, club, judge, draw, counts):
        self._club, self._judge, self._draw, self._counts = club, judge, draw, counts
        self._is_trading = True

    async def play(self, member_count):
        club, draw = self._club, self._draw
        funds = draw.choice([None, gb.Funds(quantity=3, cash=150)])
        await club.found(gb.Market("TEA", funds=funds))
        await self._admit([Kind.VOLUNTEER])  # which has the second open port
        await self._admit([_weighted(draw, KINDS) for _ in range(member_count - 2)])
        self._counts["stories behind NAT"] += club.has_nat
        episodes = {
            self.quits: 5,
            self.faults: 6,
            self.returns: 3,
            self.joins: 2,
            self.lost_store: 1,
            self.listing: 1,
        }
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._trade_and_watch)
            await (trio.sleep(14) if draw.random() < 0.7 else self._until_change())
            for _ in range(draw.randint(2, 4)):
                await _weighted(draw, episodes)()
                if not await self._judge.check_progress():
                    await self._end_stall()
                await (
                    trio.sleep(draw.uniform(0, 6)) if draw.random() < 0.6 else self._until_change()
                )
            await self._end_faults()
            self._is_trading = False
            await self._judge.check_end()
            nursery.cancel_scope.cancel()
        gone = [member for member in club.members if not member.is_running]
        self._counts["members gone for good"] += len(gone)
        self._counts["founders outlived"] += club.members[0] in gone

    async def _trade_and_watch(self):
        while True:
            self._judge.check_history()
            if self._is_trading and self._draw.random() < 0.04:
                self._club.submit_somewhere()
            await trio.sleep(0.25)

    async def _until_change(self):
        """Wait for the middle of a change of the witnesses, if one begins soon."""
        club, before = self._club, self._club.membership().witnesses
        if self._judge.is_settled and not any(member.is_stopping for member in club.witnesses()):
            return
        with trio.move_on_after(20):
            while club.membership().witnesses == before and not club.membership().approvals:
                await trio.sleep(0.03)
            await trio.sleep(self._draw.choice([0, 0.02, 0.1]))
            self._counts["waits for a change"] += 1

    def _victims(self):
        """Draw one or more members, mostly witnesses."""
        club, draw = self._club, self._draw
        witnesses = [member for member in club.witnesses() if member.is_healthy]
        pool = witnesses if witnesses and draw.random() < 0.7 else club.healthy
        victims = draw.sample(pool, min(len(pool), draw.choice([1, 1, 1, 2, 2, 3, 5])))
        for victim in victims:
            victim.has_left_for_good = draw.random() < 0.5
        return victims

    # ---------------------------------------------------------------- episodes

    async def quits(self):
        """Members stop cleanly, at once or within a second."""
        was_calm, durations_s = self._judge.is_calm, []
        spread_s = self._draw.choice([0, 0.2, 1])

        async def quit_soon(member):
            await trio.sleep(self._draw.uniform(0, spread_s))
            durations_s.append(await self._club.quit(member))

        async with trio.open_nursery() as nursery:
            for victim in self._victims():
                nursery.start_soon(quit_soon, victim)
        if was_calm:
            await self._judge.check_clean_stops(durations_s)

    async def faults(self):
        """A fault strikes, and often another one during the change that follows."""
        club, draw = self._club, self._draw
        faults = club.crash, club.crash, club.fall_asleep, club.cut_off, club.fill_disk, club.quit
        async with trio.open_nursery() as nursery:
            fault = draw.choice(faults)
            for victim in self._victims()[:2]:
                self._counts[fault.__name__] += 1
                nursery.start_soon(fault, victim)
            await trio.sleep(0.001)
            if club.healthy and draw.random() < 0.5:
                await self._until_change()
                self._counts["second faults"] += 1
                await draw.choice(faults)(self._victims()[0])

    async def returns(self):
        self._club.end_faults()
        for member in self._club.members:
            if not (member.is_running or member.has_left_for_good):
                self._counts["returns"] += 1
                await self._club.start(member)

    async def joins(self):
        await self._settle()
        if self._club.inviters():
            await self._admit(
                [_weighted(self._draw, KINDS) for _ in range(self._draw.randint(1, 2))]
            )

    async def lost_store(self):
        """A member loses its store. A sole witness could lose final trades, and so is spared."""
        club = self._club
        await self._settle()
        victim = self._draw.choice(club.volunteers)
        if club.witnesses() == [victim]:
            return
        await club.crash(victim)
        victim.delete_store()
        club.note(f"{victim} has lost its store")
        self._counts["lost stores"] += 1
        await club.start(victim)
        club.share_addresses()

        def has_recovered():
            has_lost_votes = victim.peer.running.vote_record.has_lost_votes
            return victim.peer.caught_up and not (has_lost_votes and victim in club.witnesses())

        await until(has_recovered, "a member recovers from a lost store", poll_s=0.5)

    async def listing(self):
        """One witness raises the funds or lists a market, and nobody else types."""
        await self._settle()
        peer = self._draw.choice(self._club.witnesses()).peer
        number = len(peer.genesis.revisions)
        market = gb.Market(f"JAM{number}")
        if peer.genesis.market("TEA").funds:
            market = gb.Market("TEA", funds=gb.Funds(quantity=3 + number, cash=150))
        with trio.move_on_after(PATIENCE_S) as limit:
            await peer.approve(gb.ListMarket(market), wait=True)
        require(not limit.cancelled_caught, "any witness can list", f"{market}")
        self._counts["listings"] += 1

    # ---------------------------------------------------------------- what the members do about it

    async def _admit(self, kinds):
        invitation = self._draw.choice(self._club.inviters()).peer.invite(uses=40)
        with trio.move_on_after(2 * PATIENCE_S) as limit:
            async with trio.open_nursery() as nursery:
                for kind in kinds:
                    self._counts[f"joins as {kind.name.lower()}"] += 1
                    nursery.start_soon(self._club.join, kind, invitation)
        require(not limit.cancelled_caught, "any witness can invite", f"{kinds}")

    async def _settle(self):
        await self._end_faults()
        await self._judge.wait_until_settled()

    async def _end_faults(self):
        self._club.end_faults()
        await self._open_ports()
        if not await self._judge.check_progress():
            await self._end_stall()
        await trio.sleep(1)
        if not all(member.peer.caught_up for member in self._club.healthy):
            self._club.share_addresses()

    async def _open_ports(self):
        for member in self._club.members:
            if self._club.has_nat and member.is_dialable and not member.is_running:
                await self._club.start(member)

    async def _end_stall(self):
        """Bring back witnesses one by one, until they have a quorum."""
        club = self._club
        club.end_faults()
        await self._open_ports()
        while not await self._judge.check_progress():
            needed = [*club.witnesses(), *club.witnesses(club.healthy)]
            self._counts["recalls"] += 1
            await club.start(next(member for member in needed if not member.is_running))


def _weighted(draw, weights):
    return draw.choices(list(weights), list(weights.values()))[0]
