"""A limit order expires at the close of the round in which it is signed."""

from datetime import UTC, datetime, timedelta

import pytest
import trio
from support.geneses import with_witness_terms
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook import testing
from gossipbook.book.payload import Placement
from gossipbook.finality.continuation import migration
from gossipbook.genesis import ms_at
from gossipbook.gossip.signing import own_log
from gossipbook.gossip.signing.round_cap import capped

START = datetime(2026, 1, 1, tzinfo=UTC)
CLOSE_S = 20


def at(seconds):
    return START + timedelta(seconds=seconds)


def bid(market="TEA", **terms):
    return gb.LimitOrder(market, "buy", price=10, quantity=1, **terms)


def cluster_of(**terms):
    markets = [gb.Market("TEA", closes=at(CLOSE_S)), gb.Market("JAM")]
    cluster = gb.sim.Cluster(
        with_witness_terms(gb.Genesis("rounds", markets), **terms), peers=1, witnesses=1, seed=1
    )
    cluster.run_for(1)
    return cluster


def signed_expiries_s(cluster):
    peer = cluster.peers[0]
    entry = peer.replica.logs[peer.peer_id].entries[-1]
    commands = sorted(pair for _, keyed in peer.replica.commands_in(entry) for pair in keyed)
    expiries_ms = [getattr(command, "expires_ms", 0) for _, command in commands]
    return [ms and ms / 1_000 - START.timestamp() for ms in expiries_ms]


def test_only_limit_orders_that_would_outlast_the_close_are_capped():
    cluster = cluster_of()
    resting = cluster.submit(0, bid()).order_id
    expected_s = {
        bid(): CLOSE_S,
        bid(time_in_force="ioc"): CLOSE_S,
        bid(time_in_force="fok"): CLOSE_S,
        bid(expires=timedelta(hours=1)): CLOSE_S,
        bid(expires=at(CLOSE_S + 0.001)): CLOSE_S,
        bid(expires=timedelta(seconds=5)): 6,
        bid("JAM"): 0,
        gb.MarketOrder("TEA", "sell", quantity=1): 0,
        gb.ReplaceOrder(resting, price=11): 0,
        gb.ReplaceOrder(resting, expires=at(99)): CLOSE_S,
        gb.CancelOrder(resting): 0,
    }
    cluster.submit(0, list(expected_s))
    assert signed_expiries_s(cluster) == list(expected_s.values())


@pytest.mark.parametrize(("signed_s", "expected_s"), [(CLOSE_S - 0.001, CLOSE_S), (CLOSE_S, 0)])
def test_close_that_has_passed_caps_nothing(signed_s, expected_s):
    cluster = cluster_of()
    cluster.run_for(signed_s - cluster.now)
    cluster.submit(0, bid())
    assert signed_expiries_s(cluster) == [expected_s]


@pytest.mark.parametrize("first_signer", ["today's", "0.6"])
@pytest.mark.parametrize("expires", [None, timedelta(hours=1), at(99)], ids=str)
def test_repeated_call_matches_its_order_in_a_later_round(monkeypatch, expires, first_signer):
    cluster = cluster_of()
    with monkeypatch.context() as patch:
        if first_signer == "0.6":
            patch.setattr(own_log, "capped", lambda commands, *_, **__: commands)
        first = cluster.submit(0, bid(expires=expires), client_id=1)
    cluster.approve(0, gb.ListMarket(gb.Market("TEA", closes=at(50))))
    cluster.run_for(1)
    assert cluster.submit(0, bid(expires=expires), client_id=1).order_id == first.order_id
    with pytest.raises(gb.UsageError, match="different commands"):
        cluster.submit(0, bid(expires=at(CLOSE_S - 1)), client_id=1)


@pytest.mark.parametrize(("market", "expires_s"), [("TEA", 10), ("JAM", CLOSE_S)])
def test_expiry_that_is_no_close_of_its_market_must_be_repeated(market, expires_s):
    cluster = cluster_of()
    cluster.submit(0, bid(market, expires=at(expires_s)), client_id=1)
    with pytest.raises(gb.UsageError, match="different commands"):
        cluster.submit(0, bid(market), client_id=1)


def test_repeated_call_matches_a_capped_order_whose_entry_is_pruned():
    cluster = cluster_of(checkpoint_every=16)
    first = cluster.submit(0, bid(), client_id=1)
    peer = cluster.peers[0]
    while not peer.replica.logs[peer.peer_id].first:
        peer.place([gb.MarketOrder("JAM", "sell", quantity=1)] * 64)
    assert cluster.submit(0, bid(), client_id=1).order_id == first.order_id


@virtual_time
@pytest.mark.parametrize("time_in_force", ["gtc", "ioc"])
async def test_late_order_does_not_trade_in_the_next_round(time_in_force):
    genesis = gb.Genesis("rounds", [gb.Market("TEA", closes=at(3))])
    async with testing.open_cluster(genesis, 2, witnesses=1) as cluster:
        host, guest = cluster.peers
        cluster.partition([1])
        late = await guest.submit(bid(time_in_force=time_in_force))
        await host.wait_until_closed("TEA")
        await host.approve(gb.ListMarket(gb.Market("TEA", closes=at(60))))
        await trio.sleep(1)
        await host.place(gb.LimitOrder("TEA", "sell", price=10, quantity=1))
        cluster.heal()
        assert (await guest.wait_until_final(late)).reason == "expired"
        assert not await host.ledger("TEA")


