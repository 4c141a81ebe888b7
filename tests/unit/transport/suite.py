"""The conformance suite for transports.

To test a transport, subclass ``TransportSuite`` and provide the fixture ``make_transport``: a
function that returns a transport at the given address, or at a new one by default. Its links must
be lossless. Mark the class ``virtual_time``, or ``real_time`` if it uses sockets; the suite then
takes a few seconds.

Address formats, limits and the delay before a close is noticed are up to the transport. Tests wait
up to ``TIMEOUT_S`` for what they expect.
"""

import contextlib
import itertools
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import NamedTuple

import pytest
import trio
from support.cancellation import cancelled_after
from support.trio_peers import keypair

import gossipbook as gb
from gossipbook.errors import ConnectionLost, RemoteError, Unreachable
from gossipbook.transport.interface import Connection, Endpoint, Transport

GENESIS = gb.Genesis("here", [gb.Market("ONE")])
ELSEWHERE = gb.Genesis("elsewhere", [gb.Market("ONE")])
MEMBERS = [keypair(1).peer_id, keypair(2).peer_id]
CLOSED = gb.Genesis("closed", [gb.Market("ONE")], members=MEMBERS, witnesses=MEMBERS)

TIMEOUT_S = 10
A_MOMENT_S = 0.05
LARGE_BYTES = 256 * 1024
MEDIUM_BYTES = 16 * 1024
"""A frame size small enough that any transport can buffer several such frames."""
MAX_IN_FLIGHT_BYTES = 64 * 1024 * 1024

MakeTransport = Callable[..., Transport]


class Pair(NamedTuple):
    """Two endpoints, and the two ends of the connection between them."""

    dialler: Endpoint
    listener: Endpoint
    near: Connection
    far: Connection


@asynccontextmanager
async def two_open(
    make_transport: MakeTransport, genesis: gb.Genesis = GENESIS, *numbers: int
) -> AsyncIterator[tuple[Endpoint, Endpoint]]:
    """Open two endpoints, by default with ``keypair(1)`` and ``keypair(2)``."""
    first, second = numbers or (1, 2)
    async with (
        make_transport().open(genesis, keypair(first)) as dialler,
        make_transport().open(genesis, keypair(second)) as listener,
    ):
        yield dialler, listener


@asynccontextmanager
async def pair_of(make_transport: MakeTransport) -> AsyncIterator[Pair]:
    """Open two endpoints, and connect the one of ``keypair(1)`` to that of ``keypair(2)``."""
    async with two_open(make_transport) as (dialler, listener):
        yield Pair(dialler, listener, *await connect(dialler, listener))


async def connect(dialler: Endpoint, listener: Endpoint) -> tuple[Connection, Connection]:
    """Dial the listener, and return both ends of the connection."""
    ends: dict[str, Connection] = {}

    async def accept() -> None:
        ends["far"] = await listener.accept()

    with trio.fail_after(TIMEOUT_S):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(accept)
            ends["near"] = await dialler.dial(address_of(listener), None)
    return ends["near"], ends["far"]


def address_of(endpoint: Endpoint) -> bytes:
    assert endpoint.address is not None, "these transports can be dialled"
    return endpoint.address


async def receive_frames(connection: Connection, count: int) -> list[bytes]:
    """Receive at least ``count`` frames."""
    frames: list[bytes] = []
    with trio.fail_after(TIMEOUT_S):
        while len(frames) < count:
            got = await connection.receive()
            assert got, "receive returns one frame at least"
            frames += got
    return frames


async def read_to_the_end(connection: Connection) -> list[bytes]:
    """Return all frames that arrive before the connection is lost."""
    frames: list[bytes] = []
    with trio.fail_after(TIMEOUT_S), pytest.raises(ConnectionLost):
        while True:
            frames += await connection.receive()
    return frames


async def expect_no_connection(endpoint: Endpoint) -> None:
    """Assert that the endpoint accepts no connection for a short while. One that is already closed
    is tolerated.
    """
    connection: Connection | None = None
    with trio.move_on_after(A_MOMENT_S):
        connection = await endpoint.accept()
    if connection is not None:
        assert await read_to_the_end(connection) == []


def numbered(count: int, size_bytes: int = 8) -> list[bytes]:
    return [number.to_bytes(size_bytes, "big") for number in range(count)]


