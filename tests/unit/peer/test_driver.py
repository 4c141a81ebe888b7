"""The trio driver: links, send queues, verification threads, writes and shutdown.

Protocol rules are tested elsewhere. Here, real peers face remote peers that send garbage, never
read or never answer, and stores that fail during a write.
"""

import threading
import time
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import asynccontextmanager, suppress
from math import inf
from typing import Any

import pytest
import trio
from reference.authors import TestAuthor, fresh
from support.protocol_driver import ping
from support.scenario import GENESIS, limit
from support.trio_peers import (
    RawConnection,
    all_linked,
    at_address,
    drain_events,
    keypair,
    linked_peers,
    raw_connection,
    until,
)
from support.virtual_time import real_time, virtual_time

import gossipbook as gb
from gossipbook.errors import ConnectionLost, WriteUndecided
from gossipbook.finality.messages import encode_message
from gossipbook.gossip.anti_entropy import AllHeads
from gossipbook.gossip.fetching import GetEntries, News
from gossipbook.gossip.overlay.peering import Goodbye
from gossipbook.gossip.overlay.pings import Pong
from gossipbook.gossip.signing.your_head import YourHead
from gossipbook.log.entry import NO_ENTRY, Entry, EntryId, encode_run
from gossipbook.log.frontier import Head
from gossipbook.peer.connections import DROP_PUSHES_ABOVE_BYTES, FAREWELL_S, GIVE_UP_ABOVE_BYTES
from gossipbook.peer.driver import BULK_SIGNATURES
from gossipbook.peer.writer import RETRY_S
from gossipbook.transport.memory import UNREAD_LIMIT_BYTES

pytestmark = virtual_time

NOW_HLC = 1_767_225_600_000 << 16
"""The HLC timestamp at which simulated time starts, so entries with it are never future-dated."""


def author(number: int, entries: int) -> TestAuthor:
    """Return an author whose log has this many entries, without running a peer."""
    writer = TestAuthor(number, GENESIS)
    for step in range(entries):
        writer.write(hlc=NOW_HLC + step)
    return writer


def forged(entry: Entry) -> Entry:
    """Return a copy of the entry with an invalid signature."""
    copy = fresh(entry)
    copy.signature = bytes(64)
    return copy


def news_of(entries: Sequence[Entry]) -> News:
    return News((encode_run(entries),))


# ------------------------------------------------------------------ protocol violations

GARBAGE: dict[str, Any] = {
    "random bytes": bytes.fromhex("f3a1c09dd2e44b1b"),
    "half a message": encode_message(AllHeads(()))[:-1],
    "a forged signature": news_of([forged(author(9, 1).entries[0])]),
    "YourHead about another author": YourHead(Head(keypair(9).peer_id, 0, NO_ENTRY, None)),
}


@pytest.mark.parametrize("offence", GARBAGE)
async def test_protocol_violation_closes_only_the_offending_link(offence: str) -> None:
    network = gb.MemoryNetwork()
    async with linked_peers(2, network=network) as (alice, bob), alice.events() as events:
        async with (
            raw_connection(network, 7, dial="0") as byzantine,
            raw_connection(network, 8, dial="0") as good,
        ):
            await until(lambda: len(alice.peers()) == 3, "both are linked")
            await byzantine.send(GARBAGE[offence])
            await until(lambda: byzantine.hung_up, "the Byzantine peer is disconnected", within_s=1)
            await trio.sleep(1)
            assert alice.peers() == sorted([bob.peer_id, keypair(8).peer_id])
            assert not good.hung_up
            assert alice.statistics().gossip.refused_messages == 1
        await alice.submit(limit())
        with trio.fail_after(5):
            await gb.wait_until_equal([alice, bob])
        assert bob.entry_count == 1
        downs = await drain_events(events, gb.PeerDown)
        (event,) = [down for down in downs if down.peer_id == keypair(7).peer_id]
        assert "broke a rule" in event.reason


# ------------------------------------------------------------------ signatures


