"""A network's definition, on which all its peers agree: its name, markets, members and start.

Two peers are in the same network if their `network_id`s are equal.
`Market` fixes the units, and converts between the decimal prices and quantities that people write
and the whole ticks and lots that the library counts in. The conversion is exact integer arithmetic:
it never rounds, and ignores the caller's decimal context.

A network file holds a genesis as text that can be mailed; a reader notices lost and changed lines.
The names of members are for people, and the id does not depend on them::

    gossipbook network 1
    # demo: BTC-USD
    id <64 hex digits>
    member <64 hex digits> alice
    # revision ETH-USD 0.01 0.001 allow      a market that the witnesses have listed since
    genesis
    hQFEZGVtb...
    end <16 hex digits: a checksum over the lines before>
"""

import os
import re
import warnings
from base64 import b64decode, b64encode
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from copy import copy
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from math import isfinite, ulp
from operator import index
from pathlib import Path
from textwrap import wrap
from typing import Any, Final, Literal, NamedTuple, TypeAlias

from gossipbook.encoding import MAX_INTEGER, Encodable, decode, encode
from gossipbook.errors import (
    EncodingError,
    InvalidCommand,
    InvalidGenesis,
    UnknownMarket,
    UsageError,
    but_what,
)
from gossipbook.identity import PeerId, is_valid_peer_id
from gossipbook.merkle import hash_bytes
from gossipbook.pickles import with_defaults_for_old_pickles
from gossipbook.text import decode_text

RULES: Final = 3
"""The version of header, payload grammar, matching and digest that this library has."""

SELF_TRADE_POLICIES: Final = ("allow", "cancel-resting", "cancel-incoming", "cancel-both")
MAX_MARKETS: Final = 1024
MAX_REVISIONS: Final = 65_536
MAX_MEMBERS: Final = 65_536
MAX_WITNESSES: Final = 31
CHECKPOINT_EVERY: Final = 16_384
MAX_NAME_LENGTH: Final = 64
MAX_SYMBOL_LENGTH: Final = 32
MAX_DECIMALS: Final = 18
MAX_GENESIS_SIZE_BYTES: Final = 4 << 20  # 65,536 members take 2.2 MB, 1,024 markets 0.1 MB
MAX_START_MS: Final = (1 << 47) - 1  # a timestamp is milliseconds << 16 and stays below 2^63
MAX_EARLIER: Final = 10_000

Side: TypeAlias = Literal["buy", "sell"]

Quorum: TypeAlias = Literal["two-thirds", "majority"]
QUORUMS: Final[tuple[Quorum, Quorum]] = ("two-thirds", "majority")

DecimalLike: TypeAlias = Decimal | str | int
"""A price or a quantity. Floats are refused, for 0.1 is not exactly one tenth."""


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
    _tick: "_Unit" = field(init=False, repr=False, compare=False)
    _lot: "_Unit" = field(init=False, repr=False, compare=False)

    def __init__(
        self,
        symbol: str,
        tick_size: DecimalLike = "1",
        lot_size: DecimalLike = "1",
        self_trade: str = "allow",
    ) -> None:
        if type(symbol) is not str or not _SYMBOL.fullmatch(symbol):
            raise InvalidGenesis(
                f"market symbol {_shorten(symbol)} is not allowed; "
                f"use 1 to {MAX_SYMBOL_LENGTH} printable ASCII characters without spaces"
            )
        if self_trade not in SELF_TRADE_POLICIES:
            raise InvalidGenesis(
                f"self_trade={_shorten(self_trade)} for {symbol} is unknown; "
                f"use one of {', '.join(SELF_TRADE_POLICIES)}"
            )
        tick = _unit(tick_size, f"tick_size of {symbol}")
        lot = _unit(lot_size, f"lot_size of {symbol}")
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


class Continued(NamedTuple):
    """The end of another network, with which this one begins.

    The state after seal ``number`` there is checkpoint ``number`` here.
    """

    networks: tuple[bytes, ...]
    """The ids of all networks before this one, the latest first."""
    number: int
    final_number: int
    final_id: bytes
    """The latest seal there that the witnesses made final. Later ones covered what was still
    open."""
    contents_hash: bytes
    """The hash of the checkpoint's contents."""
    sums_since: int
    sums_digest: bytes
    """The checkpoint since which trades are counted there, and the digest of what each author
    traded; the digest is empty if the witnesses have yet to sign it."""


