"""The values that a peer returns can be pickled and copied without changing."""

import copy
import pickle
from datetime import timedelta
from typing import Any

import trio
from support.trio_peers import drain_events, keypair, linked_peers
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.market_data import Candles, Depth, Positions

MARKETS = [gb.Market("TEA", "0.01", "0.1")]


def check_round_trips(**values: Any) -> None:
    for name, value in values.items():
        assert value, f"there is nothing in {name}"
        assert pickle.loads(pickle.dumps(value)) == value, name
        assert copy.deepcopy(value) == copy.copy(value) == value, name


@virtual_time
async def test_all_values_returned_by_a_peer_can_be_pickled_and_copied() -> None:
    keys = {name: keypair(number).peer_id for number, name in enumerate(("alice", "bob"), 1)}
    genesis = gb.Genesis("tea", MARKETS, keys, witnesses=keys.values())
    async with linked_peers(2, genesis=genesis) as (alice, bob), alice.events() as events:
        ask = gb.LimitOrder("TEA", "sell", price="9.50", quantity=3, expires=timedelta(hours=1))
        asked = await alice.submit(ask)
        await gb.wait_until_equal([alice, bob])
        await bob.submit(gb.MarketOrder("TEA", "buy", quantity=1))
        await gb.wait_until_equal([alice, bob])
        await alice.submit(gb.ReplaceOrder(asked.order_id, price="9.60"))
        await alice.approve(gb.Remove(keys["bob"]), force=True)
        await trio.sleep(1)
        history = alice.history("TEA")
        aggregates = Candles(timedelta(minutes=1)), Depth(), Positions()
        check_round_trips(
            genesis=alice.genesis,
            book=alice.book("TEA"),
            depth=alice.depth("TEA"),
            trades=alice.trades("TEA", final=True),
            fills=alice.fills("TEA"),
            orders=alice.orders(),
            order=alice.order(asked.order_id),
            outcome=alice.outcome(asked.command_id),
            history=history,
            commands=alice.commands("TEA"),
            membership=alice.membership,
            proposals=alice.membership.proposals,
            finality=alice.finality,
            seals=list(alice.final_seals),
            links=alice.links(),
            statistics=alice.statistics(),
            events=await drain_events(events),
            market_data=[aggregate.feed(history) for aggregate in aggregates],
        )
        for aggregate in aggregates:  # an unpickled aggregate resumes with the same state
            later = pickle.loads(pickle.dumps(aggregate))
            for instance in (later, aggregate):
                for event in reversed(history.events):
                    instance.take_back(event)
            assert later.changes() == aggregate.changes() is not None


def test_fork_proof_can_be_pickled_and_copied() -> None:
    cluster = gb.sim.Cluster(gb.Genesis("tea", MARKETS), peers=3, seed=1)
    cluster.equivocate(1)
    cluster.run_for(2)
    check_round_trips(proofs=cluster.peers[0].proofs())


def test_books_with_the_same_orders_and_history_are_equal() -> None:
    def book(*prices: int) -> gb.Book:
        cluster = gb.sim.Cluster(gb.Genesis("tea", MARKETS), peers=1, seed=1)
        for price in prices:
            cluster.submit(0, gb.LimitOrder("TEA", "buy", price=price, quantity=1))
        return cluster.peers[0].book("TEA")

    assert book(9, 8) == book(9, 8) != book(9)
    assert len({book(9, 8), book(9, 8), book(9)}) == 2
    assert book() != "TEA"
