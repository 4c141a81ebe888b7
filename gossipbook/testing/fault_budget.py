"""Keeps lost stores and keys within what consensus tolerates, while the autopilot moves the seats.

A schedule is drawn for the first witnesses. If peer 0 is the sole one, peer 3 may lose its key. But
after a clean stop of peer 0, peer 3 may be the sole witness. No order would become final again, and
a correct program would fail its test.

So the player asks here before it wipes a disk. Peers can disagree about the membership, and a
pending change can still take effect. A loss is allowed only if it leaves a quorum in every such
case.
"""

from collections.abc import Iterable

from gossipbook.identity import PeerId
from gossipbook.log.seal import quorum_of
from gossipbook.replica.member_changes import Admit, Demote, Remove
from gossipbook.replica.membership import Membership


def tolerates(memberships: Iterable[Membership], wiped: set[PeerId]) -> bool:
    """Return whether each membership keeps a quorum without the votes of these keys."""
    return all(_keeps_quorum(membership, wiped) for membership in memberships)


def _keeps_quorum(membership: Membership, wiped: set[PeerId]) -> bool:
    """Assume the worst: only wiped keys are promoted, and only the others are demoted."""
    witnesses = set(membership.witnesses)
    for proposal in membership.proposals:
        match proposal.change:
            case Admit(key, True) if key in wiped:
                witnesses.add(key)
            case Demote(key) | Remove(key) if key not in wiped:
                witnesses.discard(key)
    if witnesses.isdisjoint(wiped):
        return True
    return len(witnesses - wiped) >= quorum_of(len(witnesses), majority=membership.is_majority)
