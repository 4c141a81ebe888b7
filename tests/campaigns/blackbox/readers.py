"""Black-box reader programs: resuming subscribers, a ledger reader and a state sampler."""

import random
from collections.abc import Sequence
from contextlib import AsyncExitStack, suppress
from math import inf

import trio
from campaigns.blackbox.history import Account, Delivery, History, Page, Poll, Sample, require
from campaigns.blackbox.reference import funded_symbols

import gossipbook as gb
from gossipbook.genesis import time_at
from gossipbook.market_data import Positions
from gossipbook.peer.core.certainty import lacks_history
from gossipbook.peer.inspection import key_position
from gossipbook.sim.families import items_of, open_symbols

SAMPLE_EVERY_S = 0.7

ARGUMENTS = ("start", "limit", "author", "after", "before", "since")

NOTICE_S = 4.0
"""The time within which a caught-up peer must detect that a newly linked peer is ahead. It begins
anew after the link was stale: TCP can hold its frontier for longer, and the link stays open.
"""


async def subscribers(peer: gb.Peer, history: History, index: int) -> None:
    """Start a subscriber for each market as soon as a peer event announces that market."""
    symbols: set[str] = set()

    def follow(genesis: gb.Genesis) -> None:
        for market in genesis.markets:
            if market.symbol not in symbols:
                symbols.add(market.symbol)
                deliveries = history.deliveries.setdefault((index, market.symbol), [])
                nursery.start_soon(Subscriber(peer, market.symbol, history, deliveries).run)

    async with trio.open_nursery() as nursery, peer.events(buffer=10_000) as events:
        follow(peer.genesis)
        async for event in events:
            if isinstance(event, gb.NetworkContinued):
                follow(event.genesis)


class Subscriber:
    """A program that reads each final trade of a market exactly once, across restarts, and fills
    gaps from the ledger.
    """

    def __init__(
        self, peer: gb.Peer, market: str, history: History, deliveries: list[Delivery]
    ) -> None:
        self._peer = peer
        self._market = market
        self._history = history
        self._deliveries = deliveries

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._fill_gaps)
            while True:
                with suppress(gb.SubscriberLagged):
                    try:
                        await self._read(self._deliveries[-1].cursor if self._deliveries else 0)
                    except gb.HistoryForgotten as error:
                        self._history.prunings.append(str(error))
                        await self._read(None)

    async def _read(self, since: int | None) -> None:
        """Subscribe from the cursor ``since``, and record the updates.

        Without a cursor, the first reported gap starts at the market's first trade, so the trades
        that were already delivered are excluded from that gap.
        """
        known = 0 if since is not None else sum(delivery.count for delivery in self._deliveries)
        async with self._peer.subscribe(self._market, final=True, since=since, buffer=8) as updates:
            async for update in updates:
                trades = [event for event in update.events if isinstance(event, gb.Trade)]
                gap = None if update.forgotten is None else update.forgotten.trades[known:]
                self._deliveries.append(Delivery(trades, update.final_position, gap))
                known = 0

    async def _fill_gaps(self) -> None:
        while True:
            with suppress(gb.HistoryForgotten):  # no peer with the blocks is linked
                await fill_gaps(self._peer, self._market, self._deliveries)
            await trio.sleep(0.5)


async def fill_gaps(peer: gb.Peer, market: str, deliveries: list[Delivery]) -> None:
    """Read the trades that a subscriber missed, following the documentation of ``Forgotten``."""
    for delivery in deliveries:
        gap = delivery.gap
        if gap and len(delivery.recovered) < len(gap):  # a restarted peer may be behind at first
            delivery.recovered = await peer.ledger(market, gap.start, limit=len(gap))


async def ledger_reader(peer: gb.Peer, history: History) -> None:
    """Read pages of the ledger with random arguments."""
    while True:
        listed = random.choice(peer.genesis.markets)
        symbol = listed.symbol
        if listed.family and not listed.every:
            symbol = random.choice([symbol, *items_of(listed)])
        with suppress(gb.HistoryForgotten):  # no peer with the blocks is linked
            names = random.sample(ARGUMENTS, random.choice((0, 1, 1, 2, 3)))
            await read_page(peer, history, symbol, **random_query(history, listed.symbol, names))
        await trio.sleep(random.choice((0.05, 1, 3)))


