"""``Peer.place``: submitting an order and waiting for its final result."""

import pickle
from decimal import Decimal

import pytest
import trio
from support.geneses import with_witness_terms
from support.scenario import limit
from support.trio_peers import keypair, linked_peers
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook import testing

pytestmark = virtual_time

WITNESSES = [keypair(number).peer_id for number in (1, 2, 3)]
TEA = gb.Market("ONE", tick_size="0.01")
SEALED = gb.Genesis("placing", [TEA], witnesses=WITNESSES[:1])
ALL_MUST_SIGN = gb.Genesis("placing by three", [TEA], witnesses=WITNESSES)


async def test_result_has_fills_average_price_and_remaining_quantity() -> None:
    async with linked_peers(2, genesis=SEALED) as (alice, bob):
        offers = [gb.LimitOrder("ONE", "sell", price=p, quantity=2) for p in ("9.90", "10.00")]
        for offered in await alice.place(offers):
            assert (offered.state, offered.fills, offered.average_price) == ("open", (), None)
        result = await bob.place(gb.LimitOrder("ONE", "buy", price=10, quantity=5))
        assert (result.state, result.filled, result.remaining) == ("open", 4, 1)
        assert [(fill.price, fill.quantity) for fill in result.fills] == [
            (Decimal("9.90"), 2),
            (Decimal("10.00"), 2),
        ]
        assert result.average_price == Decimal("9.95") and result.order.final
        assert str(result) == "buy 5 at 10.00 in ONE: 1 resting, 4 filled; 9.95 on average"
        assert bob.order(result.order.order_id) == result.order and bob.is_final(result.receipt)
        assert pickle.loads(pickle.dumps(result)) == result


async def test_rejected_order_returns_a_result_with_the_reason() -> None:
    async with linked_peers(1, genesis=SEALED) as (peer,):
        await peer.place(limit("sell"))
        refused = await peer.place(
            gb.LimitOrder("ONE", "buy", price=100, quantity=1, post_only=True)
        )
        assert (refused.state, refused.reason) == ("rejected", "post-only-would-trade")
        market = await peer.place(gb.MarketOrder("ONE", "buy", quantity=3))
        assert (market.state, market.filled, market.reason) == ("cancelled", 1, "market-remainder")
        nowhere = gb.OrderId("ONE", peer.peer_id, 0, 200)
        assert await peer.wait_until_final(await peer.submit(gb.CancelOrder(nowhere))) is None


async def test_placing_is_refused_for_a_cancel_command_or_without_witnesses() -> None:
    async with linked_peers(1) as (peer,):
        with pytest.raises(gb.NoFinality, match="witnesses"):
            await peer.place(limit())
        assert peer.entry_count == 0
    async with linked_peers(1, genesis=SEALED) as (peer,):
        order = await peer.place(limit())
        with pytest.raises(gb.UsageError, match="submit"):
            await peer.place(gb.CancelOrder(order.order.order_id))  # type: ignore[call-overload]
        assert peer.entry_count == 1


async def test_order_survives_a_timeout_and_is_found_by_client_id() -> None:
    network = gb.MemoryNetwork()
    async with linked_peers(3, genesis=ALL_MUST_SIGN, network=network) as (alice, *_):
        network.partition(["2"])
        with trio.move_on_after(5) as scope:
            await alice.place(limit(), client_id=7)
        assert scope.cancelled_caught
        (receipt,) = await alice.receipts(7)
        assert [order.order_id for order in alice.orders()] == [receipt.order_id]
        network.heal()
        with trio.fail_after(60):
            again = await alice.place(limit(), client_id=7)
        assert again.receipt == receipt and again.state == "open" and alice.entry_count == 1


