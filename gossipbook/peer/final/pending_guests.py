"""The names of the guests that await their admission, for the inviter and the prompt."""

from gossipbook.genesis.member_names import name_key
from gossipbook.identity import PeerId
from gossipbook.peer_view import PeerView
from gossipbook.replica.member_changes import Admit
from gossipbook.replica.statements import Kind


def name_to_admit(peer: PeerView, key: PeerId) -> str | None:
    """Return the name that a witness has given or proposed along with a key's admission."""
    roster = peer.replica.roster
    given_name = roster.claim(Kind.NAME, key).value
    if given_name:
        return given_name.decode()
    for change, approved_by, _ in peer.membership.proposals:
        if isinstance(change, Admit) and change.key == key:
            return roster.proposed_name(key, approved_by)
    return None


def pending_guest(peer: PeerView, name: str) -> PeerId | None:
    """Return the key that awaits admission under this name, if any."""
    for proposal in peer.membership.proposals:
        change = proposal.change
        if isinstance(change, Admit) and not peer.replica.may_write(change.key):
            proposed = name_to_admit(peer, change.key)
            if proposed and name_key(proposed) == name_key(name):
                return change.key
    return None
