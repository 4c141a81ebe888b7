"""A witness ends its part in a network, and says what may be final there.

After its last word a witness never votes in that network again. The word names the latest seal that
it knows to be final, and the one after it that it found "final" last, if any. Every quorum has a
witness among any ``words_needed``: so the words name each seal that became final anywhere.
"""

from __future__ import annotations

from base64 import b64decode, b64encode
from binascii import Error as NoBase64
from collections.abc import Iterable
from struct import Struct
from typing import TYPE_CHECKING, Final, NamedTuple

from gossipbook.errors import UsageError
from gossipbook.identity import Keypair, PeerId, short, verify
from gossipbook.log.seal import FINAL, NO_SEAL, SealId, Vote
from gossipbook.replica.stored import NEVER, StoredState

if TYPE_CHECKING:
    from gossipbook.replica.membership import Membership
    from gossipbook.replica.replica import Replica

SAID: Final = NEVER + 1
"""``votes_from`` of a witness that has said its last word. One that has lost its votes has NEVER,
and votes again when others have told it enough."""

SAID_AND_LOST: Final = NEVER + 2
"""``votes_from`` of a witness that never votes again, and whose store may lack votes. It cannot
repeat its last word, which might now omit a seal that is final elsewhere."""

_WORD = Struct(">32sQ32sI32s64s")
_TAG = b"gossipbook/1 last word\0"


class LastWord(NamedTuple):
    """172 bytes."""

    witness: PeerId
    number: int
    """The latest seal that it knows to be final."""
    seal_id: SealId
    view: int
    value: SealId
    """The seal after it that the witness found "final" last, in this view; NO_SEAL if none."""
    signature: bytes = b""

    @property
    def rank(self) -> tuple[int, int]:
        """The word with the highest rank names the latest seal that may be final."""
        return self.number, -1 if self.value == NO_SEAL else self.view

    def signed_by(self, keypair: Keypair, network_id: bytes) -> LastWord:
        return self._replace(signature=keypair.sign(self._message(network_id)))

    def is_good(self, network_id: bytes) -> bool:
        """Whether the witness said it about this network."""
        return verify(self.witness, self._message(network_id), self.signature)

    def _message(self, network_id: bytes) -> bytes:
        return _TAG + network_id + _WORD.pack(*self[:5], b"")

    def __str__(self) -> str:
        """One line of 232 characters, to be mailed."""
        return b64encode(_WORD.pack(*self)).decode()

    @staticmethod
    def parse(text: str) -> LastWord:
        """The word in a line; white space and quotes around it do not matter. Raises UsageError."""
        try:
            packed = b64decode("".join(text.split()).strip("\"'`"), validate=True)
        except (NoBase64, ValueError):
            packed = b""
        if len(packed) != _WORD.size:
            raise UsageError(
                f"{text.strip()!r:.60} is no last word; copy the whole line of 232 characters that "
                "`gossipbook last-word` printed"
            )
        witness, number, seal_id, view, value, signature = _WORD.unpack(packed)
        return LastWord(PeerId(witness), number, SealId(seal_id), view, SealId(value), signature)


def last_word(replica: Replica, stored: StoredState, witness: PeerId) -> LastWord:
    """The word of a witness as its store has it, without a signature. The store must never vote
    again. Raises UsageError if it is no witness, or does not remember its votes."""
    sealed = replica.sealed
    if witness not in sealed.membership.witnesses:
        raise UsageError(
            f"{short(witness)} is no witness of {replica.genesis.name!r}: it has no last word, and "
            "none is needed of it"
        )
    if stored.votes_from not in range(sealed.number + 2) and stored.votes_from != SAID:
        raise UsageError(
            f"{short(witness)} has lost its votes with an earlier store or through damage, so it "
            "has no last word; ask another witness"
        )
    return latest_final(stored.votes, LastWord(witness, sealed.number, sealed.id, 0, NO_SEAL))


def latest_final(votes: Iterable[Vote], word: LastWord) -> LastWord:
    """The word with the seal that its witness found "final" last, by these votes."""
    finals = [
        (vote.view, vote.value)
        for vote in votes
        if (vote.witness, vote.number, vote.kind) == (word.witness, word.number + 1, FINAL)
    ]
    view, value = max(finals, default=(0, NO_SEAL))
    return word._replace(view=view, value=value)


def words_needed(membership: Membership) -> int:
    """So many witnesses include one of every quorum."""
    return len(membership.witnesses) - membership.quorum + 1
