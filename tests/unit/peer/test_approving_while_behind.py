"""``approve`` draws no conclusion from an old state, and its wait ends once an obstacle is gone."""

from contextlib import asynccontextmanager

import pytest
import trio
from support.levels import first_seal
from support.trio_peers import keypair, until
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook import testing

KEY = keypair(8).peer_id
FUNDS = gb.Funds(quantity=5, cash=500)
GENESIS = gb.Genesis(
    "club", [gb.Market("TEA", funds=FUNDS)], [keypair(1).peer_id], witnesses=[keypair(1).peer_id]
)
HALT = gb.ListMarket(gb.Market("TEA", closes=gb.HALTED))
REOPEN = gb.ListMarket(gb.Market("TEA"), clear="closes")
ADMIT = gb.Admit(KEY, witness=False)

pytestmark = pytest.mark.long


@asynccontextmanager
async def club(witnesses, peers):
    async with testing.open_cluster(GENESIS, peers=peers, witnesses=witnesses) as cluster:
        await first_seal(cluster.peers[0])
        with trio.fail_after(120):
            yield cluster


async def make(witnesses, *changes):
    for change in changes:
        async with trio.open_nursery() as nursery:
            for witness in witnesses:
                nursery.start_soon(lambda peer=witness, c=change: peer.approve(c, wait=True))


@asynccontextmanager
async def waiting(peer, *changes):
    """Yield the list of the changes whose waiting ``approve`` has returned."""
    made = []

    async def call(change):
        await peer.approve(change, wait=True)
        made.append(change)

    async with trio.open_nursery() as nursery:
        for change in changes:
            nursery.start_soon(call, change)
        yield made
        nursery.cancel_scope.cancel()


@virtual_time
@pytest.mark.parametrize("is_halt_stored", [True, False])
async def test_restarted_witness_proposes_what_only_its_old_history_shows(is_halt_stored):
    async with club(4, 4) as cluster:
        others = cluster.peers[:3]
        if is_halt_stored:
            await make(cluster.peers, HALT)
        await cluster.crash(3)
        await make(others, HALT, REOPEN, ADMIT)
        await trio.sleep(1)
        late = await cluster.restart(3)
        async with waiting(late, HALT, gb.Remove(KEY)) as made:
            await trio.sleep(4)
            assert not made
            await make(others[:2], HALT, gb.Remove(KEY))
            await until(lambda: len(made) == 2, "both calls return", within_s=2)


@virtual_time
async def test_restarted_witness_is_not_refused_for_its_old_state():
    async with club(4, 4) as cluster:
        others = cluster.peers[:3]
        await cluster.crash(3)
        successor = gb.Replace(KEY, keypair(9).peer_id)
        await make(others, ADMIT, successor)
        late = await cluster.restart(3)
        await late.approve(successor, wait=True)
        assert late.keys_of(KEY)[0] == successor.new


@virtual_time
async def test_cut_off_witness_returns_only_for_permanent_changes_and_holds_its_answer(caplog):
    async with club(2, 2) as cluster, cluster.peers[1].events() as events:
        first, second = cluster.peers
        await make(cluster.peers, ADMIT, gb.Remove(KEY))
        await first.approve(HALT)
        async for request in events:
            if isinstance(request, gb.ApprovalRequested) and request.change == HALT:
                break
        cluster.partition({1})
        await until(lambda: not second.caught_up, "the cut is noticed", within_s=60)
        async with waiting(second, REOPEN, gb.Remove(KEY)) as made:
            await trio.sleep(4)
            assert set(made) == {gb.Remove(KEY)}
        assert "to list TEA is waiting: this peer has not caught up" in caplog.text
        length = second.replica.head(second.peer_id).length
        await second.approve(request.change)
        assert second.replica.head(second.peer_id).length == length
        cluster.heal()
        await second.approve(request.change, wait=True)
        assert second.genesis.market("TEA").closes == gb.HALTED


@virtual_time
async def test_removal_of_a_key_that_was_never_a_member_returns_with_a_warning(caplog):
    async with club(1, 2) as cluster:
        for peer in cluster.peers:
            for change in (gb.Remove(KEY), gb.Demote(KEY)):
                caplog.clear()
                await peer.approve(change, wait=True)
                assert "has never been a member" in caplog.text


@virtual_time
async def test_repeated_removal_of_a_member_is_no_surprise(caplog):
    async with club(1, 2) as cluster:
        host, guest = cluster.peers
        for _ in range(2):
            await host.approve(gb.Remove(guest.peer_id), wait=True)
        assert "has never been a member" not in caplog.text


@virtual_time
async def test_blocked_listing_logs_why_and_takes_effect_once_the_order_is_gone(caplog):
    lower = gb.ListMarket(gb.Market("TEA", funds=gb.Funds(quantity=5, cash=100)))
    async with club(2, 2) as cluster:
        first, second = cluster.peers
        await second.approve(lower)
        await second.submit(gb.LimitOrder("TEA", "buy", price=100, quantity=4))
        length = first.replica.head(first.peer_id).length
        async with waiting(first, lower) as made:
            await trio.sleep(4)
            assert not made and "is waiting: these funds for TEA would overdraw" in caplog.text
            assert first.replica.head(first.peer_id).length == length + 1
            await second.cancel_orders()
            await until(lambda: bool(made), "the call returns", within_s=3)
        assert first.genesis.market("TEA").funds[None] == (5, 100)


@virtual_time
async def test_witness_that_hands_over_its_funds_and_role_sees_the_change_made():
    keys = [keypair(number) for number in range(1, 6)]
    ids = [key.peer_id for key in keys]
    tea = gb.Market("TEA", funds={ids[0]: FUNDS})
    genesis = gb.Genesis("club", [tea], ids, witnesses=ids[:4])
    async with gb.open_peers(genesis, 5, keypairs=keys) as (giver, *others, taker):
        await giver.place(gb.LimitOrder("TEA", "buy", price=1, quantity=1))
        handover = gb.Replace(giver.peer_id, taker.peer_id)
        for other in others:
            await other.approve(handover, force=True)
        await giver.approve(handover, wait=True, force=True)
        assert giver.replica.has_endowment(taker.peer_id)


@virtual_time
async def test_key_whose_admission_is_pending_is_not_reported_as_removed():
    async with club(1, 2) as cluster:
        host = cluster.peers[0]
        await host.approve(gb.Admit(KEY, witness=False))
        with pytest.raises(gb.UsageError, match="`withdraw`"):
            await host.approve(gb.Remove(KEY), wait=True)
