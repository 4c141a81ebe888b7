"""Funds and hours in a running network: changes of terms, replacement keys, continuation."""

from datetime import timedelta

import pytest
from oracles.judge import judge

import gossipbook as gb
from gossipbook.genesis import time_at
from gossipbook.sim.checkers import SealsAgree

KEYS = [gb.Keypair.from_seed(bytes([number + 1]) * 32) for number in range(7)]
IDS = [key.peer_id for key in KEYS]
SELLER, BUYER, HEIR = 3, 4, 5
FUNDED = gb.Market("X", funds=gb.Funds(5, 500))
BY_KEY = gb.Market("X", funds=dict.fromkeys(IDS[:5], gb.Funds(5, 500)))


def network(*markets, members=IDS[:5], **options):
    """Return five peers, of which the first is the only witness."""
    genesis = gb.Genesis("funds", markets, members, witnesses=IDS[:1], **options)
    cluster = gb.sim.Cluster(genesis, peers=5, keypairs=KEYS, watched=True)
    cluster.on_step(SealsAgree())
    cluster.run_for(2)
    return cluster


def place(cluster, index, side, quantity, price=100, **options):
    order = gb.LimitOrder("X", side, price=price, quantity=quantity, **options)
    return cluster.peers[index].place(order).order


def approve(cluster, change):
    cluster.approve(0, change)
    cluster.run_for(1)


def relist(cluster, *sizes, clear=(), **terms):
    approve(cluster, gb.ListMarket(gb.Market("X", *sizes, **terms), clear=clear))


def available(cluster, index):
    """Return a member's available funds, on which all correct peers must agree."""
    (funds,) = {peer.available("X", IDS[index]) for peer in cluster.correct_peers}
    return funds


def after(cluster, seconds):
    return time_at(cluster.peers[0].running.local_ms) + timedelta(seconds=seconds)


def traded(market=FUNDED, **options):
    """Return a network in which the seller has sold 2 at 100, and offers another at 110."""
    cluster = network(market, **options)
    place(cluster, SELLER, "sell", 2)
    place(cluster, BUYER, "buy", 2)
    offer = place(cluster, SELLER, "sell", 1, price=110)
    cluster.run_for(0.5)
    assert available(cluster, SELLER) == (2, 700)
    assert available(cluster, BUYER) == (7, 300)
    return cluster, offer.order_id


def finish(cluster):
    cluster.run_until_converged()
    judge(cluster)


def test_member_cannot_sell_or_spend_more_than_it_has():
    cluster, _ = traded()
    assert place(cluster, SELLER, "sell", 3).reason == "insufficient-funds"
    assert place(cluster, BUYER, "buy", 1, price=301).reason == "insufficient-funds"
    assert place(cluster, BUYER, "buy", 3).state == "open"
    assert cluster.peers[BUYER].available("X") == (7, 0)
    finish(cluster)


def test_final_funds_leave_out_tentative_orders():
    cluster, _ = traded()
    cluster.submit(BUYER, gb.LimitOrder("X", "buy", price=110, quantity=1))
    assert cluster.peers[BUYER].available("X") == (8, 190)
    assert cluster.peers[BUYER].available("X", final=True) == (7, 300)


def test_default_funds_apply_only_to_current_and_former_members():
    cluster, _ = traded()
    assert available(cluster, HEIR) == (0, 0)
    approve(cluster, gb.Admit(IDS[HEIR]))
    cluster.crash(SELLER)
    approve(cluster, gb.Remove(IDS[SELLER]))
    assert (available(cluster, HEIR), available(cluster, SELLER)) == ((5, 500), (3, 700))


def test_market_without_funds_reports_no_available_funds():
    assert network(gb.Market("X")).peers[0].available("X") is None


# ---------------------------------------------------------------- changes of terms


def test_listing_overwrites_only_the_endowments_that_it_specifies():
    cluster, _ = traded()
    relist(cluster, funds={IDS[BUYER]: gb.Funds(5, 900)})
    assert (available(cluster, SELLER), available(cluster, BUYER)) == ((2, 700), (7, 700))
    relist(cluster, funds=gb.Funds(6, 500))
    assert (available(cluster, SELLER), available(cluster, BUYER)) == ((3, 700), (7, 700))
    finish(cluster)


