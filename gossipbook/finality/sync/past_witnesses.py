"""Past witnesses: who has held a seat, and who has never lost one, according to the checkpoints.

A key that has replaced a witness's counts as the same member.
"""

from collections.abc import Iterator

from gossipbook.finality.component import FinalityComponent
from gossipbook.finality.sync.checkpoints import Checkpoints
from gossipbook.gossip.framework.component import Context
from gossipbook.identity import PeerId


class PastWitnesses(FinalityComponent):
    """Scans the chain of certificates, which may be long."""

    def __init__(self, context: Context, *, checkpoints: Checkpoints) -> None:
        super().__init__(context)
        self._checkpoints = checkpoints
        self._scanned: object = None  # the position for which the result holds
        self._members = frozenset[PeerId]()

    def never_demoted(self) -> set[PeerId]:
        """Return the witnesses of the genesis that no known checkpoint shows without a seat."""
        founders = {*self._replica.genesis.witnesses} & {*self._replica.sealed.membership.witnesses}
        return {key for key in founders if all(key in seated for seated in self._witness_sets())}

    def members(self) -> frozenset[PeerId]:
        """Return the present keys of the members that are or were witnesses."""
        position = self._replica.sealed.number, len(self._checkpoints.certificates)
        if position != self._scanned:
            self._scanned, self._members = position, self._scan()
        return self._members

    def _scan(self) -> frozenset[PeerId]:
        replica = self._replica
        keys = {key for seated in self._witness_sets() for key in seated}
        latest = (replica.roster.directory.keys_of(key)[0] for key in keys)
        members = filter(replica.may_write, latest)
        return frozenset(key for key in members if not replica.is_closed(key))

    def _witness_sets(self) -> Iterator[tuple[PeerId, ...]]:
        for certificate in self._checkpoints.certificates.values():
            if certificate.witnesses:  # the placeholder of a gap has none
                yield certificate.witnesses
        for checkpoint in self._replica.checkpoints:  # also those without a certificate
            yield checkpoint.witnesses
