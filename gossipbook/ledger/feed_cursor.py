"""The cursor of ``Peer.final_fills``: how far a member has read the ledger of each market.

Programs store it, so its form is fixed. It is URL-safe Base64, without padding, of this item and
a checksum::

    [1, network, key, seal number, seal id, after_ms, [symbol, ...], [trade number, ...],
     [trade hash, ...], [key, ...]]

The last list has the member's keys at the time of the read. A cursor of release 0.17 lacks it, and
stands for ``key`` and its predecessors.

Markets are named by their symbols, since a continuation can reorder them.

If a network loses final trades, new ones take their numbers, and a cursor that has passed the lost
ones would skip them. The seal's id reveals such a loss for as long as a peer keeps that seal. After
that, the hash of the last trade that the cursor has passed in each market reveals it. The hash
misses a loss if that trade cannot be read, or has kept its number while earlier ones have changed.
"""

from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from fractions import Fraction
from itertools import takewhile
from typing import Final, cast

from gossipbook.book.events import Trade
from gossipbook.errors import EncodingError, HistoryForgotten, UsageError
from gossipbook.genesis import MAX_START_MS, Genesis, ms_at
from gossipbook.identity import PeerId, short
from gossipbook.util.encoding import decode, encode
from gossipbook.util.merkle import hash_bytes

MAX_LENGTH: Final = 70_000
"""Room for the most markets, with the longest symbols."""

_PREFIX_BYTES: Final = 8
"""Of a key, and of the id of a network or seal. They guard against a mix-up, and not an attack."""

_CHECKSUM_BYTES: Final = 4
"""Of the whole cursor, and of a trade."""

_AFTER_LOSS: Final = (
    "Read again without a cursor, or from a time, and compare the fills with yours. Compare their "
    "times too, since a new trade can have the id of a lost one"
)


@dataclass(slots=True, kw_only=True)
class FeedCursor:
    """A place in one member's feed."""

    key_prefix: bytes = b""
    """Of the key that has read up to here; empty before the first read."""
    seal_number: int = 0
    """No trade that the cursor has passed became final after this seal."""
    seal_prefix: bytes = b""
    """Of that seal's id; empty at seal 0."""
    after_ms: int = 0
    """Trades that are dated earlier are skipped."""
    numbers: dict[str, int] = field(default_factory=dict)
    """Each market's next trade, the least recently read first. Others begin with their ledger."""
    hashes: dict[str, int] = field(default_factory=dict)
    """The ``trade_hash`` of the trade before each of those; 0 if it could not be read."""
    read_prefixes: tuple[bytes, ...] = ()
    """Of the keys whose fills have been read up to here."""

    @staticmethod
    def parse(given: object, genesis: Genesis) -> FeedCursor:
        """Return the place that the argument of ``final_fills`` names. Raises UsageError, and
        HistoryForgotten if a continuation may have lost trades before that place.
        """
        if given is None:
            return FeedCursor()
        if isinstance(given, datetime) and given.utcoffset() is not None:
            return FeedCursor(after_ms=min(max(0, ms_at(given)), MAX_START_MS))
        if not isinstance(given, str) or (decoded := _decode(given)) is None:
            raise UsageError(
                f"invalid cursor {given!r:.60}: give the unchanged cursor of a page of "
                "final_fills, None to begin, or a datetime with a time zone"
            )
        network_prefix, cursor = decoded
        cursor._require_valid_in(genesis, network_prefix)
        return cursor

    def text(self, genesis: Genesis, key: PeerId) -> str:
        """Return the cursor as the peer with this key hands it out."""
        names = genesis.network_id[:_PREFIX_BYTES], key[:_PREFIX_BYTES]
        markets = tuple(map(str.encode, self.numbers)), tuple(self.numbers.values())
        hashes = tuple(self.hashes[symbol] for symbol in self.numbers)
        seal = self.seal_number, self.seal_prefix
        keys = self.read_prefixes
        return _text_of(encode([1, *names, *seal, self.after_ms, *markets, hashes, keys]))

    def is_for(self, keys: Iterable[PeerId]) -> bool:
        """Return whether no other key than these has read up to here."""
        return any(key.startswith(self.key_prefix) for key in keys)

    def unread_keys(self, keys: Sequence[PeerId]) -> list[PeerId]:
        """Return the keys whose trades the cursor has ignored. Give the latest key first."""
        if not self.numbers:
            return []
        if not self.read_prefixes:
            return [*takewhile(lambda key: not key.startswith(self.key_prefix), keys)]
        return [key for key in keys if not key.startswith(self.read_prefixes)]

    def read_for(self, keys: Iterable[PeerId]) -> None:
        """Record that the cursor has passed no unread fill of these keys."""
        prefixes = {*self.read_prefixes, *(key[:_PREFIX_BYTES] for key in keys)}
        self.read_prefixes = tuple(sorted(prefixes))

    def gained_key_error(self, key: PeerId) -> HistoryForgotten:
        return HistoryForgotten(
            f"this cursor has passed fills of the key {short(key)}, which only later became this "
            "member's. Read again without a cursor, and skip each fill whose trade_id and side you "
            "have already"
        )

    def pass_seal(self, number: int, seal_id: bytes) -> None:
        """Record that the cursor has passed trades that were final at this seal."""
        if number > self.seal_number:
            self.seal_number, self.seal_prefix = number, seal_id[:_PREFIX_BYTES]

    def lost_seal_error(self) -> HistoryForgotten:
        """Return the error for a network whose history does not have the cursor's seal."""
        return HistoryForgotten(
            f"this cursor was read at a seal {self.seal_number} that the network has lost, as with "
            f"a sole witness's store. Fills that you have read may no longer exist. {_AFTER_LOSS}"
        )

    def _require_valid_in(self, genesis: Genesis, network_prefix: bytes) -> None:
        if genesis.network_id.startswith(network_prefix):
            return
        continues = genesis.continues
        if not continues or not any(old.startswith(network_prefix) for old in continues.networks):
            raise UsageError(
                f"this cursor belongs neither to {genesis.name!r} nor to a network that it "
                "continues; keep one cursor for each network, and begin with None"
            )
        # New trades take the numbers of lost ones, so a cursor that has passed those would skip
        # them. A genesis records only where the previous network has ended.
        if self.seal_number and not continues.networks[0].startswith(network_prefix):
            raise HistoryForgotten(
                f"{genesis.name!r} has been continued more than once since this cursor was read, "
                f"so it is unknown whether fills that you have read were lost. {_AFTER_LOSS}"
            )
        if self.seal_number > continues.final_number:
            raise HistoryForgotten(
                f"this cursor was read at seal {self.seal_number}, but {genesis.name!r} was "
                f"continued with a loss, from seal {continues.final_number}. Fills that you have "
                f"read may no longer exist. {_AFTER_LOSS}"
            )


