"""Hooks that record what the other peers observe: the submitter's entries and votes, and final
seals.

Entries and votes are recorded before they are processed, so the journal includes everything that
those peers may have acted on.
"""

from collections.abc import Iterable

from campaigns.crash.journal import Journal, Voted

import gossipbook as gb
from gossipbook.finality.consensus.messages import Votes
from gossipbook.finality.messages import decode_message
from gossipbook.finality.sync.checkpoints import StateVotes
from gossipbook.gossip.framework.interface import Input, Output, Received
from gossipbook.identity import PeerId
from gossipbook.log.clock import Instant
from gossipbook.log.entry import Entry, encode_run
from gossipbook.log.ids import numbered
from gossipbook.log.verification import Verifier


class RecordingVerifier(Verifier):
    """A verifier that records one author's entries as they are received."""

    __slots__ = ("_author", "_journal")

    def __init__(self, author: PeerId, journal: Journal) -> None:
        super().__init__()
        self._author = author
        self._journal = journal

    def check(self, entries: Iterable[Entry]) -> list[Entry | None]:
        checked = super().check(entries)
        for entry in checked:
            if entry is not None and entry.key == self._author:
                _, number = numbered(entry.author, entry.seq)
                self._journal.seen(number, entry.id.hex(), encode_run([entry]).hex())
        return checked


def record_votes(peer: gb.Peer, witness: PeerId, journal: Journal) -> None:
    """Record each vote that ``peer`` receives from ``witness``, and each seal that ``peer``
    finalizes.
    """
    protocol = peer.running
    handle = protocol.handle
    last_recorded = max((number for number, _ in journal.read().sealed), default=0)

    def handle_and_record(event: Input, now: Instant) -> list[Output]:
        nonlocal last_recorded
        if isinstance(event, Received):
            message = decode_message(event.data, max_size=protocol.config.max_frame_bytes)
            if isinstance(message, Votes | StateVotes):
                journal.voted(
                    Voted(*vote[:3], vote.value.hex())
                    for vote in message.votes
                    if vote.witness == witness
                )
        outputs = handle(event, now)
        if protocol.replica.sealed.number > last_recorded:
            for seal, _ in protocol.replica.seals:
                if seal.number > last_recorded:
                    journal.sealed(seal.number, seal.encode().hex())
            last_recorded = protocol.replica.sealed.number
        return outputs

    protocol.handle = handle_and_record  # type: ignore[method-assign]
