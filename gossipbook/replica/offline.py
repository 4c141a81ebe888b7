"""The content of a store that no peer runs, which may be packed: its entries and its replica.

A ``PagedState`` gives the same results here as the ``StoredState`` of the same file.
"""

from collections.abc import Iterator
from dataclasses import fields

from gossipbook.genesis import Genesis
from gossipbook.identity import PeerId
from gossipbook.log.entry import Entry
from gossipbook.log.ids import LogId
from gossipbook.log.pages import PagedEntries
from gossipbook.replica.replica import Replica
from gossipbook.replica.stored import PagedState, StoredState
from gossipbook.util.progress import Progress, stage


def replayed(
    kind: type[Replica],
    genesis: Genesis,
    stored: StoredState,
    *,
    local_ms: int,
    owner: PeerId,
    progress: Progress | None = None,
) -> Replica:
    """Rebuild the replica, and apply all entries that are due at ``local_ms``. The content stays as
    it is.
    """
    with stage(progress, "replaying the orders"):
        replica = kind.restored(genesis, stored, local_ms=local_ms, owner=owner)
        replica.apply_pending(now_us=0, local_ms=local_ms, at_once=True)
    return replica


def stored_entries(genesis: Genesis, stored: StoredState) -> Iterator[Entry]:
    """Yield all entries in the order of the store, void ones too. One page is decoded at a time."""
    if not isinstance(stored, PagedState):
        yield from stored.entries
        return
    recent: dict[LogId, list[Entry]] = {author: [] for author in stored.prefixes}
    for entry in stored.entries:
        recent[entry.author].append(entry)
    for author, prefix in stored.prefixes.items():
        packed = PagedEntries(author, genesis.network_id, prefix.pages, [])
        for page in prefix.pages:
            yield from packed[page.first : page.end]
        yield from recent[author]


def stored_count(stored: StoredState) -> int:
    """Return the number of ``stored_entries``."""
    prefixes = stored.prefixes.values() if isinstance(stored, PagedState) else ()
    return len(stored.entries) + sum(prefix.pages[-1].end for prefix in prefixes if prefix.pages)


def unpacked(genesis: Genesis, stored: StoredState) -> StoredState:
    """Return the same content with all its entries decoded."""
    if not isinstance(stored, PagedState):
        return stored
    whole = StoredState(**{part.name: getattr(stored, part.name) for part in fields(StoredState)})
    whole.entries = [*stored_entries(genesis, stored)]
    return whole
