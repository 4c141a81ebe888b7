"""A limit order expires at the close of the round in which it is signed."""

from datetime import UTC, datetime, timedelta

import pytest
import trio
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook import testing
from gossipbook.signing import own_log

START = datetime(2026, 1, 1, tzinfo=UTC)
CLOSE_S = 20


def at(seconds):
    return START + timedelta(seconds=seconds)


def bid(market="TEA", **terms):
    return gb.LimitOrder(market, "buy", price=10, quantity=1, **terms)


def cluster_of(**terms):
    markets = [gb.Market("TEA", closes=at(CLOSE_S)), gb.Market("JAM")]
    cluster = gb.sim.Cluster(gb.Genesis("rounds", markets, **terms), peers=1, witnesses=1, seed=1)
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
            patch.setattr(own_log, "capped", lambda commands, *_: commands)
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
