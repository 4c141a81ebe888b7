"""The expected result of a run: the recorded entries and seals, replayed by the reference model.

A converged peer supplies the last seal and the head of each log; the rest follows from the hash
chains. The reference model counts listing approvals itself, and shares no code with the market
table.
"""

from collections import Counter, defaultdict
from collections.abc import Collection
from datetime import datetime
from itertools import pairwise
from typing import NamedTuple

from campaigns.blackbox.tap import Tap
from reference.families import covers, split_label, symbol_in
from reference.matching import Amounts
from reference.replay import naive_replay
from reference.revisions import RevisedMarket

import gossipbook as gb
from gossipbook.book.annotated import decode_entry
from gossipbook.book.payload import Instruction
from gossipbook.genesis import time_at
from gossipbook.log.entry import KIND_APPROVAL, NO_ENTRY, Entry
from gossipbook.log.ids import numbered
from gossipbook.log.seal import NO_SEAL
from gossipbook.market_data import Position
from gossipbook.replica.approval_payload import Tag, decode_approvals
from gossipbook.replica.final_position import unpack_position

END_OF_TIME_MS = 1 << 46

KEPT_CHECKPOINTS = 16
"""History is pruned after this many checkpoints, however few commands they contain."""


class Logged(NamedTuple):
    """A command in the converged logs, with its entry."""

    command_id: gb.CommandId
    instruction: Instruction
    """The instruction as signed, in the units of the revision that it refers to."""
    client_id: int
    entry: Entry

    @property
    def signed_ms(self) -> int:
        return self.entry.hlc >> 16


class AfterSeal(NamedTuple):
    log_lengths: dict[gb.PeerId, int]
    markets: tuple[gb.Market, ...]
    command_counts: Counter[str]
    books: dict[str, list[tuple]]
    time_ms: int
    predecessors: dict[gb.PeerId, gb.PeerId]
    """For each replacement key, the old key that it replaced."""
    available: dict[str, dict[gb.PeerId, Amounts]]
    """Available funds by market and key. Only filled in for sampled seals."""
    revision_count: int
    expired: set[gb.OrderId]
    """The orders in ``books`` whose expiry is final, so that nothing can trade with them."""

    def market(self, symbol: str) -> gb.Market:
        return next(market for market in self.markets if market.symbol == symbol)


