"""A harness for signing without a network."""

from reference.authors import GENESIS, START_MS, TestAuthor

from gossipbook.finality.signing.components import OneLogWriter
from gossipbook.finality.signing.fork_policy import OneLogPolicy
from gossipbook.gossip.framework.config import GossipConfig
from gossipbook.gossip.signing.guard import ClockCheck, SigningGuard
from gossipbook.gossip.signing.idempotency import OwnCalls
from gossipbook.gossip.signing.own_log import InFlight, OwnLog
from gossipbook.gossip.signing.pens import SimulatedPens, Writer
from gossipbook.log.clock import Instant, NetworkClock
from gossipbook.storage.restoring import new_replica

WITNESSED = GENESIS.changed(witnesses=[TestAuthor(9).author])
"""A network in which each key has one log."""
NOW = Instant(1_000_000, START_MS * 1_000 + 5_000_000)
NOW_MS = START_MS + 5_000


class Harness:
    """A peer's own log with its replica, clock and signing guard, but no network."""

    def __init__(self, *, confirmed: bool = True, genesis=GENESIS) -> None:
        self.author = TestAuthor(1, genesis)
        self.replica = new_replica(genesis, owner=self.author.author)
        self.clock = NetworkClock()
        self.clock.update([0])
        own_id, replica = self.author.author, self.replica
        policy = OneLogPolicy(own_id, replica) if genesis.witnesses else None
        guard = SigningGuard(own_id, replica, is_confirmed=confirmed, policy=policy)
        clock_check = ClockCheck(self.author.author, self.replica, self.clock, lambda: False)
        self.pens = SimulatedPens(self.author.author)
        writer_class = OneLogWriter if genesis.witnesses else Writer
        writer = writer_class(self.author.keypair, self.replica, self.pens)
        self.own = OwnLog(
            self.author.keypair,
            self.replica,
            clock_check,
            GossipConfig(),
            guard,
            writer,
            OwnCalls(replica, own_id),
        )

    def take(self, now: Instant = NOW) -> InFlight:
        batch, refused = self.own.take_batch(now)
        assert batch is not None and not refused
        return batch

    def commit(self) -> None:
        self.replica.add([self.own.on_persisted().entry], local_ms=NOW_MS)
