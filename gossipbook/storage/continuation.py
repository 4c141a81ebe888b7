"""A network that has to go on under other terms, made from the stores of peers that are stopped.

This is the way if too few witnesses remember how they voted: the others say their last word, and
one peer makes the next network (``docs/operations/recovery.md``). As long as enough witnesses vote,
they list a market without a stop (``ListMarket``).
"""

import os
import sqlite3
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path

from gossipbook.continuation.last_word import SAID, SAID_AND_LOST, LastWord
from gossipbook.continuation.migration import continue_store, last_word_in
from gossipbook.errors import StoreError, UsageError
from gossipbook.genesis import Genesis
from gossipbook.identity import Keypair, PeerId, short
from gossipbook.replica.stored import StoredState, Write
from gossipbook.storage.sqlite.database import LogFile
from gossipbook.storage.sqlite.files import absolute
from gossipbook.storage.sqlite.ledger_file import LedgerFile, ledger_path
from gossipbook.storage.sqlite.reader import owner_of
from gossipbook.util.disk import sync_descriptor, sync_folder


def last_word(store: str | os.PathLike[str], keypair: Keypair) -> str:
    """End a witness's part in its network. Returns its last word: one line, for the peer that makes
    the next network.

    ``store`` is the file of the witness, whose peer is stopped. It never votes in that network
    again, and may still trade there. Calling it again returns the same.

    Raises UsageError if it is no witness or has lost its votes or if the store is damaged, and
    StoreError.
    """
    with _opened(store) as (file, stored, genesis):
        if keypair.peer_id != file.peer_id:
            raise UsageError(
                f"{os.fspath(store)} is the store of {short(file.peer_id)}, and this is the key of "
                f"{short(keypair.peer_id)}; give the key that the peer runs with"
            )
        word = last_word_in(genesis, stored, keypair.peer_id)
        file.append(Write(votes_from=SAID))
        file.make_durable()
    return str(word.signed_by(keypair, genesis.network_id))


def continue_network(
    store: str | os.PathLike[str],
    network_file: str | os.PathLike[str],
    terms: Genesis | None = None,
    words: Iterable[str] = (),
    *,
    accept_loss: bool = False,
) -> Genesis:
    """Make the network that goes on from the last state of the one in ``store``, and its file.

    - ``store``: the file of a peer that is stopped. It becomes that peer's store in the next
      network, and what it held is kept beside it.
    - ``terms``: markets, members and witnesses; without it they stay as they are. Each old market
      must be there, with a tick and a lot size that divide the old ones. Funds and hours that
      it omits are dropped.
    - ``words``: the ``last_word`` of other witnesses.
    - ``accept_loss``: go on with fewer words than needed. The latest final trades may be lost.

    Start this peer first, as the others fetch the state from it. They start with the network file
    and the stores that they have.

    Raises UsageError if terms or words do not suffice, with what would, and StoreError. Calling it
    again, also after a crash, makes the same network.
    """
    said = [LastWord.parse(word) for word in words]
    with _opened(store) as (file, stored, genesis):
        if _is_done(genesis, stored, terms, said):
            following = None
            made = genesis if terms is None else genesis.named_like(terms)
        else:
            following = continue_store(
                genesis, stored, file.peer_id, terms, said, accept_loss=accept_loss
            )
            made = following.genesis
        written = _write_beside(made, Path(network_file))
        if following is not None:
            file.append(Write(votes_from=_after_last_word(genesis, stored, file.peer_id)))
            with closing(LedgerFile(ledger_path(file.path))) as ledger:
                ledger.put(following.blocks)
            file.go_on(following.genesis, following.write)
        # Last, so that the file never describes a network that has not begun.
        os.replace(written, network_file)
        sync_folder(written.parent)
    return made


def _after_last_word(genesis: Genesis, stored: StoredState, owner: PeerId) -> int:
    """Return the ``votes_from`` that ends the owner's voting. Lost votes stay lost, so that a
    second attempt after a crash does not count a last word of the owner."""
    try:
        last_word_in(genesis, stored, owner)
    except UsageError:
        return SAID_AND_LOST
    return SAID


def _is_done(
    genesis: Genesis, stored: StoredState, terms: Genesis | None, words: Sequence[LastWord]
) -> bool:
    """Whether the store is already in the network that these terms and words make."""
    before = genesis.continues
    if before is None:
        return False
    if terms and terms.changed(start=genesis.start, continues=before) != genesis:
        return False
    if words:
        return all(word.is_good(before.networks[0]) for word in words)
    is_new = stored.checkpoint is None or stored.checkpoint.number <= before.number
    return is_new and not stored.seals


def _write_beside(genesis: Genesis, path: Path) -> Path:
    """Write the network file under a temporary name, and return that. Raises UsageError if ``path``
    has another network."""
    if path.exists():
        there = Genesis.load(path)
        if there.network_id != genesis.network_id:
            raise UsageError(
                f"{os.fspath(path)!r} has another network; name another file, or move that one away"
            )
        genesis = there  # with the names of its members
    written = Path(f"{path}.new")
    written.unlink(missing_ok=True)
    genesis.save(written)
    with open(written, "rb+") as file:
        sync_descriptor(file.fileno())
    return written


@contextmanager
def _opened(store: str | os.PathLike[str]) -> Iterator[tuple[LogFile, StoredState, Genesis]]:
    """An undamaged store that no peer has open. Errors of the disk become a StoreError."""
    path = absolute(Path(store))
    if not path.is_file():
        raise StoreError(f"there is no store at {os.fspath(store)}")
    genesis, peer_id = owner_of(path)
    try:
        with closing(LogFile(path, genesis, peer_id)) as file:
            # Repairing here would let a second attempt run on what is left of the store.
            if damage := file.read().damage:
                raise UsageError(
                    f"the store is damaged ({damage[0]}); start its peer once, so that it repairs "
                    f"{os.fspath(store)} and fetches what is missing, or use the store of another "
                    "peer"
                )
            yield file, file.load(), genesis
    except (sqlite3.Error, OSError) as error:
        raise StoreError(f"{path} cannot be written: {error}; see to the disk") from error