class Reference:
    def __init__(self, tap: Tap, peer: gb.Peer, sampled: Collection[int] = ()) -> None:
        self.genesis = genesis = peer.genesis.origin
        entries = _entries_up_to(tap, [head.head_id for head in peer.replica.frontier.heads()])
        self.forked = {proof.author: proof.seq for proof in peer.proofs()}
        """The seq of each log's fork."""
        self.seals: list[AfterSeal] = []
        """The state after each seal, by its number."""
        seals = _seals_up_to(tap, peer.replica.sealed.id)
        self._times_ms = [0, *[seal.time_ms for seal in seals]]
        self._keys, self._sampled = tap.owners, sampled
        self._record_seal({}, [RevisedMarket(market) for market in genesis.markets], {})
        self.markets = naive_replay(
            genesis,
            entries,
            until_ms=END_OF_TIME_MS,
            seals=seals,
            forks=self.forked,
            after_seal=self._record_seal,
        )
        self.ended = self.markets.key_logs.closed
        """The keys that a seal has closed."""
        self.predecessors = self.seals[-1].predecessors
        self.revisions = tuple(self.markets.listings.revisions)
        self.commands: dict[gb.PeerId, list[Logged]] = defaultdict(list)
        for entry in sorted(entries, key=lambda entry: (tap.signed_s[entry.id], entry.seq)):
            self.commands[entry.key] += _commands_in(entry, peer.genesis.revisions)
        self.orders = {
            order.order_id: order
            for naive in self.markets.values()
            for order in naive.all_statuses().values()
        }
        """The last status of each order."""
        self.repeats = {
            outcome.command_id
            for naive in self.markets.values()
            for outcome, *_ in naive.events
            if isinstance(outcome, gb.Rejected) and outcome.reason == "repeated"
        }
        self.listings = list(decode_approvals(entries, [Tag.LISTING]))
        approvals = {entry.payload for entry in entries if entry.kind == KIND_APPROVAL}
        length = len(self.seals) + len(entries) + sum(map(len, self.commands.values()))
        self.is_short = (
            length < genesis.checkpoint_every
            and len(approvals) + len(self.forked) < KEPT_CHECKPOINTS
        )
        """Whether the run is too short for any history to be pruned."""

    def _record_seal(self, log_lengths, markets: list[RevisedMarket], successors) -> None:
        counts = Counter({naive.market.symbol: len(naive.events) for naive in markets})
        books = {naive.market.symbol: naive.orders() for naive in markets}
        listed = tuple(naive.market for naive in markets)
        time_ms = self._times_ms[len(self.seals)]
        available = {
            symbol: {
                key: naive.available(key, time_ms - 2_000, suffix_of(symbol, naive.market))
                for key in self._keys
            }
            for naive in markets
            if len(self.seals) in self._sampled
            for symbol in funded_symbols(naive.market, time_ms)
        }
        predecessors = {new: old for old, new in successors.items()}
        state = dict(log_lengths), listed, counts, books, time_ms, predecessors, available
        expired = {
            naive.id(order.key)
            for naive in markets
            for order in naive.resting
            if 0 < order.expires_ms <= time_ms - 2_000
        }
        revision_count = sum(naive.revision_count for naive in markets)
        self.seals.append(AfterSeal(*state, revision_count, expired))

    def listed(self, symbol: str) -> str:
        """Return the symbol of a market's family, or that of a listed market."""
        if symbol in self.markets:
            return symbol
        return next(market.symbol for market in self.revisions if covers(market, symbol))

    def seal_covering(self, entry: Entry) -> int:
        """Return the number of the seal that made this entry final."""
        return next(
            number
            for number, state in enumerate(self.seals)
            if state.log_lengths.get(entry.author, 0) > entry.seq
        )

    def seal_revising(self, revision: int) -> int:
        """Return the number of the seal after which this market revision took effect."""
        return next(n for n, state in enumerate(self.seals) if state.revision_count > revision)

    def beginnings(self, symbol: str) -> list[int]:
        """Return the seals after which a market got funds, while it had none: those of rounds."""
        own = [(n, market) for n, market in enumerate(self.revisions) if market.symbol == symbol]
        return [
            self.seal_revising(number)
            for (_, old), (number, new) in pairwise(own)
            if new.funds and not old.funds
        ]

    def beginning(self, symbol: str, seal: int = -1) -> int:
        """Return the seal after which the round of this seal began; 0 without rounds."""
        seal = range(len(self.seals))[seal]
        return max([first for first in self.beginnings(symbol) if first <= seal], default=0)

    def retired_before(self, symbol: str, seal: int = -1) -> set[gb.PeerId]:
        """Return the keys that were replaced before the round of this seal. They pass no funds on
        in it, and cannot use those that ``available`` shows for them.
        """
        return set(self.seals[max(0, self.beginning(symbol, seal) - 1)].predecessors.values())

    def start_of(self, symbol: str, seal: int) -> int:
        """Return the number of a market's first trade after a seal."""
        return len(self.trades(symbol, until=self.seals[seal].command_counts[symbol]))

    def keys_of(self, key: gb.PeerId, seal: int = -1) -> tuple[gb.PeerId, ...]:
        """Return a member's keys after a seal, the latest first."""
        predecessors = self.seals[seal].predecessors
        successors = {old: new for new, old in predecessors.items()}
        while key in successors:
            key = successors[key]
        keys = [key]
        while keys[-1] in predecessors:
            keys.append(predecessors[keys[-1]])
        return tuple(keys)

    def resting_after(self, seal: int) -> set[gb.OrderId]:
        return {row[0] for book in self.seals[seal].books.values() for row in book}

    def trades(self, market: str, since: int = 0, until: int | None = None) -> list[gb.Trade]:
        """Return the trades between two cursors. A command count is also a valid cursor."""
        start, _ = unpack_position(since)
        end = None if until is None else unpack_position(until)[0]
        listed = self.listed(market)
        commands = self.markets[listed].events[start:end]
        trades = [event for events in commands for event in events if isinstance(event, gb.Trade)]
        return [trade for trade in trades if market in (listed, trade.market)]

    def page(
        self,
        market: str,
        seal: int,
        *,
        start: int | None = None,
        limit: int | None = None,
        author: gb.PeerId | None = None,
        after: datetime | None = None,
        before: datetime | None = None,
        since: int | None = None,
    ) -> tuple[list[gb.Trade], int]:
        """Return the trades and the ``next`` cursor that ``Peer.ledger`` should return as of
        ``seal``.
        """
        state = self.seals[: seal + 1][-1]  # a later seal can only let orders expire
        symbol, market = market, self.listed(market)
        trades = self.trades(market, until=state.command_counts[market])
        is_cut = after is None and (start, limit, since) != (None, None, None)
        start, read = start or 0, len(self.trades(market, until=since or 0))
        unread = range(max(start, read), len(trades))
        later = [number for number in unread if before and trades[number].time >= before]
        numbers = [
            number
            for number in (range(unread.start, later[0]) if later and is_cut else unread)
            if author in (None, trades[number].taker.author, trades[number].maker.author)
            and symbol in (market, trades[number].market)
            and (after is None or after <= trades[number].time)
            and number not in later
        ][:limit]
        if after is not None and numbers:  # `next` pages through the range of times
            later = [number for number in later if number > numbers[-1]]
        if len(numbers) == limit:
            next_start = numbers[-1] + 1 if numbers else start
        else:
            next_start = later[0] if later else max(start, len(trades))
        return [trades[number] for number in numbers], next_start

    def fills(
        self, market: str, author: gb.PeerId, since: int = 0, until: int | None = None
    ) -> list[gb.Fill]:
        fills = [fill for trade in self.trades(market, since, until) for fill in trade.fills]
        return [fill for fill in fills if fill.order_id.author == author]

    def position(self, market: str, author: gb.PeerId, until: int | None = None) -> Position:
        """Return the author's position in a market, computed from its fills up to ``until``."""
        return _sum_of(self.fills(market, author, until=until))

    def member_position(
        self, market: str, keys: Collection[gb.PeerId], until: int | None = None
    ) -> Position:
        """Return the sum of the positions of a member's keys."""
        return _sum_of([fill for key in keys for fill in self.fills(market, key, until=until)])

    def bill(
        self, market: str, keys: Collection[gb.PeerId], start: int, seal: int | None = None
    ) -> Position:
        """Return the sum of these keys' fills, from trade ``start`` up to a seal."""
        until = None if seal is None else self.seals[seal].command_counts[market]
        fills = [fill for trade in self.trades(market, until=until)[start:] for fill in trade.fills]
        return _sum_of([fill for fill in fills if fill.order_id.author in keys])


