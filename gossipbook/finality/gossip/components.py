"""The components of gossip in a network with witnesses."""

from gossipbook.finality.gossip.divergence import SealedDivergences
from gossipbook.finality.gossip.push import WitnessPush
from gossipbook.finality.gossip.tail import TailScheduler
from gossipbook.finality.overlay.targets import WitnessTargets
from gossipbook.gossip.components import Gossip
from gossipbook.gossip.framework.write_queue import StoredClock


class WitnessGossip(Gossip):
    """Constructs the market's components, with these classes in place of the usual ones."""

    apply_scheduler: TailScheduler
    push: WitnessPush

    _clock_class = StoredClock
    _scheduler_class = TailScheduler
    _targets_class = WitnessTargets
    _push_class = WitnessPush
    _divergences_class = SealedDivergences
