"""Last words: a witness's signed final vote state in a network that is being ended.

After signing its last word, a witness never votes in that network again. The last word identifies
the witness's latest final seal, and its latest "final" vote for the next seal, if any. Any
``last_words_needed`` witnesses intersect every quorum, so their last words identify every seal that
became final anywhere.
"""

from __future__ import annotations

from base64 import b64decode, b64encode
from binascii import Error as Base64Error
from collections.abc import Iterable
from struct import Struct
from typing import TYPE_CHECKING, NamedTuple

from gossipbook.errors import UsageError
from gossipbook.identity import Keypair, PeerId, short, verify
from gossipbook.log.seal import FINAL, NO_SEAL, SealId, Vote
from gossipbook.replica.recovery_mark import LAST_WORD_SIGNED
from gossipbook.replica.stored import StoredState

if TYPE_CHECKING:
    from gossipbook.replica.membership import Membership
    from gossipbook.replica.replica import Replica

_WORD = Struct(">32sQ32sI32s64s")
_TAG = b"gossipbook/1 last word\0"


class LastWord(NamedTuple):
    """A witness's signed final vote state, encoded in 172 bytes."""

    witness: PeerId
    number: int
    """The number of the witness's latest final seal."""
    seal_id: SealId
    view: int
    value: SealId
    """The id of the proposal for seal ``number + 1`` that got the witness's latest "final" vote.
    The vote was cast in ``view``. The id is ``NO_SEAL`` if there is no such vote.
    """
    signature: bytes = b""

    @property
    def rank(self) -> tuple[int, int]:
        """A sort key. The last word with the highest rank identifies the latest seal that may be
        final.
        """
        return self.number, -1 if self.value == NO_SEAL else self.view

    def signed_by(self, keypair: Keypair, network_id: bytes) -> LastWord:
        return self._replace(signature=keypair.sign(self._message(network_id)))

    def is_good(self, network_id: bytes) -> bool:
        """Return whether the witness's signature is valid for this network."""
        return verify(self.witness, self._message(network_id), self.signature)

    def _message(self, network_id: bytes) -> bytes:
        return _TAG + network_id + _WORD.pack(*self._replace(signature=b""))

    def __str__(self) -> str:
        """Return one base64 line of 232 characters, suitable for email."""
        return b64encode(_WORD.pack(*self)).decode()

    @staticmethod
    def parse(text: str) -> LastWord:
        """Parse a last word, ignoring white space and surrounding quotes. Raises UsageError."""
        try:
            packed = b64decode("".join(text.split()).strip("\"'`"), validate=True)
        except Base64Error, ValueError:
            packed = b""
        if len(packed) != _WORD.size:
            raise UsageError(
                f"invalid last word {text.strip()!r:.60}: copy the whole line of 232 characters "
                "that `gossipbook last-word` printed"
            )
        witness, number, seal_id, view, value, signature = _WORD.unpack(packed)
        return LastWord(PeerId(witness), number, SealId(seal_id), view, SealId(value), signature)


def last_word(replica: Replica, stored: StoredState, witness: PeerId) -> LastWord:
    """Return a witness's last word, unsigned, from its store. The witness must never vote again.
    Raises UsageError if ``witness`` is not a witness, or has lost its votes.
    """
    sealed = replica.sealed
    if witness not in sealed.membership.witnesses:
        raise UsageError(
            f"{short(witness)} is not a witness of {replica.genesis.name!r}: it has no last word, "
            "and none is required"
        )
    if stored.votes_from not in range(sealed.number + 2) and stored.votes_from != LAST_WORD_SIGNED:
        raise UsageError(
            f"{short(witness)} has lost its votes (its store was replaced or corrupted), so "
            "it has no last word; ask another witness"
        )
    return latest_final(stored.votes, LastWord(witness, sealed.number, sealed.id, 0, NO_SEAL))


def latest_final(votes: Iterable[Vote], word: LastWord) -> LastWord:
    """Return ``word`` with its ``view`` and ``value`` filled in from ``votes``. Both fields come
    from the witness's latest "final" vote for the next seal.
    """
    finals = [
        (vote.view, vote.value)
        for vote in votes
        if (vote.witness, vote.number, vote.kind) == (word.witness, word.number + 1, FINAL)
    ]
    view, value = max(finals, default=(0, NO_SEAL))
    return word._replace(view=view, value=value)


def last_words_needed(membership: Membership) -> int:
    """Return how many last words are needed so that they include a witness from every quorum."""
    return len(membership.witnesses) - membership.quorum + 1