def funded_symbols(market: gb.Market, time_ms: int) -> list[str]:
    """Return the symbol of a market with funds, or those of its slots around a time."""
    if not market.every or not market.funds:
        return [market.symbol] if market.funds else []
    return [market.slot(time_at(max(0, time_ms - 2_000)), later) for later in range(3)]


def suffix_of(symbol: str, listed: gb.Market) -> bytes:
    return symbol.removeprefix(listed.symbol[:-1]).encode() if listed.family else b""


def _sum_of(fills: list[gb.Fill]) -> Position:
    buys = [fill for fill in fills if fill.side == "buy"]
    sells = [fill for fill in fills if fill.side == "sell"]
    return Position(
        bought=sum(fill.quantity for fill in buys),
        sold=sum(fill.quantity for fill in sells),
        spent=sum(fill.quantity * fill.price for fill in buys),
        received=sum(fill.quantity * fill.price for fill in sells),
    )


def _entries_up_to(tap: Tap, head_ids: list[bytes]) -> list[Entry]:
    entries = []
    for entry_id in head_ids:
        while entry_id != NO_ENTRY:
            entries.append(tap.entries[entry_id])
            entry_id = entries[-1].prev
    return entries


def _seals_up_to(tap: Tap, seal_id: bytes) -> list:
    seals = []
    while seal_id != NO_SEAL:
        seals.append(tap.seals[seal_id])
        seal_id = seals[-1].parent
    return seals[::-1]


def _symbol_of(instruction: Instruction, listed: gb.Market) -> str:
    return symbol_in(listed, split_label(instruction.label)[0]) or listed.symbol


def _commands_in(entry: Entry, revisions: tuple[gb.Market, ...]) -> list[Logged]:
    instructions, client_ids, _ = decode_entry(entry.kind, entry.payload, len(revisions))
    key, number = numbered(entry.author, entry.seq)
    return [
        Logged(
            gb.CommandId(
                _symbol_of(instruction, revisions[instruction.market]), key, number, index
            ),
            instruction,
            client_ids[index] if client_ids else 0,
            entry,
        )
        for index, instruction in enumerate(instructions)
    ]
