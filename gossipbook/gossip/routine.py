"""The protocol's routine: the timers that keep firing while nothing changes, and their messages.

The routine repairs lost messages and finds dead links. A driver that knows that there are none,
such as a test in virtual time, may hold it with ``interface.HoldRoutine``.
"""

from gossipbook.gossip.anti_entropy import Compare
from gossipbook.gossip.codec import MARKET_CODEC
from gossipbook.gossip.framework.interface import Output, Send, SetTimer
from gossipbook.gossip.names import NameSummary
from gossipbook.gossip.overlay.peer_exchange import Peers
from gossipbook.gossip.overlay.pings import Ping, Pong

ROUTINE_TIMERS = "ping", "suspect", "compare", "peers", "renew"
ROUTINE_MESSAGES = Ping, Pong, Compare, Peers, NameSummary


def is_routine(output: Output) -> bool:
    """Return whether a healthy network produces such outputs even while nothing changes."""
    if isinstance(output, Send):
        return MARKET_CODEC.kind_of(output.data) in ROUTINE_MESSAGES
    return isinstance(output, SetTimer)