def test_refining_tick_and_lot_sizes_preserves_funds_holdings_and_hours():
    cluster, _ = traded()
    closes = after(cluster, 60)
    relist(cluster, closes=closes)
    relist(cluster, "0.5", "0.1")
    assert cluster.genesis.market("X") == gb.Market(
        "X", "0.5", "0.1", funds=gb.Funds(5, 500), closes=closes
    )
    assert available(cluster, SELLER) == (2, 700)
    assert place(cluster, SELLER, "sell", "2.1").reason == "insufficient-funds"
    finish(cluster)


def test_changing_terms_preserves_omitted_market_settings():
    cluster = network(gb.Market("X", "0.01", "0.1", "cancel-both"))
    relist(cluster, closes=gb.HALTED)
    assert cluster.genesis.market("X") == gb.Market(
        "X", "0.01", "0.1", "cancel-both", closes=gb.HALTED
    )


@pytest.mark.parametrize(
    ("funds", "needed"), [(gb.Funds(2, 500), "quantity=3"), (gb.Funds(5, 199), "cash=200")]
)
def test_change_that_would_overdraw_a_member_is_refused(funds, needed):
    cluster, _ = traded()
    with pytest.raises(gb.UsageError, match=f"would overdraw .* need {needed};"):
        relist(cluster, funds=funds)
    relist(cluster, funds=gb.Funds(3, 200))
    assert (available(cluster, SELLER), available(cluster, BUYER)) == ((0, 400), (5, 0))


def test_change_of_funds_stays_pending_if_a_concurrent_order_would_overdraw():
    cluster = network(FUNDED)
    order = cluster.submit(0, gb.LimitOrder("X", "sell", price=100, quantity=5))
    cluster.approve(0, gb.ListMarket(gb.Market("X", funds=gb.Funds(1, 500))))
    cluster.run_for(1)
    (listing,) = cluster.peers[1].listings
    assert "would overdraw" in cluster.peers[1].why_pending(listing)
    assert available(cluster, 0) == (0, 500)
    cluster.submit(0, gb.CancelOrder(order.order_id))
    cluster.run_for(1)
    relist(cluster, funds=gb.Funds(1, 500))
    assert available(cluster, 0) == (1, 500)
    finish(cluster)


def test_funds_added_later_must_cover_open_orders_but_not_past_trades():
    cluster = network(gb.Market("X"))
    place(cluster, SELLER, "sell", 80)
    place(cluster, BUYER, "buy", 50)
    cluster.run_for(0.5)
    with pytest.raises(gb.UsageError, match="quantity=30"):
        relist(cluster, funds=gb.Funds(5, 500))
    relist(cluster, funds=gb.Funds(30, 500))
    assert (available(cluster, SELLER), available(cluster, BUYER)) == ((0, 500), (30, 500))
    finish(cluster)


def test_clearing_funds_removes_the_limits():
    cluster, _ = traded()
    relist(cluster, clear="funds")
    assert available(cluster, SELLER) is None
    assert place(cluster, SELLER, "sell", 1_000).state == "open"
    finish(cluster)


@pytest.mark.long
def test_halt_expires_orders_and_reopening_does_not_revive_them():
    cluster, offer = traded()
    relist(cluster, closes=gb.HALTED)
    assert cluster.peers[BUYER].order(offer).reason == "expired"
    assert available(cluster, SELLER) == (3, 700)
    assert place(cluster, BUYER, "buy", 1, price=110).reason == "market-closed"
    relist(cluster, clear="closes")
    bid = place(cluster, BUYER, "buy", 1, price=110)
    assert (bid.state, bid.expires) == ("open", None)
    finish(cluster)


@pytest.mark.long
def test_market_goes_idle_after_its_orders_expire_at_closing_time():
    cluster, offer = traded()
    closes = after(cluster, 3)
    relist(cluster, closes=closes)
    assert cluster.peers[BUYER].order(offer).expires == closes
    assert place(cluster, BUYER, "buy", 1, price=90).expires == closes
    cluster.run_for(5)
    status, seal = cluster.peers[BUYER].order(offer), cluster.peers[0].finality.seal
    assert (status.reason, status.final) == ("expired", True)
    assert cluster.peers[0].available("X", IDS[BUYER], final=True) == (7, 300)
    cluster.run_for(30)
    assert cluster.peers[0].finality.seal == seal
    finish(cluster)


