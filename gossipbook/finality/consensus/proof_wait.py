"""Lets a forked log's undisputed entries become final before its proof does.

The seal with a proof voids whatever is unsealed in that log. A witness that returns to a market
gets the proof sooner than the entries below the fork, and would void them all, cancels included. So
it defers a member's proof while those are unsealed, or while a link claims to have more of them.
That link may lie, so the wait has an end.
"""

from gossipbook.finality.component import FinalityComponent
from gossipbook.gossip.fetching import Fetching
from gossipbook.gossip.framework.component import Context
from gossipbook.log.ids import LogId, key_of_log

PROOF_WAIT_US = 5_000_000
"""Enough to fetch and seal a long backlog, and less than a submission waits for the next log."""


class ProofWait(FinalityComponent):
    """Maintains the replica's ``deferred_proofs``."""

    def __init__(self, context: Context, *, fetching: Fetching) -> None:
        super().__init__(context)
        self._fetching = fetching
        self._until_us: dict[LogId, int] = {}
        self._outbox.add_timer("proof wait", self.after_step)

    def after_step(self) -> None:
        replica, now_us = self._replica, self._outbox.now_us
        self._until_us = {
            log: self._until_us.get(log, now_us + PROOF_WAIT_US) for log in replica.forked
        }
        deferred = {
            log
            for log, until_us in self._until_us.items()
            if now_us < until_us and self._has_entries_to_seal(log)
        }
        for log in deferred:
            self._outbox.at("proof wait", self._until_us[log])
        if deferred != replica.deferred_proofs:
            replica.deferred_proofs = deferred
            replica.change_count += 1  # so that consensus looks again

    def _has_entries_to_seal(self, author: LogId) -> bool:
        log = self._replica.logs[author]
        has_more = log.length > log.sealed_length or bool(self._fetching.claims(author))
        return has_more and self._replica.survives_fork(key_of_log(author))