class _Revised(NamedTuple):
    """The origin and the market revisions of a genesis that has some."""

    origin: "Genesis"
    revisions: tuple[Market, ...]
    latest: dict[str, int]


@with_defaults_for_old_pickles(_revised=None)
@dataclass(frozen=True, slots=True, init=False)
class Genesis:
    """A network's definition: peers can talk to each other only if their `network_id` is equal.

    - `markets`: the markets with which it begins. A peer's `genesis` shows the present ones, under
      the same `network_id`, after witnesses have listed more (`ListMarket`).
    - `members`: the keys that may connect and write; None lets anyone do both. A dict such as
      `{"alice": key}` gives them `names` for people to read, which do not change the network.
    - `start`: no entry may be dated before it. Milliseconds since 1970, or a datetime with a time
      zone (rounded down to a millisecond); None for no limit.
    - `witnesses`: the members, up to 31, that agree on what is final. By default all members, if
      there are so few. Without witnesses (`[]`, or an open network that names none) nothing is ever
      final.
    - `quorum`: by default more than two thirds of the witnesses decide, so fewer than a third may
      be away or lie. With "majority" more than half decide: fewer than half may be away, and none
      may lie. Use that if all witnesses are your own.
    - `checkpoint_every`: after about so many commands, history is summed up in a checkpoint, and
      peers forget what is older. Not without witnesses.
    - `continues`: the network whose last state is the first of this one. `continue_network` sets
      it.

    Raises InvalidGenesis.
    """

    name: str
    markets: tuple[Market, ...]
    members: tuple[PeerId, ...] | None
    start: int
    rules: int
    witnesses: tuple[PeerId, ...]
    quorum: Quorum
    checkpoint_every: int
    continues: Continued | None
    names: Mapping[PeerId, str] = field(init=False, repr=False, compare=False)
    network_id: bytes = field(init=False, repr=False, compare=False)
    _positions: dict[str, int] = field(init=False, repr=False, compare=False)
    _member_set: frozenset[bytes] | None = field(init=False, repr=False, compare=False)
    _revised: _Revised | None = field(init=False, repr=False, compare=False)

    def __init__(
        self,
        name: str,
        markets: Iterable[Market],
        members: Iterable[bytes] | Mapping[str, bytes] | None = None,
        start: int | datetime | None = None,
        rules: int = RULES,
        *,
        witnesses: Iterable[bytes] | None = None,
        quorum: Quorum = "two-thirds",
        checkpoint_every: int = CHECKPOINT_EVERY,
        continues: Continued | None = None,
    ) -> None:
        if type(rules) is not int or rules != RULES:
            raise InvalidGenesis(
                f"rules={_shorten(rules)} is not known; this library has rules {RULES} only, "
                "a network with other rules needs the version of the library made for it"
            )
        _check_name(name)
        _put(self, "_revised", None)
        _put(self, "rules", rules)
        _put(self, "name", name)
        _put(self, "markets", _checked_markets(markets))
        keys = members.values() if isinstance(members, Mapping) else members
        _put(self, "members", _checked_members(keys))
        _put(self, "names", _checked_names(members) if isinstance(members, Mapping) else {})
        _put(self, "start", _start_ms(start))
        _put(self, "witnesses", _checked_witnesses(witnesses, self.members))
        if quorum not in QUORUMS:
            raise InvalidGenesis(f"quorum={_shorten(quorum)}; use one of {', '.join(QUORUMS)}")
        _put(self, "quorum", quorum)
        if type(checkpoint_every) is not int or not 1 <= checkpoint_every <= MAX_INTEGER:
            raise InvalidGenesis(
                f"checkpoint_every={_shorten(checkpoint_every)}; give a number of commands, 1 or "
                f"more (usually {CHECKPOINT_EVERY})"
            )
        _put(self, "checkpoint_every", checkpoint_every)
        if continues is not None and not self.witnesses:
            raise InvalidGenesis("a network that continues another needs witnesses; name some")
        _put(self, "continues", continues)
        positions = {market.symbol: position for position, market in enumerate(self.markets)}
        _put(self, "_positions", positions)
        _put(self, "_member_set", None if self.members is None else frozenset(self.members))
        _put(self, "network_id", hash_bytes(b"gossipbook/1 network", self.encode()))

    @property
    def start_ms(self) -> int:
        """The earliest time that an entry may carry, in milliseconds since 1970; 0 for no limit."""
        return self.start

    @property
    def first_seal(self) -> int:
        """The seal after which the network begins: 0, or the last of the network before it."""
        return 0 if self.continues is None else self.continues.number

    @property
    def origin(self) -> "Genesis":
        """The network as it began, without the markets that were listed or revised since."""
        return self if self._revised is None else self._revised.origin

    @property
    def revisions(self) -> tuple[Market, ...]:
        """Every revision of every market, oldest first. A signed command names its market by the
        position here."""
        return self.markets if self._revised is None else self._revised.revisions

    @property
    def later_revisions(self) -> tuple[Market, ...]:
        """The `revisions` after the markets with which the network began."""
        return self.revisions[len(self.origin.markets) :]

    def revision_of(self, symbol: str) -> int:
        """The position of a market's latest revision in `revisions`. Raises UnknownMarket."""
        position = self.market_index(symbol)
        return position if self._revised is None else self._revised.latest[symbol]

    def with_revisions(self, later: Sequence[Market]) -> "Genesis":
        """The same network, with these `later_revisions`. Raises InvalidGenesis."""
        origin = self.origin
        if not later:
            return origin
        revisions, made = (*origin.markets, *later), copy(origin)
        latest = {market.symbol: number for number, market in enumerate(revisions)}
        _put(made, "markets", _checked_markets(revisions[number] for number in latest.values()))
        _put(made, "_positions", {symbol: position for position, symbol in enumerate(latest)})
        _put(made, "_revised", _Revised(origin, revisions, latest))
        return made

    def lists(self, symbol: str) -> bool:
        """Whether there is a market with this symbol."""
        return type(symbol) is str and symbol in self._positions

    def changed(self, **fields: Any) -> "Genesis":
        """A new network with other values in these fields, which begins with the present markets.
        Members keep their names."""
        made = replace(self, **fields)
        return made if made.names else made.named_like(self)

    def named_like(self, other: "Genesis") -> "Genesis":
        """The same network, with the names that its members have in another."""
        made = copy(self.origin)
        names = {key: name for key, name in other.names.items() if made.is_member(key)}
        _put(made, "names", names)
        return made.with_revisions(self.later_revisions)

    def follows(self, network_id: bytes) -> bool:
        """Whether this network continues the one with this id, directly or through others."""
        return self.continues is not None and network_id in self.continues.networks

    def market(self, symbol: str) -> Market:
        """The market with this symbol. Raises UnknownMarket."""
        return self.markets[self.market_index(symbol)]

    def market_index(self, symbol: str) -> int:
        """The market's position in `markets`. Raises UnknownMarket."""
        position = self._positions.get(symbol) if type(symbol) is str else None
        if position is None:
            raise UnknownMarket(
                f"market {_shorten(symbol)} is not in the genesis of {self.name!r}; "
                f"its markets are {_listing(tuple(self._positions))}"
            )
        return position

    def is_member(self, peer_id: bytes) -> bool:
        """Whether this key may connect and write; every key may if no members are listed."""
        return self._member_set is None or peer_id in self._member_set

    def save(self, path: str | os.PathLike[str], *, replace: bool = False) -> None:
        """Write a network file, to be given to every peer of the network. It holds no secret.

        Raises UsageError if the file exists and `replace` is false, or if it cannot be written.
        """
        head = _FILE_HEADS[self.continues is not None]
        lines = [head, f"# {self.name}: {_listing(tuple(self._positions))}"]
        lines.append(f"id {self.network_id.hex()}")
        lines += sorted(f"member {key.hex()} {name}" for key, name in self.names.items())
        lines += map(_revision_line, self.later_revisions)
        lines += ["genesis", *wrap(b64encode(self.encode()).decode(), _FILE_LINE_WIDTH)]
        text = "\n".join([*lines, f"end {_checksum(lines)}"]) + "\n"
        try:
            if replace:
                beside = Path(f"{os.fspath(path)}.new")
                beside.write_text(text, encoding="utf-8")
                os.replace(beside, path)
            else:
                with open(path, "x", encoding="utf-8") as file:
                    file.write(text)
        except FileExistsError:
            raise UsageError(
                f"{os.fspath(path)!r} exists; name another file, or move that one away"
            ) from None
        except OSError as error:
            raise UsageError(
                f"no network file can be written to {os.fspath(path)!r}: {error}"
            ) from None

    @staticmethod
    def load(path: str | os.PathLike[str]) -> "Genesis":
        """The genesis in a network file, which `save` or `gossipbook genesis` wrote.

        Raises UsageError if the file is missing, damaged, of a newer version or of another kind.
        """
        name = os.fspath(path)
        lines = _read_lines(name)
        try:
            network_id, members, encoded = _parse(lines)
        except ValueError as error:
            raise UsageError(
                f"the network file {name!r} is damaged: {error}; ask for it again, and send it as "
                "an attachment"
            ) from None
        try:
            genesis = Genesis.decode(encoded).with_revisions(_read_revisions(lines))
            if members:  # those that were admitted later have no names
                genesis = genesis.named_like(Genesis(genesis.name, genesis.markets, members))
        except (EncodingError, UsageError) as error:
            raise UsageError(f"the network in {name!r} is refused: {error}") from None
        if genesis.network_id != network_id or set(members.values()) - set(genesis.members or ()):
            raise UsageError(f"the id or a member in {name!r} is not that of the network in it")
        return genesis

    def encode(self) -> bytes:
        """The bytes that `decode` reads. Their hash is the `network_id`."""
        markets: list[Encodable] = [market.fields() for market in self.origin.markets]
        members: Sequence[Encodable] = self.members or ()
        continues: list[Encodable] = []
        if (before := self.continues) is not None:
            continues = [[b"".join(before.networks), *before[1:]]]
        return encode(
            [
                self.rules,
                self.name.encode(),
                self.start,
                markets,
                list(members),
                list(self.witnesses),
                QUORUMS.index(self.quorum),
                self.checkpoint_every,
                *continues,
            ]
        )

    @staticmethod
    def decode(data: bytes) -> "Genesis":
        """The genesis that was encoded. Raises EncodingError for all other bytes."""
        item: Any = decode(data, max_size=MAX_GENESIS_SIZE_BYTES)
        match item:
            case [
                int(rules),
                bytes(name),
                int(start),
                [*markets],
                [*members],
                [*witnesses],
                0 | 1 as quorum,
                int(checkpoint_every),
                *continues,
            ] if len(continues) <= 1:
                pass
            case [int(rules), *_] if rules != RULES:
                raise EncodingError(f"a genesis with rules {rules}; this library has rules {RULES}")
            case _:
                raise EncodingError(
                    "a genesis is [rules, name, start, markets, members, witnesses, quorum, "
                    "commands between checkpoints(, what it continues)]"
                )
        try:
            decoded = [Market.read(market) for market in markets]
            genesis = Genesis(
                name.decode(),
                decoded,
                members or None,
                time_at(start) if start in _LIKE_SECONDS else start,
                rules,
                witnesses=witnesses,
                quorum=QUORUMS[quorum],
                checkpoint_every=checkpoint_every,
                continues=_decoded_end(*continues) if continues else None,
            )
        except (UsageError, UnicodeDecodeError) as error:
            raise EncodingError(f"not a valid genesis: {error}") from error
        if genesis.encode() != data:
            raise EncodingError("a genesis with members out of order or sizes not in lowest form")
        return genesis


