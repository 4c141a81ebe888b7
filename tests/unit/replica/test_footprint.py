"""The estimate of a history's memory is close to what Python allocates."""

import gc
import tracemalloc
from unittest.mock import patch

import pytest
from reference.authors import GENESIS, START_MS, at, buy, sell
from support.repetition import distinct

import gossipbook as gb
from gossipbook.book.payload import encode_payload
from gossipbook.log.entry import NO_ENTRY, sign_entry
from gossipbook.replica.footprint import unsealed_bytes
from gossipbook.replica.packed import windows
from gossipbook.storage.restoring import new_replica


def signed_log(number, entry_count, batch):
    keypair, prev = gb.Keypair.from_seed(number.to_bytes(32)), NO_ENTRY
    for seq in range(entry_count):
        places = range(number + seq * batch, number + (seq + 1) * batch)
        orders = [(buy, sell)[n % 2](1_000 + n % 7, 300 + n % 5) for n in places]
        fields = {"seq": seq, "prev": prev, "hlc": at(seq), "payload": encode_payload(orders)}
        entry = sign_entry(keypair, network_id=GENESIS.network_id, **fields)
        prev = entry.id
        yield entry


@pytest.mark.long
@pytest.mark.parametrize(("keys", "entries", "batch"), [(1, 2_000, 1), (1, 40, 100), (1_000, 1, 1)])
def test_estimate_holds_for_single_orders_batches_and_many_keys(keys, entries, batch):
    replica, now_ms = new_replica(GENESIS), START_MS + 3_600_000
    tracemalloc.start()
    try:
        for number in range(keys):
            replica.add(signed_log(number, entries, batch), local_ms=now_ms)
        replica.apply_pending(now_us=0, local_ms=now_ms)
        replica.frontier.tree().root()
        replica.history(GENESIS.markets[0].symbol).status_of((bytes(32), 0, 0))  # builds the index
        allocated_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    # The estimate includes the allocator's overhead, which is not traced.
    assert 0.9 < unsealed_bytes(replica) / allocated_bytes < 1.5


@pytest.mark.long
@pytest.mark.parametrize(
    ("keys", "entries", "batch"), distinct([(1, 2_500, 1), (1, 120, 100), (1_000, 1, 1)], in_ci=1)
)
def test_estimate_holds_for_a_packed_history(keys, entries, batch):
    now_ms = START_MS + 3_600_000
    # Real segments and pages, of which a short history has few. The live engine is small instead.
    with patch.object(windows, "CURRENT", windows.Windows(young=64, in_place=64, kept=16, tidy=64)):
        replica = new_replica(GENESIS)
    history = replica.history(GENESIS.markets[0].symbol)
    tracemalloc.start()
    try:
        for number in range(keys):
            replica.add(signed_log(number, entries, batch), local_ms=now_ms)
        replica.apply_pending(now_us=0, local_ms=now_ms, at_once=True)
        replica.frontier.tree().root()
        history.status_of((bytes(32), 0, 0))  # builds the index
        gc.collect()
        allocated_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert history.segments.all
    assert 0.9 < unsealed_bytes(replica) / allocated_bytes < 1.5
