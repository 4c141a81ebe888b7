"""Loads ledger blocks for the HTTP API, and tells a block that is gone from one that is late.

A block is *gone* if a fetch has failed, and either every linked peer has denied having the block or
this peer's own retention has dropped it. A retry cannot help then, unless another peer links.
"""

from contextlib import suppress
from typing import NamedTuple

import trio

import gossipbook as gb
from gossipbook.ledger.newest import Search
from gossipbook.ledger.query import Reading
from gossipbook.ledger.tree import Reference
from gossipbook.peer.final import inspection as final_inspection
from gossipbook.util.limits import drop_oldest

RECHECK_S = 60.0
"""How long a block that is gone is not requested again from the same peers. They may be fetching it
themselves.
"""
MAX_GONE = 4_096


class _Gone(NamedTuple):
    asked: frozenset[gb.PeerId]
    until_s: float


class Blocks:
    """Supplies blocks to ledger reads, in the peer's thread. It remembers the blocks that are gone,
    so that not every request waits for them.
    """

    def __init__(self, peer: gb.Peer) -> None:
        self._peer = peer
        self._gone: dict[bytes, _Gone] = {}

    async def complete(self, reading: Reading | Search) -> bool:
        """Supply blocks until the read is complete, or ends at a gap. Return whether all blocks
        that could not be supplied are gone, so that a retry would end at the same place.
        """
        is_conclusive = True
        with suppress(gb.HistoryForgotten):
            while (reference := reading.advance()) is not None:
                data = None if self._is_gone(reference) else await self._load(reference)
                if data is None and reference.id not in self._gone:
                    is_conclusive = False
                reading.supply(data)
        return is_conclusive

    def _is_gone(self, reference: Reference) -> bool:
        gone = self._gone.get(reference.id)
        return (
            gone is not None
            and trio.current_time() < gone.until_s
            and gone.asked.issuperset(self._peer.peers())
        )

    async def _load(self, reference: Reference) -> bytes | None:
        peer, linked = self._peer, frozenset(self._peer.peers())
        data = await final_inspection.load_block(peer, reference)
        self._gone.pop(reference.id, None)
        if data is None and final_inspection.is_block_gone(peer, reference):
            self._gone[reference.id] = _Gone(linked, trio.current_time() + RECHECK_S)
            drop_oldest(self._gone, MAX_GONE)
        return data
