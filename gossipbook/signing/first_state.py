"""The first state of a key: whether a peer that starts may sign and vote at once.

An empty store with a used key looks new, and an old copy of a store looks intact. So the decision
rests on facts about the start: the caller's ``alone`` and ``rejoin``, the member folder, the store
and the known addresses. The first row of ``TABLE`` whose facts all hold decides.
``docs/operations/recovery.md`` states the same table, and ``guard.py`` has the later transitions.
"""

from dataclasses import dataclass, replace
from enum import Enum, auto
from typing import NamedTuple

from gossipbook.errors import UsageError
from gossipbook.identity import PeerId
from gossipbook.replica.replica import Replica
from gossipbook.replica.stored import NEVER, StoredState


class FirstState(Enum):
    """How a peer begins. All but the first two run the double-sign check (``head_check.py``)."""

    ALONE = auto()
    """It signs and votes at once, because its store has all that the key has signed."""

    NEW = auto()
    """The same, but only presumed. Until it has signed, any sign of doubt starts the check."""

    CHECK = auto()
    """It signs once a member has confirmed its log. The network may be new."""

    JOIN = auto()
    """The network has run before, but this key has not."""

    REJOIN = auto()
    """The network has run before, so an empty store is a lost one."""

    RECOVER = auto()
    """The same, and the stored votes and log length may be out of date."""

    @property
    def signs_at_once(self) -> bool:
        return self in (FirstState.ALONE, FirstState.NEW)

    @property
    def has_network_run(self) -> bool:
        """Whether the network is known to have run before this start."""
        return self in (FirstState.JOIN, FirstState.REJOIN, FirstState.RECOVER)


class Fact(Enum):
    """Something that is known about a start, besides its ``FolderState``."""

    ALONE = auto()
    NOT_ALONE = auto()
    """The caller passed ``alone=False``."""
    REJOIN = auto()
    INCOMPLETE_STORE = auto()
    """The store is corrupt, comes from a backup, or lacks the first state of a continuation."""
    ADDRESSES = auto()
    """There is a bootstrap address, or the store records another peer."""
    UNUSED_FILE = auto()
    """The store is a file without entries of this key, and the genesis lists other members."""


class FolderState(Enum):
    """What a member's folder shows about its store."""

    NEW = auto()
    """This start has created the key, and a witness has admitted it."""
    UNMARKED = auto()
    """Its member has never been the sole witness, so it needs no watermark."""
    UNTOUCHED = auto()
    """By its watermark, it is as its own last run left it."""
    COPIED = auto()
    """It was copied, restored or changed, or its watermark is missing."""
    LOST = auto()
    """Its store is missing, corrupt, from a backup, or shorter than its watermark."""


class Row(NamedTuple):
    facts: set[Fact | FolderState]
    state: FirstState


CONFLICTS_WITH_ALONE: dict[Fact | FolderState, str] = {
    Fact.REJOIN: (
        "both alone (--alone) and rejoin (--rejoin) are set; use alone only at the first start of "
        "a network, and rejoin after a lost store"
    ),
    FolderState.LOST: (
        "the folder's store is lost or incomplete, so alone (--alone) could fork your log; omit it"
    ),
    FolderState.UNMARKED: "alone (--alone) is for the folder of a sole witness; omit it",
    FolderState.NEW: "alone (--alone) is for the folder of a sole witness; omit it",
}
"""The starts that are refused, before anything is opened."""

TABLE = (
    Row({Fact.ALONE, Fact.INCOMPLETE_STORE}, FirstState.CHECK),
    Row({Fact.ALONE}, FirstState.ALONE),
    Row({FolderState.LOST}, FirstState.RECOVER),
    Row({FolderState.COPIED}, FirstState.RECOVER),
    Row({Fact.REJOIN}, FirstState.REJOIN),
    Row({FolderState.UNMARKED}, FirstState.REJOIN),
    Row({FolderState.NEW}, FirstState.JOIN),
    Row({Fact.NOT_ALONE}, FirstState.CHECK),
    Row({Fact.INCOMPLETE_STORE}, FirstState.CHECK),
    Row({FolderState.UNTOUCHED}, FirstState.ALONE),
    Row({Fact.ADDRESSES}, FirstState.CHECK),
    Row({Fact.UNUSED_FILE}, FirstState.CHECK),
    Row(set(), FirstState.NEW),
)


@dataclass(frozen=True, slots=True)
class FolderEvidence:
    """What a member's folder knows about its store."""

    state: FolderState
    log_length: int = 0
    """The length of the member's log by the watermark. A recovery lasts until it is reached."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Start:
    """What is known about a start before the store is read. Raises UsageError for a conflict."""

    alone: bool | None = None
    rejoin: bool = False
    folder: FolderEvidence | None = None
    has_store_file: bool = False

    def __post_init__(self) -> None:
        for fact, problem in CONFLICTS_WITH_ALONE.items():
            if self.alone and fact in self.facts:
                raise UsageError(problem)

    @property
    def facts(self) -> set[Fact | FolderState]:
        facts: set[Fact | FolderState] = set()
        if self.alone is not None:
            facts.add(Fact.ALONE if self.alone else Fact.NOT_ALONE)
        if self.rejoin:
            facts.add(Fact.REJOIN)
        if self.folder is not None:
            facts.add(self.folder.state)
        return facts


def first_state(
    start: Start, key: PeerId, stored: StoredState, replica: Replica, *, has_addresses: bool
) -> FirstState:
    """Return how the peer with this key begins. ``replica`` has been restored from ``stored``."""
    facts = start.facts
    if is_log_damaged(key, stored, replica) or not replica.has_begun:
        facts.add(Fact.INCOMPLETE_STORE)
    if has_addresses:
        facts.add(Fact.ADDRESSES)
    has_others = any(member != key for member in replica.genesis.members or ())
    if start.has_store_file and has_others and not stored.own_length:
        facts.add(Fact.UNUSED_FILE)
    return next(row.state for row in TABLE if row.facts <= facts)


def is_log_damaged(key: PeerId, stored: StoredState, replica: Replica) -> bool:
    """Return whether the store itself shows that it may lack entries of its own key."""
    return stored.own_suspect or replica.head(key).length < stored.own_length


def is_store_lost(state: FirstState, stored: StoredState) -> bool:
    """Return whether the key has run before, and its store is empty or out of date."""
    if state is FirstState.REJOIN:
        return stored.own_suspect or not (stored.own_length or stored.peers)
    return state is FirstState.RECOVER


def without_outdated_records(stored: StoredState, folder: FolderEvidence) -> StoredState:
    """Return the content of a store as a ``RECOVER`` start takes it."""
    return replace(stored, own_length=max(stored.own_length, folder.log_length), votes_from=NEVER)