def random_query(history: History, market: str, names: Sequence[str]) -> dict:
    """Draw the named arguments for ``ledger`` from the recorded times and cursors."""
    polls = [poll for poll in history.polls if poll.market == market]
    times = [fill.time for poll in polls for fill in poll.fills]
    choices = {
        "start": range(len(times) + 2),
        "limit": (0, 1, 2, 7, 30),
        "author": list(history.running),
        "after": times,
        "before": times,
        "since": [poll.until for poll in polls],
    }
    return {name: random.choice(choices[name]) for name in names if choices[name]}


async def read_page(peer: gb.Peer, history: History, market: str, **query) -> gb.LedgerPage:
    """Call ``ledger``, and record its result."""
    first_seal = peer.finality.seal
    paused_at = _paused_at(peer, market)
    page = await peer.ledger(market, **query)
    if paused_at is None:
        paused_at = _paused_at(peer, market)
    seals = range(first_seal, peer.finality.seal + 1)
    history.pages.append(Page(market, query, page, seals, paused_at))
    return page


def _paused_at(peer: gb.Peer, symbol: str) -> int | None:
    """Return a market's number of final commands if a seal waits for the pause after a deep replay
    to end, and otherwise None.
    """
    market = peer.replica.market_with(symbol)
    is_paused = market.has_pending_seal and peer.running.now_us < market.earliest_apply_us()
    return market.final_count if is_paused else None


class Recorder:
    """A program that samples a peer's books, positions, orders and fills, periodically and at each
    ``CaughtUp`` event.
    """

    def __init__(self, peer: gb.Peer, history: History) -> None:
        self._peer = peer
        self._history = history
        self._seals_when_linked: dict[gb.PeerId, int] = {}
        self._stale_s: dict[gb.PeerId, float] = {}
        self._cursors: dict[str, int] = {}
        self._aggregates: dict[tuple[str, bool], tuple[Positions, gb.Subscription]] = {}

    @property
    def _markets(self) -> list[str]:
        return [market.symbol for market in self._peer.genesis.markets]

    @property
    def _goods(self) -> list[str]:
        return [market.symbol for market in self._peer.genesis.markets if has_one_good(market)]

    async def run(self, *, subscribes: bool) -> None:
        """Sample until cancelled. With ``subscribes``, also compare positions with aggregates.

        This is optional because a peer without subscribers takes different code paths.
        """
        async with AsyncExitStack() as stack:
            events = await stack.enter_async_context(self._peer.events(buffer=10_000))
            while True:
                if subscribes:
                    await self._subscribe_to_new_markets(stack)
                with trio.move_on_after(SAMPLE_EVERY_S):
                    async for event in events:
                        self._on_event(event)
                self._check_caught_up(link_age_s=NOTICE_S)
                self._check_aggregates()
                self._sample()

    async def _subscribe_to_new_markets(self, stack: AsyncExitStack) -> None:
        for market in [market.symbol for market in self._peer.genesis.markets if not market.family]:
            for final in (False, True) if self._peer.genesis.witnesses else (False,):
                if (market, final) not in self._aggregates:
                    positions = Positions()
                    changes = await stack.enter_async_context(
                        self._peer.subscribe(
                            market, aggregate=positions, final=final, buffer=10_000
                        )
                    )
                    self._aggregates[market, final] = positions, changes

    def _on_event(self, event: gb.PeerEvent) -> None:
        is_alarm = isinstance(event, gb.Divergence)
        require(not is_alarm, "a healthy peer reports no divergence", f"{event}")
        if isinstance(event, gb.PeerUp):
            other = self._history.running.get(event.peer_id)
            if other is not None and other.finality is not None:
                self._seals_when_linked[event.peer_id] = other.finality.seal
        elif isinstance(event, gb.CommandsVoided):
            self._history.voided.update(event.command_ids)
        elif isinstance(event, gb.CaughtUp):
            self._check_caught_up(link_age_s=0)
            self._sample()

    def _check_caught_up(self, *, link_age_s: float) -> None:
        """Check that a caught-up peer has every seal that its linked peers had when they
        connected."""
        peer = self._peer
        if peer.caught_up and peer.finality is not None:
            for link in peer.links():
                seal = self._seals_when_linked.get(link.peer_id, 0)
                age_s = self._working_for_s(link) if link_age_s else link.since_s
                require(
                    peer.finality.seal >= seal or age_s <= link_age_s,
                    "caught_up is true only with the real book",
                    f"at seal {peer.finality.seal}; a link had seal {seal} when it opened, "
                    f"{link.since_s} s ago",
                )

    def _working_for_s(self, link) -> float:
        """Return the time since a link opened, or was last seen to be stale."""
        now_s = trio.current_time()
        if self._peer.running.link_to(link.peer_id).is_stale:
            self._stale_s[link.peer_id] = now_s
        return min(link.since_s, now_s - self._stale_s.get(link.peer_id, -inf))

    def _check_aggregates(self) -> None:
        for (market, final), (positions, changes) in self._aggregates.items():
            shown = {
                author: key_position(self._peer, market, author, final=final)
                for author in self._history.running
            }
            while changes.read_nowait() is not None:
                pass
            summed = {author: positions[author] for author in shown}
            require(
                summed == shown,
                "a subscription loses no trade",
                f"{market}, {final=}: its trades add up to {[*summed.values()]}, the "
                f"positions are {[*shown.values()]}",
            )

    def _sample(self) -> None:
        peer = self._peer
        if peer.finality is None or any(lacks_history(peer.running, k) for k in self._history.keys):
            return
        orders = [*peer.orders(), *peer.orders(closed=True)]
        if any(peer.replica.market(symbol).has_pending_seal for symbol in self._markets):
            return  # in the pause after a deep replay, final reads are those of an earlier seal
        sample = Sample(
            peer.peer_id,
            trio.current_time(),
            peer.finality.seal,
            peer.genesis.markets,
            {
                market: book_rows(peer._replicated_book(market, final=True))
                for market in self._markets
            },
            {market: peer.position(market, final=True) for market in self._goods},
            peer.caught_up,
            {order.order_id for order in orders},
            {
                symbol: accounts(peer, symbol, self._history.keys, final=True)
                for market in peer.genesis.markets
                for symbol in funded_symbols(market, peer.replica.sealed.time_ms)
            },
            self._exposures(),
            peer.keys_of(peer.peer_id),
        )
        self._history.samples.append(sample)
        self._history.record_outcomes(orders)
        for market in self._markets:
            self._poll_fills(market)

    def _exposures(self) -> dict[str, dict]:
        peer = self._peer
        families = [market for market in peer.genesis.markets if market.family]
        parts = [open_symbols(family, time_at(present_ms(peer)))[0] for family in families]
        with suppress(gb.PositionUnknown):
            return {market: peer.exposure(market) for market in (*self._goods, *parts)}
        return {}

    def _poll_fills(self, market: str) -> None:
        peer = self._peer
        since, until = self._cursors.get(market, 0), peer.final_position(market)
        try:
            fills = peer.fills(market, since=since, final=True)
            self._history.polls.append(Poll(peer.peer_id, market, since, until, fills))
        except gb.HistoryForgotten as error:
            self._history.prunings.append(str(error))
        self._cursors[market] = until