class _Unit(NamedTuple):
    """A tick or lot size: `mantissa` x 10^-`decimals`, with as few decimals as possible."""

    mantissa: int
    decimals: int

    def whole_units(self, value: DecimalLike, what: str, unit: str, symbol: str) -> int:
        """The value in units. Raises InvalidCommand if it is not a whole number of them."""
        count, rest = self._divide(value, what, unit, symbol)
        if rest:
            raise InvalidCommand(self._off_unit(value, count, what, unit, symbol))
        return count

    def rounded(
        self, value: DecimalLike | float, what: str, unit: str, symbol: str, *, up: bool
    ) -> Decimal:
        """The nearest multiple of the unit above or below the value."""
        exact = self._meant(value) if isinstance(value, float) else value
        count, rest = self._divide(exact, what, unit, symbol)
        count += up and rest > 0
        if count == 0:
            raise InvalidCommand(
                f"{what} {_shorten(value)} for {symbol} is less than one {unit}, {self.text()}"
            )
        return self.decimal(count)

    def _meant(self, value: float) -> DecimalLike:
        """The multiple of the unit that a computed float just misses; otherwise the float's digits,
        so that 0.1 is a tenth."""
        if isfinite(value):
            scale = int(10**self.decimals)
            numerator, denominator = value.as_integer_ratio()
            scaled, one = numerator * scale, denominator * self.mantissa
            count = (2 * scaled + one) // (2 * one)  # the nearest; it is off by missing / one
            missing = abs(scaled - count * one)
            bit, below = ulp(value).as_integer_ratio()
            last_bits = 4 * bit * denominator * scale
            if count > 0 and (missing * 1_000_000 <= one or missing * below <= last_bits):
                return self.decimal(count)
        return str(value)

    def _divide(self, value: DecimalLike, what: str, unit: str, symbol: str) -> tuple[int, int]:
        """The whole units in a positive value, and whether anything is left."""
        try:
            numerator, denominator = _number(value)
        except ValueError as error:
            raise InvalidCommand(f"{what} {_shorten(value)} for {symbol} {error}") from None
        if numerator <= 0:
            raise InvalidCommand(
                f"{what} {_shorten(value)} for {symbol} is not positive; "
                f"the least is one {unit}, {self.text()}"
            )
        count, rest = divmod(numerator * int(10**self.decimals), denominator * self.mantissa)
        if count > MAX_INTEGER:
            raise InvalidCommand(
                f"{what} {_shorten(value)} for {symbol} is too large; "
                f"the most is 2^63-1 {unit}s, {self.decimal(MAX_INTEGER):f}"
            )
        return count, rest

    def decimal(self, count: int) -> Decimal:
        """The value of so many units. Built from text, which no decimal context rounds."""
        return Decimal(f"{count * self.mantissa}E-{self.decimals}")

    def text(self) -> str:
        """The size in plain digits, the same for equal sizes."""
        return f"{self.decimal(1):f}"

    def _off_unit(self, value: DecimalLike, below: int, what: str, unit: str, symbol: str) -> str:
        nearest = f"{self.decimal(below):f} or " if below else ""
        return (
            f"{what} {_shorten(value)} for {symbol} is not a multiple of the {unit} size "
            f"{self.text()}; write {nearest}{self.decimal(below + 1):f}"
        )


