"""What witnesses can approve about members: changes, which ``membership.py`` counts, and names."""

from dataclasses import dataclass
from typing import TypeAlias

from gossipbook.genesis.member_names import composed
from gossipbook.identity import PeerId, short
from gossipbook.replica.requested import Requestable


@dataclass(frozen=True, slots=True)
class Admit(Requestable):
    """Admit a key as a member, and optionally as a witness.

    In a closed group, the key gets a vote only with ``witness=True``. In an open network, every key
    may trade already, so it becomes a witness by default.
    """

    key: PeerId
    witness: bool | None = None

    def __str__(self) -> str:
        return f"admit {short(self.key)}" + (" as a witness" if self.witness else "")


@dataclass(frozen=True, slots=True)
class Remove(Requestable):
    """Remove a key permanently. The key stops being a member and a witness, and its orders are
    cancelled.
    """

    key: PeerId

    def __str__(self) -> str:
        return f"remove {short(self.key)}"


@dataclass(frozen=True, slots=True)
class Replace(Requestable):
    """Replace the key ``old`` with ``new``, and remove ``old``. This recovers from a lost key.

    The new key inherits the old key's funds, even if the old key has forked its log. A witness that
    has forked is no longer a witness: ``Admit`` its new key as a witness afterwards.

    A new key that already has individual funds, a balance or open orders keeps those as well. If a
    quorum removes the old key at the same time, the new key can get the funds without becoming a
    member: check ``Peer.membership``, and ``Admit`` the key if it is missing.
    """

    old: PeerId
    new: PeerId

    def __str__(self) -> str:
        return f"replace {short(self.old)} by {short(self.new)}"


@dataclass(frozen=True, slots=True)
class Demote(Requestable):
    """Make a witness a plain member, which keeps its orders and funds."""

    key: PeerId

    def __str__(self) -> str:
        return f"demote {short(self.key)}"


MemberChange: TypeAlias = Admit | Remove | Replace | Demote


@dataclass(frozen=True, slots=True)
class Name(Requestable):
    """Give the member with this key a display name at all peers.

    It holds once more witnesses have approved it than may be faulty: two of four. A name in the
    genesis prevails, and so does one in a peer's own ``names``. The name may have letters
    of any script, and is kept in NFC.
    """

    key: PeerId
    name: str

    def __post_init__(self) -> None:
        object.__setattr__(self, "name", composed(self.name))

    def __str__(self) -> str:
        return f"name {short(self.key)} {self.name}"


def new_key(change: MemberChange) -> PeerId | None:
    """Return the key that a change admits, or None."""
    match change:
        case Admit(key) | Replace(_, key):
            return key
    return None
