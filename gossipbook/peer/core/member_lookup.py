"""The members that a peer knows, by name and by key, and which of them a user's text means."""

from collections.abc import Mapping

from gossipbook.errors import UsageError
from gossipbook.identity import PeerId
from gossipbook.peer.core.view import PeerView
from gossipbook.replica.directory import find_member
from gossipbook.replica.member_changes import new_key


def find_key(peer: PeerView, text: str) -> PeerId:
    """Resolve a member's name, a prefix (8 or more digits) of a known key, or any full key.

    A name that this peer has overridden still works, because other witnesses' commands contain it.
    """
    keys = [*known_keys(peer), *peer.replica.authors()]
    try:
        return find_member(text, names=peer.all_names, keys_of=peer.keys_of, known_keys=keys)
    except UsageError:
        names = common_names(peer)
        if text in peer.all_names.values() or text not in names.values():
            raise
    return find_member(text, names=names, keys_of=peer.keys_of)


def known_keys(peer: PeerView) -> list[PeerId]:
    """Return all members and witnesses, and the keys that pending changes would add."""
    membership = peer.membership
    writers = membership.members
    if writers is None:
        writers = tuple(key for key in peer.replica.authors() if not peer.replica.is_closed(key))
    keys = {*writers, *membership.witnesses}
    for proposal in membership.proposals:
        if key := new_key(proposal.change):
            keys.add(key)
    return sorted(keys)


def given_names(peer: PeerView) -> Mapping[PeerId, str]:
    """Return ``all_names`` without those that keys have announced for themselves."""
    return peer.replica.directory.names(peer.names)


def common_names(peer: PeerView) -> Mapping[PeerId, str]:
    """Return the names that all peers have: those of the genesis, and the shared ones."""
    return peer.replica.directory.names(peer.genesis.names)
