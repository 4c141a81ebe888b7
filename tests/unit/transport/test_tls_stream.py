"""`TlsStream` against ``trio.SSLStream`` as an independent implementation, over loopback.

``test_tls.py`` runs the transport conformance suite on top of it.
"""

import _ssl
import ctypes
import ssl
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import NamedTuple

import pytest
import trio
from support.cancellation import cancelled_after
from support.virtual_time import real_time

from gossipbook.transport.certificate import dialler_context, listener_context
from gossipbook.transport.tls_stream import TlsStream

pytestmark = real_time

TIMEOUT_S = 10
A_MOMENT_S = 0.05
BULK = bytes(range(251)) * 40_000
"""10 MB of data, more than the socket buffers hold."""


class Ends(NamedTuple):
    ours: TlsStream
    theirs: trio.SSLStream[trio.SocketStream]


@pytest.fixture(params=["dialling", "listening"])
def role(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@asynccontextmanager
async def linked(role: str) -> AsyncIterator[Ends]:
    """Yield both ends of a connection after the TLS handshake. ``role`` is the TLS role of the
    `TlsStream` under test.
    """
    listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
    port = listeners[0].socket.getsockname()[1]
    near = await trio.open_tcp_stream("127.0.0.1", port)
    far = await listeners[0].accept()
    listener, dialler = listener_context().context, dialler_context()
    if role == "dialling":
        ours = TlsStream(near, dialler)
        theirs = trio.SSLStream(far, listener, server_side=True)
    else:
        ours = TlsStream(far, listener, server_side=True)
        theirs = trio.SSLStream(near, dialler)
    try:
        with trio.fail_after(TIMEOUT_S):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(ours.do_handshake)
                nursery.start_soon(theirs.do_handshake)
            yield Ends(ours, theirs)
    finally:
        ours.close()
        await trio.aclose_forcefully(theirs.transport_stream)
        await listeners[0].aclose()


async def send(stream: TlsStream, data: bytes) -> None:
    if not stream.send_now(data):
        await stream.flush()


async def receive(stream: TlsStream, size: int) -> bytes:
    """Receive at least ``size`` bytes, or fewer if the stream ends."""
    received = b""
    while len(received) < size and (data := await stream.receive_some()):
        received += data
    return received


async def receive_theirs(ends: Ends, size: int) -> bytes:
    received = b""
    while len(received) < size:
        received += await ends.theirs.receive_some()
    return received


async def test_receive_some_returns_all_arrived_data(role: str) -> None:
    async with linked(role) as ends:
        for number in range(100):
            await ends.theirs.send_all(bytes([number]))
        await trio.sleep(A_MOMENT_S)
        assert await ends.ours.receive_some() == bytes(range(100))


async def test_cancelled_receive_loses_nothing(role: str) -> None:
    async with linked(role) as ends:
        received, cancelled = b"", 0
        for number in range(60):
            await ends.theirs.send_all(bytes([number]) * 20_000)  # two records
            attempt = await cancelled_after(number % 5, ends.ours.receive_some)
            cancelled += attempt.cancelled
            received += attempt.result or b""
        received += await receive(ends.ours, 60 * 20_000 - len(received))
        assert received == b"".join(bytes([number]) * 20_000 for number in range(60))
        assert cancelled > 0


# ==================================================================== keys


def request_key_update(stream: ssl.SSLObject, *, of_both: bool) -> None:
    """Call ``SSL_key_update``, which Python does not expose. The request is sent with the next
    data.
    """
    # This handle also resolves the symbols of the OpenSSL library that _ssl links to.
    libssl = ctypes.CDLL(getattr(_ssl, "__file__", None))
    if sys.implementation.name != "cpython" or not hasattr(libssl, "SSL_key_update"):
        pytest.skip("OpenSSL's functions are not accessible")
    handle_address = id(stream._sslobj) + object.__basicsize__ + 8  # type: ignore[attr-defined]
    handle = ctypes.c_void_p.from_address(handle_address)
    assert libssl.SSL_key_update(handle, int(of_both)) == 1


@pytest.mark.parametrize("of_both", [False, True])
async def test_key_updates_between_messages_lose_no_data(role: str, of_both: bool) -> None:
    async with linked(role) as ends:
        for number in range(10):
            request_key_update(ends.theirs._ssl_object, of_both=of_both)
            await ends.theirs.send_all(bytes([number]))
            assert await ends.ours.receive_some() == bytes([number])
            assert ends.ours.send_now(bytes([number, number]))
            assert await receive_theirs(ends, 2) == bytes([number, number])


@pytest.mark.long
async def test_key_updates_during_bidirectional_bulk_transfer_lose_no_data(role: str) -> None:
    async def send_theirs(ends: Ends) -> None:
        for at in range(0, len(BULK), 100_000):
            request_key_update(ends.theirs._ssl_object, of_both=True)
            await ends.theirs.send_all(BULK[at : at + 100_000])

    async def send_ours(ends: Ends) -> None:
        for at in range(0, len(BULK), 100_000):
            await send(ends.ours, BULK[at : at + 100_000])

    async def receive_ours(ends: Ends) -> None:
        assert await receive(ends.ours, len(BULK)) == BULK

    async with linked(role) as ends, trio.open_nursery() as nursery:
        for task in send_theirs, send_ours, receive_ours:
            nursery.start_soon(task, ends)
        assert await receive_theirs(ends, len(BULK)) == BULK


@pytest.mark.long
async def test_remote_that_never_reads_key_update_replies_is_disconnected(
    role: str,
) -> None:
    async with linked(role) as ends:
        assert not ends.ours.send_now(BULK), "the answers have to wait"
        count = 0
        await ends.theirs.send_all(b".")
        while await ends.ours.receive_some():
            request_key_update(ends.theirs._ssl_object, of_both=True)
            await ends.theirs.send_all(b".")
            count += 1
        assert 1_000 < count < 4_000


# ==================================================================== closing


async def test_close_notify_ends_stream_while_socket_stays_open(role: str) -> None:
    async with linked(role) as ends:
        await ends.theirs.send_all(b"the last")
        with trio.move_on_after(A_MOMENT_S):
            await ends.theirs.unwrap()
        assert await receive(ends.ours, 100) == b"the last"
        assert await ends.ours.receive_some() == b""


@pytest.mark.parametrize("half", [b"", b"\x17", b"\x17\x03\x03\x00\x40" + bytes(20)])
async def test_truncated_stream_ends_at_last_complete_record(role: str, half: bytes) -> None:
    async with linked(role) as ends:
        await ends.theirs.send_all(b"whole")
        if half:
            await ends.theirs.transport_stream.send_all(half)
        await ends.theirs.transport_stream.send_eof()
        assert await receive(ends.ours, 100) == b"whole"
        assert await ends.ours.receive_some() == b""


async def test_forged_record_ends_stream(role: str) -> None:
    async with linked(role) as ends:
        await ends.theirs.send_all(b"whole")
        await ends.theirs.transport_stream.send_all(b"\x17\x03\x03\x00\x40" + bytes(64))
        await ends.theirs.send_all(b"after it")
        await trio.sleep(A_MOMENT_S)
        assert await receive(ends.ours, 100) == b"whole"
        assert await ends.ours.receive_some() == b""


async def test_connection_reset_raises_in_sender(role: str) -> None:
    async with linked(role) as ends:
        ends.ours.send_now(BULK)
        await ends.theirs.transport_stream.aclose()  # with something unread
        with pytest.raises(OSError):
            while True:
                await ends.ours.flush()
                ends.ours.send_now(b"more")


async def test_hang_up_lets_remote_end_read_all_data(role: str) -> None:
    async def read_and_hang_up(ends: Ends) -> None:
        await trio.sleep(A_MOMENT_S)
        assert await receive_theirs(ends, 200_000) == bytes(200_000)
        await trio.aclose_forcefully(ends.theirs.transport_stream)

    async with linked(role) as ends, trio.open_nursery() as nursery:
        await ends.theirs.send_all(b"not read")
        nursery.start_soon(read_and_hang_up, ends)
        await send(ends.ours, bytes(200_000))
        await ends.ours.hang_up()
        ends.ours.close()


@pytest.mark.parametrize("tls_has_ended", [False, True])
async def test_hang_up_sends_eof_and_waits_for_remote_eof(role: str, tls_has_ended: bool) -> None:
    returned = trio.Event()

    async def hang_up(stream: TlsStream) -> None:
        await stream.hang_up()
        returned.set()

    async with linked(role) as ends, trio.open_nursery() as nursery:
        tcp = ends.theirs.transport_stream
        if tls_has_ended:
            await tcp.send_all(b"\x17\x03\x03\x00\x40" + bytes(64))  # a forged record
            assert await ends.ours.receive_some() == b""
        nursery.start_soon(hang_up, ends.ours)
        while await tcp.receive_some():  # an alert may precede the EOF
            pass
        await tcp.send_all(b"discarded")
        await trio.sleep(A_MOMENT_S)
        assert not returned.is_set(), "hang_up returned before the other end closed"
        await tcp.send_eof()
        await returned.wait()
