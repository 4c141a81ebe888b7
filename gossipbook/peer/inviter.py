"""The inviter: a witness's peer that approves the guests who present its invitations.

For a valid secret it signs what its operator would with `admit KEY as NAME no-witness`, or with
`replace-key`. The usual quorum decides, so consensus and links know nothing of invitations. The
guest repeats its request until it is a member, and only then gets the network file.
"""

import logging
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from datetime import datetime, timedelta

import trio

from gossipbook.errors import EncodingError, GossipbookError, PeerClosed, UsageError
from gossipbook.genesis.member_names import name_key, normalized_name
from gossipbook.identity import Keypair, PeerId, short
from gossipbook.peer.approvals import name_to_admit, wait_until_sealed
from gossipbook.peer.invitation import Invitation, address_for_guests
from gossipbook.peer.invitation_table import InvitationTable, Issued, require_usable
from gossipbook.peer.peer import Peer
from gossipbook.replica.membership import (
    MAX_APPROVALS,
    Admit,
    MemberChange,
    Replace,
    decode_change,
    new_key,
)
from gossipbook.replica.names.roster import Name
from gossipbook.replica.names.statements import Kind, decode_statements
from gossipbook.transport.address import parse
from gossipbook.transport.join_frames import PIN_BYTES, Refusal, Reply, Request, Waiting, Welcome
from gossipbook.transport.tls import TlsEndpoint

MAX_PENDING_GUESTS = MAX_APPROVALS // 2
"""Further guests wait, or their approvals would displace those that the operator has typed."""

log = logging.getLogger("gossipbook.peer")


@asynccontextmanager
async def answer_guests(peer: Peer) -> AsyncIterator[None]:
    """Answer guests at the peer's port, if it has one and its network lists members."""
    endpoint = peer._driver.endpoint
    if isinstance(endpoint, TlsEndpoint) and peer.address and peer.membership.members is not None:
        endpoint.guest_handler = Inviter(peer)
    yield


def inviter_of(peer: Peer) -> "Inviter":
    """Return the peer's inviter. Raises UsageError if the peer cannot invite."""
    if peer.membership.members is None:
        raise UsageError(
            "this network is open to every key, so it needs no invitation; `network FILE` writes "
            "the file that a newcomer needs"
        )
    if peer.peer_id not in peer.membership.witnesses:
        raise UsageError("only a witness can invite; `members` shows who is one")
    inviter = getattr(peer._driver.endpoint, "guest_handler", None)
    if not isinstance(inviter, Inviter):
        raise UsageError("guests cannot dial this peer; restart it with --listen 0.0.0.0:7000")
    return inviter