class WatchedVerifier(gb.Verifier):
    """A verifier that records the thread of each batch, and can be slowed down."""

    __slots__ = ("batches", "slowness_s")

    def __init__(self) -> None:
        super().__init__()
        self.batches: list[tuple[int, bool]] = []  # (entries, in trio's own thread)
        self.slowness_s = 0.0

    def check(self, entries: Iterable[Entry]) -> list[Entry | None]:
        batch = list(entries)
        main = threading.current_thread() is threading.main_thread()
        self.batches.append((len(batch), main))
        if not main:
            time.sleep(self.slowness_s)
        return super().check(batch)


async def send_log(remote: RawConnection, log: TestAuthor, *sizes: int) -> None:
    """Send an author's log to the peer under test, in batches of the given sizes."""
    start = 0
    for size in sizes:
        await remote.send(news_of([fresh(entry) for entry in log.entries[start : start + size]]))
        start += size


@real_time
async def test_large_batches_are_verified_in_a_thread_and_small_ones_inline() -> None:
    network, verifier = gb.MemoryNetwork(), WatchedVerifier()
    few = BULK_SIGNATURES - 1
    async with (
        linked_peers(1, network=network, verifier=verifier) as (alice,),
        raw_connection(network, 7, dial="0") as sender,
    ):
        await send_log(sender, author(9, few + BULK_SIGNATURES + 40), few, BULK_SIGNATURES, 40)
        await until(lambda: alice.entry_count == few + BULK_SIGNATURES + 40, "all are admitted")
        in_order = sorted(verifier.batches)  # two threads may check at once
        assert in_order == [(few, True), (BULK_SIGNATURES, False), (40, False)]
        assert len(alice.commands("ONE")) == alice.entry_count


@pytest.mark.long
@real_time
async def test_signature_verification_blocks_neither_submitting_nor_closing() -> None:
    network, verifier = gb.MemoryNetwork(), WatchedVerifier()
    verifier.slowness_s = 0.8
    async with (
        linked_peers(1, network=network, verifier=verifier) as (alice,),
        raw_connection(network, 7, dial="0") as sender,
    ):
        await send_log(sender, author(9, 50), 50)
        await until(lambda: verifier.batches != [], "the check has begun")
        before_s = trio.current_time()
        await alice.submit(limit())
        assert alice.entry_count == 1, "the check is not done yet"
    assert trio.current_time() - before_s < 0.7
    await trio.sleep(0.8)
    assert alice.entry_count == 1, "the late result is discarded"


@pytest.mark.long
@real_time
async def test_forged_entry_in_a_batch_disconnects_only_its_sender() -> None:
    """The forged log arrives first. An honest peer sends the real log later."""
    network = gb.MemoryNetwork()
    honest = author(9, 60)
    mixed = [forged(entry) if entry.seq == 30 else fresh(entry) for entry in honest.entries]
    async with linked_peers(3, network=network) as peers:
        alice, _, carol = peers
        async with raw_connection(network, 7, dial="0") as byzantine:
            await byzantine.send(news_of(mixed))
            await until(lambda: byzantine.hung_up, "the Byzantine peer is disconnected")
            assert alice.entry_count == 30, "entries before the forged one are accepted"
            async with raw_connection(network, 8, dial="2") as sender:
                await send_log(sender, honest, 60)
                await until(lambda: carol.entry_count == 60, "carol has it all")
                assert not sender.hung_up
        with trio.fail_after(20):
            await gb.wait_until_equal(peers)
        assert {peer.entry_count for peer in peers} == {60}
        assert all_linked(peers)
        refused = [peer.statistics().gossip.refused_messages for peer in peers]
        assert refused == [1, 0, 0], "one link at most"


# ------------------------------------------------------------------ slow readers


@asynccontextmanager
async def stuck_reader(network: gb.MemoryNetwork, *, dial: str) -> AsyncIterator[RawConnection]:
    """Yield a remote peer that never reads, but sends a ping every second."""
    async with (
        raw_connection(network, 7, dial=dial, listens=False) as stuck,
        trio.open_nursery() as nursery,
    ):
        await send_large_entries(stuck)
        nursery.start_soon(send_pings, stuck)
        yield stuck
        nursery.cancel_scope.cancel()


async def send_large_entries(remote: RawConnection) -> None:
    """Send two entries of 60 kB, which the remote peer can then request repeatedly."""
    log = TestAuthor(7, GENESIS)
    for step in range(2):
        log.write(hlc=NOW_HLC + step, payload=bytes(60_000))
    await send_log(remote, log, 2)


