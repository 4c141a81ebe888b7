"""Black-box settlement: treasurers that close periods by cursor, and witnesses whose changes of one
market overlap. Both are checked against the reference replay.
"""

import random
from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime, timedelta
from decimal import Decimal
from math import inf

import trio
from campaigns.blackbox.history import Books, History, require
from campaigns.blackbox.reference import Reference
from campaigns.blackbox.tap import Tap
from campaigns.blackbox.terms import at

import gossipbook as gb
from gossipbook.cli.common.settlement import net_rows

PERIOD_S = 1.3
LAGS_S = 0, 0.01, 0.5, 2, 5
"""How long after its end a period is closed. Short lags make late trades miss their period."""

ROSTER_S = 60.0
GRANTS_S = 20.0
"""The time within which a converged peer must know the successor of every retired key."""

BYSTANDERS = [gb.Keypair.from_seed(bytes([0xB0 + number]) * 32).peer_id for number in range(3)]
GRANT = gb.Funds(1_000, 1_000_000)


# ------------------------------------------------------------------ programs


async def treasurer(peer: gb.Peer, history: History, index: int) -> None:
    """Close a period now and then, for everybody and for some members. The books survive crashes,
    lost stores and lost keys.
    """
    while True:
        await trio.sleep(PERIOD_S)
        end = at(history.elapsed_s()) - timedelta(seconds=random.choice(LAGS_S))
        market = random.choice(peer.genesis.markets).symbol
        for member in (None, *random.sample(history.keys, min(2, len(history.keys)))):
            books = history.books.setdefault((index, market, member), Books())
            with suppress(gb.HistoryForgotten):  # no peer with the blocks is linked
                await close_period(peer, market, member, books, end)


async def close_period(
    peer: gb.Peer, market: str, member: gb.PeerId | None, books: Books, end: datetime | None
) -> None:
    """Book the trades up to ``end``, as the guide to the ledger says."""
    limit = random.choice((None, 1, 4, 50))
    while True:
        keys = () if member is None else peer.keys_of(member)
        await _follow_keys(peer, market, keys, books)
        page = await peer.ledger(market, books.cursor, limit=limit, member=member, before=end)
        if page.unresolved or (keys and keys != peer.keys_of(member)):
            return
        is_in_period = end is None or all(trade.time < end for trade in page)
        require(is_in_period, "a period holds no later trade", f"{market} before {end}: {page}")
        rule = "the ledger equals the replay"
        require(not page or page.next > page.numbers[-1], rule, f"{page} ends at {page.next}")
        books.trades += zip(page.numbers, page, strict=True)
        books.cursor = page.next
        books.deferrals += page.deferred
        if not page:
            return


async def _follow_keys(
    peer: gb.Peer, market: str, keys: tuple[gb.PeerId, ...], books: Books
) -> None:
    """Begin the books again if the member has gained a key that traded before their cursor."""
    for key in sorted(set(keys) - books.keys) if books.cursor else ():
        first = await peer.ledger(market, author=key, limit=1)
        if first and first.numbers[0] < books.cursor:
            books.cursor, books.trades = 0, []
    books.keys.update(keys)


async def grant_funds(peer: gb.Peer, history: History, time_s: float | None) -> None:
    """Approve funds for each bystander once, in any order and without waiting for the result."""
    if time_s is None:
        return
    await trio.sleep(max(0, time_s - history.elapsed_s()))
    market = peer.genesis.markets[0]
    for key in random.sample(BYSTANDERS, len(BYSTANDERS)):
        approvers = history.grants.setdefault(key, set())
        if peer.peer_id not in approvers and key not in peer.genesis.markets[0].funds:
            with suppress(gb.GossipbookError):
                await peer.approve(gb.ListMarket(gb.Market(market.symbol, funds={key: GRANT})))
                approvers.add(peer.peer_id)


# ------------------------------------------------------------------ checks


