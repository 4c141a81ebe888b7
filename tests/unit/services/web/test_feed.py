"""The market data feed: complete candles, trades missed in a state sync, and tick size changes."""

import json
from typing import Any

import pytest
from support.co_op import FINER_TEA, co_op, pass_checkpoints, tea
from support.scenario import GENESIS, limit
from support.web_readers import WebReader, candles_of, compare

import gossipbook as gb
from gossipbook.services.web import feed


class Stream:
    """The market data feed of TEA at a simulated peer, and a client that applies its messages."""

    def __init__(self, peer: gb.sim.SimulatedPeer, candle: str = "1s") -> None:
        self.reader = WebReader()
        self._peer, self._feed = peer, feed.MarketFeed(peer, "TEA", candle)
        self._noted = len(peer.updates)
        self.reload()

    def reload(self) -> None:
        self.reader.read(json.dumps(self._feed.snapshot()))

    def next_message(self) -> Any:
        """Apply the feed's next message to the client, and return it; None if there is none."""
        self._peer.depth("TEA")  # applies pending entries
        for update in self._peer.updates[self._noted :]:
            if update.market == "TEA":
                self._feed.note(update)
        self._noted = len(self._peer.updates)
        text = json.dumps(self._feed.changes())
        if text != "null":
            self.reader.read(text)
        return json.loads(text)

    def outcome(self, order_id: gb.OrderId) -> tuple[str, str, bool]:
        order = self.reader.orders[str(order_id)]
        return order["state"], order["filled"], order["final"]

    def volumes(self) -> list[float]:
        return [candle[5] for _, candle in sorted(self.reader.candles.items())]


def self_trade(peer: gb.sim.SimulatedPeer, quantity: int) -> None:
    peer.place([tea("sell", "20.00", quantity), tea("buy", "20.00", quantity)])


def test_own_trade_has_the_shared_name_of_its_counterparty() -> None:
    cluster = co_op()
    witness, member = cluster.peers
    cluster.approve(0, gb.Name(witness.peer_id, "wanda"))
    cluster.run_for(5)
    self_trade(witness, 1)
    witness.place(tea("sell", "20.00", 1))
    member.place(tea("buy", "20.00", 1))
    trades = Stream(member).reader.trades.values()
    assert [trade.get("counterparty_name") for trade in trades] == [None, "wanda"]


def test_order_that_its_authors_removal_has_voided_leaves_the_stream() -> None:
    cluster = co_op()
    witness, member = cluster.peers
    witness.place(tea("sell", "20.00", 1))
    cluster.run_for(1)
    stream = Stream(member)
    cluster.partition([witness.index])
    (receipt,) = cluster.submit(member.index, [tea("buy", "20.00", 2)])
    (trade,) = stream.next_message()["trades"]
    assert stream.outcome(receipt.order_id)[0] == "open"
    cluster.approve(witness.index, gb.Remove(member.peer_id))
    cluster.run_for(5)
    cluster.heal()
    cluster.run_for(10)
    assert member.orders("TEA") == []
    message = stream.next_message()
    assert (message["type"], message["busted"]) == ("snapshot", [trade["id"]])
    assert [rollback["reason"] for rollback in message["reasons"]] == ["author-ended"]
    assert stream.reader.orders == {}


def test_order_that_a_fork_has_voided_leaves_the_stream() -> None:
    cluster = gb.sim.Cluster(gb.Genesis("forked", [gb.Market("TEA")]), peers=2, watched=True)
    author = cluster.peers[0]
    cluster.run_for(1)
    stream = Stream(author)
    cluster.equivocate(author.index)
    cluster.step()
    (receipt,) = cluster.submit(author.index, [tea("buy", "20.00", 1)])
    stream.next_message()
    assert stream.outcome(receipt.order_id) == ("open", "0", False)
    cluster.run_for(10)
    assert author.orders("TEA") == []
    assert stream.next_message()["type"] == "snapshot"
    assert stream.reader.orders == {}


# ---------------------------------------------------------------- candles


