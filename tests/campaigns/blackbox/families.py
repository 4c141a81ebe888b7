"""Black-box programs and checks for families and references.

Symbols, references and funds are checked by arithmetic on what the peers reported, and on the
labels of the signed entries, without a matching engine.
"""

import random
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import suppress
from datetime import timedelta
from decimal import Decimal

import trio
from campaigns.blackbox.history import ClosedSlot, Feed, History, require
from campaigns.blackbox.reference import Reference
from reference.families import split_label

import gossipbook as gb

SLOTS = gb.Market("CPU/*", every=timedelta(seconds=2), ahead=2)
ITEMS = gb.Market("ITEM/*", self_trade="cancel-resting", family=True)
WATCHED = "ITEM/a"
READ_EVERY_S = 0.9
FEED_S = 60.0
"""The time within which a converged peer must deliver the rest of its feed."""


# ------------------------------------------------------------------ programs


async def item_subscriber(peer: gb.Peer) -> None:
    """Follow the trades of one item through rollbacks, and compare them with a read."""
    known: dict[str, gb.Trade] = {}
    rule = "a subscriber of one symbol gets its trades"
    async with peer.subscribe(WATCHED, buffer=100_000) as updates:
        while True:
            shown = peer.trades(WATCHED)
            for update in iter(updates.read_nowait, None):
                for trade in _trades_in(update.undone):
                    require(known.pop(trade.id, None) == trade, rule, f"{trade!r} is undone")
                known |= {trade.id: trade for trade in _trades_in((*update.final, *update.events))}
            require(all(known.get(trade.id) == trade for trade in shown), rule, f"{shown}")
            require(all(trade.market == WATCHED for trade in known.values()), rule, f"{known}")
            require(len(known) == len(shown) or peer.genesis.witnesses, rule, f"{known}")
            await trio.sleep(READ_EVERY_S)


def _trades_in(events) -> list[gb.Trade]:
    return [event for event in events if isinstance(event, gb.Trade)]


async def slot_closer(peer: gb.Peer, history: History) -> None:
    """Wait for the close of one slot after another, and then read its ledger and bill."""
    with suppress(gb.NotAMember, gb.IdentityForked, gb.PeerClosed):
        while history.elapsed_s() < history.trading_ends_s:
            slot = SLOTS.slot(peer.now())
            with suppress(gb.HistoryForgotten, *gb.RETRYABLE_ERRORS):
                await peer.wait_until_closed(slot)
                trades, bill = [*await peer.ledger(slot)], await peer.bill(slot)
                history.closed_slots.append(ClosedSlot(slot, peer.peer_id, trades, bill))
            await trio.sleep(READ_EVERY_S)


async def feed_reader(peer: gb.Peer, history: History, index: int) -> None:
    """Read the member's final fills in pages of any size, from the last saved cursor."""
    feed = history.feeds.setdefault(index, Feed())
    while True:
        with suppress(gb.HistoryForgotten):  # no peer with the blocks is linked
            await _read_feed(peer, feed, limit=random.choice((1, 3, 1_000)), wait=True)
        await trio.sleep(random.choice((0, 0.1, 2)))


async def _read_feed(peer: gb.Peer, feed: Feed, **options) -> list[gb.Fill]:
    page = await peer.final_fills(feed.cursor, **options)
    feed.fills += page
    feed.cursor = page.cursor
    return page


# ------------------------------------------------------------------ checks


