"""The base class of the protocol's components, and the context that those of one peer share.

The context holds no component. A component takes the others that it uses by keyword, so that its
constructor shows which mechanisms it depends on.
"""

from dataclasses import dataclass

from gossipbook.gossip.framework.config import GossipConfig
from gossipbook.gossip.framework.outbox import Outbox
from gossipbook.identity import PeerId
from gossipbook.randomness import SeededRandom
from gossipbook.replica.replica import Replica

NO_CHANGE = object()
"""What the handler of an input returns if it has changed nothing that the hooks after a step must
see now. They cost more than most inputs do, and such a step skips them.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Context:
    """One peer's identity, replicated state, settings, outputs and source of randomness."""

    own_id: PeerId
    replica: Replica
    config: GossipConfig
    outbox: Outbox
    random: SeededRandom


class Component:
    """The owner of the messages, timers and state of one mechanism."""

    def __init__(self, context: Context) -> None:
        self._own_id = context.own_id
        self._replica = context.replica
        self._config = context.config
        self._outbox = context.outbox
        self._random = context.random