class TransportSuite:
    """The tests that every transport must pass. Subclasses provide the transports."""

    @pytest.fixture
    def make_transport(self) -> MakeTransport:
        raise NotImplementedError("a fixture that makes transports")

    @pytest.fixture
    async def pair(self, make_transport: MakeTransport) -> AsyncIterator[Pair]:
        async with pair_of(make_transport) as pair:
            yield pair

    # ---------------------------------------------------------------- frames

    @pytest.mark.parametrize(
        "sent",
        [
            [bytes([size % 251]) * size for size in (1, 0, 2, 255, 256, 65_535, 65_536, 3)],
            [bytes(range(256)) * (LARGE_BYTES // 256), b"after it"],
            numbered(5_000, 3),
        ],
        ids=["of all sizes", "large", "many"],
    )
    async def test_frames_arrive_whole_and_in_order(self, pair: Pair, sent: list[bytes]) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(pair.near.send, sent)
            received = await receive_frames(pair.far, len(sent))
        assert received == sent

    async def test_both_directions_carry_frames_at_once(self, pair: Pair) -> None:
        """Each side sends more than can be buffered, so it must read while it sends."""
        there, back = numbered(40, LARGE_BYTES), numbered(41, LARGE_BYTES)
        received: dict[str, list[bytes]] = {}

        async def receive(name: str, connection: Connection, count: int) -> None:
            received[name] = await receive_frames(connection, count)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(pair.near.send, there)
            nursery.start_soon(pair.far.send, back)
            nursery.start_soon(receive, "far", pair.far, len(there))
            nursery.start_soon(receive, "near", pair.near, len(back))
        assert received == {"far": there, "near": back}

    async def test_receive_blocks_and_empty_send_delivers_nothing(self, pair: Pair) -> None:
        await pair.near.send([])
        assert pair.near.send_now([])
        with trio.move_on_after(A_MOMENT_S) as waiting:
            await pair.far.receive()
        assert waiting.cancelled_caught
        await pair.near.send([b"now"])
        assert await receive_frames(pair.far, 1) == [b"now"]

    async def test_slow_reader_applies_backpressure_without_loss(self, pair: Pair) -> None:
        count = MAX_IN_FLIGHT_BYTES // MEDIUM_BYTES
        sent = 0

        async def send_them() -> None:
            nonlocal sent
            for number in range(count):
                await pair.near.send([number.to_bytes(MEDIUM_BYTES, "big")])
                sent += 1

        with trio.fail_after(3 * TIMEOUT_S):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(send_them)
                seen = -1
                while seen < sent or sent == 0:
                    seen = sent
                    await trio.sleep(A_MOMENT_S)
                assert sent < count, "nobody reads, so the sender waits"
                received: list[bytes] = []
                while len(received) < count:
                    received += [frame[-8:] for frame in await pair.far.receive()]
        assert received == numbered(count)
        assert sent == count

    async def test_send_now_delivers_and_reports_full_buffer(self, pair: Pair) -> None:
        near, far = pair.near, pair.far
        sent = numbered(MAX_IN_FLIGHT_BYTES // MEDIUM_BYTES, MEDIUM_BYTES)
        count = 1
        while near.send_now([sent[count - 1]]):
            count += 1
        with trio.move_on_after(A_MOMENT_S) as waiting:
            await near.send([])
        assert waiting.cancelled_caught, "nobody reads"
        async with trio.open_nursery() as nursery:
            nursery.start_soon(near.send, [])
            assert await receive_frames(far, count) == sent[:count]
        assert near.send_now([b"room again"])
        assert await receive_frames(far, 1) == [b"room again"]

    # ---------------------------------------------------------------- cancelling

    async def test_cancelled_receive_loses_no_frame(self, pair: Pair) -> None:
        received: list[bytes] = []
        situations = set()

        async def receive() -> None:
            received.extend(await pair.far.receive())

        for step_count in range(30):
            await pair.near.send([step_count.to_bytes(8, "big")])
            attempt = await cancelled_after(step_count % 6, receive)
            if attempt.cancelled:
                situations.add(attempt.situation)
        await pair.near.send([b"the last"])
        with trio.fail_after(TIMEOUT_S):
            while received[-1:] != [b"the last"]:
                received += await pair.far.receive()
        assert received == [*numbered(30), b"the last"]
        assert situations, "some receive was cancelled"

    async def test_cancelled_send_delivers_prefix_of_whole_frames(self, pair: Pair) -> None:
        """The connection may be lost afterwards, but it delivers no partial frame."""
        sent = numbered(MAX_IN_FLIGHT_BYTES // MEDIUM_BYTES, MEDIUM_BYTES)
        received: list[bytes] = []

        async def receive() -> None:
            with contextlib.suppress(ConnectionLost):
                while True:
                    received.extend(await pair.far.receive())

        with trio.move_on_after(A_MOMENT_S) as sending:
            await pair.near.send(sent)
        assert sending.cancelled_caught, "nobody reads, so it waits"
        async with trio.open_nursery() as nursery:
            nursery.start_soon(receive)
            with trio.fail_after(TIMEOUT_S):
                while not received:
                    await trio.sleep(A_MOMENT_S)
            with contextlib.suppress(ConnectionLost):
                await pair.near.send([b"afterwards"])
            await pair.near.aclose()
        frames = received[:-1] if received[-1:] == [b"afterwards"] else received
        assert 0 < len(frames) < len(sent)
        assert frames == sent[: len(frames)]

    async def test_cancelled_dial_leaves_no_connection(self, make_transport: MakeTransport) -> None:
        async with two_open(make_transport) as (dialler, listener):
            cancelled = 0
            for step_count in itertools.count():
                attempt = await cancelled_after(
                    step_count, lambda: dialler.dial(address_of(listener), None)
                )
                if attempt.result is not None:
                    with trio.fail_after(TIMEOUT_S):
                        far = await listener.accept()
                    break
                assert attempt.cancelled, "a dial that is not cancelled gets through"
                cancelled += 1
                await expect_no_connection(listener)
            assert cancelled > 0
            await attempt.result.send([b"still good"])
            assert await receive_frames(far, 1) == [b"still good"]

    # ---------------------------------------------------------------- closing

    async def test_close_delivers_sent_frames_and_rejects_later_ones(self, pair: Pair) -> None:
        near, far = pair.near, pair.far
        other_near, other_far = await connect(pair.dialler, pair.listener)
        await near.send([b"one", b"two"])
        for _ in range(2):  # the second does nothing
            await near.aclose()
        assert not near.send_now([b"too late"])
        for frames in ([], [b"too late"]):
            with pytest.raises(ConnectionLost):
                await near.send(frames)
        assert await read_to_the_end(near) == []
        assert await read_to_the_end(far) == [b"one", b"two"]
        assert await read_to_the_end(far) == []
        for _ in range(2):
            await far.aclose()
        with pytest.raises(ConnectionLost):
            await far.send([b"too late"])
        await other_near.send([b"still here"])
        assert await receive_frames(other_far, 1) == [b"still here"]

    async def test_close_wakes_blocked_receive(self, pair: Pair) -> None:
        with trio.fail_after(TIMEOUT_S):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(read_to_the_end, pair.near)
                nursery.start_soon(read_to_the_end, pair.far)
                await trio.sleep(A_MOMENT_S)
                await pair.near.aclose()

    @pytest.mark.parametrize("end", ["near", "far"])
    async def test_blocked_send_ends_when_either_end_closes(self, pair: Pair, end: str) -> None:
        """The call may raise or drop its frames, but must not block forever."""

        async def send_much() -> None:
            with contextlib.suppress(ConnectionLost):
                for frame in numbered(MAX_IN_FLIGHT_BYTES // LARGE_BYTES, LARGE_BYTES):
                    await pair.near.send([frame])
            await read_to_the_end(pair.near)

        with trio.fail_after(TIMEOUT_S):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(send_much)
                await trio.sleep(A_MOMENT_S)
                await getattr(pair, end).aclose()

    async def test_closing_endpoint_closes_every_connection(
        self, make_transport: MakeTransport
    ) -> None:
        async with make_transport().open(GENESIS, keypair(1)) as stays:
            fars = []
            async with make_transport().open(GENESIS, keypair(2)) as leaves:
                fars += [(await connect(leaves, stays))[1] for _ in range(2)]
                fars.append((await connect(stays, leaves))[0])
            for far in fars:
                assert await read_to_the_end(far) == []

    # ---------------------------------------------------------------- authentication

    async def test_each_end_has_remote_id_and_address(self, pair: Pair) -> None:
        dialler, listener, near, far = pair
        assert (near.peer_id, near.address) == (keypair(2).peer_id, listener.address)
        assert (far.peer_id, far.address) == (keypair(1).peer_id, dialler.address)

    async def test_process_id_distinguishes_endpoints_with_same_key(
        self, make_transport: MakeTransport, pair: Pair
    ) -> None:
        again, _ = await connect(pair.dialler, pair.listener)
        async with make_transport().open(GENESIS, keypair(2)) as other:
            elsewhere, back = await connect(pair.dialler, other)
            processes = [getattr(end, "process", b"") for end in (pair.near, again, elsewhere)]
            assert processes[0] == processes[1] != processes[2] != b""
            assert getattr(back, "process", b"") == getattr(pair.far, "process", b"")

    async def test_dialling_own_address_yields_own_id(self, pair: Pair) -> None:
        near, far = await connect(pair.dialler, pair.dialler)
        assert near.peer_id == far.peer_id == keypair(1).peer_id

    @pytest.mark.parametrize("expected", [None, keypair(2).peer_id, keypair(3).peer_id])
    async def test_dial_reports_the_actual_peer_rather_than_the_expected_one(
        self, pair: Pair, expected: gb.PeerId | None
    ) -> None:
        with trio.fail_after(TIMEOUT_S):
            near = await pair.dialler.dial(address_of(pair.listener), expected)
        assert near.peer_id == keypair(2).peer_id

    async def test_wrong_network_error_spells_the_own_network(
        self, make_transport: MakeTransport
    ) -> None:
        async with (
            make_transport().open(GENESIS, keypair(1)) as dialler,
            make_transport().open(ELSEWHERE, keypair(2)) as listener,
        ):
            with trio.fail_after(TIMEOUT_S), pytest.raises(gb.WrongNetwork) as refusal:
                await dialler.dial(address_of(listener), None)
            assert f"{GENESIS.name!r} of ONE (tick 1, lot 1)" in str(refusal.value)
            await expect_no_connection(listener)

    async def test_closed_network_connects_only_members(
        self, make_transport: MakeTransport
    ) -> None:
        for numbers in ((1, 3), (3, 1)):
            async with two_open(make_transport, CLOSED, *numbers) as (dialler, listener):
                with trio.fail_after(TIMEOUT_S), pytest.raises(RemoteError):
                    await dialler.dial(address_of(listener), None)
                await expect_no_connection(listener)
        async with two_open(make_transport, CLOSED) as (dialler, listener):
            near, far = await connect(dialler, listener)
            await far.send([b"welcome"])
            assert await receive_frames(near, 1) == [b"welcome"]

    # ---------------------------------------------------------------- addresses

    async def test_parse_address_round_trips_and_rejects_invalid_input(
        self, make_transport: MakeTransport, pair: Pair
    ) -> None:
        transport, address = make_transport(), address_of(pair.listener)
        assert transport.parse_address(address.decode()) == address
        for text in ("", "x" * 129, None, address):
            with pytest.raises(gb.UsageError):
                transport.parse_address(text)  # type: ignore[arg-type]

    async def test_address_is_exclusive_while_open_and_reusable_after_close(
        self, make_transport: MakeTransport
    ) -> None:
        async with make_transport().open(GENESIS, keypair(1)) as dialler:
            async with make_transport().open(GENESIS, keypair(2)) as first:
                address = address_of(first)
                transport = make_transport(address.decode())
                with pytest.raises(gb.UsageError):
                    async with transport.open(GENESIS, keypair(3)):
                        pass
                near, _ = await connect(dialler, first)
                assert near.peer_id == keypair(2).peer_id, "the first one is still there"
            with trio.fail_after(TIMEOUT_S), pytest.raises(Unreachable):
                await dialler.dial(address, None)
            for number in (2, 3, 2):  # one transport serves several restarts
                async with transport.open(GENESIS, keypair(number)) as again:
                    assert address_of(again) == address
                    near, far = await connect(dialler, again)
                    assert near.peer_id == keypair(number).peer_id
                    await near.send([b"hello"])
                    assert await receive_frames(far, 1) == [b"hello"]
