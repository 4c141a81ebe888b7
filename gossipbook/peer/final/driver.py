"""The driver of a peer in a network with witnesses.

Beyond what ``peer/driver.py`` does, it reads and writes the ledger, relays tunnels between
witnesses, and lets a witness hand over before it stops.
"""

from typing import override

import trio

from gossipbook.book.payload import Instruction
from gossipbook.gossip.framework import interface
from gossipbook.gossip.framework.events import CommandsVoided
from gossipbook.gossip.framework.witness_events import Event
from gossipbook.peer.core.machine import GossipProtocol
from gossipbook.peer.driver import Driver, Resources
from gossipbook.peer.final.event_log import FinalLog
from gossipbook.peer.final.forwarder import Forwarder
from gossipbook.peer.final.ledger_io import LedgerIo
from gossipbook.peer.final.stopping import Stop
from gossipbook.peer.final.store import FinalStore
from gossipbook.peer.waiting import Cause
from gossipbook.transport.interface import TunnelEndpoint

PROGRESS_S = 10.0
"""The interval between log lines about the progress of a state sync."""

_SOLE_WITNESS_IS_BEHIND = Cause(
    "behind",
    "this sole witness waits to catch up with a member; start one, or do without "
    "wait_until_caught_up, since it can trade already",
)


class FinalDriver(Driver):
    """The I/O loop of one protocol instance that has a ``Finality``."""

    log: FinalLog

    def __init__(self, protocol: GossipProtocol, resources: Resources, store: FinalStore) -> None:
        assert protocol.finality is not None, "this network has no witnesses"
        self.finality = finality = protocol.finality
        super().__init__(protocol, resources)
        self.ledger = LedgerIo(store.ledger, self.give, self.log.problems)
        self.forwarder = Forwarder(finality.tunnels, protocol.config, self.give)
        self.stop = Stop(self, self.log, self.forwarder)
        self._store = store
        self._progress_s = 0.0  # when to log the progress of a state sync
        self.after_timer.append(self._review)

    @override
    def _new_log(self, *, has_store: bool) -> FinalLog:
        own_id = self.protocol.own_id
        return FinalLog(own_id, self.finality, has_store=has_store, is_real=self.is_real)

    def _review(self) -> None:
        progress, now_s = self.finality.sync_progress, self.protocol.now_us / 1e6
        if progress is None:
            self._progress_s = now_s + PROGRESS_S
        elif now_s >= self._progress_s:
            self._progress_s = now_s + PROGRESS_S
            self.log.syncing(progress)
        if self._store.has_unreported_losses and self.finality.replica.has_begun:
            self._store.report_losses(self.finality.replica.checkpoints[0])

    # ---------------------------------------------------------------- calls

    @override
    async def submit(
        self,
        instructions: tuple[Instruction, ...],
        approval: bytes = b"",
        client_id: int = 0,
        *,
        retry: bool = False,
        earlier_id: int | None = None,
    ) -> interface.Submitted:
        if instructions and self.finality.replica.sealed.checkpoint_is_due:
            await trio.lowlevel.checkpoint_if_cancelled()
            self.apply_pending(with_tail=False)  # it may move the close that caps their expiry
        return await super().submit(
            instructions, approval, client_id, retry=retry, earlier_id=earlier_id
        )

    @override
    def explain_catching_up(self) -> Cause | None:
        return _SOLE_WITNESS_IS_BEHIND if self.finality.freshness.has_all_seals else None

    @override
    def _has_unapplied_tail(self) -> bool:
        return self.finality.replica.tail_command_count > 0

    # ---------------------------------------------------------------- outputs and tasks

    @override
    def _execute_other(self, output: interface.Output, nursery: trio.Nursery) -> None:
        match output:
            case interface.ReadBlock():
                nursery.start_soon(self.ledger.read, output)
            case interface.WriteBlocks():
                nursery.start_soon(self.ledger.write, output)
            case interface.BlockLoaded():
                self.ledger.on_loaded(output)
            case _:
                super()._execute_other(output, nursery)

    @override
    def _emit(self, event: Event) -> None:
        if isinstance(event, CommandsVoided):
            self.waits.wake_all()  # no seal need have decided their places
        super()._emit(event)

    @override
    @trio.lowlevel.enable_ki_protection
    async def _serve_tunnels(self, endpoint: TunnelEndpoint) -> None:
        await self.forwarder.run(endpoint)

    # ---------------------------------------------------------------- closing

    @override
    async def linger(self) -> None:
        await self.stop.outwait_halted_orders()

    @override
    async def _depart(self, *, saves: bool) -> None:
        await self.stop.depart(saves=saves)

    @override
    def _goodbye_s(self) -> float:
        return self.stop.goodbye_s

    @override
    def _warn_of_unfinished_work(self) -> None:
        super()._warn_of_unfinished_work()
        if self.finality.recovery_wait.has_countdown:
            self.log.unfinished_recovery()

    @override
    def _end(self) -> None:
        super()._end()
        self.ledger.close()
