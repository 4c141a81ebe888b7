"""The guarantee at the end of a peer's block, however it is left."""

import logging
from collections import Counter
from contextlib import asynccontextmanager

from campaigns.blackbox.history import require
from support.endings import ENDINGS, ended_by

import gossipbook as gb
from gossipbook.log.entry import KIND_APPROVAL


class Endings:
    """Opens the peers of a run, and leaves their blocks in each way in turn."""

    def __init__(self, counts: Counter[str], seed: int) -> None:
        self._counts, self._seed = counts, seed
        self._peers: list[gb.Peer] = []
        self._silent_losses: list[str] = []
        self._is_checked = False

    @asynccontextmanager
    async def open(self, genesis: gb.Genesis, keypair: gb.Keypair, **options):
        start_count = sum(peer.peer_id == keypair.peer_id for peer in self._peers)
        ending = ENDINGS[(self._seed + start_count) % len(ENDINGS)]
        warnings: list[logging.LogRecord] = []

        def record(line: logging.LogRecord) -> bool:
            if f"{keypair.peer_id.hex()[:8]} is closing, but" in line.getMessage():
                warnings.append(line)
            return True

        logger = logging.getLogger("gossipbook.peer")
        try:
            with ended_by(ending) as end:
                async with gb.open_peer(genesis, keypair, **options) as peer:
                    self._peers.append(peer)
                    stored = {log.author: log.length for log in peer.replica.logs.values()}
                    yield peer  # a crash raises here
                    logger.addFilter(record)
                    await end()
        finally:
            logger.removeFilter(record)
        if not self._is_checked:
            self._counts[f"stops by {ending}"] += 1
            self._counts["warnings at stops"] += len(warnings)
            if self._has_unsent(peer, stored) and not warnings:
                self._silent_losses.append(f"{peer!r} after {ending}")

    def _has_unsent(self, peer: gb.Peer, stored: dict[bytes, int]) -> bool:
        log = peer.replica.logs.get(peer.replica.writing.log)
        if log is None or log.is_closed or log.proof:
            return False
        others = [other for other in self._peers if other.peer_id != peer.peer_id]
        heads = [other.replica.head(log.author) for other in others]
        is_closed = any(other.replica.is_closed(peer.peer_id) for other in others)
        if is_closed or any(head.forked_at is not None for head in heads):
            return False  # they may have dropped what they had confirmed
        stored_length = stored.get(log.author, 0)
        sent_length = max(stored_length, log.sealed_length, *(head.length for head in heads))
        return any(entry.kind != KIND_APPROVAL for entry in log.between(sent_length, log.length))

    def check(self) -> None:
        self._is_checked = True
        rule = "a peer that stops sends its commands, or warns"
        require(not self._silent_losses, rule, "; ".join(self._silent_losses))
