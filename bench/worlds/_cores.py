"""A deterministic model of CPU time for the simulator, whose peers otherwise take none.

A core handles one input at a time (a frame, a timer, a submit, a finished check or write), so
timers can be late, and a peer can fall behind. Each peer has its own core, or several share one::

    wait in the queue -- `input_us` -- the peer handles it -- time for its work -- outputs leave
"""

from collections import deque
from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from functools import partial
from typing import Any, NamedTuple

import gossipbook as gb
from gossipbook.gossip.framework import interface
from gossipbook.sim.driver import Driver
from gossipbook.sim.simulated_peer import SimulatedPeer

TURN_US = 2_000
"""How long a real peer's driver serves one source of inputs, while others wait."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Costs:
    """The CPU time of an input, and of each kind of work that it causes."""

    input_us: float
    sent_frame_us: float = 0
    write_us: float = 0
    checked_entry_us: float = 0
    checked_byte_us: float = 0
    applied_command_us: float = 0
    undone_command_us: float = 0

    def of_output(self, output: interface.Output) -> float:
        match output:
            case interface.Send():
                return self.sent_frame_us
            case interface.Persist():
                return self.write_us
            case interface.Verify(entries=entries):
                size_bytes = sum(len(entry.payload) for entry in entries)
                return self.checked_entry_us * len(entries) + self.checked_byte_us * size_bytes
        return 0


class Job(NamedTuple):
    """An input that waits for a core."""

    peer: SimulatedPeer
    event: interface.Input | None
    """None stands for a program's read of the final state."""
    then: Callable[[], None] | None = None


@dataclass(slots=True)
class Core:
    """A queue of inputs. With ``takes_turns``, it serves its links, timers, store and program in
    turns, and finished checks first, as a real peer does. Otherwise inputs keep their order.
    """

    costs: Costs
    slowness: float = 1
    """The factor for all costs."""
    takes_turns: bool = False
    is_busy: bool = False
    _checks: deque[Job] = field(default_factory=deque)
    _queues: dict[Hashable, deque[Job]] = field(default_factory=dict)  # the first has its turn
    _turn_us: int = 0

    def add(self, job: Job) -> None:
        if self.takes_turns and type(job.event) is interface.Verified:
            self._checks.append(job)
        else:
            source = _source_of(job.event) if self.takes_turns else None
            self._queues.setdefault(source, deque()).append(job)

    def take(self) -> Job | None:
        """Remove and return the next job, if there is one."""
        if self._checks:
            return self._checks.popleft()
        if self._queues and (self._turn_us > TURN_US or not self._queue):
            self._end_turn()
        return self._queue.popleft() if self._queues else None

    def spend(self, cost_us: float) -> int:
        """Charge work to the current turn, and return how long it takes on this core."""
        duration_us = round(cost_us * self.slowness)
        self._turn_us += duration_us
        return duration_us

    @property
    def _queue(self) -> deque[Job]:
        return next(iter(self._queues.values()))

    def _end_turn(self) -> None:
        source = next(iter(self._queues))
        if queue := self._queues.pop(source):
            self._queues[source] = queue
        self._turn_us = 0


class CoreDriver(Driver):
    """A driver whose peers wait for their cores. Those without a core take no time."""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self.cores: dict[int, Core] = {}
        """By the index of the peer."""
        self.after_input: Callable[[SimulatedPeer], None] = lambda _: None

    def give(self, peer: SimulatedPeer, event: interface.Input) -> None:
        if peer.index in self.cores:
            self._add(Job(peer, event))
        else:
            super().give(peer, event)

    def read_final(self, peer: SimulatedPeer, *, then: Callable[[], None]) -> None:
        """Match a peer's sealed entries on its core, as ``place`` does before it returns."""
        self._add(Job(peer, None, then))

    def _add(self, job: Job) -> None:
        core = self.cores[job.peer.index]
        core.add(job)
        if not core.is_busy:
            self._begin_next(core)

    def _begin_next(self, core: Core) -> None:
        job = core.take()
        core.is_busy = job is not None
        if job is not None:
            duration_us = core.spend(core.costs.input_us)
            self.scheduler.call_later(duration_us, partial(self._handle, core, job))

    def _handle(self, core: Core, job: Job) -> None:
        peer, costs, replica = job.peer, core.costs, job.peer.replica
        applied, undone = replica.applied_count, replica.undone_count
        now = peer.now(self.scheduler.now_us)
        if job.event is None:
            outputs = peer.running.apply_now(now, with_tail=False)
        else:
            outputs = peer.running.handle(job.event, now)
        cost_us = sum(map(costs.of_output, outputs))
        cost_us += costs.applied_command_us * max(0, replica.applied_count - applied)
        cost_us += costs.undone_command_us * max(0, replica.undone_count - undone)
        self.scheduler.call_later(core.spend(cost_us), partial(self._finish, core, job, outputs))

    def _finish(self, core: Core, job: Job, outputs: list[interface.Output]) -> None:
        self.execute(job.peer, outputs)
        if job.then is not None:
            job.then()
        self.after_input(job.peer)
        self._begin_next(core)


class CoreCluster(gb.sim.Cluster):
    """A cluster whose peers can be given cores. They must not stop or sleep afterwards."""

    _driver_class = CoreDriver

    @property
    def driver(self) -> CoreDriver:
        assert isinstance(self._driver, CoreDriver)
        return self._driver


def _source_of(event: interface.Input | None) -> Hashable:
    match event:
        case interface.Received() | interface.LinkUp() | interface.LinkDown():
            return event.link
        case interface.Submit() | interface.Withdraw() | None:
            return "program"
    return type(event).__name__
