"""A stranded log: one of our own entries depends on a key that the seals have never admitted.

That takes a chain split. We signed the entry on a chain on which the key was a member, and that
chain was then abandoned. The entry is never delivered, and neither is any later one, so only a
warning can tell the user why the orders do not become final.
"""

from gossipbook.finality.component import FinalityComponent
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.framework.interface import Warn
from gossipbook.gossip.overlay.access import Access
from gossipbook.gossip.overlay.pings import Pings
from gossipbook.identity import short
from gossipbook.log.ids import key_of_log

STRANDED = (
    "this peer's orders cannot become final: one follows an order of {key}, who was a member only "
    "on an abandoned chain of seals. Start a peer with a new key, which the witnesses must approve"
)


class StrandedLog(FinalityComponent):
    """Warns once if our log is stranded."""

    def __init__(self, context: Context, *, pings: Pings, access: Access) -> None:
        super().__init__(context)
        self._access = access
        self._has_warned = False
        pings.ping_round_callbacks.append(self._check)

    def _check(self) -> None:
        delivery = self._replica.delivery
        waiting = delivery.first_waiting(self._own_id)
        if not waiting or self._has_warned or self._access.is_catching_up:
            return
        for key in map(key_of_log, delivery.missing_dependencies(waiting)):
            if not (self._replica.may_write(key) or self._replica.is_retired(key)):
                self._has_warned = True
                self._outbox.put(Warn(STRANDED.format(key=short(key)), is_grave=True))
                return