_SYMBOL: Final = re.compile(r"[!-~]{1,32}")
_MEMBER_NAME: Final = re.compile(r"[A-Za-z0-9](?:[A-Za-z0-9_.-]{0,30}[A-Za-z0-9])?")
_NUMBER: Final = re.compile(r"[+-]?[0-9]+(?:\.[0-9]+)?(?:[eE]([+-]?[0-9]+))?")
_MAX_TEXT_LENGTH: Final = 128
_MAX_MAGNITUDE: Final = 64  # 2^63 ticks of the largest size, 2^63, are below 10^38
_MOST_DECIMALS: Final = 10**_MAX_MAGNITUDE
EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


def time_at(ms: int) -> datetime:
    """The time so many milliseconds after the beginning of 1970, in UTC."""
    return EPOCH + timedelta(milliseconds=ms)


def ms_at(time: datetime) -> int:
    """The whole milliseconds from the beginning of 1970 to this time."""
    return (time - EPOCH) // timedelta(milliseconds=1)


_put = object.__setattr__


def plain(value: object) -> object:
    """The int that a whole number of another type stands for, as tables and arrays hold them;
    anything else as it is."""
    if not isinstance(value, int | str | Decimal):
        with suppress(TypeError):
            return index(value)  # type: ignore[arg-type]
    return value


