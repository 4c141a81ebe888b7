"""A market's definition, and the conversion of its prices and quantities to ticks and lots."""

import re
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Final, Literal, TypeAlias

from gossipbook.encoding import Encodable
from gossipbook.errors import (
    EncodingError,
    InvalidGenesis,
    UsageError,
)
from gossipbook.genesis.amounts import DecimalLike, Unit, shorten, unit_of

SELF_TRADE_POLICIES: Final = ("allow", "cancel-resting", "cancel-incoming", "cancel-both")
MAX_SYMBOL_LENGTH: Final = 32
_SYMBOL: Final = re.compile(r"[!-~]{1,32}")

Side: TypeAlias = Literal["buy", "sell"]

_put = object.__setattr__


@dataclass(frozen=True, slots=True, init=False)
class Market:
    """One market and its units. Raises InvalidGenesis.

    - `tick_size`: prices are multiples of it; 1 by default.
    - `lot_size`: quantities are multiples of it; 1 by default, so name one, such as "0.0001", if
      fractions of a coin are traded.
    - `self_trade`: what happens when an order meets one of the same author: "allow",
      "cancel-resting", "cancel-incoming" or "cancel-both".

    Both sizes are given as Decimal, str or int and kept as plain Decimals: "0.010" and "0.01" are
    the same.
    """

    symbol: str
    tick_size: Decimal
    lot_size: Decimal
    self_trade: str
    _tick: Unit = field(init=False, repr=False, compare=False)
    _lot: Unit = field(init=False, repr=False, compare=False)

    def __init__(
        self,
        symbol: str,
        tick_size: DecimalLike = "1",
        lot_size: DecimalLike = "1",
        self_trade: str = "allow",
    ) -> None:
        if type(symbol) is not str or not _SYMBOL.fullmatch(symbol):
            raise InvalidGenesis(
                f"market symbol {shorten(symbol)} is not allowed; "
                f"use 1 to {MAX_SYMBOL_LENGTH} printable ASCII characters without spaces"
            )
        if self_trade not in SELF_TRADE_POLICIES:
            raise InvalidGenesis(
                f"self_trade={shorten(self_trade)} for {symbol} is unknown; "
                f"use one of {', '.join(SELF_TRADE_POLICIES)}"
            )
        tick = unit_of(tick_size, f"tick_size of {symbol}")
        lot = unit_of(lot_size, f"lot_size of {symbol}")
        _put(self, "symbol", symbol)
        _put(self, "tick_size", tick.decimal(1))
        _put(self, "lot_size", lot.decimal(1))
        _put(self, "self_trade", self_trade)
        _put(self, "_tick", tick)
        _put(self, "_lot", lot)

    def fields(self) -> list[Encodable]:
        """The values to encode."""
        policy = SELF_TRADE_POLICIES.index(self.self_trade)
        return [self.symbol.encode(), self._tick.text().encode(), self._lot.text().encode(), policy]

    @staticmethod
    def read(fields: object) -> "Market":
        """The market with these encoded fields. Raises EncodingError, and InvalidGenesis for values
        that no market has."""
        match fields:
            case [bytes(symbol), bytes(tick), bytes(lot), int(policy)] if policy < len(
                SELF_TRADE_POLICIES
            ):
                sizes = tick.decode(), lot.decode()
                return Market(symbol.decode(), *sizes, SELF_TRADE_POLICIES[policy])
        raise EncodingError("a market is an array of symbol, tick, lot, self-trade policy (0 to 3)")

    @staticmethod
    def read_strictly(fields: object) -> "Market":
        """The market with these encoded fields, with sizes in their lowest form. Raises
        EncodingError for anything else."""
        try:
            market = Market.read(fields)
        except (UsageError, UnicodeDecodeError) as error:
            raise EncodingError(f"not a valid market: {error}") from None
        if market.fields() != fields:
            raise EncodingError("a market has its sizes in their lowest form")
        return market

    def price_to_ticks(self, price: DecimalLike) -> int:
        """The price in ticks: 1 to 2^63-1. Raises InvalidCommand for any other price."""
        return self._tick.whole_units(price, "price", "tick", self.symbol)

    def quantity_to_lots(self, quantity: DecimalLike) -> int:
        """The quantity in lots: 1 to 2^63-1. Raises InvalidCommand for any other quantity."""
        return self._lot.whole_units(quantity, "quantity", "lot", self.symbol)

    def round_price(self, price: DecimalLike | float, side: Side) -> Decimal:
        """The nearest price on a tick that is no worse for this side: down for a buyer, up for a
        seller.

        Takes floats, too, for prices that were computed. A float that misses a tick by its last
        bits (4 units in the last place) or by a millionth of a tick counts as that tick, so
        ``0.1 + 0.2`` is 0.30 for both sides. Raises InvalidCommand if that leaves no tick.
        """
        return self._tick.rounded(price, "price", "tick", self.symbol, up=side == "sell")

    def round_quantity(self, quantity: DecimalLike | float) -> Decimal:
        """The quantity in whole lots, rounded down. A float counts as the lots that it just misses,
        as in ``round_price``. Raises InvalidCommand for less than one."""
        return self._lot.rounded(quantity, "quantity", "lot", self.symbol, up=False)

    def ticks_to_price(self, ticks: int) -> Decimal:
        """The price with as many decimals as the tick size has: 6400010 is 64000.10."""
        return self._tick.decimal(ticks)

    def lots_to_quantity(self, lots: int) -> Decimal:
        """The quantity with as many decimals as the lot size has."""
        return self._lot.decimal(lots)
