"""Is this the last run's store? With witnesses, a wrong answer forks a log, or repeats a vote.

An empty store with a used key looks new, and an old copy of a store looks intact. So the answer
also rests on evidence from outside the store: the options, the key's file and the watermark.
"""

from dataclasses import asdict, dataclass, replace
from enum import Enum, auto

from gossipbook.finality.replica.replica import SealedReplica
from gossipbook.genesis import Genesis
from gossipbook.gossip.signing.start import KeyUse, Start, StoreState, lacks_length_record
from gossipbook.identity import PeerId
from gossipbook.log.ids import MAX_GENERATION_LENGTH, numbered
from gossipbook.replica.recovery_mark import (
    ROLL_CALL_KEY,
    RecoveryMark,
    addresses_in,
    is_marked_lost,
    without_mark,
)
from gossipbook.replica.stored import NEVER, StoredState


class FileState(Enum):
    """What a watermark shows about a store's files (``peer/final/watermark.py``)."""

    NEW = auto()
    """This start has created a folder's key, and a witness has admitted it."""
    UNMARKED = auto()
    """A folder has no watermark."""
    UNTOUCHED = auto()
    """The files are as their own last run left them."""
    COPIED = auto()
    """They were copied, restored or changed."""

    @property
    def is_marked(self) -> bool:
        return self in (FileState.UNTOUCHED, FileState.COPIED)


@dataclass(frozen=True, slots=True)
class FileEvidence:
    """What a watermark knows. A recovery lasts until the store has reached both bounds."""

    state: FileState
    log_length: int = 0
    """The length of the member's published log, by the watermark."""
    seal_number: int = 0
    """The latest published seal that the member has made alone, by the watermark."""
    is_guest: bool = False
    """Whether the watermark shows that the member has never been the sole witness."""
    copy_id: int = 0
    """A number that differs in each copy of the files."""
    is_folder: bool = False
    """Whether the caller has opened a member's folder, whose key is known to have been admitted."""
    is_excused: bool = False
    """Whether a folder counts as unmarked only because it has moved to a continuation."""

    @property
    def has_hosted(self) -> bool:
        """Whether the watermark shows that the member is or was the sole witness."""
        return self.state.is_marked and not self.is_guest


@dataclass(frozen=True, slots=True, kw_only=True)
class Evidence(Start):
    """A start, and what its store's watermark shows."""

    files: FileEvidence | None = None

    @classmethod
    def of(cls, start: Start, files: FileEvidence | None) -> Evidence:
        evidence = cls(**asdict(start), files=files)
        return replace(evidence, key_use=None) if evidence.is_folder else evidence  # it knows more

    @property
    def is_folder(self) -> bool:
        return self.files is not None and self.files.is_folder

    @property
    def has_run(self) -> bool:
        """Whether the caller or a watermark says that the key has run in this network."""
        return self.rejoin or self.accept_loss or self.recorded.state.is_marked

    @property
    def may_have_run(self) -> bool:
        """Whether the key's file allows for an earlier store, of which other peers could tell."""
        is_old = self.key_use not in (None, KeyUse.NEW)
        return is_old and self.has_store_file and self.has_transport

    @property
    def recorded(self) -> FileEvidence:
        """The watermark's evidence; without one, evidence with no bounds."""
        return self.files or FileEvidence(FileState.UNMARKED)

    @property
    def bounds(self) -> FileEvidence:
        """The same with the bounds that the store must reach, of which a user can accept less."""
        recorded = self.recorded
        return replace(recorded, log_length=0, seal_number=0) if self.accept_loss else recorded


def state_of_store(
    start: Evidence, key: PeerId, stored: StoredState, replica: SealedReplica
) -> StoreState:
    if is_store_lost(start, key, stored, replica):
        return StoreState.LOST
    if is_store_restored(start, key, stored, replica):
        return StoreState.COPIED
    return StoreState.INTACT if stored.peers or replica.logs else StoreState.NEW


def with_implied_rejoin(
    start: Evidence, key: PeerId, stored: StoredState, replica: SealedReplica
) -> Evidence:
    """Return the start as a rejoining one if a used key has lost its store, now or earlier. Once
    the log is confirmed, the loss matters only for the votes. ``accept_loss`` implies it too, and
    so does an unfinished roll call.
    """
    if start.accept_loss or (stored.peers.get(ROLL_CALL_KEY) and not start.alone):
        return replace(start, rejoin=True)
    if start.alone or start.is_folder or not has_had_store(start, key, replica):
        return start
    rejoining = replace(start, rejoin=True)
    was_lost = RecoveryMark.decode(stored.votes_from) is not None
    if was_lost or stored.damage or is_store_lost(rejoining, key, stored, replica):
        return rejoining
    return start


