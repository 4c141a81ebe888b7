"""Verifies the ledger blocks that a store's latest checkpoint refers to, for `gossipbook audit`.

The blocks form a Merkle tree. A stored block must match its hash, and contain the trades that the
reference to it describes. An absent block is not corruption: retention has dropped the block, or
backfill has not fetched it yet.

The descendants of an absent block count as absent too, unless they are reachable from a ledger root
that the peer had before a state sync. If a market's ledger is complete, its trades must add up to
the members' positions in the checkpoint.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from decimal import Decimal
from itertools import pairwise

from gossipbook.book.accounts import AuthorTotals
from gossipbook.book.commands import SIDES
from gossipbook.cli.common.settlement import describe_beginning
from gossipbook.errors import EncodingError
from gossipbook.genesis import Market, time_at
from gossipbook.identity import PeerId, short
from gossipbook.ledger.query import Snapshot, describe_gap
from gossipbook.ledger.rows import Rows
from gossipbook.ledger.tree import Reference, Roots, Span, anchors_within, block_id, decode_block
from gossipbook.market_data.exact import ZERO, add, multiply
from gossipbook.peer.final import inspection as final_inspection
from gossipbook.peer.offline.stored_peer import StoredLedger
from gossipbook.replica.checkpoint import Checkpoint
from gossipbook.services.json_fields import Fields, exact

Amounts = dict[PeerId, list[Decimal]]
"""By author: the quantities bought and sold, and the cash spent and received."""


@dataclass
class MarketFindings:
    """The result of checking one market's ledger."""

    snapshot: Snapshot
    block_count: int = 0
    trade_count: int = 0
    absent: list[Span] = field(default_factory=list)
    corrupt: list[Span] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)
    is_contradictory: bool = False
    """Whether ledger blocks contradict each other or the checkpoint, although their hashes match.
    """
    positions_match: bool | None = None
    """Whether the trades add up to the checkpoint's positions; None if they cannot be compared."""
    amounts: Amounts = field(default_factory=dict)

    def fields(self) -> Fields:
        symbol, origin, first, *_ = self.snapshot
        return {
            "market": symbol,
            "first": first,
            "begins": exact(time_at(origin.time_ms)) if first else None,
            "blocks": self.block_count,
            "trades": self.trade_count,
            "absent": [[span.first, span.end - 1] for span in _joined(self.absent)],
            "corrupt": [[span.first, span.end - 1] for span in _joined(self.corrupt)],
            "positions_match": self.positions_match,
        }


@dataclass
class LedgerFindings:
    """The result of checking a store's ledger; empty in a network without witnesses."""

    markets: list[MarketFindings]
    file_damage: list[str]
    mismatch: str | None = None
    """A warning that the ledger file is newer than the store."""

    @property
    def problems(self) -> list[str]:
        return [*self.file_damage, *(text for market in self.markets for text in market.problems)]

    def fields(self) -> Fields | None:
        if not self.markets:
            return None
        is_complete = not any(market.absent or market.corrupt for market in self.markets)
        markets = [market.fields() for market in self.markets]
        return {
            "sound": not self.problems,
            "complete": is_complete and self.mismatch is None,
            "markets": markets,
        }

    def lines(self) -> list[str]:
        """Return the summary, followed by the ranges of trades that are absent but not corrupt."""
        if not self.markets:
            return []
        trade_count = sum(market.trade_count for market in self.markets)
        lines = [f"final trades verified in the ledger: {trade_count:,}"]
        if all(market.positions_match for market in self.markets):
            lines[0] += "; the totals match the positions in the checkpoint"
        for market in self.markets:
            symbol, origin, first, *_ = market.snapshot
            if first:
                lines.append(describe_beginning(symbol, first, time_at(origin.time_ms)))
            lines += [
                f"{describe_gap(symbol, span)}: dropped by retention, or not fetched yet"
                for span in _joined(market.absent)
            ]
        if any(market.absent for market in self.markets):
            lines.append("If the ledger file comes from a backup, it may be older than the store.")
        if self.mismatch is not None:
            lines.append(f"warning: {self.mismatch}")
        return lines

    def verdict(self) -> str:
        """Return the conclusion and the remedy for the ``problems``."""
        if not any(market.is_contradictory for market in self.markets):
            return "The ledger is corrupt. A running peer fetches corrupt blocks again from others."
        return (
            "The ledger contradicts its checkpoint. Do not settle from it; keep these files, and "
            "audit another peer's store."
        )


def check_blocks(ledger: StoredLedger) -> LedgerFindings:
    """Verify the ledger of each market. Raises StoreError if the disk fails."""
    if not ledger.peer.genesis.witnesses:
        return LedgerFindings([], [])
    peer = ledger.peer
    markets = []
    checkpoint, totals = final_inspection.latest_checkpoint(peer)
    ledger.file.get(bytes(32))  # the first miss makes SQLite check the whole file
    for index, market in enumerate(peer.genesis.markets):
        findings = MarketFindings(final_inspection.ledger_snapshots(peer, market.symbol)[0])
        _walk(findings, ledger)
        if index < len(checkpoint.market_parts):
            _compare(findings, checkpoint, index, _in_decimals(market, totals.markets[index]))
        else:
            findings.positions_match = True  # listed after the checkpoint: no trades there
        findings.trade_count += sum(span.end - span.first for span, _ in findings.snapshot.segments)
        findings.amounts.clear()
        markets.append(findings)
    return LedgerFindings(markets, [*ledger.file.damage], ledger.mismatch)


