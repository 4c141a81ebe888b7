"""The TLS transport over loopback: the conformance suite, and behaviour specific to sockets."""

import errno
import logging
import socket
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import suppress

import pytest
import trio
import trio.testing
from scenarios.hostile.attackers import (
    Target,
    authenticated_connection,
    hello_of,
    read_until_closed,
    serving,
    tls_connection,
)
from support.loopback import loopback_only
from support.trio_peers import keypair, until
from support.virtual_time import real_time
from unit.transport.suite import (
    CLOSED,
    GENESIS,
    TIMEOUT_S,
    MakeTransport,
    Pair,
    TransportSuite,
    address_of,
    connect,
    pair_of,
    read_to_the_end,
    receive_frames,
    two_open,
)

import gossipbook as gb
from gossipbook.errors import ConnectionLost, ProtocolViolation, RemoteError, Unreachable
from gossipbook.transport import tls
from gossipbook.transport.certificate import dialler_context
from gossipbook.transport.framing import framed
from gossipbook.transport.tls import MAX_FRAME_BYTES, TlsEndpoint, TlsTransport

pytestmark = real_time


def make(address: str | None = None) -> TlsTransport:
    return TlsTransport(address or "127.0.0.1:0")


class TestTlsTransport(TransportSuite):
    """The conformance suite, over loopback sockets."""

    @pytest.fixture
    def make_transport(self) -> MakeTransport:
        return make


@pytest.fixture
async def pair() -> AsyncIterator[Pair]:
    async with pair_of(make) as pair:
        yield pair


@pytest.fixture(autouse=True)
def confined_to_loopback() -> Iterator[None]:
    """Keep all sockets on loopback, although some tests ask for a wildcard address, a foreign
    address or a host name.
    """
    with loopback_only():
        yield


def target_of(endpoint: TlsEndpoint, number: int = 1) -> Target:
    return Target(address_of(endpoint).decode(), GENESIS, keypair(number))


# ==================================================================== addresses


@pytest.mark.parametrize(
    ("listen", "advertise", "message"),
    [
        ("nonsense", None, "HOST:PORT"),
        ("127.0.0.1:7000", "0.0.0.0:7000", "cannot be dialled"),
        ("127.0.0.1:7000", "example.org:0", "1 to 65535"),
        (None, "example.org:7000", "without listen="),
        (7000, None, "pass a string"),
    ],
)
async def test_invalid_listen_or_advertise_address_is_rejected(
    listen: str, advertise: str | None, message: str
) -> None:
    with pytest.raises(gb.UsageError, match=message):
        TlsTransport(listen, advertise=advertise)


async def test_repr_shows_listen_address() -> None:
    assert repr(TlsTransport("127.0.0.1:7000")) == "<TlsTransport 127.0.0.1:7000>"
    assert repr(TlsTransport()) == "<TlsTransport that only dials>"


async def test_dial_only_peer_connects_without_an_address() -> None:
    async with TlsTransport().open(GENESIS, keypair(1)) as dialler:
        assert dialler.address is None
        async with make().open(GENESIS, keypair(2)) as listener:
            near, far = await connect(dialler, listener)
            assert far.address is None
            await near.send([b"hello"])
            assert await receive_frames(far, 1) == [b"hello"]


async def test_remote_peer_receives_advertised_address() -> None:
    transport = TlsTransport("127.0.0.1:0", advertise="example.org:7000")
    async with transport.open(GENESIS, keypair(1)) as dialler:
        assert dialler.address == b"example.org:7000"
        async with make().open(GENESIS, keypair(2)) as listener:
            _, far = await connect(dialler, listener)
            assert far.address == b"example.org:7000"


async def test_wildcard_listener_is_dialled_at_its_observed_address() -> None:
    async with (
        TlsTransport("0.0.0.0:0").open(GENESIS, keypair(1)) as everywhere,
        make().open(GENESIS, keypair(2)) as listener,
    ):
        port = address_of(everywhere).rpartition(b":")[2]
        _, far = await connect(everywhere, listener)
        assert far.address == b"127.0.0.1:" + port
        near, _ = await connect(listener, everywhere)  # dialling a wildcard reaches localhost
        assert near.peer_id == keypair(1).peer_id


def has_ipv6() -> bool:
    try:
        with socket.socket(socket.AF_INET6) as probe:
            probe.bind(("::1", 0))
    except OSError:
        return False
    return True


