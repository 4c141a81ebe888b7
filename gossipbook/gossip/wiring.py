"""Constructs the components of a market, which are all that a peer without witnesses has.

Each component owns the messages, timers and state of one mechanism. A component depends only on its
own subsystem and on lower ones, and reaches higher ones through callbacks. The subsystems are, from
highest to lowest::

    catching up   whether this peer holds what its links hold
    signing       this peer's own log
    gossip        dissemination and anti-entropy
    overlay       the links
    framework     what all of them share: the outbox, the write queue and the apply scheduler
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial

from gossipbook.gossip.catch_up import CatchUp, NewFreshness, Obstacle
from gossipbook.gossip.codec import MARKET_CODEC, Codec
from gossipbook.gossip.components import Gossip, TransportTraits
from gossipbook.gossip.framework import interface
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.framework.config import GossipConfig
from gossipbook.gossip.framework.outbox import Outbox
from gossipbook.gossip.freshness import Freshness
from gossipbook.gossip.names import NameExchange
from gossipbook.gossip.overlay.policy import Policy
from gossipbook.gossip.signing.components import Signing, plain_signing
from gossipbook.gossip.signing.pens import Pens
from gossipbook.gossip.signing.start import Start
from gossipbook.gossip.targets import ChooseTargets
from gossipbook.identity import Keypair
from gossipbook.randomness import SeededRandom
from gossipbook.replica.recovery_mark import addresses_in
from gossipbook.replica.replica import Replica
from gossipbook.replica.stored import StoredState


@dataclass(frozen=True, slots=True, kw_only=True)
class Setup:
    """What a peer begins with. The fields are arguments of ``GossipProtocol``."""

    keypair: Keypair
    replica: Replica
    config: GossipConfig
    random: SeededRandom
    bootstrap: Iterable[interface.Address]
    stored: StoredState
    start: Start
    pens: Pens
    transport: TransportTraits
    choose_targets: ChooseTargets | None

    def context(self, codec: Codec) -> Context:
        return Context(
            own_id=self.keypair.peer_id,
            replica=self.replica,
            config=self.config,
            outbox=Outbox(codec.encode),
            random=self.random,
        )


class Components:
    """The subsystems of one peer's market.

    Finality makes all its changes through the arguments, and replaces no attribute afterwards. So a
    constructor shows what can differ. The defaults are those of equal peers.
    """

    def __init__(
        self,
        setup: Setup,
        context: Context,
        gossip: Gossip,
        *,
        new_signing: Callable[[], Signing],
        new_freshness: NewFreshness = Freshness,
        catch_up_obstacles: Iterable[Obstacle] = (),
    ) -> None:
        stored = setup.stored
        self.context = context
        self.gossip = gossip
        gossip.write_queue.clock.record(stored.clock_high_water)
        gossip.peering.exchange.stored.restore(addresses_in(stored.peers))
        self.names = NameExchange(
            context, keypair=setup.keypair, write_queue=gossip.write_queue, peering=gossip.peering
        )

        self.signing = new_signing()  # only now, since the stored addresses are a reason to wait
        self.catch_up = CatchUp(
            context,
            gossip,
            self.signing.own,
            new_freshness=new_freshness,
            obstacles=catch_up_obstacles,
        )
        self.signing.redial_wait.end_callbacks.append(self.catch_up.schedule_check)

    @classmethod
    def of_equal_peers(cls, setup: Setup) -> Components:
        context = setup.context(MARKET_CODEC)
        gossip = Gossip(
            context,
            bootstrap=setup.bootstrap,
            transport=setup.transport,
            policy=Policy(context),
            choose_targets=setup.choose_targets,
        )
        new_signing = partial(
            plain_signing, context, gossip, setup.start, setup.stored, setup.keypair, setup.pens
        )
        return cls(setup, context, gossip, new_signing=new_signing)