def trade_hash(trade: Trade) -> int:
    """Return a short hash of a trade. It covers the time, since a new trade can have the ids of a
    lost one.
    """
    amounts = f"{Fraction(trade.quantity)} at {Fraction(trade.price)}"  # 5.0 and 5 are the same
    item = encode([trade.command_id[1:], trade.maker[1:], ms_at(trade.time), amounts.encode()])
    return int.from_bytes(hash_bytes(b"gossipbook/1 feed trade", item)[:_CHECKSUM_BYTES])


def _text_of(item: bytes) -> str:
    checksum = hash_bytes(b"gossipbook/1 feed cursor", item)[:_CHECKSUM_BYTES]
    return urlsafe_b64encode(item + checksum).decode().rstrip("=")


def _decode(text: str) -> tuple[bytes, FeedCursor] | None:
    """Return the prefix of a cursor's network, and the cursor; None if the text is none."""
    if len(text) > MAX_LENGTH:
        return None
    with suppress(ValueError, EncodingError):
        item = urlsafe_b64decode(text + "==")[:-_CHECKSUM_BYTES]
        match decode(item, max_size=MAX_LENGTH):
            case [
                1,
                bytes(network),
                bytes(key),
                int(seal),
                bytes(seal_prefix),
                int(after_ms),
                [*symbols],
                [*numbers],
                [*hashes],
                *rest,
            ] if (prefixes := _prefixes_in(rest)) is not None:
                has_integers = {*map(type, numbers + hashes)} <= {int}
                has_types = has_integers and {*map(type, symbols)} <= {bytes}
                is_in_range = len(network) == len(key) == _PREFIX_BYTES and after_ms <= MAX_START_MS
                if has_types and is_in_range and _text_of(item) == text:
                    names = [*map(bytes.decode, cast(list[bytes], symbols))]
                    return network, FeedCursor(
                        key_prefix=key,
                        seal_number=seal,
                        seal_prefix=seal_prefix,
                        after_ms=after_ms,
                        numbers=dict(zip(names, cast(list[int], numbers), strict=True)),
                        hashes=dict(zip(names, cast(list[int], hashes), strict=True)),
                        read_prefixes=prefixes,
                    )
    return None


def _prefixes_in(rest: Sequence[object]) -> tuple[bytes, ...] | None:
    """Return the keys at the end of a cursor; None if that is malformed."""
    match rest:
        case []:
            return ()
        case [[*keys]] if all(type(key) is bytes and len(key) == _PREFIX_BYTES for key in keys):
            return tuple(cast(list[bytes], keys))
    return None
