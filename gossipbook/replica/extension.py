"""The last part of a checkpoint from the upgrade seal on: market table, positions and ledger.

    0x00 [level, revisions, approvals, positions, [origin], ledger of each market]

The first byte distinguishes it from a market's part, which begins with an array. 0.3 refuses a
checkpoint that has it.
"""

from typing import Any, NamedTuple

from gossipbook.encoding import Encodable, decode, encode
from gossipbook.errors import EncodingError
from gossipbook.genesis import MAX_START_MS, Market
from gossipbook.identity import PeerId
from gossipbook.ledger.query import Origin
from gossipbook.ledger.tree import Roots, pack_references, unpack_references
from gossipbook.log.seal import LEVEL

MARKER = b"\0"


class Approval(NamedTuple):
    """A witness's approval of a market that has not taken effect."""

    witness: PeerId
    market: Market
    base: Market | None
    """The market as the witness knew it; None if it knew no such symbol."""


class MarketLedger(NamedTuple):
    """One market's ledger at a checkpoint."""

    first: int = 0
    """The number of trades before the ledger."""
    first_position: int = 0
    """The number of commands before the ledger."""
    roots: Roots = ()


class Extension(NamedTuple):
    """The replicated state that checkpoints of 0.3 lack."""

    revisions: tuple[Market, ...]
    """Those after the markets of the genesis."""
    approvals: tuple[Approval, ...]
    sums: bytes
    """Encoded ``TradeSums``."""
    origin: Origin
    ledgers: tuple[MarketLedger, ...]

    def encode(self) -> bytes:
        revisions: list[Encodable] = [market.fields() for market in self.revisions]
        approvals: list[Encodable] = [
            [witness, market.fields(), [] if base is None else base.fields()]
            for witness, market, base in self.approvals
        ]
        ledgers: list[Encodable] = [
            [first, position, pack_references(roots)] for first, position, roots in self.ledgers
        ]
        return MARKER + encode([LEVEL, revisions, approvals, self.sums, [*self.origin], ledgers])

    @staticmethod
    def decode(data: bytes) -> "Extension":
        """Raises EncodingError."""
        fields: Any = decode(data[1:], max_size=len(data)) if data.startswith(MARKER) else None
        match fields:
            case [level, [*revisions], [*approvals], bytes(sums), [int(), int()] as at, [*ledgers]]:
                if level != LEVEL or max(at) > MAX_START_MS:
                    raise EncodingError(f"a checkpoint of level {level}, or with an invalid time")
                return Extension(
                    tuple(map(Market.read_strictly, revisions)),
                    tuple(map(_read_approval, approvals)),
                    sums,
                    Origin(*at),
                    tuple(map(_read_ledger, ledgers)),
                )
        raise EncodingError("an extension is [level, revisions, approvals, sums, origin, ledgers]")


def _read_approval(fields: object) -> Approval:
    match fields:
        case [bytes(witness), approved, [*replaced]] if len(witness) == 32:
            market = Market.read_strictly(approved)
            base = Market.read_strictly(replaced) if replaced else None
            if base is None or base.symbol == market.symbol:
                return Approval(PeerId(witness), market, base)
    raise EncodingError("a pending approval is [witness, market, the market that it replaces]")


def _read_ledger(fields: object) -> MarketLedger:
    match fields:
        case [int(first), int(position), packed]:
            roots = unpack_references(packed)
            if not roots or roots[0].span.first == first:
                return MarketLedger(first, position, roots)
    raise EncodingError("a market's ledger is [first trade, first position, roots from there]")
