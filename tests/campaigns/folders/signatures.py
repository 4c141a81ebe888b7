"""Every entry and seal that has been signed in a story.

Each names its predecessor, so the seals form a tree, and so does each log. A history splits where
two signatures have one predecessor. What follows on either branch contradicts nothing further.
"""

from collections import defaultdict
from collections.abc import Iterator
from typing import NamedTuple

from campaigns.folders.machines import Process

SEALS = "seals"


class Act(NamedTuple):
    """The circumstances in which a process signs something, or returns a bill."""

    process: Process
    at_s: float
    was_permitted: bool
    is_sole_witness: bool
    """Whether the process's own history gave it that role."""
    had_twin: bool
    """Whether another process with the key was running."""


class Signature(NamedTuple):
    author: bytes | str
    """A key, or ``SEALS``."""
    number: int
    id: bytes
    parent: bytes
    act: Act

    @property
    def subject(self):
        return self.author, self.number

    def __str__(self):
        kind = "seal" if self.author == SEALS else "entry"
        return f"{kind} {self.number}, which {self.act.process} signed at {self.act.at_s:.2f} s"


class Signatures:
    def __init__(self):
        self.by_id: dict[bytes, Signature] = {}
        self._siblings = defaultdict(list)

    def add(self, signature):
        """Add a new signature, and return the earlier ones that it contradicts."""
        self.by_id[signature.id] = signature
        siblings = self._siblings[signature.subject, signature.parent]
        siblings.append(signature)
        return siblings[:-1]

    def history(self, head_id) -> Iterator[Signature]:
        """Yield the signature with this id and its predecessors, latest first."""
        while signature := self.by_id.get(head_id):
            yield signature
            head_id = signature.parent

    def is_held(self, signature, replica):
        """Return whether a replica holds this signature, and not just one with its number."""
        if replica is None:
            return False
        is_seal = signature.author == SEALS
        head_id = replica.sealed.id if is_seal else replica.head(signature.author).head_id
        return any(held is signature for held in self.history(head_id))

    def have_split(self, head_id, other_id):
        """Return whether two histories contradict each other."""
        ids = {signature.number: signature.id for signature in self.history(head_id)}
        return any(ids.get(other.number, other.id) != other.id for other in self.history(other_id))

    @property
    def split_authors(self):
        """The keys, or ``SEALS``, that have two histories."""
        return {siblings[0].author for siblings in self._siblings.values() if len(siblings) > 1}
