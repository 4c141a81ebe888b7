"""A signature cache, so that each entry is verified only once per process.

Peers that share a process (tests, experiments, several markets of one application) receive the same
entries. ``Verifier`` caches verified entries and returns the same object to every caller, which
saves other peers both the 60 us and the memory. Only a successful check fills the cache, and the
key includes the id *and* the signature, so no unverified entry passes. The cache holds weak
references, so it retains nothing that the process would otherwise free.
"""

from collections.abc import Iterable
from weakref import WeakValueDictionary

from gossipbook.log.entry import Entry, signature_is_valid


class Verifier:
    """Verifies entry signatures, and caches the valid ones.

    It is thread-safe: at worst, two threads verify the same signature.
    """

    def __init__(self) -> None:
        self._verified: WeakValueDictionary[bytes, Entry] = WeakValueDictionary()
        self.checked_count = 0
        """The number of signatures that libsodium has verified, excluding cache hits."""

    def check(self, entries: Iterable[Entry]) -> list[Entry | None]:
        """Return the shared instance of each entry, or None if its signature is invalid.

        Verification stops at the first invalid signature, and the remaining results are None. A
        million forged entries therefore cost as much as one.
        """
        checked: list[Entry | None] = []
        waiting = list(entries)
        for entry in waiting:
            kept = self._check(entry)
            checked.append(kept)
            if kept is None:
                break
        return checked + [None] * (len(waiting) - len(checked))

    def _check(self, entry: Entry) -> Entry | None:
        key = entry.id + entry.signature
        known = self._verified.get(key)
        if known is not None:
            return known
        self.checked_count += 1
        if not signature_is_valid(entry.author, entry.id, entry.signature):
            return None
        self._verified[key] = entry
        return entry
