"""What the market needs to know of finality: who may write, and how much is final.

A network without witnesses stays at seal 0 for ever, with the members of its genesis. With
witnesses, ``finality/replica/sealed.py`` advances these values at each seal.
"""

from gossipbook.genesis import Market
from gossipbook.identity import PeerId
from gossipbook.log.seal import NO_SEAL
from gossipbook.replica.membership import Membership, sole_witness_of


class LatestSeal:
    """The number, id and time of the latest seal, and the membership after it."""

    def __init__(self, membership: Membership) -> None:
        self.number = 0
        self.id = NO_SEAL
        self.time_ms = 0
        self.not_before_ms = 0
        """The earliest time that matching assigns to entries sealed from now on. An entry with an
        earlier timestamp is matched as if it had this time.
        """
        self.deciders: tuple[PeerId, ...] = ()
        """The witnesses that finalized the latest seal."""
        self.checkpoint_is_due = False
        """Whether pending entries have to be applied, for a checkpoint, before the next seal."""
        self.listed: tuple[Market, ...] = ()
        """The markets of completed legacy listings
        (``finality/replica/revisions/legacy_listing.py``). If there are any, the network has ended,
        and a continuation replaces it.
        """
        self._set_membership(membership)

    def _set_membership(self, membership: Membership) -> None:
        members = membership.members
        self.membership = membership
        self.sole_witness = sole_witness_of(membership.witnesses)
        self.members = None if members is None else frozenset(members)
