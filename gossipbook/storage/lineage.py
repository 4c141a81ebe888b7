"""What a store does if it is opened with another genesis than its own.

It follows a continuation of its network, and refuses any other network.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from gossipbook.genesis import Genesis
from gossipbook.identity import PeerId
from gossipbook.replica.stored import StoredState

if TYPE_CHECKING:
    from gossipbook.finality.continuation.migration import NextNetwork

OTHER_GENESIS = (
    "A changed Genesis is another network. To change markets, members or witnesses and keep the "
    "books, use `gossipbook continue` (continue_network), and load the network file that it writes"
)


def is_same_lineage(first: Genesis, second: Genesis) -> bool:
    """Return whether two networks are equal, or one is a continuation of the other."""
    return (
        first.network_id == second.network_id
        or first.follows(second.network_id)
        or second.follows(first.network_id)
    )


def migrated(
    held: Genesis,
    stored: StoredState,
    owner: PeerId,
    following: Genesis,
    *,
    has_certificate: bool = False,
) -> NextNetwork:
    """Return what switches a store from the network ``held`` to its continuation ``following``.
    Raises StoreError, as ``finality/continuation/migration.py`` describes.
    """
    from gossipbook.finality.continuation.migration import (
        follow,  # lazy: a continuation has witnesses
    )

    return follow(held, stored, owner, following, has_certificate=has_certificate)