def has_had_store(start: Evidence, key: PeerId, replica: SealedReplica) -> bool:
    """Return whether an empty store must be taken for a lost one.

    That holds for any key that may have run. The exception is one of several
    witnesses that holds no seal: if all of those waited for each other's votes, a new network could
    never begin. They ask each other instead (``finality/consensus/vote_recovery.py``).
    """
    if start.has_old_key_path or start.recorded.state.is_marked:
        return True
    witnesses = replica.genesis.witnesses
    has_seal = replica.sealed.number > replica.genesis.first_seal
    may_be_founding = len(witnesses) > 1 and key in witnesses and not has_seal
    return start.may_have_run and not may_be_founding


def is_store_lost(
    start: Evidence, key: PeerId, stored: StoredState, replica: SealedReplica
) -> bool:
    """Return whether the key has run before, and its store provably lacks some of what it did: the
    store is empty, corrupt or from a backup, or holds less than the watermark records. That
    includes a witness's record of its votes, which a host's watermark or a founder's folder
    implies. Such a store stays lost until its log is confirmed (``store_recovery.py``).
    """
    recorded = start.recorded
    is_behind = is_behind_watermark(recorded, key, stored, replica)
    if not (start.is_folder or start.rejoin):
        # The key may be new, or the caller vouches for the store. A backup is checked anyway.
        return is_behind and not stored.own_suspect
    if recorded.state is FileState.NEW:
        return False
    is_marked = is_marked_lost(stored.votes_from)
    if stored.own_suspect or (is_marked and not start.alone):
        return True
    if has_just_moved(replica.genesis, stored):
        return is_behind
    is_empty = not (stored.own_length or addresses_in(stored.peers))
    if is_empty and (is_marked or stored.votes_from == NEVER):
        return True
    if is_behind:
        return True
    is_founders_folder = start.is_folder and key in replica.genesis.witnesses
    is_successors_folder = recorded.state.is_marked and replica.sealed.sole_witness == key
    had_votes = recorded.has_hosted or is_founders_folder or is_successors_folder
    lacks_votes = without_mark(stored.votes_from) == NEVER
    return lacks_votes and had_votes and key in replica.sealed.membership.witnesses


def has_just_moved(genesis: Genesis, stored: StoredState) -> bool:
    """Return whether a store holds the first state of a continuation, and no vote or seal. It then
    lacks its votes for a good reason: it has cast none there.
    """
    is_first = stored.checkpoint is not None and stored.checkpoint.number <= genesis.first_seal
    is_unused = stored.votes_from == NEVER and not (stored.seals or stored.own_suspect)
    return genesis.continues is not None and is_first and is_unused


def is_behind_watermark(
    recorded: FileEvidence, key: PeerId, stored: StoredState, replica: SealedReplica
) -> bool:
    """Return whether the store lacks an entry or a seal that the watermark records."""
    length = held_length(key, stored, replica)
    return length < recorded.log_length or replica.sealed.number < recorded.seal_number


def is_store_restored(
    start: Evidence, key: PeerId, stored: StoredState, replica: SealedReplica
) -> bool:
    """Return whether the store is known to be lost, from a backup or a copy, so that it
    needs a roll call (``finality/signing/roll_call.py``). A sole witness's folder without a
    watermark is a copy too.
    """
    state = None if start.files is None else start.files.state
    if state is FileState.COPIED:
        return True  # also after a continuation, to which its original may have moved first
    if has_just_moved(replica.genesis, stored):
        return is_behind_watermark(start.recorded, key, stored, replica)
    lacks_watermark = state is FileState.UNMARKED and replica.sealed.sole_witness == key
    if lacks_watermark and not start.recorded.is_excused:
        return True
    if is_log_damaged(key, stored, replica) or is_marked_lost(stored.votes_from):
        return True
    is_lost = is_store_lost(start, key, stored, replica)
    return is_lost and not lacks_length_record(key, stored, replica)


def held_length(key: PeerId, stored: StoredState, replica: SealedReplica) -> int:
    """Return the greatest length of its key that a store shows. ``own_length`` lacks a log that a
    seal has just opened, and in a user's store all logs but the first. The replica lacks the
    entries that a fork has voided, and the store may never have got them. So a log that the key
    will not sign again counts as full.
    """
    log = replica.log_of(key)
    if log is None:
        return stored.own_length
    if replica.awaits_next_log(key):
        return numbered(log.author, MAX_GENERATION_LENGTH)[1]
    ends = [entry.seq + 1 for entry in stored.entries if entry.author == log.author]
    return max(stored.own_length, numbered(log.author, max([log.length, *ends]))[1])


def is_log_damaged(key: PeerId, stored: StoredState, replica: SealedReplica) -> bool:
    """Return whether the store itself shows that it may lack entries of its own key."""
    is_short = replica.length_of(key) < stored.own_length and not replica.awaits_next_log(key)
    return stored.own_suspect or is_short