async def send_pings(remote: RawConnection) -> None:
    for token in range(1, 10_000):
        await remote.send(ping(token))
        await trio.sleep(1)


async def ask_for_bytes(remote: RawConnection, size_bytes: int) -> None:
    """Request entries until the peer has about this many bytes to send to ``remote``."""
    for _ in range(-(-size_bytes // 120_000)):
        await remote.send(GetEntries(((keypair(7).peer_id, 0, 2),)))
        await trio.sleep(0.02)


async def test_stalled_reader_is_dropped_early_if_all_queues_exceed_their_limit(
    monkeypatch,
) -> None:
    monkeypatch.setattr("gossipbook.peer.connections.ALL_QUEUES_BYTES", 2 * DROP_PUSHES_ABOVE_BYTES)
    network = gb.MemoryNetwork()
    async with (
        linked_peers(1, network=network) as (alice,),
        stuck_reader(network, dial="0") as stuck,
    ):
        await until(lambda: alice.entry_count == 2, "the large entries are here")
        await ask_for_bytes(stuck, UNREAD_LIMIT_BYTES + DROP_PUSHES_ABOVE_BYTES + 200_000)
        assert alice.statistics().gossip.links_lost == 0
        with suppress(ConnectionLost):
            await ask_for_bytes(stuck, 2 * DROP_PUSHES_ABOVE_BYTES)
        assert alice.statistics().gossip.links_lost == 1


@pytest.mark.long
async def test_stalled_reader_blocks_nobody_and_is_eventually_disconnected() -> None:
    network = gb.MemoryNetwork()
    async with (
        linked_peers(2, network=network) as (alice, bob),
        stuck_reader(network, dial="0") as stuck,
        alice.events() as events,
    ):
        await until(lambda: alice.entry_count == bob.entry_count == 2, "the large entries are here")
        await ask_for_bytes(stuck, UNREAD_LIMIT_BYTES)
        await alice.submit(limit())
        await trio.sleep(0.1)
        assert alice.statistics().queue_drops == 0, "the queue is below the drop limit"
        assert 0 < max(link.queued_bytes for link in alice.links()) < DROP_PUSHES_ABOVE_BYTES
        await ask_for_bytes(stuck, DROP_PUSHES_ABOVE_BYTES + 200_000)
        before_s = trio.current_time()
        for _ in range(5):
            await alice.submit(limit())
            await trio.sleep(0.1)
        assert trio.current_time() - before_s == pytest.approx(0.5), "submits are not delayed"
        assert (alice.statistics().queue_drops, bob.statistics().queue_drops) == (5, 0)
        assert bob.entry_count == 8
        await trio.sleep(30)
        assert keypair(7).peer_id in alice.peers(), "a slow reader stays linked"
        async with trio.open_nursery() as nursery:
            nursery.start_soon(ask_for_bytes, stuck, 10 * GIVE_UP_ABOVE_BYTES)
            await until(lambda: alice.peers() == [bob.peer_id], "the link is closed")
            nursery.cancel_scope.cancel()
        assert network.counters.message_bytes < UNREAD_LIMIT_BYTES + 2 * GIVE_UP_ABOVE_BYTES
        down, *_ = await drain_events(events, gb.PeerDown)
        assert down.peer_id == keypair(7).peer_id and "it has not read the last" in down.reason
        assert alice.statistics().gossip.refused_messages == 0


async def test_reader_that_resumes_receives_the_queued_frames() -> None:
    network = gb.MemoryNetwork()
    async with (
        linked_peers(1, network=network) as (alice,),
        stuck_reader(network, dial="0") as reader,
    ):
        await until(lambda: alice.entry_count == 2, "the large entries are here")
        await ask_for_bytes(reader, UNREAD_LIMIT_BYTES + 600_000)
        receipt = await alice.submit(limit())
        async with trio.open_nursery() as nursery:
            nursery.start_soon(reader._listen)
            await until(lambda: len(reader.received_of(Pong)) > 0, "all of it has come")
            await reader.send(AllHeads((Head(alice.peer_id, 1, EntryId(receipt.entry_id), None),)))
            await until(lambda: receipt.seen_by() == 1, "its acknowledgement arrives")
            nursery.cancel_scope.cancel()
        answers = [news for news in reader.received_of(News) if news.reply]
        assert sum(len(run) for news in answers for run in news.runs) > UNREAD_LIMIT_BYTES
        pushed = [news for news in reader.received_of(News) if not news.reply and news.runs]
        assert len(pushed) == 1, "the queued push of alice's entry"


# ------------------------------------------------------------------ dialling and leaving


@pytest.mark.parametrize("reads_after_s", [FAREWELL_S / 2, inf])
async def test_closing_waits_a_bounded_time_to_send_goodbye_to_a_slow_reader(
    reads_after_s: float,
) -> None:
    network = gb.MemoryNetwork()

    async def read_later() -> None:
        await trio.sleep(reads_after_s)
        await slow._listen()

    async with (
        network.transport("x").open(GENESIS, keypair(7)) as endpoint,
        trio.open_nursery() as nursery,
    ):
        async with linked_peers(1, network=network) as (alice,):
            slow = RawConnection(await endpoint.dial(b"0", None))
            await send_large_entries(slow)
            await until(lambda: alice.entry_count == 2, "the large entries are here")
            await ask_for_bytes(slow, UNREAD_LIMIT_BYTES + 200_000)
            nursery.start_soon(read_later)
            left_s = trio.current_time()
        assert trio.current_time() - left_s == pytest.approx(
            min(reads_after_s, FAREWELL_S), abs=0.02
        )
        nursery.cancel_scope.deadline = trio.current_time() + 1
    assert reads_after_s == inf or isinstance(slow.received[-1], Goodbye)


@pytest.mark.long
async def test_unanswered_dial_is_retried_without_leaking_tasks() -> None:
    network = gb.MemoryNetwork()
    async with linked_peers(2, network=network) as (alice, bob):
        network.partition(["silent"])
        async with (
            network.transport("silent").open(GENESIS, keypair(7)) as silent,
            at_address(network, 3, "carol", "silent", "0", alone=True) as carol,
        ):
            await until(lambda: len(carol.peers()) == 2, "alice and bob are not kept waiting")
            await trio.sleep(60)
            tasks = trio.lowlevel.current_statistics().tasks_living
            await trio.sleep(60)
            assert abs(trio.lowlevel.current_statistics().tasks_living - tasks) <= 1
            network.heal()
            with trio.fail_after(60):
                connection = await silent.accept()
            assert connection.peer_id == carol.peer_id
        assert all_linked([alice, bob])


# ------------------------------------------------------------------ writing


class Undecided(gb.MemoryStore):
    """A store that cannot report the outcome of a write while ``broken`` is set."""

    def __init__(self, *, is_persisted: bool) -> None:
        super().__init__()
        self.is_persisted = is_persisted
        """Whether the write whose outcome is unknown actually reaches the disk."""
        self.broken = False

    @asynccontextmanager
    async def open(self, genesis: gb.Genesis, peer_id: gb.PeerId) -> AsyncIterator[Any]:
        async with super().open(genesis, peer_id) as opened:
            real_write, real_was_written = opened.write, opened.was_written

            async def write(*what: Any) -> None:
                if not self.broken:
                    return await real_write(*what)
                if self.is_persisted:
                    await real_write(*what)
                raise WriteUndecided("the disk does not answer")

            async def was_written(entries: Sequence[Entry]) -> bool:
                if self.broken:
                    raise WriteUndecided("the disk still does not answer")
                return await real_was_written(entries)

            opened.write, opened.was_written = write, was_written  # type: ignore[method-assign]
            yield opened


@pytest.mark.parametrize("is_persisted", [True, False])
async def test_peer_signs_nothing_while_the_outcome_of_a_write_is_unknown(
    is_persisted: bool,
) -> None:
    store = Undecided(is_persisted=is_persisted)
    async with linked_peers(2, stores=[store]) as (alice, bob):
        await alice.submit(limit(price=50))
        store.broken = True
        for _ in range(3):
            with pytest.raises(WriteUndecided, match="the disk"):
                await alice.submit(limit(price=60))
            await trio.sleep(1)
        assert alice.entry_count == bob.entry_count == 1, "the entry is not sent yet"
        assert len(store) == 1 + is_persisted
        store.broken = False
        await trio.sleep(2 * RETRY_S)
        assert alice.entry_count == 1 + is_persisted, "the entry counts only if it was persisted"
        receipt = await alice.submit(limit(price=70))
        assert receipt.command_id.seq == 1 + is_persisted
        with trio.fail_after(10):
            await gb.wait_until_equal([alice, bob])
        prices = [int(record.command.price) for record in bob.commands("ONE")]  # type: ignore[union-attr]
        assert prices == ([50, 60, 70] if is_persisted else [50, 70])
        assert alice.proofs() == bob.proofs() == []


async def test_peer_can_close_while_the_outcome_of_a_write_is_unknown() -> None:
    store = Undecided(is_persisted=True)
    async with gb.open_peer(GENESIS, keypair(1), store=store) as alice:
        store.broken = True
        with pytest.raises(WriteUndecided):
            await alice.submit(limit())
        before_s = trio.current_time()
    assert trio.current_time() - before_s <= RETRY_S + 0.1
    store.broken = False
    async with gb.open_peer(GENESIS, keypair(1), store=store) as alice:
        assert alice.entry_count == 1, "the restart finds the entry"
        assert "/2 stored" in str(await alice.submit(limit())), "in a new log, for lack of a pen"


class Broken(gb.MemoryStore):
    """A buggy store whose writes raise an unexpected exception."""

    @asynccontextmanager
    async def open(self, genesis: gb.Genesis, peer_id: gb.PeerId) -> AsyncIterator[Any]:
        async with super().open(genesis, peer_id) as opened:

            async def write(*_: Any) -> None:
                await trio.sleep(0.01)
                raise ZeroDivisionError

            opened.write = write  # type: ignore[method-assign]
            yield opened


async def test_unexpected_store_error_closes_the_peer_and_fails_submissions() -> None:
    errors: list[BaseException] = []
    with pytest.raises(BaseExceptionGroup) as raised:
        async with gb.open_peer(GENESIS, keypair(1), store=Broken()) as peer:
            with trio.CancelScope(shield=True):
                try:
                    await peer.submit(limit())
                except gb.WriteUndecided as error:  # the outcome of the write is unknown
                    errors.append(error)
            with pytest.raises(gb.PeerClosed):
                await peer.submit(limit())
            async with trio.open_nursery() as nursery:
                nursery.start_soon(trio.sleep_forever)
    assert raised.value.split(ZeroDivisionError)[1] is None, "nothing else went wrong"
    assert len(errors) == 1


async def test_entry_queued_behind_a_failed_write_is_persisted_once() -> None:
    """Bob's entry is queued behind Alice's, whose write fails. The protocol then requeues Bob's."""

    async def submit_and_fail() -> None:
        with pytest.raises(gb.WriteRolledBack):
            await alice.submit(limit())

    store = gb.MemoryStore(write_s=1)
    async with linked_peers(2, stores=[store]) as (alice, bob), trio.open_nursery() as nursery:
        await trio.sleep(2)  # bob's address is written
        start_s = trio.current_time()
        nursery.start_soon(submit_and_fail)
        await trio.sleep(0.1)
        await bob.submit(limit())
        store.failing = True
        await trio.sleep_until(start_s + 1.001)
        store.failing = False
        await trio.sleep(10)
        assert (alice.entry_count, len(store)) == (1, 1)


async def test_failed_writes_of_remote_entries_are_retried() -> None:
    store = gb.MemoryStore()
    async with linked_peers(2, stores=[store]) as (alice, bob):
        store.failing = True
        for _ in range(5):
            await bob.submit(limit())
            await trio.sleep(0.2)
        await trio.sleep(2)  # nothing else is left to write
        assert (alice.entry_count, len(store)) == (5, 0)
        store.failing = False
        await until(lambda: len(store) == 5, "written after all")
        await alice.submit(limit())
        assert len(store) == 6
    kept = [entry.seq for entry in store._kept.entries if entry.author == bob.peer_id]
    assert kept == list(range(5)), "in order, each once"