def _number(value: object) -> tuple[int, int]:
    """Numerator and denominator of an exact number, in lowest terms, both bounded.

    Raises ValueError with the end of a sentence that begins with the value.
    """
    if isinstance(value, Decimal):
        return _ratio(value)
    value = plain(value)
    if type(value) is int:
        if value.bit_length() > 256:
            raise ValueError("is too large")
        return value, 1
    if type(value) is str:
        match = _NUMBER.fullmatch(value) if len(value) <= _MAX_TEXT_LENGTH else None
        if match is None:
            raise ValueError('is not a plain decimal number; write digits, such as "0.01"')
        if len(match[1] or "") > 9:
            raise ValueError("has an exponent out of range; write it without one")
        return _ratio(Decimal(value))
    if isinstance(value, float):
        raise ValueError(f'is a float, which is not exact; write it in quotes: "{value!r}"')
    raise ValueError(f"is a {type(value).__name__}; write a Decimal, str or int")


def _ratio(value: Decimal) -> tuple[int, int]:
    """Return the numerator and denominator of a Decimal. Raises ValueError as `_number` does."""
    if not value.is_finite():
        raise ValueError("is not a finite number; write a number")
    if len(str(value)) > _MAX_TEXT_LENGTH < len(value.as_tuple().digits):
        raise ValueError(f"has more than {_MAX_TEXT_LENGTH} digits")
    magnitude = value.adjusted() if value else 0
    if magnitude >= _MAX_MAGNITUDE:
        raise ValueError("is too large")
    if magnitude >= -_MAX_MAGNITUDE:
        numerator, denominator = value.as_integer_ratio()
        if _MOST_DECIMALS % denominator == 0:
            return numerator, denominator
    raise ValueError("has too many decimals")