def has_one_good(market: gb.Market) -> bool:
    """Return whether the quantities of a listed market can be added: not those of items."""
    return bool(market.every) or not market.family


def accounts(
    peer: gb.Peer, market: str, keys: Sequence[gb.PeerId], *, final: bool
) -> dict[gb.PeerId, Account]:
    """Return each key's available funds, and the funds that its resting orders reserve."""
    now = time_at(peer.replica.sealed.not_before_ms if final else present_ms(peer))
    orders = [
        order
        for order in peer._replicated_book(market, final=final).orders
        if not order.expires or now < order.expires
    ]
    members, shown = peer.membership.members, {}
    for key in keys:
        if members is not None and key not in members and not peer.replica.is_closed(key):
            continue  # not admitted yet
        own = [order for order in orders if order.order_id.author == key]
        reserved = gb.Funds(
            sum(order.quantity for order in own if order.side == "sell"),
            sum(order.quantity * order.price for order in own if order.side == "buy"),
        )
        shown[key] = Account(peer.available(market, key, final=final), reserved)
    return shown


def present_ms(peer: gb.Peer) -> int:
    """Return the current time for order expiry. Seals may be ahead of the local clock."""
    return max(peer.running.local_ms, peer.replica.sealed.not_before_ms)


def book_rows(book: gb.Book) -> list[tuple]:
    """Return the resting orders in the reference model's format."""
    return [(order.order_id, order.side, order.price, order.quantity) for order in book.orders]
