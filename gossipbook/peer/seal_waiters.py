"""The tasks that wait for a seal. Under load there are hundreds, and a seal wakes only its own."""

from collections.abc import Callable

import trio

from gossipbook.errors import GossipbookError
from gossipbook.identity import PeerId
from gossipbook.replica.replica import Replica


class SealWaiters:
    """The tasks that wait for the next seal, and those that wait for the seal of one entry.

    No seal reaches a peer that the network excludes. Its tasks are woken to check their conditions
    once more, and a further wait raises the result of ``exclusion_error``.
    """

    def __init__(
        self, replica: Replica, exclusion_error: Callable[[], GossipbookError | None]
    ) -> None:
        self._replica = replica
        self._exclusion_error = exclusion_error
        self._for_next = trio.lowlevel.ParkingLot()
        self._by_entry: dict[tuple[PeerId, int], trio.lowlevel.ParkingLot] = {}
        self.waking_count = 0
        """The number of tasks that the seal of their entry has woken, and that have yet to run."""

    async def wait_for_next(self) -> None:
        """Wait for the next seal, or for ``wake_all``."""
        if error := self._exclusion_error():
            raise error
        await self._for_next.park()

    async def wait_for_entry(self, author: PeerId, seq: int) -> None:
        """Wait for a seal that covers this entry, closes its log or ends the network, or for
        ``wake_all``.
        """
        if error := self._exclusion_error():
            raise type(error)(f"the command is signed, but its outcome is unknown here: {error}")
        waiting = self._by_entry.get((author, seq))
        if waiting is None:
            waiting = self._by_entry[author, seq] = trio.lowlevel.ParkingLot()
        await waiting.park()
        self.waking_count -= 1

    def on_seal(self) -> None:
        """Wake the tasks whose wait the latest seals have ended."""
        if self._replica.sealed.listed:
            self.wake_all()
            return
        self._for_next.unpark_all()
        for (author, seq), waiting in list(self._by_entry.items()):
            log = self._replica.logs.get(author)
            if log is not None and (seq < log.sealed_length or log.is_closed):
                self.waking_count += len(waiting.unpark_all())
            if not waiting:
                del self._by_entry[author, seq]

    def wake_all(self) -> None:
        self._for_next.unpark_all()
        for waiting in self._by_entry.values():
            self.waking_count += len(waiting.unpark_all())
        self._by_entry.clear()