needs_ipv6 = pytest.mark.skipif(not has_ipv6(), reason="no IPv6 here")


@pytest.mark.long
@needs_ipv6
@pytest.mark.parametrize("listen", ["[::]:0", ":0"])
async def test_wildcard_listener_accepts_ipv4_and_ipv6(listen: str) -> None:
    async with (
        TlsTransport(listen).open(GENESIS, keypair(1)) as everywhere,
        make().open(GENESIS, keypair(2)) as dialler,
    ):
        name, _, port = address_of(everywhere).rpartition(b":")
        assert name == b"[::]"
        for host in (b"127.0.0.1:", b"[::1]:"):
            connection = await dialler.dial(host + port, None)
            assert connection.peer_id == keypair(1).peer_id
            await connection.aclose()


@needs_ipv6
async def test_wildcard_listen_fails_if_port_is_taken_at_one_address() -> None:
    async with TlsTransport("127.0.0.1:0").open(GENESIS, keypair(1)) as first:
        port = address_of(first).decode().rpartition(":")[2]
        with pytest.raises(gb.UsageError, match="another program listens there"):
            async with TlsTransport(f"[::]:{port}").open(GENESIS, keypair(2)):
                pass


@needs_ipv6
async def test_peers_connect_over_ipv6() -> None:
    async with pair_of(lambda: make("[::1]:0")) as (dialler, listener, near, far):
        assert address_of(listener).startswith(b"[::1]:")
        assert (near.address, far.address) == (listener.address, dialler.address)


@pytest.mark.parametrize(
    ("listen", "message"),
    [
        ("203.0.113.5:7000", "at 203.0.113.5:7000: this machine does not have that address"),
        ("no.such.invalid:1", "cannot listen at no.such.invalid:1: .*; choose another address"),
    ],
)
async def test_unavailable_listen_address_error_gives_reason(listen: str, message: str) -> None:
    with pytest.raises(gb.UsageError, match=message):
        async with TlsTransport(listen).open(GENESIS, keypair(1)):
            pass


async def test_taken_port_error_gives_remedy() -> None:
    async with make().open(GENESIS, keypair(1)) as first:
        taken = TlsTransport(address_of(first).decode())
        with pytest.raises(gb.UsageError, match=r"another program listens there.*port 0"):
            async with taken.open(GENESIS, keypair(2)):
                pass


# ==================================================================== certificates


async def test_tls_sessions_are_never_resumed() -> None:
    """A resumed session has no certificate to which a proof could be bound."""
    context = dialler_context()
    async with make().open(GENESIS, keypair(2)) as listener:
        for _ in range(2):
            async with tls_connection(target_of(listener), context=context) as knock:
                await knock.prove()
                await listener.accept()
                assert not knock.stream.session_reused
                assert knock.stream.session is None or not knock.stream.session.has_ticket


# ==================================================================== misbehaving listeners


async def _dial(address: str, genesis: gb.Genesis = GENESIS) -> None:
    async with TlsTransport().open(genesis, keypair(1)) as endpoint:
        with trio.fail_after(TIMEOUT_S):
            await endpoint.dial(address.encode(), None)


@pytest.mark.parametrize("answer", [b"", b"HTTP/1.1 400 Bad Request\r\n\r\n", bytes(2_000)])
async def test_non_tls_listener_is_unreachable(answer: bytes) -> None:
    async def serve(stream: trio.abc.Stream) -> None:
        await stream.send_all(answer)
        await stream.receive_some()
        await stream.aclose()

    async with serving(serve, tls=False) as address:
        with pytest.raises(Unreachable, match="closed the connection during the handshake"):
            await _dial(address)


@pytest.mark.parametrize("speaks_tls", [False, True])
async def test_silent_listener_times_out_as_unreachable(
    speaks_tls: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tls, "HANDSHAKE_S", 0.2)
    async with serving(read_until_closed, tls=speaks_tls) as address:
        with pytest.raises(Unreachable, match="did not complete the handshake within"):
            await _dial(address)


OUTSIDER = Target("", CLOSED, keypair(3))
HELLO = hello_of(Target("", GENESIS, keypair(2)))


