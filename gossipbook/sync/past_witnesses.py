"""Past witnesses: which of the present members have held a seat, according to the checkpoints.

A key that has replaced a witness's counts as the same member. While a trusted checkpoint leaves a
gap in the handovers, any member may have held a seat.
"""

from gossipbook.framework.component import Component, Context
from gossipbook.identity import PeerId
from gossipbook.sync.checkpoints import Checkpoints


class PastWitnesses(Component):
    """Scans the chain of certificates, which may be long, only after it has changed."""

    def __init__(self, context: Context, *, checkpoints: Checkpoints) -> None:
        super().__init__(context)
        self._checkpoints = checkpoints
        self._scanned: object = None  # the position for which the result holds
        self._members = frozenset[PeerId]()

    def members(self) -> frozenset[PeerId]:
        """Return the present keys of the members that are, were or may have been witnesses."""
        checkpoints = self._checkpoints
        position = self._replica.sealed.number, len(checkpoints.certificates), checkpoints.open_gap
        if position != self._scanned:
            self._scanned, self._members = position, self._scan()
        return self._members

    def _scan(self) -> frozenset[PeerId]:
        replica = self._replica
        keys = {key for kept in replica.checkpoints for key in kept.witnesses}  # also uncertified
        for certificate in self._checkpoints.certificates.values():
            keys.update(certificate.witnesses)
        if self._checkpoints.open_gap is not None:
            keys.update(replica.sealed.members or ())
        latest = (replica.roster.directory.keys_of(key)[0] for key in keys)
        members = filter(replica.may_write, latest)
        return frozenset(key for key in members if not replica.is_closed(key))