class FamilyChecker:
    def __init__(
        self, history: History, peers: list[gb.Peer], reference: Reference, counts: Counter[str]
    ) -> None:
        self._history, self._peers = history, peers
        self._reference, self._counts = reference, counts
        self._signed = {
            command.command_id[1:]: command
            for commands in reference.commands.values()
            for command in commands
        }

    def check_all(self) -> None:
        self._check_trades()
        self._check_funds()
        self._check_reads()

    async def check_feeds(self) -> None:
        """Read each feed to its end. Call this last, since it fetches missing blocks."""
        reference, rule = self._reference, "the feed has each final fill once"
        for index, feed in self._history.feeds.items():
            peer = self._peers[index]
            with trio.move_on_after(FEED_S):
                while await _read_feed(peer, feed):
                    pass
            keys = reference.keys_of(peer.peer_id)
            for symbol in reference.markets:
                fills = [fill for trade in reference.trades(symbol) for fill in trade.fills]
                expected = [fill for fill in fills if fill.order_id.author in keys]
                shown = [it for it in feed.fills if reference.listed(it.order_id.market) == symbol]
                require(shown == expected, rule, f"{peer!r} got {shown}, not {expected}")
            self._counts["fills in feeds"] += len(feed.fills)

    def _check_trades(self) -> None:
        """Check all that the peers have reported of trades which stand."""
        for trade in self._reported_trades():
            orders = [self._signed[order_id[1:]] for order_id in (trade.taker, trade.maker)]
            symbols = [order.command_id.market for order in orders]
            require({*symbols} == {trade.market}, "no trade joins two symbols", f"{trade!r}")
            for fill in trade.fills:
                self._check_references(fill, trade)
            self._counts["trades with two references"] += bool(trade.taker_ref and trade.maker_ref)

    def _check_references(self, fill: gb.Fill, trade: gb.Trade) -> None:
        other = trade.maker if fill.order_id == trade.taker else trade.taker
        signed = [self._reference_of(order_id) for order_id in (fill.order_id, other)]
        rule = "each fill has the references that were signed"
        require([fill.ref, fill.other_ref] == signed, rule, f"{fill!r}, not {signed}")

    def _reference_of(self, order_id: gb.OrderId) -> str | None:
        return split_label(self._signed[order_id[1:]].instruction.label)[1]

    def _reported_trades(self) -> set[gb.Trade]:
        history = self._history
        lists = [page.trades for page in (*history.pages, *history.closed_slots)]
        lists += [part.trades for stream in history.deliveries.values() for part in stream]
        lists += [peer.trades(symbol) for peer in self._peers for symbol in self._reference.markets]
        return {trade for trades in lists for trade in trades}

    def _check_funds(self) -> None:
        """Check that no member has sold or spent more in a slot than the most it was ever given."""
        reference = self._reference
        rows = [
            row
            for market in reference.revisions
            if market.every and market.funds
            for row in market.funds.values()
        ]
        if not rows:
            return
        quantity, cash = map(max, zip(*rows, strict=True))
        lists = [slot.trades for slot in self._history.closed_slots]
        if not reference.genesis.witnesses:
            lists = [peer.trades(SLOTS.symbol) for peer in self._peers]
        for trades in lists:
            self._check_accounts(trades, quantity, cash)

    def _check_accounts(self, trades: list[gb.Trade], quantity: Decimal, cash: Decimal) -> None:
        reference = self._reference
        bought, spent = defaultdict(int), defaultdict(int)
        for fill in _fills_of(trades):
            account = fill.order_id.market, reference.keys_of(fill.order_id.author)
            change = fill.quantity if fill.side == "buy" else -fill.quantity
            bought[account] += change
            spent[account] += change * fill.price
            is_covered = -bought[account] <= quantity and spent[account] <= cash
            require(is_covered, "a slot's funds hold", f"{fill!r} overdraws {quantity} and {cash}")

    def _check_reads(self) -> None:
        """Check the reads of single markets against the replay."""
        reference = self._reference
        for slot, member, trades, bill in self._history.closed_slots:
            rule, expected = "a closed slot's ledger and bill are complete", reference.trades(slot)
            require(trades == expected, rule, f"{slot} has {expected}, not {trades}")
            summed = reference.member_position(slot, reference.keys_of(member))
            require(bill == summed, rule, f"{slot} has {summed}, not {bill}")
            self._counts["closed slots with trades"] += bool(trades)
        for symbol in sorted({order_id.market for order_id in reference.orders}):
            if symbol not in reference.markets:
                self._check_market(symbol)

    def _check_market(self, symbol: str) -> None:
        reference, rule = self._reference, "a read of one market equals the replay"
        expected = reference.trades(symbol)
        self._counts["markets of families with trades"] += bool(expected)
        for peer in self._peers:
            shown = peer.trades(symbol)
            skipped = len(expected) - len(shown) if reference.genesis.witnesses else 0
            require(shown == expected[skipped:], rule, f"{peer!r} has {shown} in {symbol}")
            if not reference.genesis.witnesses:
                summed = reference.position(symbol, peer.peer_id)
                require(peer.position(symbol) == summed, rule, f"{peer!r} in {symbol}: {summed}")


def _fills_of(trades) -> Iterator[gb.Fill]:
    """Yield the fills that change an account, which those of a self-trade do not."""
    for trade in trades:
        if trade.taker.author != trade.maker.author:
            yield from trade.fills