@pytest.mark.parametrize(
    ("genesis", "frames", "match"),
    [
        (GENESIS, [b"\xff"], "head 0xff"),
        (GENESIS, [b""], "inside an item"),
        (GENESIS, [bytes(1_025)], "1,025 bytes where 1,024"),
        (GENESIS, [tls.encode_proof(bytes(64))], "not a hello"),
        (GENESIS, [HELLO, b"\x00"], "frame must be an array"),
        (GENESIS, [HELLO, HELLO], "not a proof"),
        (GENESIS, [HELLO, tls.encode_proof(bytes(64))], "invalid handshake signature"),
        (CLOSED, [hello_of(OUTSIDER)], "is not a member"),
    ],
)
async def test_invalid_handshake_raises_remote_error_before_dialler_signs(
    genesis: gb.Genesis, frames: list[bytes], match: str
) -> None:
    received = []

    async def serve(stream: trio.abc.Stream) -> None:
        received.append(await stream.receive_some())
        await stream.send_all(framed(frames))
        received.append(await read_until_closed(stream))

    async with serving(serve) as address:
        with pytest.raises(RemoteError, match=match):
            await _dial(address, genesis)
        await until(lambda: len(received) == 2, "the dialler hung up")
    assert received[1] == b"", "the dialler sent nothing after its hello"


@pytest.mark.parametrize("address", ["nonsense", "host:0", "no.such.invalid:1"])
async def test_invalid_or_unresolvable_address_is_unreachable(address: str) -> None:
    with pytest.raises(Unreachable):
        await _dial(address)


# ==================================================================== frames


async def test_maximum_frame_arrives_and_oversized_frame_is_a_violation(
    pair: Pair,
) -> None:
    async with trio.open_nursery() as nursery:
        nursery.start_soon(pair.near.send, [bytes(MAX_FRAME_BYTES)])
        (frame,) = await receive_frames(pair.far, 1)
    assert len(frame) == MAX_FRAME_BYTES
    async with authenticated_connection(target_of(pair.listener)) as intruder:
        far = await pair.listener.accept()
        await intruder.stream.send_all((MAX_FRAME_BYTES + 1).to_bytes(4, "big"))
        with (
            trio.fail_after(TIMEOUT_S),
            pytest.raises(ProtocolViolation, match=f"of {MAX_FRAME_BYTES + 1:,} bytes"),
        ):
            await far.receive()


async def test_first_frames_may_arrive_together_with_the_last_handshake_frame() -> None:
    async with (
        make().open(GENESIS, keypair(2)) as listener,
        tls_connection(target_of(listener)) as knock,
    ):
        await knock.exchange_hellos()
        long = bytes(50_000)  # longer than any frame of a handshake
        await knock.send(knock.proof(), b"first", long)
        with trio.fail_after(TIMEOUT_S):
            far = await listener.accept()
        assert await receive_frames(far, 2) == [b"first", long]


