"""What ``open_peer`` needs of a store in a network with witnesses: its ledger, what it has lost by
following a continuation, and its migration if a listing of release 0.3 has ended its network.
"""

import logging

from gossipbook.errors import StoreError
from gossipbook.finality.continuation.losses import Losses
from gossipbook.finality.continuation.migration import listed_network, replica_of
from gossipbook.finality.replica.replica import as_sealed
from gossipbook.genesis import Genesis
from gossipbook.identity import PeerId, short
from gossipbook.replica.approval_payload import Tag, decode_approvals
from gossipbook.replica.checkpoint import Checkpoint
from gossipbook.storage.interface import LedgerStore, OpenStore
from gossipbook.storage.memory_ledger import MemoryLedger
from gossipbook.util.visible_warnings import print_if_unconfigured

log = logging.getLogger("gossipbook.peer")


class FinalStore:
    """The witnesses' half of an open store. A user's store may lack any part of it."""

    def __init__(self, opened: OpenStore, owner: PeerId) -> None:
        ledger = getattr(opened, "ledger", None)
        self.ledger = ledger if isinstance(ledger, LedgerStore) else MemoryLedger()
        self._opened = opened
        self._owner = owner
        self._losses: Losses | None = getattr(opened, "_continuation_losses", None)

    @property
    def ledger_limit_bytes(self) -> int | None:
        return getattr(self.ledger, "max_bytes", None)

    def report_losses(self, state: Checkpoint | None = None) -> None:
        """Warn of the losses of this start, once. Without the continuation's first ``state``, warn
        of them as far as they are known: the next start cannot.
        """
        losses, self._losses = self._losses, None
        if losses is not None:
            for warning in losses.warnings(state):
                log.warning(warning, extra={"own": short(self._owner)})
                print_if_unconfigured(warning)

    @property
    def has_unreported_losses(self) -> bool:
        return self._losses is not None

    def ends_at_legacy_listing(self, genesis: Genesis) -> bool:
        stored = self._opened.stored
        has_approvals = any(decode_approvals(stored.entries, [Tag.LEGACY_LISTING]))
        return has_approvals and bool(replica_of(genesis, stored, self._owner).sealed.listed)

    async def follow_legacy_listing(self, genesis: Genesis) -> Genesis:
        """Migrate the store to the successor of its network. Release 0.3 listed a market by
        ending the current network and starting a successor.
        """
        opened = self._opened
        genesis, write, *_ = listed_network(
            as_sealed(replica_of(genesis, opened.stored, self._owner)), opened.stored.peers
        )
        if not hasattr(opened, "go_on"):
            raise StoreError(
                f"release 0.3 has listed a market, so {genesis.name!r} continues as "
                f"network {genesis.network_id.hex()[:16]}. This store cannot follow that change; "
                "open a peer with that network's file and a new store"
            )
        await opened.go_on(genesis, write)
        return genesis
