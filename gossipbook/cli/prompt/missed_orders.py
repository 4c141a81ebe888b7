"""Tracks the changes to this peer's orders that it missed because of a state sync.

A state sync restores a checkpoint, and skips the log entries before that checkpoint.
"""

import trio

import gossipbook as gb
from gossipbook.peer import inspection
from gossipbook.peer.final import inspection as final_inspection


class MissedOrderWatch:
    """A tracker of this peer's orders whose outcome must be reported after a state sync.

    An outcome may be unknown until the missing trades have been fetched from other peers.
    """

    def __init__(self, peer: gb.Peer) -> None:
        self._peer = peer
        self._waiting = set(final_inspection.missed_orders(self._peer))  # from before a restart
        self._noted = trio.Event()

    def note(self, update: gb.Update) -> None:
        """If a state sync caused ``update``, track the own orders that the update rolls back."""
        if update.forgotten is not None:
            self._waiting |= {
                event.order_id
                for event in update.undone
                if isinstance(event, gb.Carried | gb.Accepted)
                and event.order_id.author == self._peer.peer_id
            }
            self._noted.set()

    async def take_known(self) -> list[gb.OrderId]:
        """Wait until the status of tracked orders is known. Remove and return them, oldest first.
        Raises the errors of ``inspection.wait_until``.
        """
        while not self._waiting:  # meanwhile, the peer's steps need not wake this task
            self._noted = trio.Event()
            await self._noted.wait()
        await inspection.wait_until(self._peer, self._known)
        known = self._known()
        self._waiting -= known
        orders = filter(None, map(self._peer.order, known))
        by_age = sorted(orders, key=lambda order: (order.time, order.order_id[2:]))
        return [order.order_id for order in by_age]

    def _known(self) -> set[gb.OrderId]:
        return self._waiting - set(final_inspection.missed_orders(self._peer))
