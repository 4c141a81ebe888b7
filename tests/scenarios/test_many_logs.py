"""A job has begun a log at each of its runs. Stops and joins cost no more than they must."""

from random import Random

import pytest
import trio
from support.virtual_time import virtual_time

import gossipbook as gb
from bench.worlds._logs import GENESIS, SYMBOL
from bench.worlds.many_logs import KEYS, earlier_runs
from gossipbook.peer import connections
from gossipbook.replica.stored import Write
from gossipbook.transport import memory

pytestmark = [pytest.mark.long, virtual_time]

LOGS = 400
CONFIG = gb.GossipConfig(whole_frontier_limit=32, unknown_authors_limit=64)
ORDER = gb.LimitOrder(SYMBOL, "buy", price=1, quantity=1)


async def open_with(network, name, entries, *contacts):
    store = gb.MemoryStore()
    if entries:
        async with store.open(GENESIS, KEYS[name].peer_id) as opened:
            await opened.write(Write(entries=entries))
    options = {"transport": network.transport(name), "bootstrap": contacts, "config": CONFIG}
    return gb.open_peer(GENESIS, KEYS[name], store=store, alone=not contacts, **options)


@pytest.mark.parametrize("has_joined", [False, True], ids=["restarted", "has just joined"])
async def test_stop_does_not_download_the_heads_of_equal_logs(has_joined, caplog):
    network, entries = (
        gb.MemoryNetwork(link=gb.Link(latency=0.02)),
        [*earlier_runs(LOGS, Random(1))],
    )
    async with await open_with(network, "host", entries) as host:
        async with await open_with(network, "job", [] if has_joined else entries, "host") as job:
            await job.wait_until_caught_up()
            receipt = await job.submit(ORDER)
            began_bytes, began_s = network.counters.message_bytes, trio.current_time()
        # Two requests have 2 kB each. All heads would have 32 kB.
        assert network.counters.message_bytes - began_bytes < 10_000
        assert trio.current_time() - began_s < 0.3
        assert host.order(receipt.order_id) is not None
        assert (host.statistics().authors, host.statistics().logs) == (1, LOGS + 1)
    assert "no other peer has confirmed" not in caplog.text


async def test_stop_delivers_an_old_log_that_the_link_lacks():
    network, entries = (
        gb.MemoryNetwork(link=gb.Link(latency=0.02)),
        [*earlier_runs(LOGS, Random(1))],
    )
    async with await open_with(network, "host", entries[1:]) as host:
        async with await open_with(network, "job", entries, "host") as job:
            while not job.peers():
                await trio.sleep(0.001)
        assert host.entry_count == LOGS


async def test_newcomer_joins_although_all_heads_together_would_overflow_the_queue(monkeypatch):
    monkeypatch.setattr(memory, "UNREAD_LIMIT_BYTES", 4_000)
    monkeypatch.setattr(connections, "GIVE_UP_ABOVE_BYTES", 20_000)
    monkeypatch.setattr("gossipbook.gossip.anti_entropy.MAX_HEADS", 64)
    network = gb.MemoryNetwork(link=gb.Link(latency=0.02, bandwidth=1_000_000))
    holder = await open_with(network, "job", [*earlier_runs(LOGS, Random(1))])
    async with holder as job, await open_with(network, "host", [], "job") as newcomer:
        with trio.fail_after(5):
            await newcomer.wait_until_caught_up()
        assert newcomer.root == job.root and newcomer.entry_count == LOGS
        (link,) = newcomer.running.links
        assert len(link.logs) <= 32 + 2 * 64
        await trio.sleep(3)
        assert [status.entries_behind for status in (*job.links(), *newcomer.links())] == [0, 0]
