"""The TLS stream against trio's own, which knows nothing of it, over a loopback socket.

The suite of all transports shows what it shares with them (``test_tls.py``)."""

from __future__ import annotations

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

PATIENCE_S = 10
A_MOMENT_S = 0.05
MUCH = bytes(range(251)) * 40_000
"""More than sockets hold: 10 MB."""


class Ends(NamedTuple):
    ours: TlsStream
    theirs: trio.SSLStream[trio.SocketStream]


@pytest.fixture(params=["dialling", "listening"])
def role(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@asynccontextmanager
async def linked(role: str) -> AsyncIterator[Ends]:
    """Both ends, with the handshake behind them; ours dials or listens."""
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
        with trio.fail_after(PATIENCE_S):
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
    """So many bytes, or what comes before the end."""
    received = b""
    while len(received) < size and (data := await stream.receive_some()):
        received += data
    return received


async def receive_theirs(ends: Ends, size: int) -> bytes:
    received = b""
    while len(received) < size:
        received += await ends.theirs.receive_some()
    return received


async def test_all_that_has_come_is_read_at_once(role: str) -> None:
    async with linked(role) as ends:
        for number in range(100):
            await ends.theirs.send_all(bytes([number]))
        await trio.sleep(A_MOMENT_S)
        assert await ends.ours.receive_some() == bytes(range(100))


async def test_a_cancelled_receive_loses_nothing(role: str) -> None:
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


def ask_for_new_keys(stream: ssl.SSLObject, *, of_both: bool) -> None:
    """Does the same as ``SSL_key_update``, which Python does not offer. The request leaves with the
    next bytes that are sent."""
    # Names its own functions, and those of the library that it is linked with.
    libssl = ctypes.CDLL(getattr(_ssl, "__file__", None))
    if sys.implementation.name != "cpython" or not hasattr(libssl, "SSL_key_update"):
        pytest.skip("no way to the functions of OpenSSL here")
    behind_head_and_socket = id(stream._sslobj) + object.__basicsize__ + 8  # type: ignore[attr-defined]
    handle = ctypes.c_void_p.from_address(behind_head_and_socket)
    assert libssl.SSL_key_update(handle, int(of_both)) == 1


@pytest.mark.parametrize("of_both", [False, True])
async def test_keys_may_change_at_any_time(role: str, of_both: bool) -> None:
    async with linked(role) as ends:
        for number in range(10):
            ask_for_new_keys(ends.theirs._ssl_object, of_both=of_both)
            await ends.theirs.send_all(bytes([number]))
            assert await ends.ours.receive_some() == bytes([number])
            assert ends.ours.send_now(bytes([number, number]))
            assert await receive_theirs(ends, 2) == bytes([number, number])


async def test_new_keys_while_much_is_under_way_both_ways(role: str) -> None:
    async def send_theirs(ends: Ends) -> None:
        for at in range(0, len(MUCH), 100_000):
            ask_for_new_keys(ends.theirs._ssl_object, of_both=True)
            await ends.theirs.send_all(MUCH[at : at + 100_000])

    async def send_ours(ends: Ends) -> None:
        for at in range(0, len(MUCH), 100_000):
            await send(ends.ours, MUCH[at : at + 100_000])

    async def receive_ours(ends: Ends) -> None:
        assert await receive(ends.ours, len(MUCH)) == MUCH

    async with linked(role) as ends, trio.open_nursery() as nursery:
        for task in send_theirs, send_ours, receive_ours:
            nursery.start_soon(task, ends)
        assert await receive_theirs(ends, len(MUCH)) == MUCH


@pytest.mark.long
async def test_an_end_that_asks_for_new_keys_for_ever_and_reads_nothing_is_cut_off(
    role: str,
) -> None:
    async with linked(role) as ends:
        assert not ends.ours.send_now(MUCH), "the answers have to wait"
        count = 0
        await ends.theirs.send_all(b".")
        while await ends.ours.receive_some():
            ask_for_new_keys(ends.theirs._ssl_object, of_both=True)
            await ends.theirs.send_all(b".")
            count += 1
        assert 1_000 < count < 4_000


# ==================================================================== endings


async def test_goodbye_in_tls_is_an_end_though_the_socket_stays_open(role: str) -> None:
    async with linked(role) as ends:
        await ends.theirs.send_all(b"the last")
        with trio.move_on_after(A_MOMENT_S):
            await ends.theirs.unwrap()
        assert await receive(ends.ours, 100) == b"the last"
        assert await ends.ours.receive_some() == b""


@pytest.mark.parametrize("half", [b"", b"\x17", b"\x17\x03\x03\x00\x40" + bytes(20)])
async def test_a_connection_that_is_cut_off_ends_with_the_last_whole_record(
    role: str, half: bytes
) -> None:
    async with linked(role) as ends:
        await ends.theirs.send_all(b"whole")
        if half:
            await ends.theirs.transport_stream.send_all(half)
        await ends.theirs.transport_stream.send_eof()
        assert await receive(ends.ours, 100) == b"whole"
        assert await ends.ours.receive_some() == b""


async def test_a_forged_record_ends_it_and_nothing_after_it_is_read(role: str) -> None:
    async with linked(role) as ends:
        await ends.theirs.send_all(b"whole")
        await ends.theirs.transport_stream.send_all(b"\x17\x03\x03\x00\x40" + bytes(64))
        await ends.theirs.send_all(b"after it")
        await trio.sleep(A_MOMENT_S)
        assert await receive(ends.ours, 100) == b"whole"
        assert await ends.ours.receive_some() == b""


async def test_a_reset_is_an_error_to_sender_and_reader(role: str) -> None:
    async with linked(role) as ends:
        ends.ours.send_now(MUCH)
        await ends.theirs.transport_stream.aclose()  # with something unread
        with pytest.raises(OSError):
            while True:
                await ends.ours.flush()
                ends.ours.send_now(b"more")


async def test_hanging_up_lets_the_other_end_read_all_first(role: str) -> None:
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
