"""The conformance suite for stores.

To test a store, subclass ``StoreSuite`` and provide the fixture ``place``, a function that returns
a ``Store`` for the same location at each call, and ``set_failing``, which makes writes fail as on a
full disk, or succeed again. Mark the class ``virtual_time``, or ``real_time`` if it uses a disk.
"""

import itertools
import re
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio
from reference.authors import GENESIS, TestAuthor, at
from support.cancellation import cancelled_after
from support.store_files import OWNER, proof_against, written_by
from support.store_ledgers import block

import gossipbook as gb
from gossipbook.errors import StoreError, WriteRolledBack
from gossipbook.identity import Keypair
from gossipbook.ledger.tree import MAX_BLOCK_BYTES, LedgerBlock
from gossipbook.log.entry import Entry, encode_run
from gossipbook.log.fork import ForkProof
from gossipbook.replica.announced_names import NameClaim
from gossipbook.replica.checkpoint import Checkpoint
from gossipbook.replica.stored import NEVER, StoredState, Write
from gossipbook.storage.interface import LedgerStore, Store

ALICE = TestAuthor(2).author
NEXT = GENESIS.changed(
    witnesses=[OWNER],
    continues=gb.Continued((GENESIS.network_id,), 1, 0, bytes(32), bytes(32), 0, b""),
)
ELSEWHERE = gb.Genesis("elsewhere", GENESIS.markets, start=GENESIS.start_ms)

Place = Callable[[], Store]


async def write(place: Place, *writes: Write) -> None:
    """Open the store, apply the writes, and close it."""
    async with place().open(GENESIS, OWNER) as store:
        for batch in writes:
            await store.write(batch)


async def load_from(place: Place) -> StoredState:
    """Open the store, and return its content."""
    async with place().open(GENESIS, OWNER) as store:
        return store.stored


@asynccontextmanager
async def ledger_at(place: Place, genesis: gb.Genesis = GENESIS) -> AsyncIterator[LedgerStore]:
    """Open a store, and yield its ledger."""
    async with place().open(genesis, OWNER) as store:
        ledger = store.ledger  # type: ignore[attr-defined]
        assert isinstance(ledger, LedgerStore)
        yield ledger


async def held(ledger: LedgerStore, blocks: Sequence[LedgerBlock]) -> list[LedgerBlock]:
    """Return those of ``blocks`` that can be read from the ledger unchanged."""
    return [block for block in blocks if await ledger.get(block.id) == block.data]


def check_entries(stored: StoredState, entries: Sequence[Entry]) -> None:
    """Assert that exactly these entries are stored, unaltered and in each author's order."""
    assert [entry.seq for entry in stored.entries if entry.author == OWNER] == list(
        range(sum(entry.author == OWNER for entry in entries))
    )
    assert by_author(stored.entries) == by_author(entries)


def by_author(entries: Sequence[Entry]) -> dict[gb.PeerId, list[tuple[bytes, bytes]]]:
    """Return the id and wire encoding of each entry, grouped by author."""
    logs: dict[gb.PeerId, list[tuple[bytes, bytes]]] = {}
    for entry in entries:
        logs.setdefault(entry.author, []).append((entry.id, encode_run([entry])))
    return logs


def by_id(proofs: Sequence[ForkProof]) -> list[ForkProof]:
    return sorted(proofs, key=lambda proof: proof.author)


