"""The modules of the public API, for the tests that go through all of its names."""

MODULES = (
    "gossipbook",
    "gossipbook.aio",
    "gossipbook.book.events",
    "gossipbook.errors",
    "gossipbook.gossip.interface",
    "gossipbook.gossip.outbox",
    "gossipbook.histogram",
    "gossipbook.ledger.tree",
    "gossipbook.log.entry",
    "gossipbook.log.seal",
    "gossipbook.market_data",
    "gossipbook.replica.checkpoint",
    "gossipbook.replica.listing",
    "gossipbook.replica.membership",
    "gossipbook.replica.stored",
    "gossipbook.replica.trade_sums",
    "gossipbook.experiments",
    "gossipbook.services.health",
    "gossipbook.services.lan",
    "gossipbook.services.metrics",
    "gossipbook.services.web",
    "gossipbook.services.web.server",
    "gossipbook.sim",
    "gossipbook.sim.adversaries",
    "gossipbook.sim.checkers",
    "gossipbook.sim.order_flow",
    "gossipbook.sim.strategies",
    "gossipbook.storage.interface",
    "gossipbook.testing",
    "gossipbook.transport.interface",
    "gossipbook.transport.memory",
)
"""The modules that the docs name, or that define a type which the public API returns. The public
names are those in their ``__all__``.
"""

PRIVATE_CONSTRUCTORS = (
    "gossipbook.Book",
    "gossipbook.Keypair",
    "gossipbook.MemoryTransport",
    "gossipbook.Peer",
    "gossipbook.Subscription",
    "gossipbook.aio.Peer",
    "gossipbook.aio.Subscription",
    "gossipbook.log.entry.Entry",
    "gossipbook.experiments.Results",
    "gossipbook.sim.SimulatedPeer",
    "gossipbook.testing.LiveCluster",
)
"""Classes that users receive from functions, so their constructors may change."""
