"""A user's store that cannot hold a recovery mark recovers without one; any other keeps it."""

from contextlib import asynccontextmanager

import pytest
import trio
from support.protocol_driver import key
from support.shop import ANN, BOB, ORDER, Shop, seconds_to_submit
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.replica.recovery_mark import CONFIRMED, JUST_LOST, is_marked_lost
from gossipbook.replica.stored import NEVER, StoredState, Write
from gossipbook.storage.legacy_columns import MarksIfPossible

OPEN = Shop().genesis
LOST = Write(votes_from=JUST_LOST.encode())
ADDRESS = Write(peers={gb.PeerId(bytes(32)): b"somewhere"})


class Database:
    """Keeps ``votes_from`` in so many bits, and NEVER as NULL."""

    def __init__(self, bits, error=gb.WriteRolledBack, votes_from=NEVER):
        self.bits, self.error, self.failures = bits, error, []
        self.kept = StoredState(votes_from=votes_from)
        self.stored = self.kept.copy()

    @asynccontextmanager
    async def open(self, genesis, peer_id):
        self.stored = self.kept.copy()
        yield self

    async def write(self, write):
        await trio.lowlevel.checkpoint()
        if self.failures:
            raise self.failures.pop()
        if write.votes_from != NEVER and write.votes_from >= 2 ** (self.bits - 1):
            raise self.error("integer out of range")
        self.kept.add(write)

    async def was_written(self, entries):
        return all(entry in self.kept.entries for entry in entries)


@pytest.mark.long
@pytest.mark.parametrize("error", [gb.WriteRolledBack, gb.WriteUndecided, OverflowError])
@virtual_time
async def test_narrow_store_recovers_with_one_warning(error, caplog):
    shop, store = Shop(), Database(32, error)
    async with shop.open(BOB, ANN) as bob:
        await shop.trade_and_leave(bob)
        async with shop.open(ANN, BOB, store=store, rejoin=True) as ann:
            assert await seconds_to_submit(ann) < 4
            await ann.submit(ORDER)
            await gb.wait_until_equal([ann, bob])
        assert bob.entry_count == len(store.kept.entries) == 3 and not bob.proofs()
    assert caplog.text.count("Give votes_from 64 bits") == 1


@pytest.mark.long
@virtual_time
async def test_wide_store_is_marked_without_a_warning(caplog):
    store = Database(64)
    async with Shop().open(ANN, store=store, rejoin=True):
        await trio.sleep(1)
    assert is_marked_lost(store.kept.votes_from) and "64 bits" not in caplog.text


@virtual_time
async def test_mark_that_a_passing_failure_has_refused_comes_with_the_next_write():
    store = Database(64)
    marks = MarksIfPossible(store, OPEN)
    store.failures = [gb.WriteRolledBack("busy")] * 2
    await marks.write(LOST)
    assert store.kept.votes_from == NEVER
    await marks.write(ADDRESS)
    assert is_marked_lost(store.kept.votes_from)


@virtual_time
async def test_store_that_has_held_a_mark_is_never_written_without_the_next():
    store = Database(64)
    marks = MarksIfPossible(store, OPEN)
    await marks.write(LOST)
    store.failures = [gb.WriteRolledBack("busy")]
    with pytest.raises(gb.WriteRolledBack):
        await marks.write(ADDRESS._replace(votes_from=CONFIRMED.encode()))
    assert not store.kept.peers


@pytest.mark.parametrize("error", [gb.WriteUndecided, gb.WriteRolledBack])
@virtual_time
async def test_one_failure_of_a_wide_store_costs_no_mark_and_no_warning(error, caplog):
    store = Database(64)
    store.failures = [error("locked")]
    await MarksIfPossible(store, OPEN).write(LOST)
    assert is_marked_lost(store.kept.votes_from) and not caplog.text


@pytest.mark.parametrize("error", [gb.WriteUndecided, gb.WriteRolledBack])
@virtual_time
async def test_failure_of_the_disk_is_passed_on(error, caplog):
    store = Database(64)
    store.failures = [error("full")] * 9
    with pytest.raises(error):
        await MarksIfPossible(store, OPEN).write(LOST)
    assert store.kept.votes_from == NEVER and not caplog.text


@pytest.mark.parametrize("is_stored", [False, True])
@virtual_time
async def test_refused_mark_still_voids_the_record_of_a_witness(is_stored):
    store = Database(32, votes_from=7 if is_stored else NEVER)
    marks = MarksIfPossible(store, OPEN.changed(witnesses=[key(ANN).peer_id]))
    if not is_stored:
        await marks.write(Write(votes_from=7))
    await marks.write(LOST)
    assert store.kept.votes_from == NEVER
    await marks.write(Write(votes_from=9))
    await marks.write(ADDRESS)
    assert store.kept.votes_from == 9