class StoreSuite:
    """The tests that every store must pass. Subclasses provide the store, and a way to make its
    writes fail.
    """

    @pytest.fixture
    def place(self) -> Place:
        raise NotImplementedError("a fixture that gives stores for one place")

    def set_failing(self, store: Store, failing: bool) -> None:
        raise NotImplementedError("make writes fail, or work again")

    # ---------------------------------------------------------------- persistence

    async def test_new_store_is_empty(self, place: Place) -> None:
        assert await load_from(place) == StoredState()

    async def test_write_survives_reopening(self, place: Place) -> None:
        author, proofs = TestAuthor(2), [proof_against(number) for number in range(2, 6)]
        large = [author.write(hlc=at(step), payload=bytes([step]) * 60_000) for step in range(20)]
        entries = [*written_by(1, 3), *large, *written_by(3, 1_000)]
        await write(place, Write(entries, proofs[:1]))
        for proof in proofs[1:]:
            await write(place, Write(proofs=[proof]))
        stored = await load_from(place)
        check_entries(stored, entries)
        assert by_id(stored.proofs) == by_id(proofs)
        for proof in stored.proofs:
            proof.check(GENESIS.network_id)

    async def test_entries_load_in_log_order(self, place: Place) -> None:
        """The entries are interleaved across several writes and several restarts."""
        authors = [written_by(number, 6) for number in (1, 2, 3)]
        interleaved = list(itertools.chain.from_iterable(zip(*authors, strict=True)))
        await write(place, Write(interleaved[:7]))
        await write(place, Write(interleaved[7:8]), Write(interleaved[8:13]))
        await write(place, Write(interleaved[13:]))
        check_entries(await load_from(place), interleaved)

    async def test_stored_snapshot_is_unaffected_by_later_writes(self, place: Place) -> None:
        first, second = written_by(1, 2)
        await write(place, Write([first]))
        async with place().open(GENESIS, OWNER) as store:
            await store.write(Write([second], [proof_against(2)], at(5)))
            assert [entry.id for entry in store.stored.entries] == [first.id]
            assert (store.stored.proofs, store.stored.clock_high_water) == ([], 0)

    async def test_latest_name_of_a_key_is_persisted(self, place: Place) -> None:
        keypair = Keypair.from_seed(bytes(32))
        claims = [
            NameClaim.sign(keypair, name, version=version, network_id=bytes(32)).encode()
            for version, name in enumerate(["ann", "al"])
        ]
        await write(place, *[Write(names={keypair.peer_id: claim}) for claim in claims])
        assert (await load_from(place)).names == {keypair.peer_id: claims[-1]}

    async def test_votes_from_field_is_persisted(self, place: Place) -> None:
        for written, stored in ((0, NEVER), (7, 7), (0, 7), (NEVER, NEVER), (1, 1)):
            await write(place, Write(votes_from=written), Write(clock_high_water=at(7)))
            assert (await load_from(place)).votes_from == stored

    async def test_latest_address_of_each_peer_is_persisted(self, place: Place) -> None:
        alice, bob = TestAuthor(2).author, TestAuthor(3).author
        await write(place, Write(peers={alice: b"here", bob: b"there"}))
        await write(place, Write(peers={alice: b"moved"}), Write())
        assert dict((await load_from(place)).peers) == {alice: b"moved", bob: b"there"}

    async def test_stored_clock_high_water_mark_never_decreases(self, place: Place) -> None:
        highest = (1 << 63) - 1
        for high_water, stored in ((5, 5), (3, 5), (0, 5), (6, 6), (highest, highest)):
            await write(place, Write(clock_high_water=high_water))
            assert await load_from(place) == StoredState(clock_high_water=stored)

    # ---------------------------------------------------------------- atomicity

    async def test_failed_write_stores_nothing(self, place: Place) -> None:
        before = written_by(1, 2)
        await write(place, Write(before))
        store = place()
        async with store.open(GENESIS, OWNER) as opened:
            self.set_failing(store, True)
            with pytest.raises(WriteRolledBack):
                await opened.write(Write(written_by(2, 50), [proof_against(3)], at(99)))
            self.set_failing(store, False)
        stored = await load_from(place)
        check_entries(stored, before)
        assert (stored.proofs, stored.clock_high_water) == ([], 0)

    async def test_write_succeeds_after_earlier_failures(self, place: Place) -> None:
        first, second = written_by(1, 2)
        store = place()
        async with store.open(GENESIS, OWNER) as opened:
            await opened.write(Write([first], clock_high_water=at(1)))
            self.set_failing(store, True)
            for _ in range(3):
                with pytest.raises(WriteRolledBack):
                    await opened.write(Write([second], clock_high_water=at(2)))
            self.set_failing(store, False)
            await opened.write(Write([second], clock_high_water=at(2)))
        stored = await load_from(place)
        check_entries(stored, [first, second])
        assert stored.clock_high_water == at(2)

    async def test_cancelled_write_is_all_or_nothing(self, place: Place) -> None:
        """The write is cancelled after each of its steps in turn, until it completes."""
        expected: list[Entry] = []
        proofs: list[ForkProof] = []
        cancelled = 0
        for step_count in itertools.count():
            entries, proof = written_by(step_count + 1, 5), proof_against(step_count + 1)
            async with place().open(GENESIS, OWNER) as store:
                work = partial(store.write, Write(entries, [proof]))
                attempt = await cancelled_after(step_count, work)
            assert attempt.error is None
            cancelled += attempt.cancelled
            if not attempt.cancelled:
                expected += entries
                proofs.append(proof)
            stored = await load_from(place)
            check_entries(stored, expected)
            assert by_id(stored.proofs) == by_id(proofs)
            if not attempt.was_interrupted:
                break
        assert cancelled > 0

    async def test_write_is_atomic_when_store_closes_during_it(self, place: Place) -> None:
        """A peer that closes normally waits for its writes; a cancelled one may not."""
        entries = written_by(1, 5)
        with trio.CancelScope() as scope:
            async with place().open(GENESIS, OWNER) as store, trio.open_nursery() as nursery:
                nursery.start_soon(store.write, Write(entries))
                scope.cancel()
        stored = [entry.id for entry in (await load_from(place)).entries]
        assert stored in ([], [entry.id for entry in entries])

    async def test_was_written_reports_whether_entries_are_stored(self, place: Place) -> None:
        first, second, third = written_by(1, 3)
        async with place().open(GENESIS, OWNER) as store:
            await store.write(Write([first, second]))
            assert await store.was_written([first, second])
            assert not await store.was_written([third])
            await store.write(Write([third]))
            assert await store.was_written([third])
        check_entries(await load_from(place), [first, second, third])

    # ---------------------------------------------------------------- the ledger

    async def test_ledger_returns_its_blocks_after_reopening(self, place: Place) -> None:
        blocks = [block(0, 1), block(5), block(5, 20_000), block(1 << 47, MAX_BLOCK_BYTES)]
        async with ledger_at(place) as ledger:
            assert await ledger.get(blocks[0].id) is None
            await ledger.put(blocks[:3])
            await ledger.put(blocks[1:])  # a repeated write is harmless
            assert await held(ledger, blocks) == blocks
        async with ledger_at(place) as ledger:
            assert await held(ledger, blocks) == blocks
            assert await ledger.get(block(6).id) is None

    async def test_ledger_deletes_only_blocks_older_than_the_retention_cutoff(
        self, place: Place
    ) -> None:
        blocks = [block(time_ms) for time_ms in (7, 8, 9, 10, 11)]
        async with ledger_at(place) as ledger:
            await ledger.put([], drop_before_ms=99)
            await ledger.put(blocks[1:])
            await ledger.put(blocks[:1], drop_before_ms=9)
            assert await held(ledger, blocks) == blocks[2:]
            await ledger.put([], drop_before_ms=10)
        async with ledger_at(place) as ledger:
            assert await held(ledger, blocks) == blocks[3:]

    async def test_ledger_updates_the_timestamp_of_a_block_that_is_put_again(
        self, place: Place
    ) -> None:
        later = block(1)._replace(time_ms=9)
        async with ledger_at(place) as ledger:
            await ledger.put([block(1)])
            await ledger.put([later], drop_before_ms=5)
            assert await ledger.get(later.id) == later.data

    async def test_ledger_serves_several_tasks_at_once(self, place: Place) -> None:
        blocks, found = [block(time_ms) for time_ms in range(10)], []

        async def put_and_get(ledger: LedgerStore, block: LedgerBlock) -> None:
            await ledger.put([block])
            found.extend(await held(ledger, [block]))

        async with ledger_at(place) as ledger, trio.open_nursery() as nursery:
            for added in blocks:
                nursery.start_soon(put_and_get, ledger, added)
        assert sorted(found) == sorted(blocks)

    async def test_cancelled_ledger_write_adds_nothing(self, place: Place) -> None:
        async with ledger_at(place) as ledger:
            for step_count in itertools.count():
                blocks = [block(step_count), block(step_count, 9_000)]
                attempt = await cancelled_after(step_count, partial(ledger.put, blocks))
                assert attempt.error is None
                assert await held(ledger, blocks) == ([] if attempt.cancelled else blocks)
                if not attempt.was_interrupted:
                    break
        assert step_count > 0

    async def test_ledger_outlasts_a_continuation(self, place: Place) -> None:
        async with ledger_at(place) as ledger:
            await ledger.put([block(1)])
        async with ledger_at(place, NEXT) as ledger:
            assert await ledger.get(block(1).id) == block(1).data

    # ---------------------------------------------------------------- ownership

    async def test_second_open_is_refused_and_changes_nothing(self, place: Place) -> None:
        first, second = written_by(1, 2)
        async with place().open(GENESIS, OWNER) as opened:
            await opened.write(Write([first]))
            with pytest.raises(StoreError, match="in use"):
                async with place().open(GENESIS, OWNER):
                    pass
            await opened.write(Write([second]))
            with pytest.raises(StoreError, match="in use"):
                async with place().open(GENESIS, OWNER):
                    pass
        check_entries(await load_from(place), [first, second])

    async def test_store_reopens_after_exception(self, place: Place) -> None:
        (entry,) = written_by(1, 1)
        with pytest.raises(ZeroDivisionError):
            async with place().open(GENESIS, OWNER) as store:
                await store.write(Write([entry]))
                raise ZeroDivisionError
        check_entries(await load_from(place), [entry])

    @pytest.mark.parametrize(
        ("genesis", "peer_id", "names"),
        [
            (GENESIS, ALICE, [OWNER.hex()[:8], ALICE.hex()[:8]]),
            (ELSEWHERE, OWNER, [f"'test'|{GENESIS.network_id.hex()[:16]}", "'elsewhere'"]),
        ],
        ids=["key", "network"],
    )
    async def test_wrong_key_or_network_error_shows_expected_and_actual_values(
        self, place: Place, genesis: gb.Genesis, peer_id: gb.PeerId, names: list[str]
    ) -> None:
        entries = written_by(1, 1)
        await write(place, Write(entries))
        with pytest.raises(StoreError) as refusal:
            async with place().open(genesis, peer_id):
                pass
        for name in names:
            assert re.search(name, str(refusal.value))
        check_entries(await load_from(place), entries)

    # ---------------------------------------------------------------- the next network

    async def test_continued_store_opens_with_the_old_or_the_new_genesis(
        self, place: Place
    ) -> None:
        await write(place, Write(written_by(1, 3)))
        new = Write(checkpoint=Checkpoint.of(NEXT), is_anew=True, peers={ALICE: b"there"})
        async with place().open(GENESIS, OWNER) as store:
            await store.go_on(NEXT, new)  # type: ignore[attr-defined]
            assert store.genesis == NEXT and store.stored.peers == new.peers  # type: ignore[attr-defined]
            await store.write(Write(clock_high_water=at(5)))
        for name in (GENESIS, NEXT):
            async with place().open(name, OWNER) as store:
                assert store.genesis == NEXT  # type: ignore[attr-defined]
                assert (store.stored.entries, store.stored.clock_high_water) == ([], at(5))
        with pytest.raises(StoreError):
            async with place().open(ELSEWHERE, OWNER):
                pass

    async def test_opening_with_next_genesis_keeps_addresses_and_drops_logs(
        self, place: Place
    ) -> None:
        await write(place, Write(written_by(1, 3), peers={ALICE: b"there"}))
        async with place().open(NEXT, OWNER) as store:
            assert store.stored.peers == {ALICE: b"there"}
            assert store.stored.entries == [] and store.stored.own_length == 0
