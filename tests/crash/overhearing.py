"""What other peers hear of the submitter: its entries, its votes as a witness, and what is final.

It is noted before anything can follow from it: so the notes have all that the world may know.
"""

from __future__ import annotations

from collections.abc import Iterable

from crash.notes import Notebook, Voted

import gossipbook as gb
from gossipbook.consensus.messages import Votes
from gossipbook.gossip.interface import Input, Output, Received
from gossipbook.identity import PeerId
from gossipbook.log.clock import Instant
from gossipbook.log.entry import Entry, encode_run
from gossipbook.log.verification import Verifier
from gossipbook.protocol.messages import decode_message
from gossipbook.sync.checkpoints import StateVotes


class RecordingVerifier(Verifier):
    """Of another peer: it notes an author's entries as they come off the wire."""

    __slots__ = ("_author", "_notebook")

    def __init__(self, author: PeerId, notebook: Notebook) -> None:
        super().__init__()
        self._author = author
        self._notebook = notebook

    def check(self, entries: Iterable[Entry]) -> list[Entry | None]:
        checked = super().check(entries)
        for entry in checked:
            if entry is not None and entry.author == self._author:
                self._notebook.seen(entry.seq, entry.id.hex(), encode_run([entry]).hex())
        return checked


def overhear_votes(peer: gb.Peer, witness: PeerId, notebook: Notebook) -> None:
    """Note what a witness tells this peer, and each seal that is final here."""
    protocol = peer.running
    handle = protocol.handle
    noted = max((number for number, _ in notebook.read().sealed), default=0)

    def overheard(what: Input, now: Instant) -> list[Output]:
        nonlocal noted
        if isinstance(what, Received):
            message = decode_message(what.data, max_size=protocol.config.max_frame_bytes)
            if isinstance(message, Votes | StateVotes):
                notebook.voted(
                    Voted(*vote[:3], vote.value.hex())
                    for vote in message.votes
                    if vote.witness == witness
                )
        outputs = handle(what, now)
        if protocol.replica.sealed.number > noted:
            for seal, _ in protocol.replica.seals:
                if seal.number > noted:
                    notebook.sealed(seal.number, seal.encode().hex())
            noted = protocol.replica.sealed.number
        return outputs

    protocol.handle = overheard  # type: ignore[method-assign]
