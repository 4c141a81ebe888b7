"""Offline continuation: restarts a network from a new genesis, using the stores of stopped peers.

This is the recovery path when too few witnesses still have their voting state. Each remaining
witness gives its last word (signed final vote state), and one peer creates the next network
(``docs/operations/recovery.md``). As long as a quorum can vote, adding a market needs no
continuation (``ListMarket``).
"""

import logging
import os
import sqlite3
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from gossipbook.errors import StoreError, UsageError
from gossipbook.finality.continuation.last_word import LastWord
from gossipbook.finality.continuation.migration import continue_store, last_word_in, replica_of
from gossipbook.finality.continuation.names import with_names
from gossipbook.finality.continuation.state import with_omitted_terms
from gossipbook.finality.replica.replica import as_sealed
from gossipbook.finality.replica.roster import Roster
from gossipbook.genesis import Genesis
from gossipbook.identity import Keypair, PeerId, short
from gossipbook.peer.final import watermark
from gossipbook.peer.watched_files import WatchedFiles
from gossipbook.replica.recovery_mark import LAST_WORD_SIGNED, LAST_WORD_SIGNED_VOTES_LOST
from gossipbook.replica.stored import StoredState, Write
from gossipbook.storage.environment import explain
from gossipbook.storage.member_names import load_member_names
from gossipbook.storage.sqlite.database import LogFile
from gossipbook.storage.sqlite.files import absolute, ledger_path
from gossipbook.storage.sqlite.ledger_file import LedgerFile
from gossipbook.storage.sqlite.reader import owner_of
from gossipbook.util.disk import remove_drafts, sync_descriptor, writing
from gossipbook.util.plain import plain_arguments
from gossipbook.util.progress import Progress
from gossipbook.util.visible_warnings import print_if_unconfigured

log = logging.getLogger("gossipbook.storage")


@plain_arguments
def last_word(store: str | os.PathLike[str], keypair: Keypair) -> str:
    """Retire a witness from its network, and return its last word (signed final vote state). The
    result is one line of text, to be passed to the peer that creates the next network.

    ``store`` is the store file of the witness, whose peer must be stopped. The witness never votes
    in that network again, but may still trade there. The call is idempotent.

    Raises UsageError if the peer is not a witness, has lost its votes or has a corrupt store.
    Raises StoreError if the store cannot be read or written.
    """
    with _opened(store) as (file, stored, genesis):
        if keypair.peer_id != file.peer_id:
            raise UsageError(
                f"{os.fspath(store)} is the store of {short(file.peer_id)}, and this is the key of "
                f"{short(keypair.peer_id)}; give the key that the peer runs with"
            )
        word = last_word_in(genesis, stored, keypair.peer_id)
        file.append(Write(votes_from=LAST_WORD_SIGNED))
        file.make_durable()
    return str(word.signed_by(keypair, genesis.network_id))


@plain_arguments
def continue_network(
    store: str | os.PathLike[str],
    network_file: str | os.PathLike[str],
    terms: Genesis | None = None,
    words: Iterable[str] = (),
    *,
    accept_loss: bool = False,
    progress: Progress | None = None,
) -> Genesis:
    """Create the network that continues from the final state in ``store``, and write its network
    file.

    - ``store``: the store file of a stopped peer. The file becomes that peer's store in the next
      network, and a copy of the previous content is kept next to it.
    - ``terms``: markets, members and witnesses; unchanged by default. Every existing market must be
      included, with a tick and a lot size that divide the old ones. As in a `ListMarket`, a market
      keeps the terms that you omit, such as its funds and trading hours. To remove one, approve a
      listing that clears it in the new network. A market that has not closed may become
      patient. Its orders then rest until the halt, unless they expire before the close. A closed
      group stays closed: if you omit ``members``, it keeps those that have not forked, and new
      witnesses join them. The quorum and the interval of checkpoints are kept too, unless you
      state them. A family may be added, and an existing one keeps its kind and sizes.
    - ``words``: the ``last_word`` of other witnesses.
    - ``accept_loss``: continue with fewer last words than needed. The latest final trades may be
      lost.
    - ``progress(name, total)``: called for each long stage, with its number of items or None. It
      returns a context manager that lasts as long as the stage, and yields a function that takes
      the number of items done.

    The members' names and key successions carry over. In a network without witnesses, no trade,
    position or resting order changes. With witnesses, the tentative orders are sealed as after any
    stall, and a warning says how many trades that has rolled back.

    Start this peer first, because the other peers fetch the state from it. The other peers start
    with the new network file and their existing stores.

    Without witnesses, if the store's peer was killed or last ran an older release, first run it for
    a second, so that it stores the trades that it shows. A witness whose store is an unrecovered
    backup opens the next network with a ``Keypair`` instead of its key's path, until the first
    trade is final. Otherwise it waits for votes that nobody has yet.

    Raises UsageError if the terms or last words are insufficient; the message states what is
    missing. Raises StoreError if the store cannot be read or written. Repeating the call, even
    after a crash, creates the same network.
    """
    last_words = [LastWord.parse(word) for word in words]
    with _opened(store, progress=progress) as (file, stored, genesis):
        if _is_already_continued(genesis, stored, terms, last_words):
            following = None
            next_genesis = genesis if terms is None else genesis.named_like(terms)
            replica = replica_of(genesis, stored, file.peer_id, progress=progress)
            roster = as_sealed(replica).roster
        else:
            following = continue_store(
                genesis,
                stored,
                file.peer_id,
                terms,
                last_words,
                accept_loss=accept_loss,
                progress=progress,
            )
            next_genesis, roster = following.genesis, Roster()
            roster.restore(next_genesis._roster)
        next_genesis = with_names(next_genesis, roster, load_member_names(file.path))
        # The file appears last, so that it never describes a network that has not begun.
        with _drafted(next_genesis, Path(network_file)):
            if following is not None:
                votes_from = _after_last_word(genesis, stored, file.peer_id, progress)
                file.append(Write(votes_from=votes_from))
                with closing(LedgerFile(ledger_path(file.path))) as ledger:
                    ledger.put(following.blocks)
                file.go_on(following.genesis, following.write, is_founder=True)
                for warning in following.losses.warnings(following.write.checkpoint):
                    log.warning(warning)
                    print_if_unconfigured(warning, log.name)
    return next_genesis