@pytest.mark.long
def test_candles_are_complete_or_omitted(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, number in (("CHARTED_TRADES", 20), ("MAX_CHARTED", 50)):
        monkeypatch.setattr(feed, name, number)
    cluster = gb.sim.Cluster(GENESIS, peers=2, seed=1, watched=True)
    peer, reader = cluster.peers[0], WebReader()

    def trade(seconds: int) -> None:
        for second in range(seconds):
            for number in range(5):
                cluster.submit(0, limit("sell", 100 + number, 2))
                cluster.submit(1, limit("buy", 100 + (second + number) % 5, 1))
                cluster.run_for(0.2)

    trade(8)
    followed = feed.MarketFeed(peer, "ONE", "1s")
    reader.read(json.dumps(followed.snapshot()))
    first, done = min(reader.candles), len(peer.updates)
    for _ in range(20):
        trade(1)
        for update in peer.updates[done:]:
            followed.note(update)
        done = len(peer.updates)
        reader.read(json.dumps(followed.changes()))
        complete = candles_of(peer.trades("ONE"))
        assert reader.candles.items() <= complete.items()
        assert set(reader.candles) == {ms for ms in complete if ms >= first}, (
            "none is missing later"
        )
    assert first > min(complete), "the oldest were left out"
    assert len(followed.candles(100)) < len(reader.candles), "the candles were rebuilt"


def test_candle_with_more_trades_than_the_feed_retains_is_removed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    for name, number in (("CHARTED_TRADES", 2), ("MAX_CHARTED", 3)):
        monkeypatch.setattr(feed, name, number)
    witness, _ = co_op().peers
    stream, volumes = Stream(witness, "1d"), []
    for _ in range(5):
        self_trade(witness, 1)
        stream.next_message()
        volumes.append(stream.volumes())
    assert volumes == [[1], [2], [3], [], []]


def test_candle_is_omitted_if_late_trades_evict_its_first_trade(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(feed, "CHARTED_TRADES", 121)
    cluster = co_op()
    witness, _ = cluster.peers
    cluster.partition([1])
    cluster.submit(1, [tea("sell", "5.00", 1), tea("buy", "5.00", 1)] * 120)
    cluster.run_for(120 - witness.running.local_ms / 1_000 % 60)
    self_trade(witness, 2)
    cluster.heal()
    cluster.run_until_converged()
    self_trade(witness, 4)
    trades = witness.trades("TEA")
    assert [trade.quantity for trade in trades] == [2, *[1] * 120, 4]
    assert trades[0].time.minute == trades[-1].time.minute != trades[1].time.minute
    assert Stream(witness, "1m").volumes() == [], "the last minute has a volume of 6, not 4"


@pytest.mark.long
def test_candles_that_may_lack_pruned_trades_are_left_out() -> None:
    cluster = co_op()
    witness, _ = cluster.peers
    self_trade(witness, 1)
    pass_checkpoints(witness)
    cluster.run_for(5)
    pass_checkpoints(witness)
    self_trade(witness, 2)
    assert [trade.quantity for trade in witness.trades("TEA")] == [2]
    assert Stream(witness, "1d").volumes() == []
    assert Stream(witness, "5s").volumes() == [2], "only JAM was pruned in this window"


@pytest.mark.long
def test_snapshot_and_rebuilt_candles_keep_the_newest_pruned_trades(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    for name, number in (("NEWEST_TRADES", 3), ("CHARTED_TRADES", 3), ("MAX_CHARTED", 4)):
        monkeypatch.setattr(feed, name, number)
    cluster = co_op()
    witness, _ = cluster.peers
    self_trade(witness, 1)
    stream, reloaded = Stream(witness), []
    for quantity in (2, 3, 4, 5):
        cluster.run_for(1)
        self_trade(witness, quantity)
        pass_checkpoints(witness)
        assert witness.trades("TEA") == []
        stream.next_message()
        stream.reload()
        assert all(trade["final"] for trade in stream.reader.trades.values())
        quantities = [int(trade["quantity"]) for trade in stream.reader.trades.values()]
        reloaded.append((quantities, stream.volumes()))
    assert reloaded == [
        ([1, 2], [1, 2]),
        ([1, 2, 3], [1, 2, 3]),
        ([2, 3, 4], [1, 2, 3, 4]),
        ([3, 4, 5], [3, 4, 5]),
    ]


@pytest.mark.long
def test_rebuilt_candle_is_omitted_if_its_first_trade_is_no_longer_remembered(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    for name, number in (("CHARTED_TRADES", 2), ("MAX_CHARTED", 2)):
        monkeypatch.setattr(feed, name, number)
    witness, _ = co_op().peers
    stream, volumes = Stream(witness, "1d"), []
    for _ in range(3):
        self_trade(witness, 1)
        pass_checkpoints(witness)
        stream.next_message()
        volumes.append(stream.volumes())
    assert volumes == [[1], [2], []]


def test_snapshot_omits_a_trade_that_was_busted() -> None:
    cluster = co_op()
    witness, member = cluster.peers
    offer = witness.place(tea("sell", "10.00", 1))
    cluster.run_for(1)
    cluster.partition([1])
    cluster.submit(0, gb.CancelOrder(offer.order.order_id))
    cluster.submit(1, tea("buy", "10.00", 1))
    cluster.run_for(1)
    stream = Stream(member)
    assert len(stream.reader.trades) == 1
    cluster.heal()
    cluster.run_until_converged()
    stream.next_message()
    stream.reload()
    assert stream.reader.trades == {}


# ---------------------------------------------------------------- gaps


def test_state_sync_sends_one_snapshot_that_omits_the_incomplete_candle() -> None:
    cluster = co_op()
    witness, member = cluster.peers
    self_trade(witness, 1)
    cluster.run_for(1)
    days, seconds = Stream(member, "1d"), Stream(member)
    assert days.volumes() == seconds.volumes() == [1]

    cluster.partition([1])
    self_trade(witness, 2)
    pass_checkpoints(witness)
    cluster.run_for(1)
    self_trade(witness, 4)
    cluster.heal()
    cluster.run_until_converged()
    for stream in (days, seconds):
        assert stream.next_message()["type"] == "snapshot"
        assert stream.next_message() is None

    self_trade(witness, 8)
    cluster.run_for(1)
    for stream in (days, seconds):
        assert stream.next_message()["type"] == "change"
    assert (days.volumes(), sum(seconds.volumes())) == ([], 4 + 8)
    compare(member, "TEA", seconds.reader, witness.ledger("TEA", limit=2))


def test_orders_closed_while_offline_are_streamed_after_ledger_backfill() -> None:
    cluster = co_op()
    witness, member = cluster.peers
    filled, resting = member.place([tea("buy", "10.00", 5), tea("buy", "9.00", 5)])
    early = Stream(member)
    cluster.partition([1])
    witness.place(tea("sell", "9.00", 7))
    pass_checkpoints(witness)
    blocks, witness.store.blocks = witness.store.blocks, {}
    cluster.heal()
    cluster.run_until_converged()
    assert early.next_message()["type"] == "snapshot"
    late = Stream(member)
    for stream in (early, late):
        assert list(stream.reader.orders) == [str(resting.order.order_id)]
        assert stream.outcome(resting.order.order_id) == ("open", "2", True)

    witness.store.blocks = blocks
    cluster.run_for(15)
    for stream in (early, late):
        assert stream.next_message()["type"] == "change"
        assert stream.outcome(filled.order.order_id) == ("filled", "5", True)
        assert stream.next_message() is None


def test_snapshot_after_state_sync_includes_the_outcome_of_an_old_order() -> None:
    cluster = co_op()
    witness, member = cluster.peers
    old = member.place(tea("buy", "10.00", 5))
    member.place([gb.MarketOrder("TEA", "buy", quantity=1)] * feed.CLOSED_ORDERS)
    stream = Stream(member)
    cluster.partition([1])
    witness.place(tea("sell", "10.00", 5))
    pass_checkpoints(witness)
    cluster.heal()
    cluster.run_for(10)
    assert stream.next_message()["type"] == "snapshot"
    assert stream.outcome(old.order.order_id) == ("filled", "5", True)


# ---------------------------------------------------------------- finer units


@pytest.mark.parametrize("is_in_gap", [False, True])
def test_book_and_open_orders_are_sent_again_when_tick_or_lot_size_shrinks(
    is_in_gap: bool,
) -> None:
    cluster = co_op()
    witness, member = cluster.peers
    own = member.place(tea("buy", "10.00", 5))
    witness.place([tea("sell", "10.00", 1), tea("sell", "11.00", 3)])
    cluster.run_for(1)
    stream = Stream(member)
    assert stream.reader.sides == {"bids": {"10.00": "4"}, "asks": {"11.00": "3"}}

    if is_in_gap:
        cluster.partition([1])
    cluster.approve(0, gb.ListMarket(FINER_TEA))
    if is_in_gap:
        pass_checkpoints(witness)
        cluster.heal()
    cluster.run_for(10)
    assert stream.next_message()["type"] == ("snapshot" if is_in_gap else "change")
    assert stream.reader.sides == {"bids": {"10.000": "4.0"}, "asks": {"11.000": "3.0"}}
    assert stream.reader.orders[str(own.order.order_id)]["price"] == "10.000"

    witness.place(tea("sell", "9.995", "0.5"))
    cluster.run_for(1)
    assert [trade["quantity"] for trade in stream.next_message()["trades"]] == ["0.5"]
    assert stream.volumes() == ([0.5] if is_in_gap else [1, 0.5])
    compare(member, "TEA", stream.reader)
