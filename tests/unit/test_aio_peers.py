"""Test networks under asyncio, and the entry points that need trio."""

import asyncio
import inspect

import pytest
import trio
from support.scenario import GENESIS, limit
from support.shop import ORDER, Shop
from support.trio_peers import keypair
from unit.test_aio import asyncio_test, crash, is_the_crash, no_thread_is_left, trio_threads  # noqa: F401

import gossipbook as gb
from gossipbook import aio, testing
from gossipbook.services import lan, metrics, web

FAST = gb.Link(latency=(0.0001, 0.0002))


@pytest.mark.long
@asyncio_test
async def test_peers_are_linked_and_reach_equal_books():
    async with aio.open_peers(GENESIS, 3, witnesses=1, link=FAST) as peers:
        assert [len(await peer.peers()) for peer in peers] == [2, 2, 2]
        await peers[1].submit([limit("sell"), limit("sell")])
        await aio.wait_until_equal(iter(peers))
        assert [len((await peer.book("ONE")).orders) for peer in peers] == [2, 2, 2]
    assert all("closed" in repr(peer) for peer in peers)
    await aio.wait_until_equal([])
    assert inspect.signature(aio.open_peers) == inspect.signature(gb.open_peers)


@pytest.mark.long
@asyncio_test
async def test_witness_can_wait_for_a_listing():
    async with aio.open_peers(GENESIS, 1, witnesses=1) as (host,):
        await host.approve(gb.ListMarket(gb.Market("JAM")), wait=True)
        assert (await host.genesis()).lists("JAM")
        await host.approve(gb.ListMarket(gb.Market("RICE"), if_absent=True))
        await host.wait_until_listed("RICE")
        assert (await host.genesis()).lists("RICE")


@asyncio_test
async def test_opening_is_cancelled_while_the_peers_cannot_link():
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.05), aio.open_peers(GENESIS, 2, link=gb.Link(loss=0.999)):
            pytest.fail("the peers have linked")


@pytest.mark.long
@asyncio_test
async def test_cancellation_at_any_step_of_opening_leaves_no_peer():
    async def trade():
        async with aio.open_peers(GENESIS, 2, network=network):
            await asyncio.sleep(60)

    network = gb.MemoryNetwork(link=FAST)
    for steps in range(30):
        trading = asyncio.create_task(trade())
        for _ in range(steps):
            await asyncio.sleep(0.0001)
        trading.cancel()
        with pytest.raises(asyncio.CancelledError):
            await trading
        assert not trio_threads() and not network._endpoints


@pytest.mark.long
@asyncio_test
async def test_errors_of_opening_and_of_the_block_propagate_unwrapped():
    with pytest.raises(gb.UsageError, match="give a number of peers"):
        async with aio.open_peers(GENESIS, 0):
            pass
    with pytest.raises(KeyError):
        async with aio.open_peers(GENESIS, 2, link=FAST):
            raise KeyError


@pytest.mark.long
@pytest.mark.parametrize("failing", [0, 1])
def test_failure_of_one_peer_is_raised_by_calls_to_the_others(failing):
    async def main():
        async with aio.open_peers(GENESIS, 2, link=FAST) as peers:
            waiting = asyncio.create_task(peers[1 - failing].call(lambda _: trio.sleep_forever()))
            await crash(peers[failing])
            with pytest.raises(ExceptionGroup) as caught:
                await waiting
            assert is_the_crash(caught.value)

    asyncio.run(asyncio.wait_for(main(), 60))


@asyncio_test
async def test_wait_for_unequal_peers_ends_by_cancellation_failure_or_closing():
    async with aio.open_peer(GENESIS, keypair(1)) as a, aio.open_peer(GENESIS, keypair(2)) as b:
        await a.submit(limit())
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(aio.wait_until_equal([a, b]), 0.05)
        waiting = asyncio.create_task(aio.wait_until_equal([a, b]))
        await crash(b)
        with pytest.raises(ExceptionGroup) as caught:
            await waiting
        assert is_the_crash(caught.value)
    async with aio.open_peer(GENESIS, keypair(3)) as c:
        pass
    with pytest.raises(gb.PeerClosed):
        await aio.wait_until_equal([a, c])


@asyncio_test
async def test_each_wait_until_equal_rejects_the_peers_of_the_other():
    async with aio.open_peer(GENESIS, keypair(1)) as peer:
        with pytest.raises(gb.UsageError, match=r"use gossipbook\.aio\.wait_until_equal"):
            await gb.wait_until_equal([peer])
        with pytest.raises(gb.UsageError, match=r"use aio\.wait_until_equal"):
            await peer.call(lambda _: gb.wait_until_equal([peer]))
        with pytest.raises(gb.UsageError, match=r"not an aio\.Peer"):
            await aio.wait_until_equal([await peer.call(lambda trio_peer: trio_peer)])


NEEDS_TRIO = {
    "open_peers": (lambda _: gb.open_peers(GENESIS, 2), "aio.open_peers"),
    "open_cluster": (lambda _: testing.open_cluster(GENESIS, 2), "aio.open_peers"),
    "web": (lambda peer: web.serve(peer, port=0), "peer.call"),
    "metrics": (lambda peer: metrics.serve(peer, "127.0.0.1", 0), "peer.call"),
    "lan": (lambda peer: lan.announce_and_find(peer, GENESIS, interfaces=["127.0.0.1"]), "call"),
    "tls": (lambda _: gb.TlsTransport("127.0.0.1:0").open(GENESIS, keypair(2)), "aio.open_peer"),
    "sqlite": (lambda peer: gb.SqliteStore("a.db").open(GENESIS, peer.peer_id), "aio.open_peer"),
}


@pytest.mark.parametrize("name", NEEDS_TRIO)
def test_entry_point_that_needs_trio_raises_with_a_remedy(name, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    opening, remedy = NEEDS_TRIO[name]

    async def main():
        async with aio.open_peer(GENESIS, keypair(1)) as peer, opening(peer):
            pass

    with pytest.raises(gb.UsageError, match=f"needs trio.*{remedy}"):
        asyncio.run(main())


@pytest.mark.long
@asyncio_test
async def test_service_runs_in_trios_thread():
    async def serve(trio_peer):
        async with metrics.serve(trio_peer, "127.0.0.1", 0) as address:
            return address

    async with aio.open_peer(GENESIS, keypair(1)) as peer:
        assert (await peer.call(serve)).startswith("127.0.0.1:")


@asyncio_test
async def test_run_programs_works_inside_a_running_event_loop():
    schedule = testing.Schedule(1, gb.Link(), (0.001, 0.001), (0, 0), (testing.RunFor(100),))
    timeline = testing.run_programs(schedule, GENESIS, {0: lambda peer: peer.submit(limit())})
    assert "stored as #0.0" in timeline


@pytest.mark.long
def test_peer_takes_the_path_of_a_key_file(tmp_path):
    key_path, store = tmp_path / "ann.key", tmp_path / "ann.db"

    async def trade():
        async with aio.open_peer(Shop().genesis, key_path, store=store) as ann:
            await ann.submit(ORDER)
            return await ann.entry_count()

    assert [asyncio.run(trade()) for _ in range(2)] == [1, 2]
