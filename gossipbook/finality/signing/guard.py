"""The fork guard: the further conditions on signing in a network with witnesses.

There, signing one sequence number twice is a fork. That voids a member's unsealed orders, and
closes a witness's key. It can happen by accident: a restored backup looks intact, and an empty
store with a used key looks new. So an entry is signed only while these hold too::

    condition                                        otherwise
    no fork has closed the key                       IdentityForked, permanently
    its present log has not forked                   OwnHeadUnconfirmed, until a seal opens the next
    the network does not exclude the key             NotAMember
    the double-sign check has passed (head_check.py) OwnHeadUnconfirmed
    no other process has signed with the key         OwnHeadUnconfirmed, until a restart

These events change the key's state::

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

from collections.abc import Callable, Sequence

from gossipbook.errors import (
    GossipbookError,
    IdentityForked,
    NotAMember,
    OwnHeadUnconfirmed,
    PeerClosed,
)
from gossipbook.finality.replica.replica import SealedReplica
from gossipbook.finality.signing.consent import ACCEPT_LOSS
from gossipbook.gossip.signing.guard import (
    AWAIT_A_LINK,
    CHECK_ADDRESSES,
    IN_USE,
    NO_ADDRESS,
    KeyState,
    SigningGuard,
)
from gossipbook.identity import PeerId, short

AWAIT_A_PEER = (
    f"{AWAIT_A_LINK}. Only at the very first start of a network, before any other peer has run, "
    "use --alone (alone=True). Never do so after a lost store"
)

LAST_MEMBER = (
    "The store shows no other member who could confirm it. If it is the latest copy, start once "
    "with alone=True (--alone)"
)

OTHER_COPY = (
    "another copy of this store has made seals with this key, so this peer neither signs nor "
    "votes; keep one copy, and stop the other for good. If you keep this one, restart it"
)

FORKED_SOLE_WITNESS = (
    "As the sole witness, keep one copy running: it still finalizes the others' trades, but can "
    "neither trade nor approve. To replace the key, continue the network "
    "(docs/operations/recovery.md)"
)

AWAITS_NEXT_LOG = (
    "two copies of this key's store have signed different entries, so the key can neither order "
    "nor cancel until the witnesses have recorded that. It should keep its funds and final orders, "
    "and this peer then goes on by itself. Keep only one copy"
)


class ForkGuard(SigningGuard):
    """Stops a key that could fork its log, or has done so."""

    _replica: SealedReplica

    def __init__(
        self,
        own_id: PeerId,
        replica: SealedReplica,
        *,
        is_confirmed: bool,
        is_log_corrupt: bool,
        is_excluded: Callable[[], bool],
    ) -> None:
        super().__init__(own_id, replica, is_confirmed=is_confirmed)
        self.is_log_corrupt = is_log_corrupt
        self._is_excluded = is_excluded
        self._fork_count = 0  # of the logs in which this process has signed
        self.has_copy_sealed = False

    @property
    def key_state(self) -> KeyState:
        replica = self._replica
        if replica.is_owner_between_logs():
            is_repeated = self._fork_count > (0 if self.has_signed else 1)
            return KeyState.SHARED if is_repeated else KeyState.BETWEEN_LOGS
        log = replica.log_of(self._own_id)
        return self._key_state if log is None or log.proof is None else KeyState.FORKED

    @property
    def is_key_shared(self) -> bool:
        """Whether another process has provably signed with the key, even if that has forked."""
        return self.has_copy_sealed or (self._key_state is KeyState.SHARED and not self.is_forked)

    @property
    def is_confirmed(self) -> bool:
        """Whether a peer has confirmed the length of our log. The entries of another process revoke
        that, unless they are a void branch: this peer must then catch up, to prove the fork.
        """
        return self._key_state is KeyState.CONFIRMED or (
            self._key_state is KeyState.SHARED and self._replica.is_owner_between_logs()
        )

    @property
    def is_between_logs(self) -> bool:
        return self._replica.is_owner_between_logs()

    @property
    def has_ended(self) -> bool:
        return self.is_forked or self._replica.is_closed(self._own_id)

    @property
    def is_granted(self) -> bool:
        is_confirmed = self._key_state is KeyState.CONFIRMED
        return is_confirmed and self.is_member and not self._replica.is_owner_between_logs()

    def is_excluded(self) -> bool:
        return self._is_excluded()

    # ---------------------------------------------------------------- errors

    def refusal(self) -> GossipbookError | None:
        if self.has_ended:
            return self._ended_error()
        if self._replica.sealed.listed:
            return PeerClosed(
                "a listing by release 0.3 has been sealed, which has ended this network. To "
                "join the successor network, restart this peer with the same store and network "
                "file"
            )
        if self.key_state is KeyState.SHARED:
            return self._shared_error()
        return self.exclusion_error()

    def exclusion_error(self) -> IdentityForked | NotAMember | None:
        if not self._is_excluded():
            return None
        if self.has_ended:
            return self._ended_error()
        return NotAMember(
            f"other peers keep refusing the key {short(self._own_id)} as a non-member, so it has "
            "probably been removed or replaced; ask a witness. One that has lost its store must "
            "restart with --rejoin (rejoin=True). This peer keeps dialling, and resumes if it gets "
            "a link"
        )

    def obstacle(
        self, answers: Sequence[str], *, remedy: str | None = None, is_in_use: bool = False
    ) -> GossipbookError | None:
        if self.has_ended:
            return self._ended_error()
        if self.key_state is KeyState.BETWEEN_LOGS:
            return self.undecided_error() or self.refusal() or OwnHeadUnconfirmed(AWAITS_NEXT_LOG)
        return super().obstacle(answers, remedy=remedy, is_in_use=is_in_use)

    def _ended_error(self) -> IdentityForked | NotAMember:
        peer_id = short(self._own_id)
        remedy = "start a peer with a new one"
        has_funds = any(market.funds for market in self._replica.expected_genesis.markets)
        if has_funds or self._replica.members_may_change:
            remedy += (
                ". The witnesses can put the new key in the old one's place, which carries its "
                "funds over (Replace, or `invite NAME lost-key`)"
            )
        if not self.is_forked:
            return NotAMember(f"the witnesses have removed the key {peer_id}; {remedy}")
        remedy = f"Stop using this key and {remedy}"
        if self._replica.sealed.sole_witness == self._own_id:
            remedy = FORKED_SOLE_WITNESS
        return IdentityForked(
            f"two different histories are signed with the key of {peer_id}. The key has been used "
            "twice: either another process uses it, or a peer has run on an old copy of the "
            f"store. {remedy}"
        )

    def _shared_error(self) -> OwnHeadUnconfirmed:
        if self.has_copy_sealed:
            return OwnHeadUnconfirmed(OTHER_COPY)
        return OwnHeadUnconfirmed(
            f"{IN_USE}, and has signed with it since this peer started; stop one of the two. If "
            "you keep this peer, restart it"
        )

    def _unconfirmed_error(self, answers: Sequence[str], remedy: str | None) -> OwnHeadUnconfirmed:
        details = "; ".join(answers) or NO_ADDRESS
        if self.is_log_corrupt:
            return OwnHeadUnconfirmed(
                "our own log in the store is corrupt or comes from a backup, so signing could fork "
                f"it: {details}. Keep the key and the store. Another peer must supply any missing "
                "entries: start the peers that this one was last linked to, and pass their "
                "addresses to --join. If only a folder's watermark records them, and they reached "
                f"nobody, {ACCEPT_LOSS}. Check first that all members are linked to this peer, or "
                "else that a new order of each becomes final. If no other peer is left, run "
                "`gossipbook continue`"
            )
        sealed = self._replica.sealed
        has_history = sealed.number > self._replica.genesis.first_seal
        if remedy is None and has_history and [*(sealed.members or ())] == [self._own_id]:
            remedy = LAST_MEMBER
        elif remedy is None:
            remedy = CHECK_ADDRESSES if answers else AWAIT_A_PEER
        return OwnHeadUnconfirmed(
            "nothing can be signed before another peer has confirmed how long this key's log is "
            "(signing one sequence number twice would fork it, and void orders): "
            f"{details}. {remedy}"
        )

    # ---------------------------------------------------------------- state changes

    def on_own_entries(self) -> None:
        """Record that a peer has sent entries of our own key that we did not hold.

        After a start with a stale store, that is normal recovery. If this process has already
        signed an entry, another process may be using the key.
        """
        if self.has_signed:
            self._key_state = KeyState.SHARED

    def on_next_log(self) -> None:
        """Begin as after a restart, because a seal has opened the key's next log."""
        if self.has_signed:
            self._fork_count += 1
        self.has_signed = False
        is_shared = self._fork_count > 1 or self.has_copy_sealed
        self._key_state = KeyState.SHARED if is_shared else KeyState.UNCONFIRMED

    def on_own_seal(self) -> None:
        """Record that another copy of this sole witness's store has made a seal."""
        self._key_state = KeyState.SHARED
        self.has_copy_sealed = True
