"""Black-box governance: the witnesses raise the protocol level and use its rules, while the
programs trade.

    upgrade, if it has an outage --> the schedule's faults ------------> recovery --> scenes
                                     upgrade, caps and a demotion

The scenes (``scenes.py``) come last, because each needs a certain order of events.
"""

from collections import Counter
from contextlib import suppress
from datetime import timedelta
from typing import NamedTuple

import trio
from campaigns.blackbox.history import History, require
from campaigns.blackbox.scenes import SCENES, Scenes, until
from campaigns.blackbox.tap import Tap
from hypothesis import strategies as st
from support.levels import install_current_rules

import gossipbook as gb
from gossipbook import testing
from gossipbook.gossip.overlay.status_flags import StatusFlag
from gossipbook.log.entry import NO_OP_APPROVAL
from gossipbook.log.seal import LEVEL, UpgradeSeal
from gossipbook.testing.player import Player

TRADING_AFTER_SCENES_S = 1.0
LONGEST_GOVERNANCE_S = 30.0
"""The programs trade at most this much longer, so that a run which stalls stays cheap."""
CLOCK_SPREAD = timedelta(seconds=0.25)
"""More than the asymmetry of any link, and less than any drawn step of a clock."""
ACCEPTING_S = 8
"""The time in which a sole witness accepts a jump of her clock, and her time passes two hops."""
AGREEING_S = 2 * ACCEPTING_S
"""The same for several witnesses, which then exchange their new estimates."""
WITNESS_ERRORS_S = (-7, -3, 3, 6, 12)


class Outage(NamedTuple):
    """Peers lose power while the witnesses decide on the upgrade seal."""

    peers: tuple[int, ...]
    after_hops: float = 0
    """The time since the proposal was stored, in mean latencies of a link."""
    store: str = "kept"
    """What becomes of the store of the laggard, if it is among them."""


class Governance(NamedTuple):
    """What the witnesses do in one run."""

    levels: tuple[int, int] = (LEVEL, LEVEL)
    """The first level and the last."""
    laggard: int = 0
    """The witness that comes late in scenes. No other one loses its votes or its seat."""
    outage: Outage | None = None
    caps: tuple[int | None, ...] = ()
    """The successive values of ``max_open_orders`` in the first market."""
    demotes: bool = False
    scenes: tuple[str, ...] = ()
    restarts_in_scenes: bool = False
    clock_step_s: float = 0
    """A lasting step of the last peer's clock, after the schedule's faults."""
    witness_step_s: float = 0
    """The same for a sole witness that cannot be dialled, and so has one link."""
    witness_clocks_s: tuple[float, ...] = ()
    """The lasting errors of the clocks of several witnesses, after the scenes."""


@st.composite
def governances(draw, schedule: testing.Schedule) -> Governance:
    """Draw what the witnesses do, such that the schedule stays within the fault model."""
    random = draw(st.randoms(use_true_random=True))  # Hypothesis would favour doing nothing
    wiped = _wiped_witnesses(schedule)
    laggard = wiped[0] if wiped else random.randrange(schedule.witnesses)
    has_spare = schedule.witnesses >= 4
    levels = random.choice([(1, LEVEL)] * 4 + [(LEVEL, LEVEL)] * 2)
    others = random.sample(range(schedule.peers), random.choice((0, 0, 1, schedule.peers)))
    outage = Outage(
        tuple(sorted({laggard, *others})),
        after_hops=random.choice((0, 0.5, 1, 1.5, 2, 3)),
        store=random.choice(("kept", "lost")) if has_spare and len(others) < 2 else "kept",
    )
    scenes = random.sample(SCENES, random.choice((0, 1, 2, 2)))
    has_one_link = schedule.witnesses == 1 and 0 not in (schedule.dialable or (0,))
    plan = Governance(
        levels,
        laggard,
        outage=outage if levels[0] == 1 and random.random() < 0.7 else None,
        caps=random.choice([(1,), (3, 1), (1, 2), (1, None), (2,)]),
        demotes=schedule.witnesses > 1 and random.random() < 0.4,
        scenes=tuple(scene for scene in scenes if has_spare or scene == "removal"),
        restarts_in_scenes=random.random() < 0.4,
        clock_step_s=random.choice((0, -1, 0.5, 1.5)),
        witness_step_s=random.choice((-20, -3, 3, 20)) if has_one_link else 0,
    )
    if schedule.witnesses == 1 or random.random() < 0.6:
        return plan
    errors_s = random.sample(WITNESS_ERRORS_S, schedule.witnesses)
    return plan._replace(witness_clocks_s=tuple(errors_s))


def _wiped_witnesses(schedule: testing.Schedule) -> list[int]:
    return [
        fault.peer
        for fault in schedule.faults
        if isinstance(fault, testing.KeyLoss) or getattr(fault, "store", "kept") != "kept"
        if fault.peer < schedule.witnesses
    ]


