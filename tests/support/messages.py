"""Handmade messages of a simulated cluster, whose peers 0 to 3 have ``KEYS``."""

import gossipbook as gb
from gossipbook.finality.messages import encode_message
from gossipbook.gossip.fetching import News
from gossipbook.log.entry import NO_ENTRY, EntryId, encode_run, sign_entry
from gossipbook.log.frontier import Head
from gossipbook.sim import SentMessage
from gossipbook.sim.authors import Authors
from gossipbook.sim.control_frames import ControlEncoder
from gossipbook.sim.sent_message import reported

KEYS = [gb.Keypair.from_seed(bytes([index]) * 32) for index in range(4)]
SOME_ID = EntryId(b"x" * 32)


def message(
    data: bytes, sender: int = 0, receiver: int = 1, sent_s: float = 1.0, *arrives_s: float
) -> SentMessage:
    """Return a message as a hook gets it. It is lost unless it has arrival times."""
    authors = Authors()
    for index, key in enumerate(KEYS):
        authors.add(key.peer_id, peer=index, is_first=True)
    return reported(authors, sender, receiver, sent_s, arrives_s, data)


def run(author: int, seq: int, *, count: int = 1) -> bytes:
    entries, prev = [], SOME_ID if seq else NO_ENTRY
    for at in range(seq, seq + count):
        entry = sign_entry(KEYS[author], network_id=SOME_ID, seq=at, prev=prev, hlc=at, payload=b"")
        entries.append(entry)
        prev = entry.id
    return encode_run(entries)


def news(*runs: bytes, heads: dict[int, int] | None = None, reply: bool = False) -> bytes:
    """Return a ``News`` frame. ``heads`` maps authors to the lengths of their logs."""
    lengths = (heads or {}).items()
    announced = [Head(KEYS[author].peer_id, length, SOME_ID) for author, length in lengths]
    return encode_message(News(runs, tuple(announced), reply))


def control(kind: str, value: object = None) -> bytes:
    return ControlEncoder(max_frame_bytes=10_000).encode(kind, value)
