"""A listing with ``if_absent`` is safe to repeat, and ``wait_until_listed`` awaits its market."""

import pickle
from contextlib import asynccontextmanager

import pytest
import trio
from support.levels import first_seal
from support.trio_peers import keypair, until
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook import testing
from gossipbook.sim import Cluster

GENESIS = gb.Genesis("club", [gb.Market("TEA")])


def jam(cap, **terms):
    """Return a listing of JAM, whose cap tells it from the others."""
    return gb.ListMarket(gb.Market("JAM", max_open_orders=cap, **terms), if_absent=True)


def caps(peer):
    return [market.max_open_orders for market in peer.genesis.revisions if market.symbol == "JAM"]


def pending_caps(peer):
    return [listing.market.max_open_orders for listing in peer.listings]


@asynccontextmanager
async def club(witnesses, peers):
    async with testing.open_cluster(GENESIS, peers=peers, witnesses=witnesses) as cluster:
        await first_seal(cluster.peers[0])
        with trio.fail_after(120):
            yield cluster


def test_condition_is_part_of_the_value():
    listing = jam(1)
    assert pickle.loads(pickle.dumps(listing)) == listing != gb.ListMarket(listing.market)
    assert repr(listing).endswith("max_open_orders=1), if_absent=True)")
    with pytest.raises(gb.UsageError, match="is not a Market"):
        gb.ListMarket("JAM", if_absent=True)


@pytest.mark.long
@virtual_time
async def test_concurrent_cancelled_and_late_calls_sign_one_listing():
    async with club(1, 2) as cluster:
        host, guest = cluster.peers
        length = host.replica.head(host.peer_id).length
        with trio.move_on_after(0):
            await host.approve(jam(9))
        with pytest.raises(gb.UsageError, match="not a witness"):
            await guest.approve(jam(9))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(guest.wait_until_listed, "JAM")
            for cap in (1, 2, 3):
                nursery.start_soon(lambda cap=cap: host.approve(jam(cap), wait=True))
        for peer in (host, guest):
            await peer.approve(jam(4, tick_size="7"))
        assert caps(host) == caps(guest) and len(caps(host)) == 1
        assert host.replica.head(host.peer_id).length == length + 1


@pytest.mark.long
@virtual_time
@pytest.mark.parametrize("case", ["unsent", "kept", "lost"])
async def test_restarted_witness_awaits_the_listing_that_it_has_pending(case):
    async with club(2, 2) as cluster:
        if case == "unsent":
            cluster.partition({0})
        await cluster.peers[0].approve(jam(1))
        await trio.sleep(1)
        await cluster.crash(0)
        cluster.heal()
        first = await cluster.restart(0, "lost" if case == "lost" else "kept")
        await first.approve(jam(2))
        assert pending_caps(first) == [1]
        async with trio.open_nursery() as nursery:
            nursery.start_soon(cluster.peers[1].approve, jam(1))
            await first.approve(jam(3), wait=True)
        assert caps(first) == [1] and not first.listings


@pytest.mark.long
@virtual_time
async def test_witness_that_is_behind_proposes_nothing_and_logs_why(caplog):
    async with club(4, 4) as cluster:
        *others, late = cluster.peers
        cluster.partition({3})
        await until(lambda: not late.caught_up, "the cut is noticed", within_s=60)
        for peer in others:
            await peer.approve(jam(1))
        await late.wait_until_listed("TEA")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(late.approve, jam(2))
            await trio.sleep(4)
            assert "to list JAM is waiting: this peer has not caught up" in caplog.text
            cluster.heal()
        assert caps(late) == [1] and late.replica.head(late.peer_id).length == 0


@pytest.mark.long
@virtual_time
async def test_wait_ends_with_the_terms_of_other_witnesses_and_fails_after_a_withdrawal(caplog):
    async with club(4, 4) as cluster, trio.open_nursery() as nursery:
        first, *others = cluster.peers
        await first.approve(jam(1))
        nursery.start_soon(first.withdraw_approvals, "JAM")
        with pytest.raises(gb.GossipbookError, match="withdrawn"):
            await first.approve(jam(1), wait=True)

        async def outvote():
            for peer in others:
                await peer.approve(jam(3))
                await trio.sleep(2)

        nursery.start_soon(outvote)
        await first.approve(jam(2), wait=True)
        assert caps(first) == [3]
        assert "other witnesses have approved other terms" in caplog.text


@virtual_time
async def test_wait_for_a_symbol_that_cannot_be_listed_raises():
    async with gb.open_peers(GENESIS, 1) as (peer,):
        await peer.wait_until_listed("TEA")
        with pytest.raises(gb.NoFinality):
            await peer.wait_until_listed("JAM")
        with pytest.raises(gb.NoFinality):
            await peer.approve(jam(1), wait=True)
        for symbol in ("", "J M", None):
            with pytest.raises(gb.UsageError, match="is not allowed"):
                await peer.wait_until_listed(symbol)


@pytest.mark.long
def test_simulated_witnesses_list_a_symbol_once():
    cluster = Cluster(GENESIS, peers=2, witnesses=2)
    cluster.run_for(1)
    for cap in (1, 2):
        cluster.approve(0, jam(cap))
    cluster.crash(0)
    cluster.restart(0)
    with pytest.raises(gb.OwnHeadUnconfirmed, match="has not caught up"):
        cluster.approve(0, jam(3))
    for cap in (1, 4):
        cluster.propose(jam(cap))
    cluster.run_until_converged()
    assert caps(cluster.peers[0]) == [1] and not cluster.peers[0].listings


@pytest.mark.long
@virtual_time
async def test_funds_for_a_replaced_key_get_a_warning(caplog):
    old, new, funds = keypair(8).peer_id, keypair(9).peer_id, gb.Funds(1, 1)
    async with club(1, 1) as cluster:
        (host,) = cluster.peers
        await host.approve(gb.ListMarket(gb.Market("TEA", funds={old: funds})), wait=True)
        await host.approve(gb.Replace(old, new), wait=True)
        await host.approve(gb.ListMarket(gb.Market("TEA", funds={old: funds, new: funds})))
        assert "replaced key" not in caplog.text  # that row is unchanged
        await host.approve(jam(1, funds={old: funds}))
        assert "the funds of JAM name a replaced key" in caplog.text
        assert f"{old.hex()[:8]} (now {new.hex()[:8]})" in caplog.text
