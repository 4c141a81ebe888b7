"""The checker is checked: each guarantee, broken on purpose, is reported under its own name."""

import re
from dataclasses import replace

import pytest
import trio
from blackbox.history import Violation
from blackbox.run import search

import gossipbook as gb
from gossipbook.gossip.catching_up import CatchingUp
from gossipbook.gossip.own_log import OwnLog
from gossipbook.market_data import Position
from gossipbook.peer.driver import Driver
from gossipbook.peer.subscriptions import Subscription
from gossipbook.replica.own_calls import OwnCalls
from gossipbook.replica.replica import Replica


def acknowledge_another_place(patch):
    submit = Driver.submit

    async def sabotaged(self, instructions, approval=b"", client_id=0):
        answer = await submit(self, instructions, approval, client_id)
        return answer._replace(seq=answer.seq + 1) if client_id % 7 == 3 else answer

    patch(Driver, "submit", sabotaged)


def forget_client_ids(patch):
    patch(OwnCalls, "find", lambda *_: None)


def accept_any_reused_id(patch):
    patch(OwnCalls, "is_same", lambda *_: True)


def refuse_every_retry(patch):
    patch(OwnCalls, "is_same", lambda *_: False)


def raise_after_submitting(patch):
    submit = Driver.submit

    async def sabotaged(self, instructions, approval=b"", client_id=0):
        answer = await submit(self, instructions, approval, client_id)
        if client_id % 7 == 3:
            raise gb.WriteRolledBack("or so it says")
        return answer

    patch(Driver, "submit", sabotaged)


def answer_before_the_own_log_is_back(patch):
    patch(OwnLog, "is_recovered", property(lambda _: True))


def cancel_all_but_one(patch):
    orders_to_cancel = gb.Peer._orders_to_cancel

    async def sabotaged(self, market):
        return (await orders_to_cancel(self, market))[1:]

    patch(gb.Peer, "_orders_to_cancel", sabotaged)


def drop_trades_from_updates(patch):
    publish = Subscription.publish

    def sabotaged(self, item):
        if isinstance(item, gb.Update) and self._buffer < 100:  # the aggregates have long ones
            final = tuple(event for event in item.final if not isinstance(event, gb.Trade))
            item = replace(item, final=final)
        publish(self, item)

    patch(Subscription, "publish", sabotaged)


def skip_trades_without_a_signal(patch):
    patch(Replica, "late_sums", lambda _: [])


def count_nothing_in_positions(patch):
    patch(gb.Peer, "position", lambda *_, **__: Position())
    patch(gb.market_data.Positions, "add", lambda *_: None)
    patch(gb.market_data.Positions, "take_back", lambda *_: None)


def lose_the_last_fill(patch):
    fills = gb.Peer.fills
    patch(gb.Peer, "fills", lambda *arguments, **options: fills(*arguments, **options)[:-1])


def catch_up_without_waiting(patch):
    patch(CatchingUp, "_is_through", lambda *_: True)


def hide_own_orders(patch):
    patch(gb.Peer, "orders", lambda *_, **__: [])


SABOTAGES = [
    (acknowledge_another_place, "crash", "every acknowledged order is accounted for"),
    (forget_client_ids, "crash", "a retry acts once"),
    (accept_any_reused_id, "crash", "a reused client id is refused"),
    (refuse_every_retry, "crash", "a true retry is accepted"),
    (raise_after_submitting, "crash", '"not placed" is true'),
    (answer_before_the_own_log_is_back, "lost_store", "receipts knows every submitted call"),
    (cancel_all_but_one, "crash", "cancel_orders leaves nothing"),
    (drop_trades_from_updates, "crash", "each final trade reaches a subscriber once"),
    (skip_trades_without_a_signal, "absence", "a subscription loses no trade"),
    (count_nothing_in_positions, "crash", "positions equal the sum of fills"),
    (lose_the_last_fill, "crash", "fills(since=) is complete"),
    (catch_up_without_waiting, "absence", "caught_up is true only with the real book"),
    (hide_own_orders, "crash", "orders is complete once caught_up"),
]


@pytest.mark.long
@pytest.mark.parametrize(
    ("sabotage", "kind", "rule"), SABOTAGES, ids=[row[0].__name__ for row in SABOTAGES]
)
def test_checker_finds_a_broken_guarantee(monkeypatch, sabotage, kind, rule):
    sabotage(monkeypatch.setattr)

    with pytest.raises(Violation, match=re.escape(rule)):
        search((kind,), lambda error: getattr(error, "rule", None) == rule)


@pytest.mark.long
def test_checker_finds_a_peer_that_does_not_close(monkeypatch):
    monkeypatch.setattr(Driver, "close", lambda *_, **__: trio.sleep_forever())

    with pytest.raises(gb.NotConverged, match="a peer does not close"):
        search(("restart",), lambda _: True)
