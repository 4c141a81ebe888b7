"""The invitations that one witness has issued: who may use each, how often, and for how long.

The table is in memory only, so a restart revokes all of them. It holds hashes of the secrets, and
remembers ended invitations for a while, so that a late guest learns the reason.

Keys are free, so refusing a removed member's key does not keep the member out. An invitation
therefore ends for everybody once a member that has presented it is removed.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import datetime
from hashlib import sha256
from secrets import token_bytes

from gossipbook.errors import UsageError
from gossipbook.genesis.member_names import name_key
from gossipbook.identity import PeerId
from gossipbook.transport.join_frames import SECRET_BYTES
from gossipbook.util.limits import TokenBucket, drop_oldest
from gossipbook.util.plurals import plural

MAX_INVITATIONS = 1_024
MAX_SOURCES = 4_096
GUESSES_AT_ONCE = 10
GUESS_INTERVAL_S = 6
"""One host may present ``GUESSES_AT_ONCE`` wrong secrets, and then one per interval."""

ASK_AGAIN = "ask for a new one"


@dataclass(slots=True, eq=False)
class Issued:
    """One invitation. With ``replaces``, its guest takes the place of that key."""

    number: int
    uses: int
    expires: datetime
    name: str | None
    replaces: PeerId | None
    guests: set[PeerId] = field(default_factory=set)
    returning_members: set[PeerId] = field(default_factory=set)
    """The members that have presented it, which costs no use."""
    turned_away: set[PeerId] = field(default_factory=set)
    is_revoked: bool = False
    is_known_to_removed: bool = False

    @property
    def uses_left(self) -> int:
        return self.uses - len(self.guests)

    def is_open(self, now: datetime) -> bool:
        has_ended = self.is_revoked or self.is_known_to_removed or now >= self.expires
        return not has_ended and self.uses_left > 0

    @property
    def holders(self) -> set[PeerId]:
        """The keys that are known to have the secret."""
        return self.guests | self.returning_members


class InvitationTable:
    """Issues invitations, and checks the secrets that guests present."""

    def __init__(self) -> None:
        self._issued: dict[bytes, Issued] = {}  # by the hash of the secret
        self._count = 0
        self._guesses: dict[str, TokenBucket] = {}  # by source

    def issue(
        self,
        *,
        uses: int,
        expires: datetime,
        now: datetime,
        name: str | None = None,
        replaces: PeerId | None = None,
    ) -> tuple[Issued, bytes]:
        """Return a new invitation and its secret. Raises UsageError if too many are open."""
        if len(self._issued) >= MAX_INVITATIONS:
            ended = [digest for digest, old in self._issued.items() if not old.is_open(now)]
            if not ended:
                raise UsageError(f"{MAX_INVITATIONS:,} invitations are open; `revoke` some")
            del self._issued[ended[0]]
        self._count += 1
        issued = Issued(self._count, uses, expires, name, replaces)
        secret = token_bytes(SECRET_BYTES)
        self._issued[sha256(secret).digest()] = issued
        return issued, secret

    def open(self, now: datetime) -> list[Issued]:
        """Return the invitations that can still be used, oldest first."""
        return [issued for issued in self._issued.values() if issued.is_open(now)]

    def end_those_of_removed(self, is_removed: Callable[[PeerId], bool], now: datetime) -> None:
        """End each open invitation that a removed member holds."""
        for issued in self.open(now):
            issued.is_known_to_removed = any(map(is_removed, issued.holders))

    def turn_away(self, key: PeerId) -> None:
        """Make the invitations so far refuse a key. Its use stays spent, as it knows the secret."""
        for issued in self._issued.values():
            issued.turned_away.add(key)

    def get(self, secret: bytes) -> Issued | None:
        """Return the invitation with this secret, whether it is open or has ended."""
        return self._issued.get(sha256(secret).digest())

    def replaces(self, secret: bytes, key: PeerId, now: datetime) -> bool:
        """Return whether this is the secret of an open invitation to replace ``key``."""
        issued = self.get(secret)
        return issued is not None and issued.replaces == key and issued.is_open(now)

    def find(self, secret: bytes, *, source: str, now_s: float) -> Issued:
        """Return the invitation with this secret. Raises UsageError if there is none, and also for
        a right secret while its source has guessed too often. ``now_s`` is monotonic.
        """
        guesses = self._guesses.get(source) or TokenBucket(1, GUESSES_AT_ONCE * GUESS_INTERVAL_S)
        if guesses.is_empty(now_s * 1e6):
            raise UsageError(
                "too many wrong invitations came from your address; try again in a minute"
            )
        if (issued := self.get(secret)) is None:
            guesses.take(GUESS_INTERVAL_S, now_s * 1e6)
            self._guesses[source] = guesses
            drop_oldest(self._guesses, MAX_SOURCES)
            raise UsageError(
                "the invitation is unknown: it is mistyped, or the inviter has restarted since; "
                f"check it, or {ASK_AGAIN}"
            )
        return issued


def require_usable(issued: Issued, key: PeerId, name: str, now: datetime) -> None:
    """Raise UsageError if this guest may not use the invitation. A key needs only one use."""
    if key in issued.turned_away:
        raise UsageError("the inviter has turned you away; to try again, ask for a new invitation")
    if issued.is_revoked:
        raise UsageError(f"the invitation was revoked; {ASK_AGAIN}")
    if issued.is_known_to_removed:
        raise UsageError(
            f"the invitation has ended, since a member who used it was removed; {ASK_AGAIN}"
        )
    if not issued.uses_left and key not in issued.guests:
        guests = f"{issued.uses} {plural('guest', issued.uses)}"
        raise UsageError(f"the invitation is used up: it was for {guests}; {ASK_AGAIN}")
    if now >= issued.expires:
        raise UsageError(
            f"the invitation expired at {issued.expires:%Y-%m-%d %H:%M:%S} UTC; {ASK_AGAIN}"
        )
    if issued.name is not None and name_key(name) != name_key(issued.name):
        raise UsageError(
            f"the invitation is for {issued.name}; write --as {issued.name} (name={issued.name!r})"
        )
