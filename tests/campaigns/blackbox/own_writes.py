"""Checks that a peer reads its own writes, at the moment when a call returns."""

from campaigns.blackbox.history import History, require

import gossipbook as gb
from gossipbook.peer.inspection import held_orders

RULE = "a peer reads its own writes"


def check_order_is_read(
    peer: gb.Peer, receipt: gb.Receipt, updates: gb.Subscription | None, history: History
) -> None:
    """Check every read of a new order. ``updates`` was opened before it was submitted."""
    order_id = receipt.order_id
    order = peer.order(order_id)
    require(order is not None, RULE, f"order() does not know {order_id}")
    if order.state == "open":
        require(order in held_orders(peer), RULE, f"orders() lacks {order}")
        bids, asks = peer.depth(order_id.market, levels=1_000)
        levels = bids if order.side == "buy" else asks
        shown = sum(level.quantity for level in levels if level.price == order.price)
        # After a sleep, `depth` follows `now` at once, and `order` when the jump is confirmed.
        if order.expires is None or order.expires > peer.now():
            require(shown >= order.remaining, RULE, f"depth() has {levels}, without {order}")
    if updates is not None:
        events = [event for update in iter(updates.read_nowait, None) for event in update.events]
        is_delivered = any(event.command_id == receipt.command_id for event in events)
        require(is_delivered, RULE, f"a subscriber has not got {order}")
    history.reads_before_replays += peer.replica.has_work_before_tail


def is_replaying_own_entries(peer: gb.Peer) -> bool:
    packer = peer.running.packer
    return packer is not None and packer.holds_own_entries


def check_cancels_are_read(peer: gb.Peer, receipts: list[gb.Receipt]) -> None:
    cancelled = {receipt.order_id for receipt in receipts}
    # A patient market rejects cancels after its close.
    may_stay = {m.symbol for m in peer.genesis.markets if m.patient and not m.is_open(peer.now())}
    cancelled = {order_id for order_id in cancelled if order_id.market not in may_stay}
    left = [order for order in held_orders(peer) if order.order_id in cancelled]
    require(not left, RULE, f"cancel_orders() has left {left}")


def check_quote_is_cancelled(peer: gb.Peer, quote: gb.Receipt) -> None:
    """Check an order that nothing can fill, so that no rollback reopens it."""
    order = peer.order(quote.order_id)
    is_closed = order is not None and order.state != "open"
    require(is_closed, RULE, f"after cancel_orders(), {quote.order_id} is {order}")
