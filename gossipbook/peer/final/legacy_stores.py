"""Opens a store whose network was ended by a listing of release 0.3."""

from gossipbook.continuation.migration import listed_network, replica_of
from gossipbook.errors import StoreError
from gossipbook.genesis import Genesis
from gossipbook.identity import PeerId
from gossipbook.replica.approval_payload import Tag, decode_approvals
from gossipbook.replica.stored import StoredState
from gossipbook.storage.interface import OpenStore


def ends_at_legacy_listing(genesis: Genesis, stored: StoredState, owner: PeerId) -> bool:
    if not genesis.witnesses:
        return False
    has_approvals = any(decode_approvals(stored.entries, [Tag.LEGACY_LISTING]))
    return has_approvals and bool(replica_of(genesis, stored, owner).sealed.listed)


async def follow_legacy_listing(genesis: Genesis, opened: OpenStore, owner: PeerId) -> Genesis:
    """Migrate a store to the successor of its network. Release 0.3 listed a market by
    ending the current network and starting a successor.
    """
    genesis, write, *_ = listed_network(
        replica_of(genesis, opened.stored, owner), opened.stored.peers
    )
    if not hasattr(opened, "go_on"):
        raise StoreError(
            f"release 0.3 has listed a market, so {genesis.name!r} continues as "
            f"network {genesis.network_id.hex()[:16]}. This store cannot follow that change; open "
            "a peer with that network's file and a new store"
        )
    await opened.go_on(genesis, write)
    return genesis