async def wait_for_grants(history: History, tap: Tap, peers: list[gb.Peer]) -> None:
    """Wait until overlapping changes have taken effect. They do so one by one, and the peers can be
    equal in between.
    """

    def is_pending() -> bool:
        funds = peers[0].genesis.markets[0].funds
        return any(funds.get(key) != GRANT for key in _due_grants(history, tap, peers[0]))

    with trio.move_on_after(GRANTS_S):
        while is_pending():
            await trio.sleep(1)
            await gb.wait_until_equal(peers)


def _due_grants(history: History, tap: Tap, peer: gb.Peer) -> Iterator[gb.PeerId]:
    """Yield the keys whose funds a quorum approved, of witnesses that kept their seats and logs."""
    for key, approvers in history.grants.items():
        steady = [
            witness
            for witness in approvers
            if witness in peer.membership.witnesses and tap.wiped_s(witness, after_s=0) == inf
        ]
        if len(steady) >= peer.membership.quorum:
            yield key


class SettlementChecker:
    def __init__(
        self, history: History, tap: Tap, peers: list[gb.Peer], reference: Reference
    ) -> None:
        self._history = history
        self._tap = tap
        self._peers = peers
        self._reference = reference

    async def check_all(self) -> None:
        self._check_grants()
        for peer in self._peers:
            await self._check_members(peer)
        for (index, market, member), books in self._history.books.items():
            await close_period(random.choice(self._peers), market, member, books, None)
            self._check_books(f"peer {index} in {market}", market, member, books)
        for market, naive in self._reference.markets.items():
            if not naive.market.family:
                await self._check_net(random.choice(self._peers), market)

    def _check_grants(self) -> None:
        symbol = self._reference.genesis.markets[0].symbol
        revisions = [market for market in self._reference.revisions if market.symbol == symbol]
        for key in _due_grants(self._history, self._tap, self._peers[0]):
            require(
                any(market.funds.get(key) == GRANT for market in revisions),
                "overlapping changes all take effect",
                f"a quorum approved funds for {key.hex()[:8]}",
            )
            self._history.checked_grants += 1

    async def _check_members(self, peer: gb.Peer) -> None:
        expected = {key: self._reference.keys_of(key) for key in self._history.keys}
        market = self._reference.genesis.markets[0].symbol
        rule = "every peer knows which keys belong together"
        with trio.move_on_after(ROSTER_S):
            while (await peer.ledger(market, limit=0, member=peer.peer_id)).unresolved:
                await trio.sleep(1)
        shown = {key: peer.keys_of(key) for key in expected}
        require(shown == expected, rule, f"{peer!r} has {shown}, not {expected}")
        unresolved = (await peer.ledger(market, limit=0, member=peer.peer_id)).unresolved
        require(not unresolved, rule, f"{peer!r} knows nothing about {unresolved}")

    def _check_books(self, whose: str, market: str, member: gb.PeerId | None, books: Books) -> None:
        keys = set(self._history.keys if member is None else self._reference.keys_of(member))
        expected = [
            (number, trade)
            for number, trade in enumerate(self._reference.trades(market))
            if member is None or keys & {trade.taker.author, trade.maker.author}
        ]
        require(
            books.trades == expected,
            "consecutive periods hold every trade once",
            f"{whose} booked {[number for number, _ in books.trades]}, "
            f"not {[number for number, _ in expected]}",
        )

    async def _check_net(self, peer: gb.Peer, market: str) -> None:
        """Compare the rows of `trades --net` with the sums of the replay's positions."""
        rows = net_rows(await peer.ledger(market), {}, peer.keys_of)
        shown = {row.member_key: (Decimal(row.quantity), Decimal(row.cash)) for row in rows}
        expected = {}
        for keys in {self._reference.keys_of(key) for key in self._reference.commands}:
            positions = [self._reference.position(market, key) for key in keys]
            if any(position.bought or position.sold for position in positions):
                quantity = sum(position.quantity for position in positions)
                expected[keys[0].hex()] = quantity, sum(position.cash for position in positions)
        require(shown == expected, "a member's net covers all its keys", f"{shown}, not {expected}")
