"""The first state of a key with witnesses: whether a peer that starts may sign and vote at once.

A peer that always asked first could not begin a network, and a sole witness could not resume while
its members are away. One that never asked would fork its key after a restore. So the decision rests
on facts about the start (``evidence.py``), and the first row of ``TABLE`` whose facts all hold
decides. Later, ``guard.py`` decides whether the key may sign, and
``finality/consensus/eligibility.py`` whether it may vote.
"""

from dataclasses import dataclass
from enum import Enum, auto
from typing import NamedTuple

from gossipbook.errors import UsageError
from gossipbook.finality.replica.replica import SealedReplica
from gossipbook.finality.signing.evidence import (
    Evidence,
    FileEvidence,
    FileState,
    is_log_damaged,
    is_store_restored,
    state_of_store,
    with_implied_rejoin,
)
from gossipbook.gossip.signing.start import Findings, KeyUse, Start, StoreState, has_lost_history
from gossipbook.identity import PeerId
from gossipbook.replica.recovery_mark import EarlierRuns
from gossipbook.replica.replica import Replica
from gossipbook.replica.stored import NEVER, StoredState


class FirstState(Enum):
    """How a peer begins. All but the first three run the double-sign check (``head_check.py``)."""

    ALONE = auto()
    """It signs and votes at once because it trusts its caller, even against the links' reports."""

    RESUME = auto()
    """It signs and votes at once because it trusts its folder, which cannot know of a copy."""

    NEW = auto()
    """The same, but only presumed. Until it has signed, any sign of doubt starts the check."""

    CHECK = auto()
    """It signs once a member has confirmed its log. The network may be new."""

    JOIN = auto()
    """The network has run before, but this key has not."""

    REJOIN = auto()
    """The network has run before, so an empty store is a lost one."""

    RETURN = auto()
    """The same, but if nobody answers, it trusts its folder and signs, as a sole witness would."""

    RECOVER = auto()
    """The network has run before, and the stored votes and log length may be out of date."""

    @property
    def signs_at_once(self) -> bool:
        return self in (FirstState.ALONE, FirstState.RESUME, FirstState.NEW)

    @property
    def has_network_run(self) -> bool:
        """Whether the network is known to have run before this start."""
        return self not in (FirstState.ALONE, FirstState.NEW, FirstState.CHECK)


class Fact(Enum):
    """Something that is known about a start, besides its ``FileState``."""

    ALONE = auto()
    """The caller passed ``alone=True``."""
    NOT_ALONE = auto()
    """The caller passed ``alone=False``."""
    REJOIN = auto()
    HOSTED = auto()
    """The store shows a closed group with a sole witness."""
    SOLE_WITNESS = auto()
    """The store is in a member's folder or is a copy, and shows its key as the sole witness."""
    OTHER_ROLE = auto()
    """Such a store shows any other role."""
    NEEDS_LINK = auto()
    """A folder's member has no reason to sign unlinked: it has never been the sole witness, and no
    market is patient. Without a watermark, that is presumed.
    """
    LOST_STORE = auto()
    """See ``is_store_lost``."""
    INCOMPLETE_STORE = auto()
    """The store is corrupt, comes from a backup, or lacks the first state of a continuation."""
    ADDRESSES = auto()
    """There is a bootstrap address, or the store records another peer."""
    UNUSED_FILE = auto()
    """The store is a file without entries of this key, which others may hold: the genesis lists
    other members, or the key may have run.
    """


class Row(NamedTuple):
    facts: set[Fact | FileState]
    state: FirstState


class Conflict(NamedTuple):
    facts: set[Fact | FileState]
    problem: str


FOR_SOLE_WITNESS = (
    "alone (--alone) is for the folder of a sole witness, or of a member that has run in a network "
    "with a patient market; omit it"
)

CONFLICTS = (
    Conflict(
        {Fact.ALONE, Fact.LOST_STORE},
        "the store is lost, incomplete or older than its watermark, so alone (--alone) could fork "
        "your log and change final trades; omit it. If the members that it awaits are gone for "
        "good, use accept_loss (--accept-loss). To begin afresh, take new keys",
    ),
    Conflict({Fact.ALONE, Fact.OTHER_ROLE, Fact.NEEDS_LINK}, FOR_SOLE_WITNESS),
    Conflict({Fact.ALONE, FileState.NEW}, FOR_SOLE_WITNESS),
)
"""The starts that are refused, before anything is signed or written."""