def _after_last_word(
    genesis: Genesis, stored: StoredState, owner: PeerId, progress: Progress | None
) -> int:
    """Return the ``votes_from`` value that marks the store's peer as retired from voting.

    If the peer has lost its votes, the value also records that loss. A retry after a crash then
    cannot derive a last word from incomplete votes.
    """
    if not genesis.witnesses:
        return LAST_WORD_SIGNED_VOTES_LOST  # without another replay of the whole history
    try:
        last_word_in(genesis, stored, owner, progress=progress)
    except UsageError:
        return LAST_WORD_SIGNED_VOTES_LOST
    return LAST_WORD_SIGNED


def _is_already_continued(
    genesis: Genesis, stored: StoredState, terms: Genesis | None, words: Sequence[LastWord]
) -> bool:
    """Return whether the store has already switched to the network that these terms and last words
    would create.
    """
    before = genesis.continues
    if before is None:
        return False
    if terms is not None:
        terms = with_omitted_terms(terms, genesis, genesis.members)
        if terms.changed(start=genesis.start, continues=before) != genesis:
            return False
    if words:
        return all(word.is_good(before.networks[0]) for word in words)
    is_new = stored.checkpoint is None or stored.checkpoint.number <= before.number
    return is_new and not stored.seals and not stored.own_suspect  # a backup may lack the seals


def _drafted(genesis: Genesis, path: Path) -> ExitStack:
    """Write a draft of the network file, and return a context at whose end it gets its name. Raises
    UsageError if it cannot be written, or if the file at ``path`` describes another network.
    """
    if path.exists():
        existing = Genesis.load(path)
        if existing.network_id != genesis.network_id:
            raise UsageError(
                f"{os.fspath(path)!r} describes another network; name another file, or move that "
                "one away"
            )
        genesis = existing  # keeps the members' names
    remove_drafts(path)  # of an attempt that was killed
    try:
        with ExitStack() as stack:
            draft = stack.enter_context(writing(path, replace=True))
            draft.write(genesis._loadable_text().encode())
            draft.flush()
            sync_descriptor(draft.fileno())  # a full disk must show before the store is changed
            return stack.pop_all()
    except OSError as error:
        raise UsageError(f"cannot write the network file {os.fspath(path)!r}: {error}") from None


@contextmanager
def _opened(
    store: str | os.PathLike[str], *, progress: Progress | None = None
) -> Iterator[tuple[LogFile, StoredState, Genesis]]:
    """Open an intact store that no peer is using. Disk errors are raised as StoreError."""
    path = absolute(Path(store))
    if not path.is_file():
        raise StoreError(f"there is no store at {os.fspath(store)}")
    files = WatchedFiles.of_store(Path(store))
    try:
        with ExitStack() as stack:
            stack.enter_context(watermark.changing(files))
            with files.locked():  # reading beside a peer in this process would drop its locks
                genesis, peer_id = owner_of(path)
            file = stack.enter_context(closing(LogFile(path, genesis, peer_id, progress=progress)))
            # Repairing here would let a second attempt run on what is left of the store.
            if damage := file.read(packs=True).damage:
                raise UsageError(
                    f"the store is corrupt ({damage[0]}); start its peer once, so that it repairs "
                    f"{os.fspath(store)} and fetches what is missing, or use the store of another "
                    "peer"
                )
            yield file, file.load(packs=True), genesis
    except (sqlite3.Error, OSError) as error:
        raise StoreError(f"{path} cannot be written: {explain(error)}") from error
