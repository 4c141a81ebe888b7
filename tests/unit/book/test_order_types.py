"""Each record of an order type agrees with the matching engine, and every front end has it."""

import json
import re
from collections import defaultdict
from pathlib import Path
from typing import get_args

import pytest

import gossipbook as gb
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.order_types import BY_NAME, IOC, ORDER_TYPES, OrderTypeName
from gossipbook.book.payload import Cancellation, Placement, Replacement
from gossipbook.cli.replay.table_words import _WORDS
from gossipbook.randomness import SeededRandom
from gossipbook.services.web.decoding import decode_body
from gossipbook.services.web.requests import NewOrder

PAGE = Path(gb.__file__).parent / "services/web/page"
AUTHORS = b"A" * 32, b"B" * 32
MARKETS = gb.Market("TEA", max_open_orders=2), gb.Market("TEA", self_trade="cancel-both")

each_type = pytest.mark.parametrize("order_type", ORDER_TYPES, ids=list(BY_NAME))


@pytest.fixture(scope="module")
def seen():
    """Each (state, reason) that the engine has given to random orders, by the name of the type."""
    found = defaultdict(set)
    for market in MARKETS:
        random, engine, names = SeededRandom(1), MatchingEngine(market), {}
        for seq in range(1, 1_500):
            key = random.choice(AUTHORS), seq, 0
            command = random_command(random, engine.resting(key[0]), now_ms=seq)
            engine.apply(key, command, seq)
            if isinstance(command, Placement):
                names[key] = ORDER_TYPES[command.order_type].name
                found[names[key]].add(state_of(engine, key))
        for key, name in names.items():
            found[name].add(state_of(engine, key))
    return found


@each_type
def test_record_has_exactly_the_states_that_the_engine_gives_to_its_orders(order_type, seen):
    expected = {("filled", None), ("rejected", "expired"), *order_type.outcomes}
    if order_type.rests:
        expected |= {("open", None), ("rejected", "too-many-orders")}
    assert seen[order_type.name] == expected


def test_case_files_accept_every_name():
    assert get_args(OrderTypeName) == tuple(BY_NAME)


@each_type
def test_table_of_orders_can_name_the_type(order_type):
    assert _WORDS.get(order_type.name) == {"tif": order_type.name}


@each_type
def test_web_request_can_select_the_type(order_type):
    terms = {"price": "1", "quantity": "1", **order_type.arguments}
    body = json.dumps({"market": "TEA", "side": "buy", **terms}).encode()
    assert decode_body(body, NewOrder).command() == gb.LimitOrder("TEA", "buy", **terms)


def test_page_offers_every_type():
    [choice] = re.findall(r'(?s)<select name="kind">.*?</select>', read("index.html"))
    offered = set(re.findall(r'value="(\w+)"', choice))
    assert offered == {*BY_NAME, "limit", "market"} - {"gtc"}  # which the page calls "limit"


@each_type
def test_page_explains_the_outcomes_of_the_type(order_type):
    [table] = re.findall(r"(?s)const REASONS = \{.*?\n\}", read("order_text.js"))
    explained = re.findall(r'(?m)^  "?([\w-]+)"?:', table)
    assert {reason for _, reason in order_type.outcomes} <= {*explained, "requested"}


def random_command(random, resting, *, now_ms):
    """Return an order of any type, or a change of one of the resting orders with these keys."""
    side, price, lots = random.below(2), random.between(1, 5), random.between(1, 5)
    if resting and random.below(3) == 0:
        _, *target = random.choice(resting)
        moved = Replacement(0, *target, price=price, quantity=0, reduce_by=lots - 1)
        return random.choice([Cancellation(0, *target), moved, moved])
    if random.below(10) == 0:
        return Placement(0, side, price=0, quantity=lots, order_type=IOC)
    expires_ms = random.choice([0, now_ms + random.below(5)])
    return Placement(0, side, price, lots, random.below(len(ORDER_TYPES)), expires_ms)


def state_of(engine, key):
    status = engine.order(key)
    return status.state, status.reason


def read(name):
    return (PAGE / name).read_text("utf-8")
