"""Values that a release pickled load in this version, read the same, and can be used.

A pickle contains the names of modules, classes and attributes, private ones included, and the order
of fields. To change one of these, keep the old form loadable: with an alias, or ``__setstate__``.
"""

from __future__ import annotations

import gzip
import json
import pickle
import sys
from decimal import Decimal
from itertools import product
from pathlib import Path
from typing import Any

import pytest
from compatibility import released
from compatibility.released import users_aggregates
from compatibility.released.contents import differences
from compatibility.released.readout import readout, resume
from compatibility.released.stores import HERE, named
from compatibility.released.write import IDS, KEYS
from compatibility.released.write_pickles import SCHEDULED
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook import testing

# The frozen pickles know a user's module by this name.
sys.modules.update({"released": released, "released.users_aggregates": users_aggregates})

FOLDERS = sorted(HERE.glob("*/pickles"))
WITH_SCHEDULE = [folder for folder in FOLDERS if (folder / "testing.json").exists()]
WITH_SIMULATION = [folder for folder in FOLDERS if (folder / "simulation.json").exists()]
GROUPS = [
    *product(FOLDERS, ["definitions", "results", "events"]),
    *product(WITH_SIMULATION, ["simulation"]),
]

each_group = pytest.mark.parametrize(
    ("folder", "group"), GROUPS, ids=[f"{named(folder)}-{group}" for folder, group in GROUPS]
)


@pytest.fixture(params=FOLDERS, ids=named)
def folder(request: pytest.FixtureRequest) -> Path:
    return request.param


def load(folder: Path, group: str) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return the unpickled values by name, and what their release read from them."""
    values = pickle.loads(gzip.decompress((folder / f"{group}.pickle.gz").read_bytes()))
    return values, json.loads((folder / f"{group}.json").read_text())


@each_group
def test_unpickled_values_have_the_same_attributes(folder: Path, group: str) -> None:
    values, expected = load(folder, group)
    assert differences(expected, {name: readout(value) for name, value in values.items()}) == []


@each_group
def test_objects_from_old_pickles_support_repr_equality_and_pickling(
    folder: Path, group: str
) -> None:
    values, _ = load(folder, group)
    for name, value in values.items():
        assert str(value) and repr(value), name
        assert pickle.loads(pickle.dumps(value)) == value, name


def test_unpickled_aggregates_resume_in_the_middle_of_a_stream(folder: Path) -> None:
    saved, expected = load(folder, "aggregates")
    found = {name: resume(aggregate, updates) for name, (aggregate, updates) in saved.items()}
    assert differences(expected, found) == []


def test_resumed_aggregates_agree_with_the_pickled_book_and_position(folder: Path) -> None:
    """The peer computed its book and position without aggregates, at the end of the same stream."""
    (saved, _), (results, _) = load(folder, "aggregates"), load(folder, "results")
    for aggregate, updates in saved.values():
        for update in updates:
            aggregate.feed(update)
    assert saved["Positions"][0][IDS["alice"]] == results["position"]
    depth, book = saved["Depth"][0].snapshot(), results["book"]
    assert depth.bids == {level.price: level.quantity for level in book.bids}
    assert depth.asks == {level.price: level.quantity for level in book.asks}


def test_unpickled_ledger_page_keeps_the_numbers_of_its_trades() -> None:
    page = load(HERE / "fc74fae8" / "pickles", "results")[0]["ledger of a member"]
    assert ([*page.numbers], page.deferred, [*page.unresolved]) == ([0], False, [])


@pytest.mark.parametrize("folder", WITH_SIMULATION, ids=named)
def test_unpickled_config_remembers_whether_its_fanout_was_set(folder: Path) -> None:
    values, _ = load(folder, "simulation")
    assert " fanout=" not in repr(values["default config"])
    assert " fanout=5," in repr(values["config with a fanout"])


def test_unpickled_genesis_equals_the_genesis_in_the_network_file(folder: Path) -> None:
    values, _ = load(folder, "definitions")
    from_file = gb.Genesis.load(folder.parent / "club.network")
    assert values["genesis"] == from_file and hash(values["genesis"]) == hash(from_file)


@virtual_time
async def test_peer_runs_with_the_pickled_genesis_and_commands(folder: Path) -> None:
    values, _ = load(folder, "definitions")
    async with gb.open_peer(values["genesis"], KEYS["alice"], alone=True) as peer:
        resting = await peer.place(values["limit order"])
        assert resting.order.order_id == values["order id"]
        assert (await peer.place(values["market order"])).filled == Decimal("0.1")
        await peer.submit(values["replacement"])
        assert peer.depth("BTC-USD")[1] == [gb.PriceLevel(Decimal(64001), Decimal("0.3"), 1)]
        await peer.submit(values["cancellation"])
        assert peer.order(values["order id"]).state == "cancelled"


@pytest.mark.long
@pytest.mark.parametrize("folder", WITH_SCHEDULE, ids=named)
def test_pickled_schedule_runs_on_real_peers(folder: Path) -> None:
    values, expected = load(folder, "testing")
    assert differences(expected["schedule"], readout(values["schedule"])) == []

    async def check(peers: list[gb.Peer]) -> None:
        for peer in peers:
            assert [(trade.price, trade.quantity) for trade in await peer.ledger("TEA")] == [(7, 1)]
            assert not peer.book("TEA").orders and peer.available("JAM") == gb.Funds(2, 20)

    testing.run_programs(values["schedule"], SCHEDULED, {}, check=check, grace=0)
