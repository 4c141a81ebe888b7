"""Serves a user's store whose ``votes_from`` is too narrow for a recovery mark.

Release 0.13 described that field as a seal number, so a store may keep it in 32 bits. A mark is
near ``2**62`` (``replica/recovery_mark.py``). If a store refuses a mark, and takes a write without
it, the peer recovers unmarked. The refusal may have had another cause, so each later write offers
the mark again. A store that has held one mark gets all of them.
"""

import logging
from collections.abc import Sequence

from gossipbook.errors import WriteRolledBack, WriteUndecided
from gossipbook.genesis import Genesis
from gossipbook.log.entry import Entry
from gossipbook.replica.recovery_mark import JUST_LOST, RecoveryMark, is_marked_lost
from gossipbook.replica.stored import NEVER, StoredState, Write
from gossipbook.storage.interface import OpenStore
from gossipbook.util.visible_warnings import print_if_unconfigured

TRIES = 2
"""One failure may have passed, like a lock."""

TOO_NARROW = (
    "the store has refused votes_from={value} ({error}), so it does not record that it was lost. "
    "Do not restart this peer before it has caught up, or it may fork its key. Give votes_from "
    "64 bits"
)

log = logging.getLogger("gossipbook.storage")


class MarksIfPossible:
    """An ``OpenStore`` that leaves out the recovery marks which the user's store refuses."""

    def __init__(self, store: OpenStore, genesis: Genesis) -> None:
        self._store = store
        self._has_witnesses = bool(genesis.witnesses)
        self._holds_marks = RecoveryMark.decode(store.stored.votes_from) is not None
        self._has_vote_record = self._has_witnesses and store.stored.votes_from < NEVER
        self._refused = 0  # the mark to offer again
        self._has_warned = False

    @property
    def stored(self) -> StoredState:
        return self._store.stored

    async def was_written(self, entries: Sequence[Entry]) -> bool:
        return await self._store.was_written(entries)

    async def write(self, write: Write) -> None:
        if self._refused and not write.votes_from:
            write = write._replace(votes_from=self._refused)
        if not self._holds_marks and RecoveryMark.decode(write.votes_from) is not None:
            error = await self._try_mark()
            if error is not None:
                await self._write_unmarked(write, error)
                return
        await self._write(write)

    async def _try_mark(self) -> Exception | None:
        """Write a mark alone, so that a failure leaves nothing else in doubt. Return the error."""
        failure: Exception | None = None
        for _ in range(TRIES):
            try:
                await self._store.write(Write(votes_from=JUST_LOST.encode()))
            except WriteUndecided as error:
                failure = error
                await self._end_doubt()
            except Exception as error:  # a database driver has its own errors
                failure = error
            else:
                self._holds_marks = True
                return None
        return failure

    async def _end_doubt(self) -> None:
        """Make the call that must follow WriteUndecided. The caller's own write has not begun."""
        try:
            await self._store.was_written(())
        except WriteUndecided as error:
            raise WriteRolledBack(str(error)) from error

    async def _write(self, write: Write) -> None:
        await self._store.write(write)
        if write.votes_from:
            self._refused = 0
            self._has_vote_record = self._has_witnesses and write.votes_from < NEVER

    async def _write_unmarked(self, write: Write, error: Exception) -> None:
        """A mark also voids the record of a witness's votes, which must not survive it."""
        await self._write(write._replace(votes_from=NEVER if self._has_vote_record else 0))
        self._refused = write.votes_from if is_marked_lost(write.votes_from) else 0
        if not self._has_warned:
            self._has_warned = True
            text = TOO_NARROW.format(value=write.votes_from, error=error)
            log.warning(text)
            print_if_unconfigured(text, log.name)
