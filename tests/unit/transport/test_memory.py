"""The memory transport: the conformance suite, link faults, partitions and limits."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from itertools import pairwise

import pytest
import trio
from support.trio_peers import keypair
from support.virtual_time import virtual_time
from unit.transport.suite import (
    A_MOMENT_S,
    GENESIS,
    MakeTransport,
    Pair,
    TransportSuite,
    connect,
    numbered,
    read_to_the_end,
    receive_frames,
)

import gossipbook as gb
from gossipbook.errors import Unreachable
from gossipbook.transport.interface import Connection, Endpoint
from gossipbook.transport.memory import ACCEPT_LIMIT

pytestmark = virtual_time


class TestMemoryTransport(TransportSuite):
    """The conformance suite, on links without latency."""

    @pytest.fixture
    def make_transport(self) -> MakeTransport:
        return gb.MemoryNetwork().transport

    async def test_receive_returns_all_waiting_frames(self, pair: Pair) -> None:
        for frame in numbered(100):
            await pair.near.send([frame])
        await trio.sleep(A_MOMENT_S)
        assert list(await pair.far.receive()) == numbered(100)


class TestMemoryTransportOverSlowLinks(TransportSuite):
    """The conformance suite, on links that delay every frame and every close by 3 ms."""

    @pytest.fixture
    def make_transport(self) -> MakeTransport:
        return gb.MemoryNetwork(link=gb.Link(latency=(0.003, 0.003))).transport


# ------------------------------------------------------------------ link faults


@asynccontextmanager
async def two_on(network: gb.MemoryNetwork) -> AsyncIterator[tuple[Endpoint, Endpoint]]:
    """Open endpoints at the addresses "a" and "b"."""
    async with (
        network.transport("a").open(GENESIS, keypair(1)) as a,
        network.transport("b").open(GENESIS, keypair(2)) as b,
    ):
        yield a, b


Arrival = tuple[float, bytes]


async def arrivals_over(
    link: gb.Link, frames: list[bytes], *, seed: int = 0, gap_s: float = 0.0, within_s: float = 60
) -> tuple[list[Arrival], gb.MemoryNetwork]:
    """Send one frame every ``gap_s`` over the link. Return the arrivals, timed from the start, and
    the network.
    """
    network = gb.MemoryNetwork(seed=seed)
    arrived: list[Arrival] = []
    async with two_on(network) as (a, b):
        near, far = await connect(a, b)
        network.set_link(link)
        start_s = trio.current_time()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_note_arrivals, far, arrived, start_s)
            for frame in frames:
                await near.send([frame])
                await trio.sleep(gap_s)
            await trio.sleep(within_s)
            nursery.cancel_scope.cancel()
    return arrived, network


async def _note_arrivals(connection: Connection, arrived: list[Arrival], start_s: float) -> None:
    while True:
        frames = await connection.receive()
        arrived += [(round(trio.current_time() - start_s, 6), frame) for frame in frames]


async def test_frame_arrives_after_link_latency() -> None:
    arrived, _ = await arrivals_over(gb.Link(latency=(0.25, 0.25)), numbered(3), gap_s=1)
    assert arrived == [(at_s + 0.25, frame) for at_s, frame in enumerate(numbered(3))]


@pytest.mark.long
@pytest.mark.parametrize(
    ("link", "lost", "doubled", "overtaken"),
    [
        (gb.Link(latency=(0, 0), loss=0.3), range(1_000, 1_400), range(1), range(1)),
        (gb.Link(latency=(0, 0), duplication=0.2), range(1), range(650, 950), range(1)),
        (gb.Link(latency=(0.01, 0.02), reordering=0.1), range(1), range(1), range(200, 600)),
    ],
    ids=["lost", "doubled", "overtaken"],
)
async def test_fault_rates_match_link_probabilities(
    link: gb.Link, lost: range, doubled: range, overtaken: range
) -> None:
    arrived, network = await arrivals_over(link, numbered(4_000), gap_s=0.001)
    received = list(dict.fromkeys(frame for _, frame in arrived))
    assert 4_000 - len(received) in lost
    assert len(arrived) - len(received) in doubled
    assert sum(later < earlier for earlier, later in pairwise(received)) in overtaken
    counters = network.counters
    assert counters.messages_lost == 4_000 - len(received)
    assert (counters.connections, counters.messages_cut) == (1, 0)
    assert counters.messages == 4_000, "a message counts once, however often it arrives"
    assert counters.message_bytes == 4_000 * 8


async def test_bandwidth_spaces_frames_out() -> None:
    link = gb.Link(latency=(0, 0), bandwidth=10_000)
    arrived, _ = await arrivals_over(link, [bytes(1_000)] * 5)
    assert [at_s for at_s, _ in arrived] == pytest.approx([0.1, 0.2, 0.3, 0.4, 0.5])


HARSH = gb.Link(latency=(0.01, 0.2), loss=0.1, duplication=0.1, reordering=0.1, bandwidth=50_000)


async def test_same_seed_gives_same_arrivals() -> None:
    first, network = await arrivals_over(HARSH, numbered(300), seed=7, gap_s=0.003)
    again, network_again = await arrivals_over(HARSH, numbered(300), seed=7, gap_s=0.003)
    other, _ = await arrivals_over(HARSH, numbered(300), seed=8, gap_s=0.003)
    assert first == again
    assert network.counters == network_again.counters
    assert first != other


def with_latency(trip_s: float) -> gb.Link:
    return gb.Link(latency=(trip_s, trip_s))


async def test_links_can_differ_by_direction_and_be_replaced() -> None:
    network = gb.MemoryNetwork(link=lambda sender, _: with_latency(0.1 if sender == "a" else 0.4))

    async def trips_s(connection: tuple[Connection, Connection]) -> list[float]:
        trips_s = []
        for sender, receiver in (connection, connection[::-1]):
            sent_s = trio.current_time()
            await sender.send([b"?"])
            await receiver.receive()
            trips_s.append(trio.current_time() - sent_s)
        return trips_s

    async with two_on(network) as (a, b):
        existing = await connect(a, b)
        assert trio.current_time() == pytest.approx(0.3), "three trips: TCP, TLS and two hellos"
        assert await trips_s(existing) == pytest.approx([0.1, 0.4])
        network.set_link(lambda sender, _: with_latency(1 if sender == "a" else 2))
        assert await trips_s(existing) == pytest.approx([1, 2])
        assert await trips_s(await connect(a, b)) == pytest.approx([1, 2])


async def test_link_change_preserves_order_of_frames_in_flight() -> None:
    network = gb.MemoryNetwork(link=with_latency(1))
    async with two_on(network) as (a, b):
        near, far = await connect(a, b)
        await near.send([b"first"])
        network.set_link(with_latency(0))
        await near.send([b"second"])
        assert await receive_frames(far, 2) == [b"first", b"second"]


# ------------------------------------------------------------------ partitions


Triangle = tuple[gb.MemoryNetwork, dict[str, Connection]]
"""Connections from "a" to "b" and to "c". The key "a>b" names a's end of its connection to b."""