def _walk(findings: MarketFindings, ledger: StoredLedger) -> None:
    """Verify every ledger block of a market, in any order. The results go into ``findings``."""
    symbol, stack = findings.snapshot.symbol, list(findings.snapshot.roots)
    while stack:
        reference = stack.pop()
        span, name = reference.span, f"ledger block {reference.id.hex()[:16]}"
        stored, data = ledger.file.get(reference.id), ledger.load(reference)
        is_corrupt = stored is not None and block_id(stored) != reference.id
        if is_corrupt:
            effect = "its trades can be recomputed" if data else describe_gap(symbol, span)
            findings.problems.append(f"{name} is corrupt: {effect}")
        if data is None:
            anchors = anchors_within(findings.snapshot.anchors, reference)
            lost = findings.corrupt if is_corrupt or ledger.file.damage else findings.absent
            lost += _without(span, anchors)
            stack += anchors
            continue
        try:
            stack += _check_block(findings, reference, data)
        except EncodingError as error:
            findings.problems.append(f"{name} of {symbol} is invalid: {error}")
            findings.is_contradictory = True


def _check_block(findings: MarketFindings, reference: Reference, data: bytes) -> Roots:
    """Validate a ledger block, add its trades to ``findings``, and return its child references.

    Raises EncodingError if the block does not match ``reference``.
    """
    children, encoded = decode_block(data)
    rows, span = Rows.decode(encoded), reference.span
    times_ms, positions = rows.columns.times_ms, rows.columns.positions
    own = Span(rows.first, rows.first + rows.count, positions[-1] + 1, min(times_ms), max(times_ms))
    parts = [*(child.span for child in children), own]
    if rows.market.symbol != findings.snapshot.symbol:
        raise EncodingError(f"the block holds trades of {rows.market.symbol}")
    if [child.rank for child in children] != [*reversed(range(reference.rank))]:
        raise EncodingError(f"the block's children do not match its rank, {reference.rank}")
    if (parts[0].first, own.end) != (span.first, span.end) or any(
        older.end != newer.first for older, newer in pairwise(parts)
    ):
        raise EncodingError(
            f"the block does not hold exactly trades {span.first} to {span.end - 1}"
        )
    if own.end_position != span.end_position or any(
        part.earliest_ms < span.earliest_ms or part.latest_ms > span.latest_ms for part in parts
    ):
        raise EncodingError("the block's trade times or command counts contradict its reference")
    findings.block_count += 1
    findings.trade_count += rows.count
    for author, amounts in _in_decimals(rows.market, _totals_of(rows)).items():
        findings.amounts[author] = [*map(add, findings.amounts.get(author, [ZERO] * 4), amounts)]
    return children


def _compare(
    findings: MarketFindings, checkpoint: Checkpoint, index: int, positions: Amounts
) -> None:
    """Compare a market's ledger with the trade count and member positions in the checkpoint."""
    snapshot = findings.snapshot
    symbol, first, roots = snapshot.symbol, snapshot.first, snapshot.roots
    end, count = roots[-1].span.end if roots else first, checkpoint.totals[index].trades
    if end != count:
        findings.is_contradictory = True
        findings.problems.append(
            f"the ledger of {symbol} ends after {end:,} trades, but checkpoint "
            f"{checkpoint.number} counts {count:,}"
        )
    if first or findings.trade_count != count:
        return
    differing = sorted(
        author
        for author in {*positions, *findings.amounts}
        if positions.get(author) != findings.amounts.get(author)
    )
    findings.positions_match = not differing
    if differing:
        findings.is_contradictory = True
        findings.problems.append(
            f"the ledger of {symbol} does not add up to the positions in checkpoint "
            f"{checkpoint.number}, for {', '.join(map(short, differing[:5]))}"
        )


def _totals_of(rows: Rows) -> dict[PeerId, AuthorTotals]:
    columns = rows.columns
    bought, sold, spent, received = (dict.fromkeys(rows.authors, 0) for _ in range(4))
    for taker, maker, side, price, lots in zip(
        columns.takers,
        columns.makers,
        columns.taker_sides,
        columns.prices,
        columns.lots,
        strict=True,
    ):
        buyer, seller = (taker, maker) if SIDES[side] == "buy" else (maker, taker)
        bought[buyer] += lots
        sold[seller] += lots
        spent[buyer] += price * lots
        received[seller] += price * lots
    return {key: (bought[key], sold[key], spent[key], received[key]) for key in rows.authors}


def _in_decimals(market: Market, totals: Mapping[PeerId, AuthorTotals]) -> Amounts:
    """Convert each author's traded quantities and cash from lots and ticks to decimals.

    Decimals stay comparable when a market's tick or lot size changes.
    """
    lot, cash = market.lot_size, multiply(market.tick_size, market.lot_size)
    return {author: [*map(multiply, row, (lot, lot, cash, cash))] for author, row in totals.items()}


def _without(span: Span, anchors: Iterable[Reference]) -> list[Span]:
    """Return the parts of the trade range ``span`` that no subtree in ``anchors`` covers.

    ``anchors`` refers to subtrees of the ledger within ``span``. They must be sorted and disjoint.
    """
    bounds = [span.first, *(bound for anchor in anchors for bound in anchor.span[:2]), span.end]
    parts = zip(bounds[::2], bounds[1::2], strict=True)
    return [span._replace(first=first, end=end) for first, end in parts if first < end]


def _joined(spans: Iterable[Span]) -> list[Span]:
    """Sort ranges of trades, and merge those that are adjacent or overlap."""
    joined: list[Span] = []
    for span in sorted(spans):
        if joined and span.first <= (last := joined[-1]).end:
            joined[-1] = Span(
                last.first,
                max(last.end, span.end),
                max(last.end_position, span.end_position),
                min(last.earliest_ms, span.earliest_ms),
                max(last.latest_ms, span.latest_ms),
            )
        else:
            joined.append(span)
    return joined
