"""Schedule player for real peers: executes the steps of a schedule on a ``LiveCluster``."""

from __future__ import annotations

from contextlib import suppress

import trio

from gossipbook.errors import GossipbookError, UsageError
from gossipbook.replica.listing import ListMarket
from gossipbook.sim import filler
from gossipbook.sim.faults import (
    Absence,
    Admission,
    ClockOffset,
    Crash,
    DiskFull,
    Fault,
    Join,
    KeyLoss,
    Leave,
    LinkQuality,
    MarketListing,
    Partition,
    Undialable,
)
from gossipbook.sim.schedule import (
    Begin,
    End,
    FaultState,
    RaceProgram,
    RunFor,
    Schedule,
    Submit,
    SubmitAtCounterparty,
    SubmitNowait,
    TradeWithProgram,
)
from gossipbook.testing.cluster import LiveCluster
from gossipbook.testing.counterparties import Counterparties


class Player:
    """Plays a schedule: injects its faults, and passes its orders to the counterparties."""

    def __init__(
        self, schedule: Schedule, cluster: LiveCluster, counterparties: Counterparties
    ) -> None:
        self._schedule = schedule
        self._cluster = cluster
        self._faults = FaultState(schedule.peers)
        self._counterparties = counterparties

    async def play(self) -> None:
        """Play all steps, then end the remaining faults."""
        for step in self._schedule.steps:
            match step:
                case RunFor(milliseconds):
                    await trio.sleep(milliseconds / 1000)
                case Submit(index, intents):
                    await self._counterparties.submit(index, intents, wait=True)
                case SubmitNowait(index, intents):
                    await self._counterparties.submit(index, intents, wait=False)
                case SubmitAtCounterparty() | TradeWithProgram() | RaceProgram():
                    self._counterparties.start(step)
                case Begin(fault):
                    fault = self._spared(fault)
                    self._faults.begin(fault)
                    await self._begin(fault)
                case End(number) if number in self._faults.open_faults:
                    await self._end(self._faults.end(number))
                case _:
                    raise UsageError(
                        f"cannot play {step!r}; give a step from gossipbook.testing. An End must "
                        f"name one of the active faults, {list(self._faults.open_faults)}"
                    )
        for number in list(self._faults.open_faults):
            await self._end(self._faults.end(number))

    def _spared(self, fault: Fault) -> Fault:
        """Return the fault to inject. With ``spare_programs``, a peer that runs a program never
        loses its store or key: such a fault is replaced by a plain crash.
        """
        if isinstance(fault, Crash | KeyLoss) and self._schedule.spare_programs:
            return Crash(fault.peer) if self._cluster.runs_program(fault.peer) else fault
        return fault

    async def _begin(self, fault: Fault) -> None:
        cluster = self._cluster
        match fault:
            case Partition(group, one_way):
                cluster.partition(group, one_way=one_way)
            case LinkQuality(link):
                cluster.set_link(link)
            case Undialable(index):
                cluster.set_dialable(index, False)
            case Crash(index) | KeyLoss(index):
                await cluster.crash(index)
            case Leave(index) | Absence(index):
                await cluster.leave(index)
            case ClockOffset(index, seconds):
                cluster.set_clock_offset(index, seconds)
            case DiskFull(index):
                cluster.set_store_failing(index, True)
            case Join():
                await cluster.join()
            case Admission(_, witness):
                fault._check_index(len(cluster.peers))
                await cluster.join(witness=witness)
            case MarketListing(market, clear):
                cluster.propose(ListMarket(market, clear=clear))
            case _:
                raise UsageError(
                    f"{fault!r} cannot be injected into real peers; draw the schedule with "
                    "testing.schedules, or play it in the simulator with run_schedule"
                )

    async def _end(self, fault: Fault) -> None:
        cluster = self._cluster
        match fault:
            case Partition():
                cluster.heal()
            case LinkQuality():
                cluster.set_link(self._schedule.link)
            case Undialable(index):
                usual = self._schedule.dialable
                cluster.set_dialable(index, usual is None or index in usual)
            case Crash(index, store):
                await cluster.restart(index, store)
            case KeyLoss(index):
                await cluster.restart_with_new_key(index)
            case Leave(index):
                await cluster.restart(index)
            case Absence(index):
                await self._force_pruning()
                await cluster.restart(index)
            case ClockOffset(index):
                cluster.set_clock_offset(index, 0)
            case DiskFull(index):
                cluster.set_store_failing(index, False)
            case Admission(index):
                cluster.remove(index)
        self._counterparties.watch_programs()

    async def _force_pruning(self) -> None:
        """Advance the running peers past enough checkpoints to prune all history so far."""
        cluster = self._cluster
        authors = [
            peer
            for index, peer in enumerate(cluster.peers)
            if peer in cluster.members and peer.can_submit and not cluster.runs_program(index)
        ]
        if not (authors and cluster.genesis.witnesses):
            return
        for _ in range(filler.ROUNDS):
            with suppress(GossipbookError):  # the author is affected by another fault
                for batch in filler.batches(cluster.genesis, authors[0].peer_id):
                    await authors[0].submit(batch)
            await trio.sleep(filler.ROUND_S)
