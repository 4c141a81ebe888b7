"""The base class of the components that exist only in a network with witnesses."""

from gossipbook.finality.replica.replica import SealedReplica, as_sealed
from gossipbook.finality.sole_witness import SoleWitness
from gossipbook.gossip.framework.component import Component, Context


class FinalityComponent(Component):
    """A component whose replica has sealed history."""

    _replica: SealedReplica

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self._sole_witness = SoleWitness(context.own_id, as_sealed(context.replica))