async def test_slow_frame_does_not_time_out_above_the_minimum_byte_rate(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(tls, "FRAME_TIMEOUT_S", 0.2)
    monkeypatch.setattr(tls, "MIN_BYTES_PER_S", 1_000)
    async with (
        make().open(GENESIS, keypair(2)) as listener,
        authenticated_connection(target_of(listener)) as slow,
        trio.open_nursery() as nursery,
    ):
        far = await listener.accept()

        async def send() -> None:
            await slow.stream.send_all((1_000).to_bytes(4, "big"))
            for _ in range(10):
                await slow.stream.send_all(bytes(100))
                await trio.sleep(0.05)

        nursery.start_soon(send)
        assert await receive_frames(far, 1) == [bytes(1_000)]


async def test_frame_deadline_is_enforced_even_if_a_late_byte_is_waiting(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The event loop was busy, so it sees the byte and the expired deadline together."""
    monkeypatch.setattr(tls, "FRAME_TIMEOUT_S", 0.1)
    async with (
        make().open(GENESIS, keypair(2)) as listener,
        authenticated_connection(target_of(listener)) as slow,
        trio.open_nursery() as nursery,
    ):
        far = await listener.accept()

        async def receive() -> None:
            with trio.fail_after(TIMEOUT_S), pytest.raises(ProtocolViolation, match="slowly"):
                await far.receive()

        await slow.stream.send_all((1_000).to_bytes(4, "big"))
        nursery.start_soon(receive)
        await trio.sleep(0.05)
        await slow.stream.send_all(b"x")
        time.sleep(0.2)


async def test_idle_time_between_frames_does_not_time_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tls, "FRAME_TIMEOUT_S", 0.05)
    async with pair_of(make) as pair:
        for frame in (b"one", b"two"):
            with trio.move_on_after(0.15) as waiting:
                await pair.far.receive()
            assert waiting.cancelled_caught
            await pair.near.send([frame])
            assert await receive_frames(pair.far, 1) == [frame]


async def test_aclose_with_unread_input_still_delivers_sent_frames(
    pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Closing the socket at once would reset the connection and discard its send buffer."""
    monkeypatch.setattr(tls, "LINGER_S", TIMEOUT_S)
    await pair.far.send([b"never read"])
    frame, sent_count = bytes(16_384), 0
    while pair.near.send_now([frame]):
        sent_count += 1
    async with trio.open_nursery() as nursery:
        nursery.start_soon(pair.near.aclose)
        await trio.sleep(0.05)
        received = await read_to_the_end(pair.far)
        await pair.far.aclose()
    assert len(received) == sent_count


# ==================================================================== admission


async def test_connections_beyond_accept_limit_are_closed(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(tls, "ACCEPT_LIMIT", 2)
    caplog.set_level(logging.INFO, "gossipbook.transport")
    async with two_open(make) as (dialler, listener):
        near = []
        for _ in range(3):
            near.append(await dialler.dial(address_of(listener), None))
            await until(lambda: len(listener.admission) == 0, "the listener has its proof")
        assert await read_to_the_end(near[2]) == []
        await until(lambda: bool(caplog.records), "a line in the log")
        assert [record.reason for record in caplog.records] == [  # type: ignore[attr-defined]
            "too many connections wait to be accepted"
        ]
        for end in near[:2]:
            far = await listener.accept()
            await end.send([b"still here"])
            assert await receive_frames(far, 1) == [b"still here"]


async def test_failed_accept_is_retried(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """Errors such as running out of file descriptors are transient."""
    caplog.set_level(logging.INFO, "gossipbook.transport")
    accept = trio.SocketListener.accept
    failures = 0

    async def failing(listener: trio.SocketListener) -> trio.SocketStream:
        nonlocal failures
        if failures < 2:
            failures += 1
            raise OSError(errno.EMFILE, "Too many open files")
        return await accept(listener)

    monkeypatch.setattr(trio.SocketListener, "accept", failing)
    async with pair_of(make):
        pass
    assert failures == 2
    assert all("Too many open files" in record.message for record in caplog.records)


async def test_connection_that_arrives_while_the_endpoint_closes_raises_nothing() -> None:
    genesis = gb.Genesis("closing", [gb.Market("TEA")])
    for _ in range(20):  # trio runs the two tasks in either order
        with socket.socket() as client:
            async with gb.TlsTransport("127.0.0.1:0").open(genesis, keypair(1)) as endpoint:
                await trio.testing.wait_all_tasks_blocked()
                client.connect(("127.0.0.1", int(address_of(endpoint).split(b":")[-1])))
                await trio.lowlevel.checkpoint()
            with suppress(ConnectionResetError):
                client.settimeout(5)
                assert client.recv(1) == b""


async def test_penalized_source_is_rate_limited(pair: Pair) -> None:
    pair.near.penalize()  # dialled by us: no source is penalized
    for _ in range(100):
        pair.far.penalize()
    with pytest.raises(Unreachable, match="closed the connection"):
        await pair.dialler.dial(address_of(pair.listener), None)
    back, _ = await connect(pair.listener, pair.dialler)
    assert back.peer_id == keypair(1).peer_id


async def test_closing_endpoint_drops_unauthenticated_connections() -> None:
    async with trio.open_nursery() as nursery:
        targets: list[Target] = []

        async def listen(task_status: trio.TaskStatus[trio.CancelScope]) -> None:
            with trio.CancelScope() as scope:
                async with make().open(GENESIS, keypair(2)) as listener:
                    targets.append(target_of(listener))
                    task_status.started(scope)
                    await trio.sleep_forever()

        scope = await nursery.start(listen)
        async with tls_connection(targets[0]) as knock:
            await knock.exchange_hellos()
            scope.cancel()
            with trio.fail_after(TIMEOUT_S), pytest.raises(ConnectionLost):
                await knock.receive()
