"""The components that keep a peer's links, and spread all entries over them."""

from collections.abc import Callable, Iterable
from typing import NamedTuple

from gossipbook.gossip.anti_entropy import AntiEntropy
from gossipbook.gossip.departure import Departure
from gossipbook.gossip.divergence import Divergences
from gossipbook.gossip.downloads import Downloads
from gossipbook.gossip.fetching import Fetching
from gossipbook.gossip.forks import Forks
from gossipbook.gossip.framework import interface
from gossipbook.gossip.framework.apply_scheduler import ApplyScheduler
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.framework.write_queue import CoveringClock, StoredClock, WriteQueue
from gossipbook.gossip.head_pacing import SealProgress
from gossipbook.gossip.overlay.dialling import Dialling
from gossipbook.gossip.overlay.peering import Peering
from gossipbook.gossip.overlay.policy import Policy
from gossipbook.gossip.overlay.published import Published
from gossipbook.gossip.overlay.scopes import Scopes
from gossipbook.gossip.overlay.status_flags import StatusFlag
from gossipbook.gossip.push import PushGossip
from gossipbook.gossip.targets import ChooseTargets, Targets


class TransportTraits(NamedTuple):
    """The properties of a transport that the protocol depends on."""

    opens_tunnels: bool = False
    relays_tunnels: bool = False
    scopes: Scopes = Scopes()
    reaches_everyone: bool = True
    """False if there are peers that this one can never learn of, as in a fixed topology."""


class Gossip:
    """Constructs them. A higher component takes this whole, and keeps the parts that it uses.

    Components register callbacks with ``Peering`` and ``Pings`` when they are constructed, so the
    order of construction determines the order of some outputs.

    With witnesses, a subclass names other classes for some (``finality/gossip/components.py``).
    """

    _clock_class: type[StoredClock] = CoveringClock
    _scheduler_class = ApplyScheduler
    _targets_class = Targets
    _push_class = PushGossip
    _divergences_class = Divergences

    def __init__(
        self,
        context: Context,
        *,
        bootstrap: Iterable[interface.Address],
        transport: TransportTraits,
        policy: Policy,
        choose_targets: ChooseTargets | None,
        progress: Callable[[], SealProgress] = SealProgress,
    ) -> None:
        self.write_queue = WriteQueue(context, self._clock_class(context.replica))
        self.apply_scheduler = self._scheduler_class(context, write_queue=self.write_queue)
        self._build_overlay(context, transport, policy)
        for address in bootstrap:
            self.peering.address_book.add_bootstrap(address)
        self._build_push(context, choose_targets)
        self._build_anti_entropy(context, progress)

    def _build_overlay(self, context: Context, transport: TransportTraits, policy: Policy) -> None:
        self.access = policy.access
        self.peering = Peering(
            context,
            write_queue=self.write_queue,
            apply_scheduler=self.apply_scheduler,
            policy=policy,
            scopes=transport.scopes,
            reaches_everyone=transport.reaches_everyone,
        )
        self.pings = self.peering.pings
        # Every peer announces what its transport can do, but only witnesses use tunnels.
        relays = transport.relays_tunnels and context.config.relay_tunnels > 0
        self.pings.announce(StatusFlag.TUNNELS, transport.opens_tunnels, at_once=False)
        self.pings.announce(StatusFlag.RELAY, relays, at_once=False)
        self.dialling = Dialling(context, peering=self.peering)
        self.published = Published(context, peering=self.peering)

    def _build_push(self, context: Context, choose_targets: ChooseTargets | None) -> None:
        self.fetching = Fetching(context, peering=self.peering, pings=self.pings)
        self.forks = Forks(
            context,
            write_queue=self.write_queue,
            apply_scheduler=self.apply_scheduler,
            peering=self.peering,
        )
        downloads = Downloads(
            context,
            apply_scheduler=self.apply_scheduler,
            peering=self.peering,
            fetching=self.fetching,
        )
        targets = self._targets_class(
            context,
            peering=self.peering,
            pings=self.pings,
            fetching=self.fetching,
            choose_targets=choose_targets,
        )
        self.push = self._push_class(
            context,
            write_queue=self.write_queue,
            apply_scheduler=self.apply_scheduler,
            peering=self.peering,
            pings=self.pings,
            fetching=self.fetching,
            downloads=downloads,
            forks=self.forks,
            targets=targets,
        )

    def _build_anti_entropy(self, context: Context, progress: Callable[[], SealProgress]) -> None:
        self.divergences = self._divergences_class(context)
        self.anti_entropy = AntiEntropy(
            context,
            apply_scheduler=self.apply_scheduler,
            peering=self.peering,
            fetching=self.fetching,
            forks=self.forks,
            push=self.push,
            divergences=self.divergences,
            progress=progress,
        )
        self.departure = Departure(
            context,
            peering=self.peering,
            fetching=self.fetching,
            push=self.push,
            anti_entropy=self.anti_entropy,
        )
