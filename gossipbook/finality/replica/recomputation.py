"""Detects memory corruption: computes retained checkpoints again, in a second replica.

That replica starts from an earlier checkpoint, and replays the seals after it. It shares only that
checkpoint's bytes, the seals and the signed entries with the live state. The replay runs in slices,
so that a long interval does not block the peer. It can continue with the next checkpoint, which
saves decoding the resting orders and the market revisions again.
"""

from collections import deque
from dataclasses import replace

from gossipbook.finality.replica.replica import SealedReplica
from gossipbook.log.seal import FinalSeal
from gossipbook.replica.checkpoint import Checkpoint, unsigned_certificate
from gossipbook.replica.divergence.cuts import Cuts

ENTRY_COST_COMMANDS = 4
"""To replay an entry or a seal takes about as long as to match this many commands."""


class Recomputation:
    """A replay of the live replica's history, one checkpoint interval at a time."""

    def __init__(self, live: SealedReplica, start: Checkpoint) -> None:
        self.checkpoint = start
        """The live replica's checkpoint that the replay has reached, or is heading for."""
        self._live = live
        stored = replace(live.checkpointer.to_store(start))  # without its cached values
        self._second = SealedReplica(
            live.genesis, live.settings, owner=live.owner, checkpoint=stored
        )
        self._second.cuts = Cuts(_markets=(), _settings=live.settings)  # nobody compares its books
        self._finals: deque[FinalSeal] = deque()

    def begin_interval(self) -> None:
        """Head for the live replica's next checkpoint."""
        live, before = self._live, self.checkpoint.number
        self.checkpoint = next(later for later in live.checkpoints if later.number > before)
        self._finals.extend(
            final for final in live.seals if before < final.seal.number <= self.checkpoint.number
        )

    @property
    def is_complete(self) -> bool:
        return not self._finals

    def step(self, command_count: int) -> None:
        """Replay about ``command_count`` commands of the interval."""
        second, logs = self._second, self._live.logs
        while self._finals and command_count > 0:
            final = self._finals.popleft()
            entries = [
                entry
                for author, length, _ in final.seal.logs
                for entry in logs[author].between(second.head(author).length, length)
            ]
            second.replay_history(entries, [final], local_ms=0)
            command_count -= ENTRY_COST_COMMANDS * (1 + len(entries))
            command_count -= sum(map(second.command_count, entries))
        second.apply_pending(now_us=0, local_ms=0, at_once=True)

    @property
    def is_equal(self) -> bool:
        """Whether the complete replay has led to the same checkpoint as the live replica's."""
        recomputed = self._second.checkpoints[-1]
        if recomputed != self.checkpoint:
            return False
        # The live checkpoint's cached hashes may be corrupt even if its parts are intact.
        return unsigned_certificate(recomputed) == unsigned_certificate(self.checkpoint)

    def adopt(self) -> Checkpoint:
        """Pass the replay's ledger blocks to the live replica; return the checkpoint to install."""
        self._live.unwritten.add(self.checkpoint.number, self._second.unwritten)
        return self._second.checkpointer.to_store(self._second.checkpoints[-1])

    def prune(self) -> None:
        """Free all that the replay of the next interval does not need."""
        second = self._second
        second.checkpointer.prune_before(second.checkpoints[-1])
        for history in second.checkpointed:
            history.prune(second.sealed.number)
        for block in list(second.unwritten):
            second.unwritten.remove(block.id)
