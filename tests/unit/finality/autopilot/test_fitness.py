"""Each reason not to volunteer, and what it protects."""

from unittest.mock import Mock

import pytest
import trio
from support.club import GENESIS, ORDER, club, place_promptly, seated, volunteers
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook import testing
from gossipbook.finality.sync.block_exchange import Block, BlockExchange

pytestmark = [virtual_time, pytest.mark.long]


async def test_stopping_witness_does_not_promote_an_idle_standby_with_a_full_disk():
    async with club(2) as cluster:
        cluster.set_store_failing(1, True)
        await cluster.leave(0)
        await cluster.restart(0)
        await trio.sleep(10)
        await place_promptly(cluster.peers[0])
        cluster.set_store_failing(1, False)
        await trio.sleep(5)
        assert volunteers(cluster) == [1]


@pytest.mark.parametrize("dialable", [[0], [0, 1, 2]])
async def test_returning_volunteer_does_not_let_a_full_disk_stall_the_market(dialable):
    async with club(3, dialable=dialable) as cluster:
        await cluster.leave(2)
        await trio.sleep(10)
        cluster.set_store_failing(1, True)
        await cluster.restart(2)
        await trio.sleep(30)
        assert seated(cluster) == [0]
        await place_promptly(cluster.peers[0])


async def test_idle_standby_writes_nothing(monkeypatch):
    async with club(2) as cluster:
        queue = cluster.peers[1].running.write_queue
        monkeypatch.setattr(queue, "saved", Mock(wraps=queue.saved))
        await trio.sleep(200)
        assert not queue.saved.called


@pytest.mark.parametrize(("offset_s", "fit"), [(25, [1]), (45, []), (3_600, [])])
async def test_standby_volunteers_only_with_a_usable_clock(offset_s, fit, caplog):
    async with club(2) as cluster:
        cluster.set_clock_offset(1, offset_s)
        await trio.sleep(20)
        assert volunteers(cluster) == fit
        assert caplog.text.count("gives this peer no seat") == 1 - len(fit)


async def test_standby_that_may_not_sign_unasked_does_not_volunteer(monkeypatch):
    async with club(2) as cluster:
        monkeypatch.setattr(
            cluster.peers[1].running.finality.signing.head_check, "may_sign_unasked", lambda: False
        )
        await trio.sleep(3)
        assert volunteers(cluster) == []


async def test_witness_that_has_lost_its_votes_does_not_volunteer():
    async with club(3, witnesses=3) as cluster:
        await place_promptly(cluster.peers[1])
        for index in 1, 2:  # without the third witness, it cannot recover its votes
            await cluster.crash(index)
        bob = await cluster.restart(1, "lost")
        await trio.sleep(10)
        assert bob.caught_up and volunteers(cluster) == []


async def test_standby_that_has_lost_its_votes_waits_until_a_promotion_would_be_provably_new():
    async with club(2, link=gb.Link((0.002, 0.003))) as cluster:
        await place_promptly(cluster.peers[1])
        await cluster.crash(1)
        bob = await cluster.restart(1, "lost")
        await trio.sleep(1.9)
        assert bob.caught_up and volunteers(cluster) == []
        await trio.sleep(2)
        assert volunteers(cluster) == [1]


async def join_after_pruned_trades(cluster):
    ann = cluster.peers[0]
    await ann.place(gb.LimitOrder("TEA", "sell", price=5, quantity=5_000))
    for _ in range(20):
        await ann.place([ORDER] * 250)
    await cluster.join()
    bob = cluster.peers[1]
    await bob.wait_until_caught_up()
    return bob.running.finality.backfill


def open_founder(latency_s=0.2):
    genesis = GENESIS.changed(checkpoint_every=1_024)
    return testing.open_cluster(
        genesis, 1, witnesses=1, autopilot=True, link=gb.Link((latency_s, latency_s))
    )


async def test_newcomer_volunteers_once_it_has_the_ledger():
    async with open_founder() as cluster:
        backfill = await join_after_pruned_trades(cluster)
        assert backfill.is_running
        while backfill.is_running:
            assert volunteers(cluster) == []
            await trio.sleep(0.1)
        await trio.sleep(3)
        assert volunteers(cluster) == [1]


async def test_stopping_sole_witness_waits_for_a_newcomer_that_fetches_the_ledger(monkeypatch):
    monkeypatch.setattr("gossipbook.finality.sync.block_exchange.PACE_US", 900_000)
    async with open_founder(latency_s=0.02) as cluster:
        backfill = await join_after_pruned_trades(cluster)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(cluster.leave, 0)
            await trio.sleep(2.2)
            assert backfill.is_fetching
            monkeypatch.undo()
        assert seated(cluster, 1) == [1]


async def test_gap_that_nobody_can_fill_excludes_nobody(monkeypatch):
    def deny(exchange, link, request):
        exchange._outbox.send(link.id, Block(request.id, b""))

    monkeypatch.setattr(BlockExchange, "on_get_block", deny)
    async with open_founder() as cluster:
        backfill = await join_after_pruned_trades(cluster)
        await trio.sleep(10)
        for _ in range(300):  # through several retries
            assert backfill.missing_count and volunteers(cluster) == [1]
            await trio.sleep(0.2)
