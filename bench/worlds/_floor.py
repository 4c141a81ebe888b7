"""A lower bound on the CPU time that an order costs each peer.

The author signs the entry, every other peer receives it in a TLS frame and verifies the signature,
and all peers hash it. Consensus, matching, gossip, decoding, storage and interpreter overhead are
excluded.
"""

import ssl
from collections.abc import Callable
from time import process_time
from timeit import repeat

from bench.worlds._platform import ABSENT, FINE_TICK_S, tick_s
from gossipbook.book.order_types import GTC
from gossipbook.book.payload import BUY, Placement, encode_payload
from gossipbook.identity import Keypair, verify
from gossipbook.merkle import hash_bytes
from gossipbook.transport.certificate import dialler_context, listener_context


def floor_us(peers: int, batch: int) -> float:
    """Return the CPU time of signatures, hashing and TLS alone, in microseconds per order and peer.
    Each entry is assumed to hold ``batch`` orders.
    """
    payload = encode_payload([Placement(0, BUY, 64_000, 100 + n, GTC) for n in range(batch)])
    header, others, keypair = bytes(150), peers - 1, Keypair.generate()
    entry_us = (
        _min_call_us(lambda: keypair.sign(header))
        + others * check_us()
        + peers * _min_call_us(lambda: (hash_bytes(b"", payload), hash_bytes(b"", header)))
        + others * _min_call_us(_tls_frame(header + payload))
    )
    return entry_us / peers / batch


def check_us() -> float:
    """Return the CPU time of one signature check, in microseconds."""
    message, keypair = bytes(150), Keypair.generate()
    signature = keypair.sign(message)
    return _min_call_us(lambda: verify(keypair.peer_id, message, signature))


def _min_call_us(call: Callable[[], object]) -> float:
    """Return the CPU time of one call in microseconds, from the fastest of five repetitions."""
    if tick_s(process_time) > FINE_TICK_S:
        return ABSENT
    return 1e6 * min(repeat(call, timer=process_time, repeat=5, number=200)) / 200


def _tls_frame(frame: bytes) -> Callable[[], object]:
    """Return a function that encrypts and decrypts one frame in memory."""
    there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
    near = dialler_context().wrap_bio(back, there)
    far = listener_context().context.wrap_bio(there, back, server_side=True)
    for end in (near, far) * 3:  # the handshake takes three flights
        try:
            end.do_handshake()
        except ssl.SSLWantReadError:
            continue
    return lambda: (near.write(frame), far.read(len(frame)))
