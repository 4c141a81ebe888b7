"""The interface of stores: a store keeps a peer's entries, and never claims one that a crash may
lose.

Users make a ``Store`` and hand it to ``open_peer``. Opening it binds it to a network and a key,
reads what it holds, and gives an ``OpenStore``, to which one task writes, one transaction after
another. When ``write`` returns, everything in it survives a crash; when it raises
``WriteRolledBack``, nothing of it is there. After an unclear error the store looks before it
answers; if it cannot look, it raises ``WriteUndecided``. ``tests/storage/suite.py`` tests all
promises; every store passes it.
"""

from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager
from typing import Protocol, runtime_checkable

from gossipbook.genesis import Genesis
from gossipbook.identity import PeerId
from gossipbook.ledger.tree import LedgerBlock
from gossipbook.log.entry import Entry
from gossipbook.replica.stored import StoredState, Write


@runtime_checkable
class LedgerStore(Protocol):
    """The blocks of a peer's ledger, by hash. Several tasks may call it at once. The peer verifies
    what it reads, and fetches lost blocks from other peers."""

    async def get(self, id: bytes) -> bytes | None:
        """Return the data of the block with this id, or None. Raises StoreError."""

    async def put(self, blocks: Sequence[LedgerBlock], *, drop_before_ms: int = 0) -> None:
        """Add or overwrite these blocks, and delete those whose ``time_ms`` is below
        ``drop_before_ms``. The blocks survive a crash once this returns. Raises StoreError, and is
        then called again."""


class OpenStore(Protocol):
    """A store in use by one peer. It may have three more members:

    - ``ledger``: a ``LedgerStore``. Without it, the peer keeps the ledger in bounded memory, and
      fetches it from other peers after each start.
    - ``genesis``: the peer's present network, which may continue the one given to ``open``.
    - ``async go_on(genesis, write)``: replace the logs with this write, with which that network
      begins; raise as ``write``. It is needed only if witnesses that run 0.3 have listed a market.
    """

    @property
    def stored(self) -> StoredState:
        """The content of the store when it was opened."""

    async def write(self, write: Write) -> None:
        """Write all of this, or nothing.

        Raises WriteRolledBack, and WriteUndecided if the outcome is unknown for now: then call
        ``was_written`` before anything else. It can be cancelled only before it writes anything.
        """

    async def was_written(self, entries: Sequence[Entry]) -> bool:
        """Whether the write with these entries, which raised WriteUndecided, stands for good.

        Raises WriteUndecided if that is still unknown.
        """


class Store(Protocol):
    """A place for one peer's logs. One peer at a time may have it open."""

    def open(self, genesis: Genesis, peer_id: PeerId) -> AbstractAsyncContextManager[OpenStore]:
        """Open it, until the end of the block. Raises StoreError."""
