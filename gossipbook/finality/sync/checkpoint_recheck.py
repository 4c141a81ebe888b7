"""Checkpoint rechecks: confirms our checkpoints by replaying the signed logs, or repairs them.

A checkpoint is only as right as the one before it. So a recheck starts at the latest checkpoint
that is known to be right, and whose copy in memory still has its hash. It then replays one interval
after another::

    the replay agrees       the checkpoint is confirmed
    two replays differ      the second one's checkpoint is installed       "healed"
    no copy is intact       nothing is confirmed until a restart           "unresolved"
"""

from gossipbook.finality.component import FinalityComponent
from gossipbook.finality.replica.checkpoint_reads import have_same_trades
from gossipbook.finality.replica.recomputation import Recomputation
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.framework.events import CORRUPT_COPY, WRONG_FINAL_TRADES, Divergence
from gossipbook.replica.checkpoint import Checkpoint, is_intact, root_of
from gossipbook.replica.stored import NEVER


class CheckpointRecheck(FinalityComponent):
    """Replays each checkpoint interval at most once, unless it finds corruption."""

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self.repaired: Checkpoint | None = None
        """A recomputed checkpoint that differs from the original, and must be installed."""
        self._replayed = 0  # the number of the latest checkpoint that a replay has produced
        self._replay: Recomputation | None = None
        """The running replay. A sole witness also keeps a complete one, for the next interval."""
        self._has_intact_copy = True

    @property
    def is_running(self) -> bool:
        """Whether ``confirms`` has stopped after a slice, and must be called again."""
        return self._replay is not None and not self._replay.is_complete

    def reset(self) -> None:
        """Discard the running replay and the repair, because a checkpoint is being installed."""
        self.repaired = self._replay = None
        self._has_intact_copy = True

    def confirms(self, checkpoint: Checkpoint, *, certified: int, at_once: bool) -> bool:
        """Continue the recheck, and return whether it has confirmed a retained checkpoint.

        Our checkpoints up to number ``certified`` equal their certificates. Unless ``at_once`` is
        set, one call replays only a slice.
        """
        while self.repaired is None and self._has_intact_copy:
            confirmed = max(certified, self._replayed, self._replica.checkpoints[0].number)
            if checkpoint.number <= confirmed:
                return True
            if self._replay and self.is_running and self._replay.checkpoint.number <= confirmed:
                self._replay = None  # a certificate has overtaken it
            if not self.is_running:
                self._begin_after(confirmed)
            if (replay := self._replay) is None:
                break
            is_sliced = not at_once and replay.checkpoint is checkpoint
            replay.step(self._config.audit_slice_commands if is_sliced else NEVER)
            if not replay.is_complete:
                break
            self._conclude(replay)
        return False

    def _begin_after(self, confirmed: int) -> None:
        """Begin the interval after the latest intact checkpoint up to number ``confirmed``."""
        for start in reversed(self._replica.checkpoints):
            if start.number <= confirmed and is_intact(start):
                if self._replay is None or self._replay.checkpoint is not start:
                    self._replay = Recomputation(self._replica, start)
                self._replay.begin_interval()
                return
        self._replay = None
        self._has_intact_copy = False
        self._outbox.emit(divergence_at(confirmed, "unresolved", CORRUPT_COPY))

    def _conclude(self, replay: Recomputation) -> None:
        ours = replay.checkpoint
        self._replay = None
        self._replayed = max(self._replayed, ours.number)
        if not replay.is_equal:
            self._repair(ours)
        elif self._sole_witness.rechecks_next_checkpoint:
            replay.prune()
            self._replay = replay

    def _repair(self, ours: Checkpoint) -> None:
        """Replay an interval a second time, since the corruption may have hit the first replay."""
        checkpoints = self._replica.checkpoints
        replay = Recomputation(self._replica, checkpoints[checkpoints.index(ours) - 1])
        replay.begin_interval()
        replay.step(NEVER)
        if replay.is_equal:
            return
        self.repaired = replay.adopt()
        detail = f"checkpoint {ours.number} has been recomputed"
        if is_intact(ours) and not have_same_trades(ours, self.repaired):
            detail += f"; {WRONG_FINAL_TRADES}"
        network_id = self._replica.genesis.network_id
        wrong, right = root_of(ours, network_id), root_of(self.repaired, network_id)
        self._outbox.emit(divergence_at(ours.number, "healed", detail, ours=wrong, theirs=right))


def divergence_at(
    number: int, status: str, detail: str, *, ours: bytes = b"", theirs: bytes = b""
) -> Divergence:
    """Return the event for a fault in a checkpoint, which concerns no single peer or market."""
    return Divergence(status, peer_id=None, cut=number, ours=ours, theirs=theirs, detail=detail)
