"""The least processor time that an order can cost each peer.

Its author signs the entry, every other peer checks the signature, and each hashes it. It also
travels in a TLS frame to each. Consensus, matching, gossip, decoding, the store and Python's own
time are not in it.
"""

import ssl
from collections.abc import Callable
from time import process_time
from timeit import repeat

from bench.worlds import GTC
from bench.worlds._platform import ABSENT, FINE_TICK_S, tick_s
from gossipbook.book.payload import BUY, Placement, encode_payload
from gossipbook.identity import Keypair, verify
from gossipbook.merkle import hash_bytes
from gossipbook.transport.certificate import dialler_context, listener_context


def floor_us(peers: int, batch: int) -> float:
    """Microseconds per order and peer, with ``batch`` orders in an entry."""
    payload = encode_payload([Placement(0, BUY, 64_000, 100 + n, GTC) for n in range(batch)])
    header, others, keypair = bytes(150), peers - 1, Keypair.generate()
    entry_us = (
        _least_us(lambda: keypair.sign(header))
        + others * check_us()
        + peers * _least_us(lambda: (hash_bytes(b"", payload), hash_bytes(b"", header)))
        + others * _least_us(_tls_frame(header + payload))
    )
    return entry_us / peers / batch


def check_us() -> float:
    """Microseconds for one signature check."""
    message, keypair = bytes(150), Keypair.generate()
    signature = keypair.sign(message)
    return _least_us(lambda: verify(keypair.peer_id, message, signature))


def _least_us(call: Callable[[], object]) -> float:
    """The least processor time of one call, as if nothing disturbed it."""
    if tick_s(process_time) > FINE_TICK_S:
        return ABSENT
    return 1e6 * min(repeat(call, timer=process_time, repeat=5, number=200)) / 200


def _tls_frame(frame: bytes) -> Callable[[], object]:
    """A function that encrypts a frame and decrypts it, without sockets."""
    there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
    near = dialler_context().wrap_bio(back, there)
    far = listener_context().context.wrap_bio(there, back, server_side=True)
    for end in (near, far) * 3:  # the handshake takes three flights
        try:
            end.do_handshake()
        except ssl.SSLWantReadError:
            continue
    return lambda: (near.write(frame), far.read(len(frame)))