def test_open_network_cannot_list_default_funds():
    cluster = network(BY_KEY, members=None)
    for symbol in ("X", "NEW"):
        with pytest.raises(gb.UsageError, match="open network"):
            cluster.approve(0, gb.ListMarket(gb.Market(symbol, funds=gb.Funds(1))))


# ---------------------------------------------------------------- replacement keys


@pytest.mark.long
@pytest.mark.parametrize("has_forked", [False, True])
@pytest.mark.parametrize(
    ("market", "members"), [(FUNDED, IDS[:5]), (BY_KEY, IDS[:5]), (BY_KEY, None)]
)
def test_replacement_key_inherits_the_funds_and_gets_no_second_endowment(
    market, members, has_forked
):
    cluster, _ = traded(market, members=members)
    if has_forked:
        cluster.equivocate(SELLER)
        cluster.run_for(3)
        assert cluster.peers[0].replica.has_ended(IDS[SELLER])
    cluster.crash(SELLER)
    assert cluster.join() == HEIR
    approve(cluster, gb.Replace(IDS[SELLER], IDS[HEIR]))
    cluster.run_for(8)
    assert available(cluster, SELLER) == (0, 0)
    assert available(cluster, HEIR) == (3, 700)
    assert place(cluster, HEIR, "sell", 4).reason == "insufficient-funds"
    assert place(cluster, HEIR, "sell", 1).state == "open"
    with pytest.raises(gb.UsageError, match="would change nothing"):
        cluster.approve(0, gb.Replace(IDS[SELLER], IDS[HEIR]))
    finish(cluster)


@pytest.mark.long
def test_endowment_survives_repeated_key_replacement_and_can_then_be_raised():
    cluster, _ = traded(
        gb.Market("X", funds={IDS[SELLER]: gb.Funds(5, 500), None: gb.Funds(5, 500)})
    )
    cluster.crash(SELLER)
    relist(cluster, funds={IDS[SELLER]: gb.Funds(9, 500)})
    approve(cluster, gb.Replace(IDS[SELLER], IDS[5]))
    approve(cluster, gb.Replace(IDS[5], IDS[6]))
    assert [available(cluster, index) for index in (SELLER, 5, 6)] == [(0, 0), (0, 0), (7, 700)]
    relist(cluster, funds={IDS[6]: gb.Funds(10, 500)})
    assert available(cluster, 6) == (8, 700)


def test_member_replacing_another_gets_the_funds_of_both():
    cluster, _ = traded()
    cluster.crash(SELLER)
    approve(cluster, gb.Replace(IDS[SELLER], IDS[BUYER]))
    assert (available(cluster, SELLER), available(cluster, BUYER)) == ((0, 0), (10, 1_000))


# ---------------------------------------------------------------- checkpoints and continuation


@pytest.mark.long
def test_holdings_survive_checkpoints_restarts_and_state_sync():
    cluster, _ = traded(checkpoint_every=4)
    for _ in range(12):
        place(cluster, 1, "buy", 1, price=1, time_in_force="ioc")
    cluster.crash(1)
    cluster.restart(1)
    cluster.crash(2)
    cluster.restart(2, store="lost")
    cluster.run_for(8)
    assert cluster.peers[2].replica.checkpoints[0].number > 3
    assert (available(cluster, SELLER), available(cluster, BUYER)) == ((2, 700), (7, 300))


@pytest.mark.long
def test_holdings_survive_continuation():
    cluster, _ = traded()
    finer = gb.Market("X", "0.1", funds=gb.Funds(5, 600))
    for index in range(5):
        cluster.crash(index)
    with pytest.raises(gb.UsageError, match="would overdraw"):
        cluster.continue_network(
            0, cluster.genesis.changed(markets=[gb.Market("X", funds=gb.Funds())])
        )
    following = cluster.continue_network(0, cluster.genesis.changed(markets=[finer]))
    for index in range(5):
        cluster.restart(index, network=following)
    cluster.run_for(8)
    assert cluster.genesis.continues
    assert (available(cluster, SELLER), available(cluster, BUYER)) == ((2, 800), (7, 400))
