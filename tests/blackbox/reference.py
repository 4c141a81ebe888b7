"""The true history of a run: the tapped entries and seals, replayed by the reference matcher.

The converged peer names the last seal and the head of each log. All else follows from hashes.
Listings take effect in the order of the schedule, which so gives the revision numbers. The replay
has no market table: every market exists from the start, in its finest units.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from datetime import datetime
from decimal import Decimal
from typing import NamedTuple

import cbor2
from blackbox.history import require
from blackbox.tap import Tap
from twins.matching import NaiveMarket
from twins.replay import naive_replay

import gossipbook as gb
from gossipbook.book.payload import (
    Cancellation,
    Instruction,
    Placement,
    Replacement,
    decode_calls,
    encode_payload,
)
from gossipbook.log.entry import KIND_COMMANDS, NO_ENTRY, Entry
from gossipbook.log.seal import NO_SEAL
from gossipbook.market_data import Position
from gossipbook.replica.final_position import unpack_position

END_OF_TIME_MS = 1 << 46
LISTING_TAG = 4

KEPT_CHECKPOINTS = 16
"""History is pruned after so many checkpoints, however few commands they have."""


class Logged(NamedTuple):
    """A command that counts, and where it stands."""

    command_id: gb.CommandId
    instruction: Instruction
    client_id: int
    entry: Entry


class AfterSeal(NamedTuple):
    log_lengths: dict[gb.PeerId, int]
    command_counts: dict[str, int]
    books: dict[str, list[tuple]]


class Outcome(NamedTuple):
    """The last state of an order. One that rests with an expiry counts as expired."""

    state: str
    filled: Decimal
    reason: str | None = None


class Reference:
    def __init__(self, tap: Tap, peer: gb.Peer, revisions: Sequence[gb.Market]) -> None:
        self.revisions = tuple(revisions)
        listed = peer.genesis.revisions
        require(listed == self.revisions, "each listing takes effect once", f"{listed}")
        finest = {market.symbol: market for market in revisions}
        self.genesis = genesis = peer.genesis.origin.changed(markets=list(finest.values()))
        """A network with the last markets, whose positions and units ``commands`` have."""
        entries = _entries_up_to(tap, [head.head_id for head in peer.replica.frontier.heads()])
        self.forked = {proof.author: proof.seq for proof in peer.proofs()}
        self.ended = {author for author in peer.replica.logs if peer.replica.is_closed(author)}
        self.ended |= set(self.forked)
        self.commands: dict[gb.PeerId, list[Logged]] = defaultdict(list)
        self.later_revision_count = 0
        """The number of orders that were signed for a listed market or in finer units."""
        rewritten = [
            self._read(entry, len(peer.genesis.origin.markets))
            for entry in sorted(entries, key=lambda entry: entry.seq)
        ]
        symbols = [market.symbol for market in genesis.markets]
        self.seals = [AfterSeal({}, dict.fromkeys(symbols, 0), {symbol: [] for symbol in symbols})]
        """The state after each seal, by its number."""
        self.markets = naive_replay(
            peer.genesis.origin.with_revisions(genesis.markets),  # with the id that forks name
            rewritten,
            until_ms=END_OF_TIME_MS,
            seals=_seals_up_to(tap, peer.replica.sealed.id),
            forks=self.forked,
            after_seal=self._note_seal,
        )
        self.outcomes: dict[gb.OrderId, Outcome] = {}
        for naive in self.markets.values():
            self.outcomes |= _outcomes_in(naive)
        approvals = {entry.payload for entry in entries if entry.kind != KIND_COMMANDS}
        length = len(self.seals) + len(entries) + sum(map(len, self.commands.values()))
        self.is_short = (
            length < genesis.checkpoint_every
            and len(approvals) + len(self.forked) < KEPT_CHECKPOINTS
        )
        """Whether the run is too short for any history to be pruned."""

    def _read(self, entry: Entry, original_count: int) -> Entry:
        """Note the entry's commands, and return it as if there had never been a listing."""
        if entry.kind != KIND_COMMANDS:
            is_listing = cbor2.loads(entry.payload)[0] == LISTING_TAG
            return entry.changed(kind=KIND_COMMANDS, payload=b"") if is_listing else entry
        signed, client_ids = decode_calls(entry.payload, len(self.revisions))
        self.later_revision_count += sum(
            isinstance(command, Placement) and command.market >= original_count
            for command in signed
        )
        commands = [self._in_finest_units(command) for command in signed]
        for index, command in enumerate(commands):
            symbol = self.genesis.markets[command.market].symbol
            command_id = gb.CommandId(symbol, entry.author, entry.seq, index)
            client_id = client_ids[index] if client_ids else 0
            self.commands[entry.author].append(Logged(command_id, command, client_id, entry))
        return entry.changed(payload=encode_payload(commands))

    def _in_finest_units(self, command: Instruction) -> Instruction:
        signed_for = self.revisions[command.market]
        finest = self.genesis.market(signed_for.symbol)
        command = command._replace(market=self.genesis.markets.index(finest))
        if isinstance(command, Cancellation):
            return command
        ticks = int(signed_for.tick_size / finest.tick_size)
        lots = int(signed_for.lot_size / finest.lot_size)
        if isinstance(command, Replacement):
            command = command._replace(reduce_by=command.reduce_by * lots)
        return command._replace(price=command.price * ticks, quantity=command.quantity * lots)

    def _note_seal(self, log_lengths, markets) -> None:
        counts = {naive.market.symbol: len(naive.events) for naive in markets}
        books = {naive.market.symbol: naive.orders() for naive in markets}
        self.seals.append(AfterSeal(dict(log_lengths), counts, books))

    def seal_covering(self, entry: Entry) -> int:
        """Return the number of the seal that made this entry final."""
        return next(
            number
            for number, state in enumerate(self.seals)
            if state.log_lengths.get(entry.author, 0) > entry.seq
        )

    def resting_after(self, seal: int) -> set[gb.OrderId]:
        return {row[0] for book in self.seals[seal].books.values() for row in book}

    def trades(self, market: str, since: int = 0, until: int | None = None) -> list[gb.Trade]:
        """Return the trades between two cursors; a count of commands is one."""
        start, _ = unpack_position(since)
        end = None if until is None else unpack_position(until)[0]
        commands = self.markets[market].events[start:end]
        return [event for events in commands for event in events if isinstance(event, gb.Trade)]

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
        since: int = 0,
    ) -> tuple[list[gb.Trade], int]:
        """Return what ``ledger`` answers at a seal: the trades, and ``next``."""
        state = self.seals[: seal + 1][-1]  # a later seal can only let orders expire
        trades = self.trades(market, until=state.command_counts[market])
        start, read = start or 0, len(self.trades(market, until=since))
        numbers = [
            number
            for number, trade in enumerate(trades)
            if number >= max(start, read)
            and author in (None, trade.taker.author, trade.maker.author)
            and (after is None or after <= trade.time)
            and (before is None or trade.time < before)
        ][:limit]
        if len(numbers) == limit:
            next_start = numbers[-1] + 1 if numbers else start
        else:
            next_start = max(start, len(trades))
        return [trades[number] for number in numbers], next_start

    def fills(
        self, market: str, author: gb.PeerId, since: int = 0, until: int | None = None
    ) -> list[gb.Fill]:
        fills = [fill for trade in self.trades(market, since, until) for fill in trade.fills]
        return [fill for fill in fills if fill.order_id.author == author]

    def position(self, market: str, author: gb.PeerId, until: int | None = None) -> Position:
        """Return the sum of the author's fills."""
        fills = self.fills(market, author, until=until)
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


def _outcomes_in(naive: NaiveMarket) -> dict[gb.OrderId, Outcome]:
    """Fold a market's events. They include the rejections of commands that are not orders."""
    outcomes: dict[gb.OrderId, Outcome] = {}
    for event in [event for events in naive.events for event in events]:
        if isinstance(event, gb.Accepted):
            outcomes[event.order_id] = Outcome("filled", Decimal(0))  # unless it ends otherwise
        elif isinstance(event, gb.Rejected):
            outcomes[event.command_id] = Outcome("rejected", Decimal(0), event.reason)
        elif isinstance(event, gb.Cancelled):
            filled = outcomes[event.order_id].filled
            outcomes[event.order_id] = Outcome("cancelled", filled, event.reason)
        elif isinstance(event, gb.Trade):
            for order_id in (event.taker, event.maker):
                outcomes[order_id] = Outcome("filled", outcomes[order_id].filled + event.quantity)
    for order in naive.resting:
        state, reason = ("cancelled", "expired") if order.expires_ms else ("open", None)
        order_id = naive.id(order.key)
        outcomes[order_id] = Outcome(state, outcomes[order_id].filled, reason)
    return outcomes