class GoverningPlayer(Player):
    """Plays a schedule together with a ``Governance``, and counts what happens."""

    def __init__(
        self,
        plan: Governance,
        history: History,
        tap: Tap,
        counts: Counter[str],
        *arguments,
        **options,
    ) -> None:
        super().__init__(*arguments, **options)
        self._plan, self._history, self._tap, self._counts = plan, history, tap, counts

    async def play(self) -> None:
        plan, history, cluster = self._plan, self._history, self._cluster
        history.trading_ends_s += LONGEST_GOVERNANCE_S
        await self._await_level(plan.levels[0])
        if plan.outage:
            await self._upgrade_with(plan.outage)
        history.faults_s = [history.elapsed_s() + time_s for time_s in history.faults_s]
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._govern)
            await super().play()
        await cluster.wait_until_recovered(240)
        cluster.set_clock_offset(self._schedule.peers - 1, plan.clock_step_s)
        if plan.witness_step_s:
            cluster.set_clock_offset(0, plan.witness_step_s)
            await trio.sleep(ACCEPTING_S)
        await self._play_scenes()
        if plan.demotes:
            await self._complete_demotion()
        await self._await_level(plan.levels[1])
        if plan.witness_clocks_s:
            for index, error_s in enumerate(plan.witness_clocks_s):
                cluster.set_clock_offset(index, error_s)
            await trio.sleep(AGREEING_S)
        self._counts["runs from level {} to {}".format(*plan.levels)] += 1
        history.trading_ends_s = history.elapsed_s() + TRADING_AFTER_SCENES_S

    async def _govern(self) -> None:
        plan, cluster = self._plan, self._cluster
        await trio.sleep(0 if plan.outage else 1.5)  # most schedules then begin their first fault
        await self._upgrade()
        for cap in plan.caps:
            market = gb.Market(cluster.genesis.markets[0].symbol, max_open_orders=cap)
            cluster.propose(gb.ListMarket(market, clear=() if cap else "max_open_orders"))
            await trio.sleep(1.5)
        if plan.demotes and self._schedule.faults and not plan.scenes:
            cluster.propose(gb.Demote(cluster.peers[plan.laggard].peer_id))

    async def _play_scenes(self) -> None:
        plan = self._plan
        prompt = [index for index in range(self._schedule.witnesses) if index != plan.laggard]
        scenes = Scenes(self._cluster, prompt, plan.laggard, restarts=plan.restarts_in_scenes)
        for name in plan.scenes:
            await getattr(scenes, name)()
            self._counts[f"scenes of {name}"] += 1

    async def _complete_demotion(self) -> None:
        cluster, rule = self._cluster, "a demoted witness stays a member"
        key = cluster.peers[self._plan.laggard].peer_id
        if cluster.peers[self._plan.laggard].proofs():
            return  # a fork has cost it the seat already
        cluster.propose(gb.Demote(key))
        await until(lambda: all(key not in p.membership.witnesses for p in cluster.members), rule)
        for peer in cluster.members:
            require(key in (peer.membership.members or [key]), rule, f"not at {peer!r}")
        self._counts["demotions"] += 1

    # ---------------------------------------------------------------- the change of level

    async def _upgrade_with(self, outage: Outage) -> None:
        cluster = self._cluster
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._upgrade)
            hop_s = sum(self._schedule.link.latency) / 2
            await until(self._is_proposed, "the level rises by itself", poll_s=hop_s / 2)
            await trio.sleep(outage.after_hops * hop_s)
            stores = dict.fromkeys(outage.peers, "kept") | {self._plan.laggard: outage.store}
            for index in outage.peers:
                is_undecided = cluster.peers[index].protocol_level < LEVEL
                self._counts[f"crashes in the upgrade seal, store {stores[index]}"] += is_undecided
                await cluster.crash(index)
            for index in sorted(outage.peers, key=stores.get):
                await cluster.restart(index, stores[index])

    def _is_proposed(self) -> bool:
        seals = self._tap.seals.values()
        return any(isinstance(seal, UpgradeSeal) and seal.level == LEVEL for seal in seals)

    async def _upgrade(self) -> None:
        """Give the witnesses the current rules, which the next seal must bring in."""
        install_current_rules()
        with trio.move_on_after(300):
            while all(peer.protocol_level < LEVEL for peer in self._cluster.members):
                for peer in self._cluster.members:  # the programs may be idle
                    with suppress(gb.GossipbookError), trio.move_on_after(1):
                        await peer._driver.submit((), NO_OP_APPROVAL)
                await trio.sleep(0.1)
            return
        require(False, "the level rises by itself", "not within 300 s")

    async def _await_level(self, level: int) -> None:
        def levels() -> set[int]:
            return {peer.protocol_level for peer in self._cluster.members}

        await until(lambda: min(levels()) >= level, "every peer reaches the level")
        require(levels() == {level}, "the level is the expected one", f"{levels()}")


def check_clocks(plan: Governance, peers: list[gb.Peer], counts: Counter[str]) -> None:
    """Check that the peers have corrected the step of a clock."""
    if plan.clock_step_s or plan.witness_step_s or plan.witness_clocks_s:
        times = [peer.now() for peer in peers]
        require(max(times) - min(times) < CLOCK_SPREAD, "a wrong clock is corrected", f"{times}")
        links = [link for peer in peers for link in peer.running._peering.links.values()]
        counts["clock steps"] += 1
        counts["clock steps at a witness with one link"] += bool(plan.witness_step_s)
        counts["clock steps at several witnesses"] += bool(plan.witness_clocks_s)
        counts["clock steps in a star"] += any(link.has(StatusFlag.ONE_LINK) for link in links)
