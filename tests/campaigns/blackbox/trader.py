"""A trader that uses every way to submit, retries with client ids, and records each outcome."""

import random
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from decimal import Decimal

import trio
from campaigns.blackbox.history import Attempt, CancelAll, History, Intent, require
from campaigns.blackbox.own_writes import (
    check_cancels_are_read,
    check_order_is_read,
    check_quote_is_cancelled,
    is_replaying_own_entries,
)

import gossipbook as gb
from gossipbook.genesis import time_at
from gossipbook.peer.inspection import held_orders
from gossipbook.sim.families import REFERENCES, drawn_slots, has_families, items_of

NOT_PLACED = (*gb.RETRYABLE_ERRORS, gb.UsageError, gb.ClientIdTooOld, gb.IdentityForked)
"""The errors that, according to the documentation of ``submit``, mean nothing was submitted."""

FAR_FUTURE = datetime(2100, 1, 1, tzinfo=UTC)

BURST_LEAD_S = 0.015


class Trader:
    """The trading program of one peer, until the next restart. It uses the history as its
    journal."""

    def __init__(self, peer: gb.Peer, history: History, *, reads_writes: bool = True) -> None:
        """A read applies pending entries, so a peer without ``reads_writes`` takes other paths."""
        self._reads_writes = reads_writes
        self._peer = peer
        self._history = history

    async def run(self) -> None:
        try:
            await self._trade()
        finally:
            if self._history.elapsed_s() < self._history.trading_ends_s and random.random() < 0.7:
                with trio.move_on_after(1, shield=True), suppress(gb.WriteUndecided):
                    await self._cancel_all()

    async def trade_while_open(self, symbol: str) -> None:
        """Submit orders that mostly cross, whenever this peer takes a market to be open."""
        while self._history.elapsed_s() < self._history.trading_ends_s:
            if self._peer.genesis.market(symbol).is_open(self._peer.now()):
                side, quantity = random.choice(("buy", "sell")), random.randint(1, 3)
                order = gb.LimitOrder(symbol, side, price=100, quantity=quantity)
                await self._submit(self._new_intent(order))
            await trio.sleep(0.4)

    async def quote_at_new_links(self, *, subscribes: bool) -> None:
        """Quote and cancel in quick succession, while the history of each new link arrives."""
        async with self._peer.events(buffer=10_000) as events:
            async for event in events:
                if (
                    isinstance(event, gb.PeerUp)
                    and 1 < self._history.elapsed_s() < self._history.trading_ends_s
                ):
                    for _ in range(6):
                        await self._quote(subscribes=subscribes)
                        await trio.sleep(random.uniform(0, 0.04))

    async def _quote(self, *, subscribes: bool) -> None:
        symbol = self._market().symbol
        subscribing = self._peer.subscribe(symbol, history=False, buffer=100_000)
        async with subscribing if subscribes else nullcontext() as updates:
            intent = self._new_intent(gb.LimitOrder(symbol, "buy", price=1, quantity=1))
            await self._submit(intent, updates)
        if quote := intent.attempts[0].receipt:
            with suppress(*NOT_PLACED):
                await self._peer.cancel_orders(symbol)
                check_quote_is_cancelled(self._peer, quote)

    async def _trade(self) -> None:
        await self._recover()
        actions = {
            self._submit_new: 6,
            self._place_new: 3,
            self._submit_without_id: 2,
            self._amend: 2,
            self._retry_earlier: 2,
            self._reuse_id: 1,
            self._ask_for_receipts: 1,
            self._cancel_all: 1,
            self._cancel_during_a_write: 1,
        }
        while self._history.elapsed_s() < self._history.trading_ends_s:
            (action,) = random.choices(list(actions), list(actions.values()))
            await action()
            await self._pause()

    async def _pause(self) -> None:
        """Sleep until the next action, or start a burst of orders just before the next fault."""
        pause_s, now_s = random.choice((0.004, 0.05, 0.4, 0.8, 1.6)), self._history.elapsed_s()
        waits_s = [fault_s - BURST_LEAD_S - now_s for fault_s in self._history.faults_s]
        waits_s = [wait_s for wait_s in waits_s if 0 < wait_s < pause_s]
        if waits_s and random.random() < 0.35:
            await trio.sleep(waits_s[0])
            await self._burst()
        else:
            await trio.sleep(pause_s)

    async def _recover(self) -> None:
        """Perform typical recovery calls right after a restart, without waiting to catch up."""
        steps = [self._ask_for_receipts, self._cancel_all, self._retry_latest]
        for step in random.sample(steps, random.randint(0, len(steps))):
            await step()

    # ---------------------------------------------------------------- actions

    async def _submit_new(self) -> None:
        await self._submit(self._new_intent(self._order()))

    async def _burst(self) -> None:
        """Submit crossing sells and buys in quick succession."""
        market = self._market()
        for side in ("sell", "buy") * 8:
            order = gb.LimitOrder(
                market.symbol, side, price=100, quantity=market.lot_size, ref=self._ref()
            )
            await self._submit(self._new_intent(order))
            await trio.sleep(0.002)

    async def _place_new(self) -> None:
        if self._peer.genesis.witnesses:
            await self._place(self._new_intent(self._order()))

    async def _submit_without_id(self) -> None:
        tag = FAR_FUTURE + timedelta(milliseconds=len(self._history.intents))
        if (order := self._limit_order(expires=tag)).expires:
            await self._submit(self._new_intent(order, has_id=False))

    async def _amend(self) -> None:
        if orders := held_orders(self._peer):
            target = random.choice(orders).order_id
            market = self._peer.genesis.market(target.market)
            command = random.choice(
                (
                    gb.CancelOrder(target),
                    gb.ReplaceOrder(target, price=_price(market)),
                    gb.ReplaceOrder(target, quantity=_quantity(market)),
                    gb.ReplaceOrder(target, reduce_by=random.choice((1, market.lot_size))),
                )
            )
            await self._submit(self._new_intent(command))

    async def _retry_latest(self) -> None:
        for intent in self._intents_with_id()[-1:]:
            await self._submit(intent)

    async def _retry_earlier(self) -> None:
        if intents := self._intents_with_id():
            intent = random.choice(intents[-12:])
            is_order = isinstance(intent.command, gb.LimitOrder | gb.MarketOrder)
            await (self._place if is_order and self._peer.genesis.witnesses else self._submit)(
                intent
            )

    async def _reuse_id(self) -> None:
        """Check that reusing an open order's client id for the opposite side is refused, or with
        families for another reference.
        """
        peer = self._peer
        open_ids = {order.order_id for order in held_orders(peer) if order.final}
        for intent in self._intents_with_id():
            results = [attempt.result for attempt in intent.attempts if attempt.result]
            if results and results[0].order.order_id in open_ids and peer.can_submit:
                side = "buy" if intent.command.side == "sell" else "sell"
                other = gb.LimitOrder(intent.command.market, side, price=100, quantity=1)
                if has_families(peer.genesis) and random.random() < 0.7:
                    other = replace(intent.command, ref="another")
                with suppress(*NOT_PLACED):
                    receipt = await peer.submit(other, client_id=intent.client_id)
                    require(False, "a reused client id is refused", f"{other} got {receipt}")
                return

    async def _ask_for_receipts(self) -> None:
        """Look up the receipts of the latest command and of a random one, by client id."""
        if intents := self._intents_with_id():
            for intent in (intents[-1], random.choice(intents)):
                with suppress(*NOT_PLACED):
                    receipts = await self._peer.receipts(intent.client_id)
                    intent.looked_up += receipts
                    if not receipts:
                        intent.denied_s.append(trio.current_time())

    async def _cancel_all(self) -> None:
        market = random.choice((None, self._listed().symbol, self._market().symbol))
        last_id = len(self._history.intents)
        with suppress(*NOT_PLACED):
            check_cancels_are_read(self._peer, await self._peer.cancel_orders(market))
            seal = self._peer.finality.seal if self._peer.finality else 0
            call = CancelAll(self._peer.peer_id, market, trio.current_time(), seal, last_id)
            self._history.cancels.append(call)

    async def _cancel_during_a_write(self) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._submit_new)
            await trio.sleep(0.0001)
            await self._cancel_all()

    # ---------------------------------------------------------------- calls

    async def _submit(self, intent: Intent, updates: gb.Subscription | None = None) -> None:
        with self._attempt(intent) as attempt:
            with trio.move_on_after(random.choice((0.001, 1, 10))) as limit:
                attempt.receipt = await self._peer.submit(
                    intent.command, client_id=intent.client_id, retry=attempt.retries
                )
            attempt.outcome = "stored" if attempt.receipt else "not placed"
        is_order = isinstance(intent.command, gb.LimitOrder | gb.MarketOrder)
        if limit.cancel_called and is_replaying_own_entries(self._peer):
            return  # a cancelled `submit` returns its receipt without waiting for that replay
        if self._reads_writes and attempt.receipt and is_order and len(intent.attempts) == 1:
            check_order_is_read(self._peer, attempt.receipt, updates, self._history)

    async def _place(self, intent: Intent) -> None:
        with self._attempt(intent) as attempt, trio.move_on_after(2):
            attempt.result = await self._peer.place(
                intent.command, client_id=intent.client_id, retry=attempt.retries
            )
            attempt.receipt, attempt.outcome = attempt.result.receipt, "stored"
            self._history.record_outcomes([attempt.result.order])

    @contextmanager
    def _attempt(self, intent: Intent) -> Iterator[Attempt]:
        if intent.client_id is None:
            attempt = Attempt(retries=len(self._history.intents) % 2 == 0)
        else:
            attempt = Attempt(retries=random.random() < 0.5)
        intent.attempts.append(attempt)
        # A restarted peer may have lost the seal of a listing.
        is_behind = len(self._peer.genesis.revisions) < intent.revision_count
        try:
            yield attempt
        except (gb.OrderVoided, gb.HistoryForgotten) as error:
            attempt.error = error  # the command was signed, but its result is unavailable
        except NOT_PLACED as error:
            is_called_wrong = type(error) in (gb.UsageError, gb.InvalidCommand, gb.UnknownMarket)
            require(
                not is_called_wrong or (is_behind and type(error) is not gb.UsageError),
                "a true retry is accepted",
                f"{intent.command}: {error}",
            )
            is_barred = self._peer.genesis.witnesses and "restart it" in str(error)  # by a twin
            is_temporary = isinstance(error, gb.RETRYABLE_ERRORS) and not is_barred
            require(not (attempt.retries and is_temporary), "retry=True keeps trying", str(error))
            attempt.outcome, attempt.error = "not placed", error
        attempt.ended_s = trio.current_time()

    # ---------------------------------------------------------------- commands

    def _intents_with_id(self) -> list[Intent]:
        own_id = self._peer.peer_id
        return [
            intent
            for intent in self._history.intents
            if intent.author == own_id and intent.client_id is not None
        ]

    def _new_intent(self, command: gb.Command, *, has_id: bool = True) -> Intent:
        peer, client_id = self._peer, len(self._history.intents) + 1 if has_id else None
        intent = Intent(peer.peer_id, command, client_id, len(peer.genesis.revisions))
        self._history.intents.append(intent)
        return intent

    def _market(self) -> gb.Market:
        """Draw a fixed market, an item, or a slot that is usually open."""
        listed = self._listed()
        if listed.every:
            now = time_at(self._peer.running.present_ms)
            return self._peer.genesis.market(listed.slot(now, random.choice(drawn_slots(listed))))
        if listed.family:
            return self._peer.genesis.market(random.choice(items_of(listed)[:2]))
        return listed

    def _ref(self) -> str | None:
        return random.choice(REFERENCES) if has_families(self._peer.genesis) else None

    def _listed(self) -> gb.Market:
        """Draw a market in its current units, favouring the one listed or revised last."""
        genesis = self._peer.genesis
        return random.choice((*genesis.markets, *genesis.later_revisions[-1:] * 2))

    def _order(self) -> gb.LimitOrder | gb.MarketOrder:
        if random.random() < 0.1:
            market, side = self._market(), random.choice(("buy", "sell"))
            return gb.MarketOrder(market.symbol, side, quantity=_quantity(market), ref=self._ref())
        options = random.choice(
            (
                *[{}] * 5,
                {"time_in_force": "ioc"},
                {"post_only": True},
                {"expires": timedelta(seconds=random.choice((0.3, 3)))},
            )
        )
        return self._limit_order(**options)

    def _limit_order(self, **options) -> gb.LimitOrder:
        market, side = self._market(), random.choice(("buy", "sell"))
        price, quantity = _price(market), _quantity(market)
        if market.patient:
            options.pop("expires", None)
        return gb.LimitOrder(
            market.symbol, side, price=price, quantity=quantity, ref=self._ref(), **options
        )


def _price(market: gb.Market) -> Decimal:
    """Draw a price. After the tick size is refined, it is often not a multiple of the old tick."""
    return random.randint(99, 101) + random.choice((-1, 0, 1)) * market.tick_size


def _quantity(market: gb.Market) -> Decimal:
    return random.randint(1, 4) + random.choice((0, 1)) * market.lot_size