def _unit(value: DecimalLike, what: str) -> _Unit:
    try:
        numerator, denominator = _number(value)
    except ValueError as error:
        raise InvalidGenesis(f"{what}: {_shorten(value)} {error}") from None
    if numerator <= 0:
        raise InvalidGenesis(f"{what}: {_shorten(value)} is not positive")
    decimals = 0
    while 10**decimals % denominator:
        decimals += 1
    mantissa = numerator * int(10**decimals) // denominator
    if decimals > MAX_DECIMALS or mantissa > MAX_INTEGER:
        raise InvalidGenesis(
            f"{what}: {_shorten(value)} is out of range; "
            f"use at most {MAX_DECIMALS} decimals and at most 2^63-1"
        )
    return _Unit(mantissa, decimals)


def _check_name(name: str) -> None:
    is_text = type(name) is str and 1 <= len(name) <= MAX_NAME_LENGTH
    if not is_text or any(_is_unprintable(ord(character)) for character in name):
        raise InvalidGenesis(
            f"name {_shorten(name)} is not allowed; "
            f"use 1 to {MAX_NAME_LENGTH} characters without control characters"
        )


def _is_unprintable(point: int) -> bool:
    """Control characters and lone surrogates; by number, as Unicode tables change."""
    return point < 0x20 or 0x7F <= point < 0xA0 or 0xD800 <= point < 0xE000


def _checked_markets(markets: Iterable[Market]) -> tuple[Market, ...]:
    if isinstance(markets, Market | str | bytes):
        raise InvalidGenesis("markets is one market; put it into a list")
    checked = tuple(markets)
    if not 1 <= len(checked) <= MAX_MARKETS:
        raise InvalidGenesis(f"{len(checked)} markets; a network has 1 to {MAX_MARKETS}")
    seen: set[str] = set()
    for market in checked:
        if type(market) is not Market:
            raise InvalidGenesis(f"{_shorten(market)} is not a Market; write Market(symbol)")
        if market.symbol in seen:
            raise InvalidGenesis(f"market {market.symbol!r} is given twice; keep one of them")
        seen.add(market.symbol)
    return checked