TABLE = (
    Row({Fact.ALONE, Fact.INCOMPLETE_STORE}, FirstState.CHECK),
    Row({Fact.ALONE}, FirstState.ALONE),
    Row({FileState.UNTOUCHED, Fact.LOST_STORE}, FirstState.RECOVER),
    Row({FileState.COPIED, Fact.LOST_STORE}, FirstState.RECOVER),
    Row({FileState.COPIED, Fact.SOLE_WITNESS}, FirstState.RECOVER),
    Row({FileState.COPIED, Fact.HOSTED}, FirstState.RECOVER),
    Row({FileState.UNMARKED, Fact.SOLE_WITNESS}, FirstState.RECOVER),
    Row({Fact.REJOIN}, FirstState.REJOIN),
    Row({FileState.NEW}, FirstState.JOIN),
    Row({Fact.OTHER_ROLE, Fact.NOT_ALONE}, FirstState.REJOIN),
    Row({Fact.OTHER_ROLE, Fact.INCOMPLETE_STORE}, FirstState.REJOIN),
    Row({Fact.OTHER_ROLE, Fact.NEEDS_LINK}, FirstState.REJOIN),
    Row({Fact.OTHER_ROLE, FileState.UNTOUCHED}, FirstState.RETURN),
    Row({Fact.OTHER_ROLE}, FirstState.REJOIN),
    Row({Fact.NOT_ALONE}, FirstState.CHECK),
    Row({Fact.INCOMPLETE_STORE}, FirstState.CHECK),
    Row({FileState.UNTOUCHED, Fact.SOLE_WITNESS}, FirstState.RESUME),
    Row({Fact.ADDRESSES}, FirstState.CHECK),
    Row({Fact.UNUSED_FILE}, FirstState.CHECK),
    Row(set(), FirstState.NEW),
)


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyFindings(Findings):
    """What else a start shows about a key that has only one log."""

    start: Evidence
    first_state: FirstState
    may_be_first_start: bool
    """Whether an empty store counts as lost only because the past of its key is unknown. The waits
    of its recovery must then end even if nobody holds any history.
    """
    is_log_damaged: bool
    length_written: int
    """The most entries that the store, the watermark or an earlier run shows the key to have."""


def examine(
    options: Start,
    files: FileEvidence | None,
    key: PeerId,
    stored: StoredState,
    replica: SealedReplica,
    *,
    has_addresses: bool,
) -> KeyFindings:
    """Return how the peer with this key begins. ``replica`` has been restored from ``stored``.
    Raises UsageError for a conflict.
    """
    start = Evidence.of(options, files)
    is_unproven = start.key_use in (KeyUse.PROBABLY_NEW, KeyUse.UNKNOWN)
    may_be_first = is_unproven and not (start.has_run or start.has_key_path)
    start = with_implied_rejoin(start, key, stored, replica)
    store = state_of_store(start, key, stored, replica)
    is_lost = store is StoreState.LOST
    facts = _facts_of_options(start) | _facts_of_store(start, key, stored, replica)
    if is_lost:
        facts.add(Fact.LOST_STORE)
    if has_addresses:
        facts.add(Fact.ADDRESSES)
    state = first_state(facts)
    earlier_runs = EarlierRuns.of(stored) if is_lost else EarlierRuns()
    recorded_length = start.bounds.log_length
    return KeyFindings(
        start=start,
        store=store,
        first_state=state,
        signs_at_once=state.signs_at_once,
        is_vouched_for=state in (FirstState.ALONE, FirstState.RESUME),
        may_be_intact=is_lost and not is_store_restored(start, key, stored, replica),
        may_be_first_start=may_be_first and replica.sealed.number <= replica.genesis.first_seal,
        has_lost_history=has_lost_history(start, stored, has_run=start.has_run),
        is_log_damaged=(is_lost and recorded_length > 0) or is_log_damaged(key, stored, replica),
        earlier_runs=earlier_runs,
        length_written=max(stored.own_length, recorded_length, earlier_runs.mark.proven_length),
    )


def first_state(facts: set[Fact | FileState]) -> FirstState:
    """Return the state of the first row of ``TABLE`` that applies. Raises UsageError."""
    for conflict in CONFLICTS:
        if conflict.facts <= facts:
            raise UsageError(conflict.problem)
    return next(row.state for row in TABLE if row.facts <= facts)


def _facts_of_options(start: Evidence) -> set[Fact | FileState]:
    facts: set[Fact | FileState] = set()
    if start.alone is not None:
        facts.add(Fact.ALONE if start.alone else Fact.NOT_ALONE)
    if start.rejoin:
        facts.add(Fact.REJOIN)
    return facts


def _facts_of_store(
    start: Evidence, key: PeerId, stored: StoredState, replica: SealedReplica
) -> set[Fact | FileState]:
    facts: set[Fact | FileState] = set() if start.files is None else {start.files.state}
    files, is_sole_witness = start.recorded, replica.sealed.sole_witness == key
    if files.is_folder or files.state is FileState.COPIED:
        facts.add(Fact.SOLE_WITNESS if is_sole_witness else Fact.OTHER_ROLE)
    orders_offline = files.state.is_marked and has_patient_market(replica)
    if files.is_folder and not (is_sole_witness or files.has_hosted or orders_offline):
        facts.add(Fact.NEEDS_LINK)
    if is_log_damaged(key, stored, replica) or not replica.has_begun:
        facts.add(Fact.INCOMPLETE_STORE)
    if replica.sealed.sole_witness is not None and replica.sealed.members is not None:
        facts.add(Fact.HOSTED)
    has_others = any(member != key for member in replica.genesis.members or ())
    may_be_lost = start.may_have_run and stored.votes_from == NEVER
    if start.has_store_file and not stored.own_length and (has_others or may_be_lost):
        facts.add(Fact.UNUSED_FILE)
    return facts


def has_patient_market(replica: Replica) -> bool:
    """Return whether the network expects its members to order offline."""
    return any(market.patient for market in replica.expected_genesis.markets)