def listing(closes_s, symbol="TEA"):
    """Return the listing that moves the close; None clears it, and 0 halts the market."""
    if closes_s is None:
        return gb.ListMarket(gb.Market(symbol), clear="closes")
    return gb.ListMarket(gb.Market(symbol, closes=at(closes_s) if closes_s else gb.HALTED))


@pytest.mark.parametrize(
    ("change", "expected_s"),
    [
        (listing(50), 0),
        (listing(None), 0),
        (listing(10), CLOSE_S),
        (listing(0), CLOSE_S),
        (listing(50, "JAM"), CLOSE_S),
        (gb.ListMarket(gb.Market("TEA", tick_size="0.5")), CLOSE_S),
    ],
    ids=["later", "cleared", "earlier", "halt", "other market", "other term"],
)
def test_close_that_the_signer_is_postponing_caps_nothing(change, expected_s):
    genesis = gb.Genesis("rounds", [gb.Market("TEA", closes=at(CLOSE_S)), gb.Market("JAM")])
    cluster = gb.sim.Cluster(genesis, peers=2, witnesses=2, seed=1)
    cluster.run_for(1)
    cluster.approve(0, change)
    cluster.submit(0, bid())
    assert signed_expiries_s(cluster) == [expected_s]


@pytest.mark.parametrize(
    ("closes_s", "called_s", "pending_s", "expected_s"),
    [
        ([0, 20], 10, 20, 20),
        ([0, 20, 0, 60], 10, 60, 20),
        ([0, 20, 25, 0, 60], 10, 60, 25),
        ([0, 20, 0], 10, 60, 20),
        ([0, 20, 60], 10, 60, 60),
        ([0, 20, None], 10, None, 0),
        ([0, 20], 10, 60, 0),
        ([0, 20, 0, 60], 20, 60, 60),
        ([5, 20], 10, 20, 0),
    ],
    ids=[
        "closed",
        "next round",
        "next round after overtime",
        "own reopening",
        "overtime",
        "cleared",
        "own overtime",
        "called after the close",
        "never halted",
    ],
)
def test_call_that_has_waited_past_its_round_is_capped_at_that_close(
    closes_s, called_s, pending_s, expected_s
):
    """The call names the second revision, and is signed at 30 s."""
    first, *later = [listing(close_s).market for close_s in closes_s]
    genesis = gb.Genesis("rounds", [first]).with_revisions(later)
    (signed,) = capped(
        [Placement(1, 0, 10, 1, 0)],
        genesis,
        lambda _: listing(pending_s).market,
        called_ms=ms_at(at(called_s)),
        signed_ms=ms_at(at(30)),
    )
    assert signed.expires_ms == (expected_s and ms_at(at(expected_s)))


@virtual_time
@pytest.mark.long
async def test_order_that_is_retried_until_the_next_round_does_not_trade_in_it():
    genesis = gb.Genesis("rounds", [gb.Market("TEA", closes=gb.HALTED)])
    async with testing.open_cluster(genesis, 2, witnesses=1) as cluster:
        host = cluster.peers[0]
        await host.approve(listing(8), wait=True)
        await trio.sleep(1)
        await cluster.leave(1)
        cluster.partition([1])
        guest = await cluster.restart(1)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(lambda: guest.place(bid(), client_id=1, retry=True))
            await host.wait_until_closed("TEA")
            for closes_s in 0, 60:
                await host.approve(listing(closes_s), wait=True)
            await host.place(gb.LimitOrder("TEA", "sell", price=10, quantity=1))
            cluster.heal()
        assert (await guest.place(bid(), client_id=1)).reason == "expired"
        assert not await host.ledger("TEA")


@pytest.mark.long
@pytest.mark.parametrize("history", ["unsealed", "sealed", "expired"])
def test_repeated_call_matches_its_order_after_a_continuation_without_that_close(
    history, monkeypatch
):
    """Until 0.15, a continuation dropped the close that its terms omitted."""
    monkeypatch.setattr(migration, "completed_terms", lambda terms, *_: terms)
    genesis = gb.Genesis("rounds", [gb.Market("TEA", closes=at(8))])
    cluster = gb.sim.Cluster(genesis, peers=2, witnesses=1, seed=1)
    cluster.run_for(1)
    if history == "unsealed":
        cluster.partition({1})
    first = cluster.submit(1, bid(), client_id=1)
    cluster.run_for(12 if history == "expired" else 0.5)
    for index in 0, 1:
        cluster.crash(index)
    network = cluster.continue_network(0, cluster.genesis.changed(markets=[gb.Market("TEA")]))
    cluster.heal()
    for index in 0, 1:
        cluster.restart(index, network=network)
    cluster.run_for(5)
    assert cluster.submit(1, bid(), client_id=1).order_id == first.order_id
    if history != "expired":
        with pytest.raises(gb.UsageError, match="different commands"):
            cluster.submit(1, bid(expires=at(7)), client_id=1)


@virtual_time
async def test_order_follows_an_extension_whose_seal_has_just_arrived():
    genesis = gb.Genesis("rounds", [gb.Market("TEA", closes=at(CLOSE_S))])
    async with testing.open_cluster(genesis, 2, witnesses=1) as cluster:
        host, guest = cluster.peers
        await host.approve(listing(50))
        while not guest.running.replica.sealed.checkpoint_is_due:
            await trio.sleep(0.005)
        assert (await guest.place(bid())).order.expires == at(50)