class Inviter:
    """Issues one peer's invitations, and replies to its guests."""

    def __init__(self, peer: Peer) -> None:
        self._peer = peer
        self._table = InvitationTable()
        self._redeeming = trio.Lock()  # so that two guests cannot take one name

    @property
    def _now(self) -> datetime:
        return self._peer._driver.local_time()  # unlike trio's clock, it runs while a laptop sleeps

    def invite(
        self,
        lifetime: timedelta,
        *,
        uses: int = 1,
        name: str | None = None,
        replaces: PeerId | None = None,
    ) -> tuple[Issued, Invitation]:
        """Issue an invitation. Raises UsageError if no guest could use it."""
        if replaces is not None:
            self._require_replaceable(replaces)
        elif name is not None and self._is_taken(name, None):
            raise UsageError(
                f"{name} is a member's name; choose another, or write `invite {name} lost-key` to "
                "replace that member's key"
            )
        now = self._now
        issued, secret = self._table.issue(
            uses=uses, expires=now + lifetime, now=now, name=name, replaces=replaces
        )
        address = address_for_guests(parse(self._peer.address))
        return issued, Invitation(address, self._peer.peer_id[:PIN_BYTES], secret)

    def open_invitations(self) -> list[Issued]:
        return self._table.open(self._now)

    def _require_replaceable(self, old: PeerId) -> None:
        peer, who = self._peer, self._name_of(old)
        if old == peer.peer_id:
            raise UsageError(f"{who} is this peer, whose key is not lost; name another member")
        change = Replace(old, Keypair.generate().peer_id)
        if peer.membership.is_made(change, peer.replica.is_closed, peer.replica.has_endowment):
            raise UsageError(
                f"the key of {who} is not a member's, so it cannot be replaced; "
                "the guest needs another invitation"
            )
        if old in peer.membership.witnesses and peer.running.consensus.would_stall(change):
            raise UsageError(
                f"{who} is a witness, and without it too few are linked to finalize a new key; "
                "`members` shows what is needed"
            )

    # ---------------------------------------------------------------- replies

    async def answer(self, request: Request, source: str) -> Reply:
        """Return the reply to a guest that has proven its key."""
        try:
            return await self._reply_to(request, source)
        except PeerClosed:
            return Waiting("the inviter is stopping")
        except UsageError as error:
            return Refusal(str(error))
        except GossipbookError as error:
            return Waiting(f"the inviter could not sign: {error}")

    async def _reply_to(self, request: Request, source: str) -> Reply:
        peer, key = self._peer, request.key
        if request.network_id and not self._is_ours(request.network_id):
            raise UsageError(
                "the invitation is to another market than the one that you have joined under this "
                "name; run the command in another directory"
            )
        if peer.replica.is_closed(key):
            raise UsageError(
                "your key is retired; move your folder away, and join with a new invitation"
            )
        if self._table.replaces(request.secret, key, self._now):
            raise UsageError(
                "the invitation is to replace the very key that you have presented; move your "
                "folder away, and repeat the command"
            )
        if request.network_id and not peer.replica.may_write(key):
            return Waiting("the inviter has not caught up with your admission")
        if not self._is_approved(key):
            issued = self._table.find(request.secret, source=source, now_s=trio.current_time())
            async with self._redeeming:
                if obstacle := await self._redeem(issued, key, normalized_name(request.name)):
                    return Waiting(obstacle)
            await wait_until_sealed(peer)
        if peer.replica.may_write(key):
            return Welcome(peer.genesis.origin._file_text(), peer.checkpoint or "")
        return Waiting(self._describe_pending(key))

    def _is_ours(self, network_id: bytes) -> bool:
        genesis = self._peer.genesis
        return network_id == genesis.network_id or genesis.follows(network_id)

    async def _redeem(self, issued: Issued, key: PeerId, name: str) -> str | None:
        """Approve a guest, or return why that must wait. Raises UsageError to refuse it."""
        peer = self._peer
        if self._is_approved(key):  # by a concurrent request
            return None
        require_usable(issued, key, name, self._now)
        changes: list[MemberChange | Name]
        if issued.replaces is not None:
            self._require_replaceable(issued.replaces)
            changes = [Replace(issued.replaces, key)]
        elif self._is_taken(name, key):
            raise UsageError(
                f"the name {name} is taken; choose another. If it is yours, repeat the command in "
                f"the directory where you first ran it, or ask for `invite {name} lost-key`"
            )
        elif issued.name is None and re.fullmatch("[0-9a-f]{8,}", name_key(name)):
            raise UsageError(f"the name {name} could be taken for a key; choose another")
        else:
            changes = [Name(key, issued.name or name), Admit(key, witness=False)]
        if not peer.can_submit:
            return "the inviter cannot sign yet; `status` at its prompt says why"
        if len(self._own_pending_changes()) >= MAX_PENDING_GUESTS:
            return "too many earlier guests await the other witnesses"
        for change in changes:
            peer._approval(change, force=self._is_harmless(change))  # sign both or neither
        issued.guests.add(key)
        with trio.CancelScope(shield=True):  # the guest may hang up
            for change in changes:
                await peer.approve(change, force=self._is_harmless(change))
        log.info("%s uses invitation %d, as %s", short(key), issued.number, name)
        return None

    def _is_harmless(self, change: MemberChange | Name) -> bool:
        """Return whether a change leaves the witnesses as they are, and so cannot cause a stall."""
        return not (isinstance(change, Replace) and change.old in self._peer.membership.witnesses)

    def _describe_pending(self, key: PeerId) -> str:
        membership = self._peer.membership
        for change, approved_by, missing in membership.proposals:
            if new_key(change) == key and self._peer.peer_id in approved_by:
                lost = [change.old] if isinstance(change, Replace) else []
                others = sorted(map(self._name_of, {*membership.witnesses} - {*approved_by, *lost}))
                return f"{missing} more of these witnesses must approve: {', '.join(others)}"
        return "the inviter has approved, but that is not final yet; are enough witnesses online?"

    def _name_of(self, key: PeerId) -> str:
        return self._peer.all_names.get(key, key.hex()[:8])

    # ---------------------------------------------------------------- what has been signed

    def _is_approved(self, key: PeerId) -> bool:
        """Return whether a key is a member, or this witness's approval of it is pending."""
        is_member = self._peer.replica.may_write(key)
        return is_member or key in map(new_key, self._own_pending_changes())

    def _own_pending_changes(self) -> list[MemberChange]:
        """Return the membership changes that this witness has approved, sealed or not."""
        peer = self._peer
        changes = [
            change
            for change, approved_by, _ in peer.membership.proposals
            if peer.peer_id in approved_by
        ]
        for payload in peer.running.own.unsealed_approvals:
            with suppress(EncodingError):
                changes.append(decode_change(payload))
        return changes

    def _is_taken(self, name: str, guest: PeerId | None) -> bool:
        """Return whether another key than ``guest`` has this name, or is about to get it."""
        peer = self._peer
        names = [*peer.all_names.items()]
        for change, _, _ in peer.membership.proposals:
            if isinstance(change, Admit) and (proposed := name_to_admit(peer, change.key)):
                names.append((change.key, proposed))
        for payload in peer.running.own.unsealed_approvals:
            for kind, key, claim in decode_statements(payload):
                if kind.held is Kind.NAME:
                    names.append((key, claim.value.decode()))
        return any(key != guest and name_key(known) == name_key(name) for key, known in names)
