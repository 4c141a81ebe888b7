"""The text of a feed's cursor: its fixed form, and the refusal of all other input."""

from base64 import urlsafe_b64encode
from datetime import UTC, datetime
from decimal import Decimal

import pytest
from blake3 import blake3

import gossipbook as gb
from gossipbook.genesis import MAX_MARKETS
from gossipbook.ledger.feed_cursor import FeedCursor, trade_hash
from gossipbook.util.encoding import encode

GENESIS = gb.Genesis("club", [gb.Market("TEA")])
KEY = gb.PeerId(bytes(range(32)))
MARKETS = [b"TEA", b"ITEM/*"], [3, 500], [77, 0]
FIELDS = [1, GENESIS.network_id[:8], KEY[:8], 7, b"seal id.", 1_000, *MARKETS]


def written(fields):
    item = encode(fields)
    checksum = blake3(b"\x18gossipbook/1 feed cursor" + item).digest(4)
    return urlsafe_b64encode(item + checksum).decode().rstrip("=")


def test_cursor_has_the_form_that_programs_have_stored():
    cursor = FeedCursor(
        key_prefix=KEY[:8],
        seal_number=7,
        seal_prefix=b"seal id.",
        after_ms=1_000,
        numbers={"TEA": 3, "ITEM/*": 500},
        hashes={"TEA": 77, "ITEM/*": 0},
    )
    assert FeedCursor.parse(written(FIELDS), GENESIS) == cursor
    heir, predecessor = gb.PeerId(b"h" * 32), gb.PeerId(b"p" * 32)
    assert cursor.unread_keys([heir, KEY, predecessor]) == [heir]  # it has no list of keys

    cursor.read_for([KEY])
    with_keys = written([*FIELDS, [KEY[:8]]])
    assert cursor.text(GENESIS, KEY) == with_keys and FeedCursor.parse(with_keys, GENESIS) == cursor
    assert cursor.unread_keys([heir, KEY, predecessor]) == [heir, predecessor]


def test_trade_has_the_hash_that_programs_have_stored():
    taker, maker = gb.OrderId("TEA", KEY, 4, 1), gb.OrderId("TEA", KEY, 2, 0)
    time = datetime.fromtimestamp(1, UTC)
    trade = gb.Trade(taker, taker, maker, Decimal("2.50"), Decimal(1), "buy", "TEA", None, time)
    item = encode([[KEY, 4, 1], [KEY, 2, 0], 1_000, b"1 at 5/2"])
    expected = blake3(b"\x17gossipbook/1 feed trade" + item).digest(4)
    assert trade_hash(trade) == int.from_bytes(expected)


def test_longest_cursor_is_accepted():
    numbers = {f"{index:032}": 1 << 62 for index in range(MAX_MARKETS)}
    cursor = FeedCursor(numbers=numbers, hashes=dict.fromkeys(numbers, 1 << 31))
    assert FeedCursor.parse(cursor.text(GENESIS, KEY), GENESIS).numbers == numbers


def test_every_cut_and_every_changed_character_is_refused():
    text = written(FIELDS)
    for place, character in enumerate(text):
        other = "B" if character == "A" else "A"
        for damaged in (text[:place], text[:place] + other + text[place + 1 :]):
            with pytest.raises(gb.UsageError, match="invalid cursor"):
                FeedCursor.parse(damaged, GENESIS)


@pytest.mark.parametrize(
    ("place", "value"),
    [
        (0, 2),
        (1, b""),
        (2, b""),
        (4, 1),
        (5, 1 << 62),
        (6, [b"\xff", b"A"]),
        (6, [1, 2]),
        (7, [3]),
        (7, [3, b""]),
        (8, [77]),
        (8, [77, b""]),
    ],
)
def test_forged_field_is_refused(place, value):
    with pytest.raises(gb.UsageError, match="invalid cursor"):
        FeedCursor.parse(written([*FIELDS[:place], value, *FIELDS[place + 1 :]]), GENESIS)


@pytest.mark.parametrize("given", [7, b"hwFI", "é", datetime.fromisoformat("2027-01-09"), []])
def test_other_values_are_refused(given):
    with pytest.raises(gb.UsageError, match="None to begin, or a datetime with a time zone"):
        FeedCursor.parse(given, GENESIS)


@pytest.mark.parametrize(
    "time", [datetime.min.replace(tzinfo=UTC), datetime.max.replace(tzinfo=UTC)]
)
def test_any_time_gives_a_valid_cursor(time):
    cursor = FeedCursor.parse(time, GENESIS)
    assert FeedCursor.parse(cursor.text(GENESIS, KEY), GENESIS).after_ms == cursor.after_ms
