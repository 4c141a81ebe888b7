"""An honest author writes much, while the liar tries to have it slowed, or floods the others.

The liar's means are rules: it sets ``SLOW_DOWN`` in its pings, or delays its pongs so that it seems
to suffer. If it floods too, an honest member really is delayed, and the liar ignores the flag.
"""

from campaigns.byzantine.case import HOST
from campaigns.byzantine.cluster import MARKET
from campaigns.byzantine.oracles import LEAST_BYTES_PER_S, RECOVERY_S, require

import gossipbook as gb
from gossipbook.gossip.overlay.status_flags import StatusFlag

FLOOD_S = 5
"""Enough to notice a flood, and to halve its rate to below the least one."""
CHECKPOINT_EVERY_IN_FLOOD = 2_048
"""About one checkpoint a second, as the default interval gives in a real flood at full speed."""
GAP_S = 0.1
BATCH = [gb.LimitOrder(MARKET, "sell", price=2**40, quantity=2**40, time_in_force="ioc")] * 100
"""With ``GAP_S``, over twice the least rate. Large numbers give that with few commands."""
BATCH_BYTES = 2_800
"""A bound for the entry of a batch, and a small entry that its peer may sign beside it."""

LIGHT_MEMBER = 2
CONGESTED = gb.Link(latency=(0.35, 0.35))
BID = gb.LimitOrder(MARKET, "buy", price=2, quantity=1)


class Flood:
    def __init__(self, scenario):
        self._scenario, self._cluster = scenario, scenario.cluster
        self._author = scenario.peers[scenario.world.heavy_author]
        self._liar_floods = scenario.world.liar_floods
        self._pending = None
        self._submitted_s = 0
        self._is_over = False
        self._seen = set()  # for the tally

    def play(self):
        """Flood until a light member's order has become final, and then await the author's."""
        scenario, cluster, author = self._scenario, self._cluster, self._author
        scenario.await_signing(author.index)
        if self._liar_floods:
            cluster.set_links_of(LIGHT_MEMBER, CONGESTED)
        self._submit()
        cluster.call_at(GAP_S, self._continue)
        try:
            scenario.pass_time(FLOOD_S)
            scenario.place(LIGHT_MEMBER, [BID])
        finally:
            self._is_over = True
        if self._liar_floods:
            cluster.set_links_of(LIGHT_MEMBER, None)
        scenario.await_result("sign", RECOVERY_S, lambda: self._pending.done)
        scenario.await_result("final", RECOVERY_S, lambda: not self._backlog_bytes)
        scenario.await_common_seal()
        cluster.tally.update(["floods", *self._seen])

    def _continue(self):
        if self._is_over:
            return
        if self._pending.done:
            require(self._pending.receipts, "rate", f"a call is refused: {self._pending.error}")
            self._submit()
        else:
            self._check_wait()
        if _is_asked(self._author, by=self._cluster.liar.signer.peer_id):
            self._seen.add("floods with a false request to slow down")
        if self._liar_floods:
            self._submit_as_liar()
        self._cluster.call_at(GAP_S, self._continue)

    def _submit(self):
        self._pending = self._cluster.submit_nowait(self._author.index, BATCH)
        self._submitted_s = self._cluster.now

    def _submit_as_liar(self):
        for liar in self._cluster.liars:
            if _is_asked(liar, by=self._cluster.peers[HOST].peer_id):
                self._seen.add("floods in which the liar ignores the host")
            self._cluster._submit(liar.index, BATCH, is_urgent=True)

    def _check_wait(self):
        """Check that the author waits only if the host has named it, and then no longer than its
        previous entry takes at the least rate. Waits for seals or for permission to sign are not
        a matter of fair shares.
        """
        author = self._author
        is_waiting = author.running.own.queued_count and author.running.submit_obstacle() is None
        if not is_waiting or self._backlog_bytes > self._cluster.config.backlog_bytes:
            return
        is_named = gb.FloodDetected(author.peer_id, True) in self._cluster.peers[HOST].events
        require(is_named, "rate", f"peer {author.index} waits, though no sole witness has asked")
        self._seen.add("floods with a throttled honest author")
        waited_s = self._cluster.now - self._submitted_s
        detail = f"peer {author.index} waits {waited_s:.1f} s after at most {BATCH_BYTES} bytes"
        require(waited_s <= BATCH_BYTES / LEAST_BYTES_PER_S, "rate", detail)

    @property
    def _backlog_bytes(self):
        log = self._author.replica.log_of(self._author.peer_id)
        return log.size_from(log.sealed_length)


def _is_asked(peer, *, by):
    link = peer.running._peering.by_peer.get(by)
    return link is not None and link.has(StatusFlag.SLOW_DOWN)
