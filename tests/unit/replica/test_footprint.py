"""The estimate of a history's memory is close to what Python allocates."""

import tracemalloc

import pytest
from reference.authors import GENESIS, START_MS, at, buy, sell

import gossipbook as gb
from gossipbook.book.payload import encode_payload
from gossipbook.log.entry import NO_ENTRY, sign_entry
from gossipbook.replica.footprint import unsealed_bytes
from gossipbook.replica.replica import Replica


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
    replica, now_ms = Replica(GENESIS), START_MS + 3_600_000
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