@pytest.fixture
async def triangle() -> AsyncIterator[Triangle]:
    network = gb.MemoryNetwork(link=with_latency(0.1))
    async with two_on(network) as (a, b), network.transport("c").open(GENESIS, keypair(3)) as c:
        ends = {}
        ends["a>b"], ends["b>a"] = await connect(a, b)
        ends["a>c"], ends["c>a"] = await connect(a, c)
        yield network, ends


@pytest.mark.parametrize(
    ("groups", "one_way", "delivered"),
    [
        ([["b"]], False, {"a>c", "c>a"}),
        ([["b"]], True, {"a>c", "c>a", "a>b"}),
        ([["a", "b"]], False, {"a>b", "b>a"}),
        ([["a", "b"], ["a", "c"]], False, {"a>b", "b>a", "a>c", "c>a"}),
    ],
    ids=["alone", "one way", "together", "a bridge"],
)
async def test_partition_delivers_only_between_peers_that_share_a_group(
    triangle: Triangle, groups: list[list[str]], one_way: bool, delivered: set[str]
) -> None:
    network, ends = triangle

    async def delivered_now() -> set[str]:
        arrived = set()
        for name, end in ends.items():
            await end.send([b"?"])
            with trio.move_on_after(5):
                assert await ends[name[::-1]].receive() == [b"?"]
                arrived.add(name)
        return arrived

    network.partition(["c"])  # replaced by the next call
    network.partition(
        *[[network.transport(name) for name in group] for group in groups], one_way=one_way
    )
    assert await delivered_now() == delivered
    assert network.counters.messages_cut == 4 - len(delivered)
    network.heal()
    assert await delivered_now() == set(ends)


