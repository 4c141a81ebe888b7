"""Black-box checks of the ledger, and of the order outcomes that a returning peer recovers."""

from math import inf
from operator import attrgetter

import trio
from campaigns.blackbox.history import History, Page, require
from campaigns.blackbox.readers import fill_gaps, random_query, read_page
from campaigns.blackbox.reference import Reference
from campaigns.blackbox.tap import Tap

import gossipbook as gb
from gossipbook.book.payload import Placement, Replacement

BACKFILL_S = 60.0
"""The time within which a converged peer must recover the outcomes of its orders by backfill."""

RETAINED_ORDERS = 1_000


class LedgerChecker:
    def __init__(
        self, history: History, tap: Tap, peers: list[gb.Peer], reference: Reference
    ) -> None:
        self._history = history
        self._tap = tap
        self._peers = peers
        self._reference = reference

    async def check_all(self) -> None:
        for peer in self._peers:  # first, as a reader would fetch the blocks that backfill missed
            await self._require_own_orders(peer)
        self._check_outcomes()
        try:
            async with trio.open_nursery() as nursery:
                for peer in self._peers:
                    nursery.start_soon(self._read_ledger, peer)
            for (index, market), deliveries in self._history.deliveries.items():
                await fill_gaps(self._peers[index], market, deliveries)
        except* gb.HistoryForgotten as errors:
            require(False, "every peer can read the whole ledger", str(errors.exceptions[0]))
        for page in self._history.pages:
            self._check_page(page)
        self._check_gaps()

    # ---------------------------------------------------------------- the ledger

    async def _read_ledger(self, peer: gb.Peer) -> None:
        """Read each market's ledger in full, in pages, and with each filter."""
        history = self._history
        for market in self._reference.markets:
            whole = await read_page(peer, history, market)
            start, limit = None, len(whole) // 3 + 1
            for _ in range(3):
                start = (await read_page(peer, history, market, start=start, limit=limit)).next
            for names in (["author"], ["after", "before"], ["since"]):
                await read_page(peer, history, market, **random_query(history, market, names))

    def _check_page(self, page: Page) -> None:
        shown = [*page.trades], page.trades.next
        seals = [*page.seals, *self._seals_before_pause(page)]
        expected = [self._reference.page(page.market, seal, **page.query) for seal in seals]
        if shown not in expected or page.trades.first or not all(trade.final for trade in shown[0]):
            trades, next_start = expected[0]
            require(
                False,
                "the ledger equals the replay",
                f"{page.market}, {page.query} at seal {page.seals[0]}: {len(shown[0])} trades and "
                f"next={shown[1]}, not {len(trades)} and next={next_start}; they differ in "
                f"{list(set(shown[0]) ^ set(trades))[:2]}",
            )

    def _seals_before_pause(self, page: Page) -> list[int]:
        """Return the seals whose state a paused market still had. They all give the same page."""
        return [
            number
            for number, state in enumerate(self._reference.seals[: page.seals.start])
            if state.command_counts[self._reference.listed(page.market)] == page.paused_at
        ]

    def _check_gaps(self) -> None:
        for (index, market), deliveries in self._history.deliveries.items():
            trades = [trade for part in deliveries for trade in (*part.recovered, *part.trades)]
            cursor = deliveries[-1].cursor if deliveries else 0
            expected = self._reference.trades(market, until=cursor)
            require(
                trades == expected,
                "a subscriber can fill its gaps from the ledger",
                f"peer {index} has {len(trades)} of {len(expected)} trades in {market}, from "
                f"{[(part.gap, len(part.trades)) for part in deliveries]}",
            )

    # ---------------------------------------------------------------- own orders

    async def _require_own_orders(self, peer: gb.Peer) -> None:
        """Check that the peer has a status for each order signed since it last lost its store."""
        orders = [
            command
            for command in self._reference.commands[peer.peer_id]
            if isinstance(command.instruction, Placement)
        ]
        doubtful = self._replaced_under_terms(peer.peer_id)
        order_ids = [
            command.command_id
            for command in orders[-RETAINED_ORDERS:]
            if self._tap.wiped_s(peer.peer_id, after_s=self._tap.signed_s[command.entry.id]) == inf
        ]
        with trio.move_on_after(BACKFILL_S):
            while not all(peer.order(order_id) or order_id in doubtful for order_id in order_ids):
                await trio.sleep(1)
        rule = "a member knows the outcome of each order"
        for order_id in order_ids:
            order = peer.order(order_id)
            if order is None and order_id in doubtful:
                continue
            require(order is not None, rule, f"{peer!r} does not know {order_id}")
            if order.state == "open":
                require(order == self._reference.orders[order_id], rule, f"{order!r}")
            else:
                self._history.outcomes.add(order)

    def _replaced_under_terms(self, author: gb.PeerId) -> set[gb.OrderId]:
        """Return the author's orders whose outcome may not be derivable from the ledger: they have
        traded, and a request to replace them may have been rejected for lack of funds or outside
        trading hours.
        """
        reference = self._reference
        symbols = {
            market.symbol for market in reference.revisions if market.has_terms or market.every
        }
        targets = {
            command_id._replace(seq=command.target_seq, index=command.target_index)
            for command_id, command, *_ in reference.commands[author]
            if isinstance(command, Replacement) and reference.listed(command_id.market) in symbols
        }
        return {
            target
            for target in targets
            if target in reference.orders and reference.orders[target].filled
        }

    def _check_outcomes(self) -> None:
        for order in self._history.outcomes:
            expected = self._reference.orders.get(order.order_id)
            is_true = expected is not None and _is_outcome_of(order, expected)
            require(is_true, "the outcome of an order is true", f"{order!r}, not {expected!r}")


def _is_outcome_of(shown: gb.OrderStatus, expected: gb.OrderStatus) -> bool:
    """Return whether the status that a peer shows for a closed order is consistent with the
    reference replay. The replay may still list an expired order as open, until the next command.
    """
    outcomes = [(expected.state, expected.reason)] if expected.state != "open" else []
    if expected.state == "open" and expected.expires is not None:
        outcomes.append(("cancelled", "expired"))
    if outcomes and expected.state != "filled":
        outcomes.append(("cancelled", None))  # the ledger shows neither reasons nor rejections
    terms = attrgetter("side", "filled", "time", "ref")
    return terms(shown) == terms(expected) and (shown.state, shown.reason) in outcomes
