"""Creates the kind of replica that a network needs: an empty one, or one from a store."""

from collections.abc import Callable

from gossipbook.genesis import Genesis
from gossipbook.identity import PeerId
from gossipbook.log.clock import hlc_milliseconds
from gossipbook.replica.market import ReplicaSettings
from gossipbook.replica.packed_replica import PackedReplica
from gossipbook.replica.replica import Replica
from gossipbook.replica.stored import StoredState


def new_replica(
    genesis: Genesis, settings: ReplicaSettings | None = None, *, owner: PeerId | None = None
) -> Replica:
    """Return an empty replica for the peer ``owner``."""
    return replica_kind(genesis)(genesis, settings, owner=owner)


def restored(
    genesis: Genesis,
    stored: StoredState,
    settings: ReplicaSettings | None = None,
    *,
    local_ms: int,
    owner: PeerId | None = None,
) -> Replica:
    """Rebuild the replica from the store of ``owner``, as ``Replica.restored`` describes."""
    return replica_kind(genesis).restored(genesis, stored, settings, local_ms=local_ms, owner=owner)


def restored_for_peer(
    genesis: Genesis,
    stored: StoredState,
    settings: ReplicaSettings | None,
    owner: PeerId,
    between_steps: Callable[[], None] | None = None,
) -> Replica:
    """Return the ``restored`` replica of a peer that starts."""
    # The persisted high-water mark ensures that no applied entry is held back after a restart.
    local_ms = hlc_milliseconds(stored.clock_high_water)
    return replica_kind(genesis).restored(
        genesis, stored, settings, local_ms=local_ms, owner=owner, between_steps=between_steps
    )


def replica_kind(genesis: Genesis) -> type[Replica]:
    """Return the class whose history suits a network: packed without witnesses, else sealed."""
    if not genesis.witnesses:
        return PackedReplica
    from gossipbook.finality.replica.replica import SealedReplica  # lazy: only with witnesses

    return SealedReplica
