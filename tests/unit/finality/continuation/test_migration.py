"""Continuing a network without witnesses changes no trade, position or resting order."""

from datetime import timedelta

import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st
from reference.authors import START_MS, TestAuthor, at, buy, sell
from support.geneses import with_witness_terms

import gossipbook as gb
from gossipbook.finality.continuation.migration import continue_store, follow, replica_of
from gossipbook.genesis import time_at
from gossipbook.log.seal import MAX_LOGS
from gossipbook.replica.stored import StoredState
from gossipbook.sim import Cluster

pytestmark = pytest.mark.long

SYMBOLS = "TEA", "JAM"
orders = st.builds(
    gb.LimitOrder,
    st.sampled_from(SYMBOLS),
    st.sampled_from(["buy", "sell"]),
    price=st.integers(5, 6),
    quantity=st.integers(1, 3),
    expires=st.sampled_from([None, timedelta(seconds=2), timedelta(hours=1)]),
)
steps = st.lists(st.tuples(st.integers(0, 2), orders, st.sampled_from([0, 0.3, 3])), min_size=8)


def state_of(peer, keys):
    return [
        (
            peer.statistics().trades,
            peer.depth(symbol),
            peer.book(symbol).bids + peer.book(symbol).asks,
            [(order.order_id, order.remaining, order.expires) for order in peer.orders(symbol)],
            [peer.position(symbol, key) for key in keys],
            [peer.available(symbol, key) for key in keys],
        )
        for symbol in SYMBOLS
    ]


@pytest.mark.release
@settings(max_examples=25, phases=[Phase.generate])
@given(
    steps=steps,
    funds=st.sampled_from([None, gb.Funds(cash=20, quantity=4)]),
    closes_s=st.sampled_from([None, 5, 1_000]),
    has_fork=st.booleans(),
    checkpoint_every=st.sampled_from([16, 16_384]),
)
def test_state_is_the_same_before_and_after(steps, funds, closes_s, has_fork, checkpoint_every):
    closes = closes_s and time_at(START_MS + 1_000 * closes_s)
    markets = [gb.Market("TEA", funds=funds), gb.Market("JAM", closes=closes)]
    members = funds and [TestAuthor(number).author for number in range(3)]
    genesis = with_witness_terms(
        gb.Genesis("shop", markets, members=members, start=START_MS),
        checkpoint_every=checkpoint_every,
    )
    cluster = Cluster(genesis, peers=3, witnesses=0, seed=1)
    cluster.run_for(1)
    for index, order, pause_s in steps:
        cluster.submit_nowait(index, order)
        cluster.run_for(pause_s)
    cluster.run_for(1)
    if has_fork:
        cluster.equivocate(2)
    cluster.run_for(6)
    assert bool(cluster.peers[0].proofs()) == has_fork
    keys = [peer.peer_id for peer in cluster.peers]
    before = [state_of(peer, keys) for peer in cluster.peers[:2]]
    for index in range(3):
        cluster.crash(index)
    network = cluster.continue_network(0, cluster.genesis.changed(witnesses=keys[:2]))
    for index in range(2):
        cluster.restart(index, network=network)
    assert [state_of(peer, keys) for peer in cluster.peers[:2]] == before
    cluster.run_for(3)
    assert [state_of(peer, keys) for peer in cluster.peers[:2]] == before


def test_more_keys_than_a_seal_can_list_keep_their_trades():
    """Each visitor bids a higher price than the last, and one trader sells to each."""
    seller, entries, count = TestAuthor(1), [], MAX_LOGS + 50
    for number in range(1, count + 1):
        visitor = TestAuthor(2)
        visitor.keypair = gb.Keypair.from_seed(number.to_bytes(32, "big"))
        visitor.author = visitor.keypair.peer_id
        entries.append(visitor.write(buy(2 * number), hlc=at(2 * number)))
        entries.append(seller.write(sell(1), hlc=at(2 * number + 1)))
    stored = StoredState(entries, clock_high_water=at(3 * count))
    terms = seller.genesis.changed(witnesses=[seller.author])
    made = continue_store(seller.genesis, stored, seller.author, terms)
    followed = follow(seller.genesis, stored, seller.author, made.genesis)
    before = replica_of(seller.genesis, stored, seller.author)
    for network in made, followed:
        next_store = StoredState(checkpoint=network.write.checkpoint)
        after = replica_of(network.genesis, next_store, seller.author)
        assert after.trade_count() == count
        assert after.market("AAA").engine.totals == before.market("AAA").engine.totals