def _checked_witnesses(
    witnesses: Iterable[bytes] | None, members: tuple[PeerId, ...] | None
) -> tuple[PeerId, ...]:
    if witnesses is None:
        return members if members is not None and len(members) <= MAX_WITNESSES else ()
    given = witnesses if isinstance(witnesses, str | bytes) else list(witnesses)
    if not given:
        return ()
    checked = _checked_members(given, "witness")
    assert checked is not None
    strangers = [key for key in checked if members is not None and key not in members]
    if strangers:
        raise InvalidGenesis(
            f"witness {strangers[0].hex()[:16]} is not a member; witnesses are members, too"
        )
    if len(checked) > MAX_WITNESSES:
        raise InvalidGenesis(f"{len(checked)} witnesses; name up to {MAX_WITNESSES}")
    return checked


def _checked_members(
    members: Iterable[bytes] | None, what: str = "member"
) -> tuple[PeerId, ...] | None:
    if members is None:
        return None
    if isinstance(members, str | bytes):
        raise InvalidGenesis(f"one value; put the public key of each {what} into a list")
    given = list(members)
    for member in given:
        if not is_valid_peer_id(member):
            shown = member.hex() if type(member) is bytes else repr(member)
            raise InvalidGenesis(
                f"{what} {_shorten(shown)} is not a public key; give each peer's 32-byte peer_id"
            )
    distinct = sorted(set(given))
    if not 1 <= len(distinct) <= MAX_MEMBERS:
        raise InvalidGenesis(
            f"{len(distinct)} members; list 1 to {MAX_MEMBERS}, or write members=None for anyone"
        )
    return tuple(PeerId(member) for member in distinct)


def _checked_names(members: Mapping[str, bytes]) -> dict[PeerId, str]:
    for name in members:
        if type(name) is not str or not _MEMBER_NAME.fullmatch(name):
            raise InvalidGenesis(
                f"member name {_shorten(name)} is not allowed; use 1 to 32 letters and digits, "
                "with dots, dashes and underscores between them"
            )
    names = {PeerId(member): name for name, member in members.items()}
    if len(names) < len(members):
        raise InvalidGenesis("two members have the same key; give each its own")
    return names


def _start_ms(start: int | datetime | None) -> int:
    if start is None:
        return 0
    is_told_in_ms = type(start) is int
    if isinstance(start, datetime):
        if start.utcoffset() is None:
            raise InvalidGenesis(
                f"start {start} has no time zone; write start.replace(tzinfo=timezone.utc)"
            )
        start = ms_at(start)
    if type(start) is not int:
        raise InvalidGenesis(
            f"start {_shorten(start)} is not a time; "
            "write milliseconds since 1970 as an int, an aware datetime, or None"
        )
    if not 0 <= start <= MAX_START_MS:
        raise InvalidGenesis(f"start {start} ms is out of range; use 0 to {MAX_START_MS}")
    if is_told_in_ms and start in _LIKE_SECONDS:  # no error: such a network may run
        when = f"{time_at(start):%Y-%m-%d}"
        warnings.warn(
            f"start={start} counts milliseconds, so the network begins on {when}; a new one whose "
            "start is in seconds wants them times 1,000, or a datetime",
            stacklevel=3,
        )
    return start


_LIKE_SECONDS = range(10**9, 10**11)  # from 2001 on, if they were seconds


def _decoded_end(item: object) -> Continued:
    match item:
        case [
            bytes(ids),
            int(number),
            int(final_number),
            bytes(final_id),
            bytes(contents_hash),
            int(sums_since),
            bytes(sums_digest),
        ] if (
            len(final_id) == len(contents_hash) == 32
            and len(sums_digest) in (0, 32)
            and 0 < len(ids) <= 32 * MAX_EARLIER
            and len(ids) % 32 == 0
            and final_number <= number > 0
            and sums_since <= number
        ):
            networks = tuple(ids[at : at + 32] for at in range(0, len(ids), 32))
            final = final_number, final_id
            return Continued(networks, number, *final, contents_hash, sums_since, sums_digest)
    raise EncodingError(
        "a genesis continues [network ids, last seal, final seal, its id, hash of the state, since "
        "when trades are counted, their digest]"
    )


