"""A ``submit`` can be retried with the same client id after the original call was pruned. The retry
is refused if the retained orders show that its commands differ from the original ones.
"""

from datetime import timedelta
from typing import Any

import pytest
from support.geneses import with_witness_terms

import gossipbook as gb
from gossipbook.book.payload import to_instructions
from gossipbook.finality.replica.revisions.market_table import MarketTable
from gossipbook.finality.signing.pruned_orders import PrunedCalls
from gossipbook.genesis import time_at
from gossipbook.sim import Cluster

ITEMS = gb.Market("ITEM/*", family=True)
GENESIS = with_witness_terms(
    gb.Genesis("pruned", [gb.Market("ONE"), gb.Market("TWO"), ITEMS]), checkpoint_every=4
)
FINER = gb.Market("ONE", tick_size="0.5", lot_size="0.1")
WITNESS, BOT = 0, 1
HOUR = timedelta(hours=1)


def order(**changes: Any) -> gb.LimitOrder:
    fields = {"market": "ONE", "side": "buy", "price": 10, "quantity": 5} | changes
    return gb.LimitOrder(**fields)


@pytest.fixture
def cluster() -> Cluster:
    cluster = Cluster(GENESIS, peers=2, witnesses=1)
    cluster.run_until_converged()
    return cluster


def prune(cluster: Cluster) -> None:
    """Let the witness trade until the bot has pruned all its entries."""
    bot = cluster.peers[BOT]
    while bot.replica.logs[bot.peer_id].entries:
        cluster.submit(WITNESS, [order(market="TWO", price=1, time_in_force="ioc")] * 4)
        cluster.run_for(0.5)


def list_finer_units(cluster: Cluster) -> None:
    cluster.approve(WITNESS, gb.ListMarket(FINER))
    cluster.run_for(5)


def prune_then_list(cluster: Cluster) -> None:
    prune(cluster)
    list_finer_units(cluster)
    assert cluster.peers[BOT].genesis.market("ONE") == FINER


def list_then_prune(cluster: Cluster) -> None:
    list_finer_units(cluster)
    prune(cluster)


def continue_in_finer_units(cluster: Cluster) -> None:
    for index in (WITNESS, BOT):
        cluster.crash(index)
    terms = cluster.genesis.changed(markets=[FINER, gb.Market("TWO"), ITEMS])
    network = cluster.continue_network(WITNESS, terms)
    cluster.heal()
    for index in (WITNESS, BOT):
        cluster.restart(index, network=network)
    cluster.run_for(5)


def is_refused(cluster: Cluster, commands: gb.Command | list[gb.Command]) -> bool:
    """Submit with the already used client id 7, and return whether the call is refused."""
    bot = cluster.peers[BOT]
    length = bot.replica.head(bot.peer_id).length
    try:
        cluster.submit(BOT, commands, 7)
    except gb.UsageError as error:
        assert "already used for different commands" in str(error)
        return True
    assert bot.replica.head(bot.peer_id).length == length, "a retry was signed again"
    return False


@pytest.mark.parametrize(
    "drop_history",
    [prune, list_finer_units, prune_then_list, list_then_prune, continue_in_finer_units],
)
def test_retry_of_the_last_pruned_order_must_match_every_field(
    cluster: Cluster, drop_history: Any
) -> None:
    receipt = cluster.submit(BOT, order(expires=HOUR), 7)
    cluster.submit(WITNESS, order(side="sell", quantity=2))
    cluster.run_for(1)
    drop_history(cluster)
    assert not is_refused(cluster, order(expires=HOUR))
    for other in (
        order(expires=HOUR, market="TWO"),
        order(expires=HOUR, side="sell"),
        order(expires=HOUR, price=11),
        order(expires=HOUR, quantity=3),
        order(expires=HOUR, post_only=True),
        order(expires=HOUR / 2),
        gb.MarketOrder("ONE", "buy", quantity=5),
        gb.CancelOrder(receipt.order_id),
        gb.ReplaceOrder(receipt.order_id, price=10),
    ):
        assert is_refused(cluster, other), other
    # A continuation drops the closes, one of which may have shortened the expiry.
    for longer in order(expires=2 * HOUR), order():
        assert is_refused(cluster, longer) == (drop_history is not continue_in_finer_units)


@pytest.mark.parametrize("time_in_force", ["gtc", "ioc"])
def test_retry_must_have_the_symbol_and_reference_of_the_pruned_order(
    cluster: Cluster, time_in_force: str
) -> None:
    terms = {"market": "ITEM/a", "ref": "job", "time_in_force": time_in_force}
    cluster.submit(BOT, order(**terms), 7)
    prune(cluster)
    assert not is_refused(cluster, order(**terms))
    for change in ({"market": "ITEM/b"}, {"ref": "other"}, {"ref": None}):
        assert is_refused(cluster, order(**terms | change)), change