async def test_partition_drops_frames_in_flight_and_new_frames(triangle: Triangle) -> None:
    network, ends = triangle
    await ends["a>b"].send([b"under way"])
    network.partition(["b"])
    await trio.sleep(1)
    with trio.move_on_after(1) as waiting:
        await ends["b>a"].receive()
    assert waiting.cancelled_caught
    await ends["a>b"].send([b"into it"])
    network.heal()
    await ends["a>b"].send([b"after it"])
    assert await receive_frames(ends["b>a"], 1) == [b"after it"]


@pytest.mark.parametrize("cause", ["partition", "loss"])
async def test_lost_close_goes_unnoticed_until_next_send(triangle: Triangle, cause: str) -> None:
    network, ends = triangle
    if cause == "partition":
        network.partition(["b"])
    else:
        network.set_link(gb.Link(latency=(0, 0), loss=1))
    await ends["a>b"].aclose()
    network.heal()
    network.set_link(with_latency(0.1))
    with trio.move_on_after(100) as waiting:
        await ends["b>a"].receive()
    assert waiting.cancelled_caught
    await ends["b>a"].send([b"are you there?"])
    assert await read_to_the_end(ends["b>a"]) == [], "the closed end answers with a reset"


@pytest.mark.parametrize("one_way", [False, True])
async def test_dial_across_partition_is_never_answered(one_way: bool) -> None:
    network = gb.MemoryNetwork()
    async with two_on(network) as (a, b):
        network.partition(["b"], one_way=one_way)
        with trio.move_on_after(1_000) as waiting:
            await a.dial(b"b", None)
        assert waiting.cancelled_caught
        network.heal()
        await connect(a, b)


# ------------------------------------------------------------------ addresses and limits


async def test_unnamed_transports_get_sequential_addresses() -> None:
    network = gb.MemoryNetwork()
    assert [network.transport().address for _ in range(3)] == ["peer-0", "peer-1", "peer-2"]


@pytest.mark.parametrize("address", ["", "x" * 129, "é" * 65, 7])
async def test_invalid_address_is_rejected(address: object) -> None:
    with pytest.raises(gb.UsageError, match="1 to 128 bytes"):
        gb.MemoryNetwork().transport(address)  # type: ignore[arg-type]


async def test_partition_rejects_string_in_place_of_group() -> None:
    """``partition("ab")`` would otherwise be read as the group of "a" and "b"."""
    with pytest.raises(gb.UsageError, match=r"\['ab'\]"):
        gb.MemoryNetwork().partition("ab")
    with pytest.raises(gb.UsageError, match=r"\['cd'\]"):
        gb.MemoryNetwork().partition(["ab"], "cd")


async def test_full_accept_queue_makes_endpoint_unreachable() -> None:
    network = gb.MemoryNetwork()
    async with two_on(network) as (a, b):
        nears = [await a.dial(b"b", None) for _ in range(ACCEPT_LIMIT)]
        for _ in range(2 * ACCEPT_LIMIT):
            with pytest.raises(Unreachable, match="too many"):
                await a.dial(b"b", None)
        assert network.counters.connections == len(b._connections) == ACCEPT_LIMIT
        await nears[0].send([b"queued"])
        assert await receive_frames(await b.accept(), 1) == [b"queued"]
        await a.dial(b"b", None)  # there is room again


async def test_close_is_delayed_like_a_frame() -> None:
    async with two_on(gb.MemoryNetwork(link=with_latency(2))) as (a, b):
        near, far = await connect(a, b)
        await near.send([b"last words"])
        await near.aclose()
        before_s = trio.current_time()
        assert await read_to_the_end(far) == [b"last words"]
        assert trio.current_time() - before_s == pytest.approx(2)