def _listing(symbols: tuple[str, ...]) -> str:
    shown = ", ".join(symbols[:8])
    return shown if len(symbols) <= 8 else f"{shown} and {len(symbols) - 8} more"


def _shorten(value: object) -> str:
    """The value for a message, however large it is."""
    if type(value) is int and value.bit_length() > 256:
        return f"of {value.bit_length()} bits"
    text = str(value) if isinstance(value, Decimal) else repr(value)
    return text if len(text) <= 80 else f"{text[:60]}..."


# ------------------------------------------------------------------ network files


_FILE_HEADS: Final = "gossipbook network 1", "gossipbook network 2"
"""Files of version 2 hold a network that continues another, which version 1 does not know."""
_FILE_LINE_WIDTH: Final = 72  # mail programs break lines from 78 characters on
_MAX_FILE_BYTES: Final = 16 << 20  # the largest genesis takes 6 MB here, names for all 7 MB


def _read_lines(name: str) -> list[str]:
    """The lines of a network file; white space around them may have changed on the way."""
    try:
        with open(name, "rb") as file:
            data = file.read(_MAX_FILE_BYTES)
    except FileNotFoundError:
        raise UsageError(
            f"there is no network file {name!r}; `gossipbook genesis MARKETS.toml` makes one, or "
            "ask somebody of your network for theirs"
        ) from None
    except OSError as error:
        raise UsageError(f"no network can be read from {name!r}: {error}") from None
    lines = []
    with suppress(UsageError):
        lines = [line.strip() for line in decode_text(data).split("\n") if line.strip()]
    if not lines or not lines[0].startswith("gossipbook network "):
        toml = name if name.endswith(".toml") else "MARKETS.toml"
        raise UsageError(
            f"{name!r} is no network file{but_what(data)}; `gossipbook genesis {toml}` makes one"
        )
    if lines[0] not in _FILE_HEADS:
        raise UsageError(
            f"{name!r} begins with {lines[0][:40]!r}, and this version reads "
            f"{_FILE_HEADS[0]!r} and {_FILE_HEADS[1]!r}; "
            "use the version of gossipbook that wrote it, or a newer one"
        )
    return lines


def _parse(lines: list[str]) -> tuple[bytes, dict[str, bytes], bytes]:
    """Network id, named members and encoded genesis. Raises ValueError for damaged lines."""
    *body, end = lines
    if not end.startswith("end "):
        raise ValueError("its end is missing")
    if end != f"end {_checksum(body)}":
        raise ValueError("its checksum does not hold")
    network_id = b""
    members: dict[str, bytes] = {}
    genesis_at = body.index("genesis")
    for line in body[1:genesis_at]:
        match line.split():
            case ["#", *_]:
                pass
            case ["id", digits]:
                network_id = bytes.fromhex(digits)
            case ["member", key, member]:
                members[member] = bytes.fromhex(key)
            case _:
                raise ValueError(f"nothing in it may read {line[:40]!r}")
    return network_id, members, b64decode("".join(body[genesis_at + 1 :]), validate=True)


def _revision_line(market: Market) -> str:
    """A comment, so that 0.3 reads the file, too."""
    sizes = f"{market.tick_size:f} {market.lot_size:f}"
    return f"# revision {market.symbol} {sizes} {market.self_trade}"


def _read_revisions(lines: list[str]) -> list[Market]:
    """Raises InvalidGenesis."""
    revisions = []
    for line in lines[2:]:  # the second line begins with the network's name, which may be anything
        match line.split():
            case ["#", "revision", symbol, tick_size, lot_size, self_trade]:
                revisions.append(Market(symbol, tick_size, lot_size, self_trade))
    return revisions


def _checksum(lines: list[str]) -> str:
    return hash_bytes(b"gossipbook/1 network file", "\n".join(lines).encode()).hex()[:16]
