"""The signing guard's policy in a network with witnesses: what bars a key, and the errors.

There, signing one sequence number twice is a fork. That voids a member's unsealed orders, and
closes a witness's key. It can happen by accident: a restored backup looks intact, and an empty
store with a used key looks new. So an entry is signed only while these hold too::

    condition                                        otherwise
    no fork has closed the key                       IdentityForked, permanently
    its present log has not forked                   OwnHeadUnconfirmed, until a seal opens the next
    the network does not exclude the key             NotAMember
    the double-sign check has passed (head_check.py) OwnHeadUnconfirmed
    no other process has signed with the key         OwnHeadUnconfirmed, until a restart

These events change the key's state in ``gossip/signing/guard.py``::

    event                                     UNCONFIRMED   CONFIRMED      SHARED
    a peer confirms the length of our log     CONFIRMED     -              -
    a peer claims more of it than we hold     -             UNCONFIRMED*   -
    own entries arrive that we do not hold    SHARED**      SHARED**       -
    another copy's seals end our votes        SHARED        SHARED         -
    a fork of our log is known                FORKED***     FORKED***      FORKED***

(*) Only if this process has persisted no entry yet. A mere claim cannot stop an active signer.

(**) Only if this process has persisted an entry. Another process must then be signing in our log.
This process stops signing, and the other one may continue. The key stays valid unless a fork is
proven.

(***) BETWEEN_LOGS if the key survives (``replica/generations.py``). The seal that opens its next
log leads back to UNCONFIRMED, but only once for a process that signs. After a second fork it is
SHARED, or two running copies would use up all generations of the key.
"""

from gossipbook.errors import (
    GossipbookError,
    IdentityForked,
    NotAMember,
    OwnHeadUnconfirmed,
    PeerClosed,
)
from gossipbook.finality.replica.replica import SealedReplica
from gossipbook.gossip.signing.guard import IN_USE, KeyState, SigningGuard
from gossipbook.identity import PeerId, short

OTHER_COPY = (
    "another copy of this store has made seals with this key, so this peer neither signs nor "
    "votes; keep one copy, and stop the other for good. If you keep this one, restart it"
)

FORKED_SOLE_WITNESS = (
    "As the sole witness, keep one copy running: it still finalizes the others' trades, but can "
    "neither trade nor approve. To replace the key, continue the network "
    "(docs/operations/recovery.md)"
)


class OneLogPolicy:
    """Stops a key that could fork its log, or has done so."""

    def __init__(self, own_id: PeerId, replica: SealedReplica) -> None:
        self._own_id = own_id
        self._replica = replica

    def state_of(self, guard: SigningGuard, checked: KeyState) -> KeyState:
        if self._replica.is_owner_between_logs():
            is_repeated = guard.fork_count > (0 if guard.has_signed else 1)
            return KeyState.SHARED if is_repeated else KeyState.BETWEEN_LOGS
        log = self._replica.log_of(self._own_id)
        return checked if log is None or log.proof is None else KeyState.FORKED

    def refusal(self, guard: SigningGuard) -> GossipbookError | None:
        if guard.has_ended:
            return self._ended_error(guard)
        if self._replica.sealed.listed:
            return PeerClosed(
                "a listing by release 0.3 has been sealed, which has ended this network. To "
                "join the successor network, restart this peer with the same store and network "
                "file"
            )
        if guard.key_state is KeyState.SHARED:
            return self._shared_error(guard)
        return self.exclusion_error(guard)

    def exclusion_error(self, guard: SigningGuard) -> IdentityForked | NotAMember | None:
        if not guard.is_excluded():
            return None
        if guard.has_ended:
            return self._ended_error(guard)
        return NotAMember(
            f"other peers keep refusing the key {short(self._own_id)} as a non-member, so it has "
            "probably been removed or replaced; ask a witness. One that has lost its store must "
            "start without --alone, and follow its advice. This peer keeps dialling, and resumes "
            "if it gets a link"
        )

    def _ended_error(self, guard: SigningGuard) -> IdentityForked | NotAMember:
        peer_id = short(self._own_id)
        remedy = "start a peer with a new one"
        has_funds = any(market.funds for market in self._replica.expected_genesis.markets)
        if has_funds or self._replica.members_may_change:
            remedy += (
                ". The witnesses can put the new key in the old one's place, which carries its "
                "funds over (Replace, or `invite NAME lost-key`)"
            )
        if not guard.is_forked:
            return NotAMember(f"the witnesses have removed the key {peer_id}; {remedy}")
        remedy = f"Stop using this key and {remedy}"
        if self._replica.sealed.sole_witness == self._own_id:
            remedy = FORKED_SOLE_WITNESS
        return IdentityForked(
            f"two different histories are signed with the key of {peer_id}. The key has been used "
            "twice: either another process uses it, or a peer has run on an old copy of the "
            f"store. {remedy}"
        )

    def _shared_error(self, guard: SigningGuard) -> OwnHeadUnconfirmed:
        if guard.has_copy_sealed:
            return OwnHeadUnconfirmed(OTHER_COPY)
        return OwnHeadUnconfirmed(
            f"{IN_USE}, and has signed with it since this peer started; stop one of the two. If "
            "you keep this peer, restart it"
        )