def test_pruned_cancel_that_names_another_item_can_be_retried(cluster: Cluster) -> None:
    order_id = cluster.submit(BOT, order(market="ITEM/a", ref="job")).order_id
    stray = gb.CancelOrder(order_id._replace(market="ITEM/b"))
    cluster.submit(BOT, stray, 7)
    prune(cluster)
    assert not is_refused(cluster, stray)
    assert is_refused(cluster, gb.CancelOrder(order_id))


def test_retry_of_a_replaced_order_must_match_only_its_immutable_fields(cluster: Cluster) -> None:
    receipt = cluster.submit(BOT, order(), 7)
    cluster.submit(BOT, gb.ReplaceOrder(receipt.order_id, price=9, quantity=8))
    prune(cluster)
    assert not is_refused(cluster, order())
    for other in (order(side="sell"), order(post_only=True), order(expires=HOUR)):
        assert is_refused(cluster, other), other


def test_submission_that_replaces_its_own_order_can_be_retried(cluster: Cluster) -> None:
    order_id = gb.OrderId("ONE", cluster.peers[BOT].peer_id, 0, 0)
    commands: list[gb.Command] = [order(), gb.ReplaceOrder(order_id, price=9, expires=HOUR)]
    cluster.submit(BOT, commands, 7)
    prune(cluster)
    assert not is_refused(cluster, commands)


@pytest.mark.parametrize("time_in_force", ["ioc", "fok"])
def test_retry_of_an_ioc_or_fok_order_must_match_despite_later_entries(
    cluster: Cluster, time_in_force: str
) -> None:
    cluster.submit(BOT, order(time_in_force=time_in_force), 7)
    cluster.submit(BOT, order())
    prune(cluster)
    assert not is_refused(cluster, order(time_in_force=time_in_force))
    for other in (
        order(time_in_force=time_in_force, price=11),
        order(time_in_force=time_in_force, quantity=6),
        order(),
    ):
        assert is_refused(cluster, other), other


def test_retried_cancel_is_refused_if_its_target_is_still_resting(
    cluster: Cluster,
) -> None:
    cancelled, resting = cluster.submit(BOT, [order(), order()])
    cluster.submit(BOT, gb.CancelOrder(cancelled.order_id), 7)
    prune(cluster)
    assert not is_refused(cluster, gb.CancelOrder(cancelled.order_id))
    assert is_refused(cluster, gb.CancelOrder(resting.order_id))


@pytest.mark.parametrize("is_pruned", [False, True])
def test_order_with_relative_expiry_can_be_retried_in_a_continuation(
    cluster: Cluster, is_pruned: bool
) -> None:
    cluster.peers[WITNESS].place(order(market="TWO"))
    cluster.partition({BOT})
    first = cluster.submit(BOT, order(expires=HOUR), 7)
    continue_in_finer_units(cluster)
    bot = cluster.peers[BOT]
    assert bot.replica.head(bot.peer_id).head_id != first.entry_id
    if is_pruned:
        prune(cluster)
    assert not is_refused(cluster, order(expires=HOUR))
    assert is_refused(cluster, order(expires=HOUR / 2))


@pytest.mark.parametrize("expires", [None, 2 * HOUR])
@pytest.mark.parametrize("is_halted", [False, True])
def test_order_can_be_retried_after_trading_hours_shortened_its_expiry(
    cluster: Cluster, expires: timedelta | None, is_halted: bool
) -> None:
    cluster.submit(BOT, order(expires=expires), 7)
    cluster.run_for(1)
    closes = gb.HALTED if is_halted else time_at(cluster.peers[BOT].running.local_ms) + HOUR
    cluster.propose(gb.ListMarket(gb.Market("ONE", closes=closes)))
    cluster.propose(gb.ListMarket(gb.Market("ONE"), clear="closes"))
    cluster.run_for(4)
    cluster.submit(WITNESS, order(price=1))  # removes an expired order from the book
    prune(cluster)
    assert not is_refused(cluster, order(expires=expires))
    assert is_refused(cluster, order(expires=expires, price=11))


def test_retry_is_accepted_while_its_market_revision_is_unknown(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A peer that lost its store may recover its own entries before it receives the listing of
    their market.
    """
    list_finer_units(cluster)
    cluster.submit(BOT, order(), 7)
    bot = cluster.peers[BOT]
    calls = PrunedCalls(bot.replica, bot.peer_id)
    call = calls.find(7)
    monkeypatch.setattr(bot.replica, "commands_in", MarketTable(GENESIS, None).commands_in)
    assert call is not None and not calls.commands_of(call)
    assert calls.is_same(call, to_instructions(order(), GENESIS, bot.peer_id))