@pytest.mark.long
async def test_placed_orders_get_final_results_although_rollbacks_are_throttled(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("gossipbook.replica.market.REPLAY_COST_US", 20_000)
    network = gb.MemoryNetwork(link=gb.Link((0.01, 0.05)))
    settings = gb.ReplicaSettings(free_undo=0)
    results: list[gb.OrderResult] = []

    async def trade(peer: gb.Peer) -> None:
        results.extend([await peer.place(limit()) for _ in range(4)])

    async with (
        linked_peers(3, genesis=ALL_MUST_SIGN, network=network, settings=settings) as peers,
        trio.open_nursery() as nursery,
    ):
        for peer in peers * 2:
            nursery.start_soon(trade, peer)
            await trio.sleep(0.01)
            peer.book("ONE")  # applies tentative orders, which late ones then displace
    assert [(result.state, result.order.final) for result in results] == [("open", True)] * 24


async def test_reading_a_final_result_rolls_back_no_tentative_orders() -> None:
    network = gb.MemoryNetwork()
    async with linked_peers(3, genesis=ALL_MUST_SIGN, network=network) as (alice, bob, _):
        offer = await alice.place(gb.LimitOrder("ONE", "sell", price=10, quantity=5))
        network.partition(["2"])
        await bob.submit(gb.LimitOrder("ONE", "buy", price=10, quantity=2))
        await trio.sleep(2)
        assert alice.order(offer.order.order_id).remaining == 3
        undone = alice.statistics().undone_commands
        assert await alice.wait_until_final(offer.receipt) == offer.order
        assert alice.statistics().undone_commands == undone


async def test_closed_peer_returns_a_final_result_despite_rollback_throttling(
    monkeypatch,
) -> None:
    monkeypatch.setattr(
        "gossipbook.replica.market.MarketReplica.earliest_apply_us", lambda _: 10**8
    )
    async with linked_peers(3, genesis=ALL_MUST_SIGN) as (alice, *_):
        receipt = await alice.submit(limit())
        await trio.sleep(1)
    status = await alice.wait_until_final(receipt)
    assert status is not None and (status.state, status.final) == ("open", True)


async def test_orders_submitted_during_a_write_share_protocol_steps_and_an_entry(monkeypatch):
    async with linked_peers(1, genesis=SEALED) as (peer,):
        await peer.place(limit())
        steps, finish = [], peer.running._finish
        monkeypatch.setattr(peer.running, "_finish", lambda: steps.append(1) or finish())
        async with trio.open_nursery() as nursery:
            for _ in range(200):
                nursery.start_soon(peer.place, limit())
        assert len(peer.orders()) == 201 and peer.entry_count == 3
        assert len(steps) < 40


async def test_hooks_that_follow_seals_run_only_for_a_new_entry_or_seal(monkeypatch):
    async with linked_peers(1, genesis=SEALED) as (peer,):
        await peer.place(limit())
        calls = []
        monkeypatch.setattr(peer.running.finality.renewals, "after_step", lambda: calls.append(1))
        await trio.sleep(3)
        await peer.place(limit())
        await trio.sleep(3)
        assert len(calls) == 2


@pytest.mark.parametrize("idle_count", [0, 17, 18, 19])
async def test_calls_that_one_seal_completes_share_their_next_entry(idle_count):
    """Even if the last of them submits nothing, the others are signed at once."""
    async with linked_peers(1, genesis=SEALED) as (peer,):
        receipt, entries, waits_s = await peer.submit(limit()), set(), []

        async def respond(submits: bool) -> None:
            await peer.wait_until_final(receipt)
            if submits:
                began_s = trio.current_time()
                entries.add((await peer.submit(limit())).entry_id)
                waits_s.append(trio.current_time() - began_s)

        async with trio.open_nursery() as nursery:
            for number in range(20):
                nursery.start_soon(respond, number >= idle_count)
        assert len(entries) == 1 and max(waits_s) < 0.001
        assert peer._driver.waits.waking_count == 0


async def test_seal_wakes_only_the_calls_whose_entries_it_covers(monkeypatch):
    network = gb.MemoryNetwork(link=gb.Link((0.1, 0.1)))
    async with linked_peers(3, genesis=ALL_MUST_SIGN, network=network) as (peer, _, _):
        await peer.place(limit())
        waits, wait = [], peer._driver.waits._park
        monkeypatch.setattr(peer._driver.waits, "_park", lambda on: waits.append(on) or wait(on))
        first_seal = peer.replica.sealed.number
        async with trio.open_nursery() as nursery:
            for _ in range(20):
                nursery.start_soon(peer.place, limit())
                await trio.sleep(0.05)
        assert peer.replica.sealed.number > first_seal + 2
        assert len(waits) == 20


@pytest.mark.long
async def test_result_has_the_fills_that_a_state_sync_has_skipped() -> None:
    genesis = with_witness_terms(gb.Genesis("outage", [TEA]), checkpoint_every=20)
    link = gb.Link(latency=(0.05, 0.05))
    async with testing.open_cluster(genesis, 2, witnesses=1, link=link) as cluster:
        seller, buyer = cluster.peers
        await seller.place([limit("sell", 8), limit("sell", 9), limit("sell", 10)])

        async def outage() -> None:
            await trio.sleep(0.08)  # the orders have arrived, but their seal has not
            cluster.partition({1})
            for _ in range(8):
                await seller.place([limit("sell", 90), limit("buy", 90)] * 10)
                await trio.sleep(3)
            await seller.place(limit("sell", 11))
            cluster.heal()

        cluster.start_soon(0, outage)
        orders = [limit("buy", 9, 2), limit("buy", 11, 3), limit("buy", 1)]
        filled, resting, _ = await buyer.place(orders, client_id=1)
        assert [fill.price for fill in filled.fills] == [8, 9]
        assert resting.fills[0].price == 10
        await trio.sleep(3)
        assert [fill.price for fill in buyer.fills("ONE", 1)] == [11]
        with pytest.raises(gb.HistoryForgotten):  # the others were skipped
            buyer.fills("ONE", 2)
        results = await buyer.place(orders, client_id=1)
        assert [[fill.price for fill in r.fills] for r in results] == [[8, 9], [10, 11], []]


@pytest.mark.long
@pytest.mark.parametrize(
    ("blocks", "timeout_s"), [("lost", 1), ("withheld", 1), ("withheld", 60), ("closed", 1)]
)
async def test_result_is_returned_without_the_fills_that_no_peer_supplies(
    blocks: str, timeout_s: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def load(_: object) -> None:
        if blocks == "withheld":
            await trio.sleep_forever()
        if blocks == "closed":
            raise gb.PeerClosed("closed")

    genesis = with_witness_terms(gb.Genesis("pruning", [TEA]), checkpoint_every=4)
    async with gb.open_peers(genesis, 1, witnesses=1) as (peer,):
        orders = [limit("sell", 8), limit("buy", 8)]
        first = await peer.place(orders, client_id=1)
        while peer.trades("ONE"):
            await peer.place([limit("sell", 90)] * 4)
            await trio.sleep(1)
        assert (await peer.place(orders, client_id=1))[0].fills == first[0].fills
        monkeypatch.setattr(peer._driver.ledger, "load", load)
        began_s = trio.current_time()
        with trio.fail_after(timeout_s):
            result, _ = await peer.place(orders, client_id=1)
        assert trio.current_time() < began_s + 3
        assert (result.filled, result.fills, result.average_price) == (1, (), None)
