"""A release's key with several logs stays one trader, its repeat stays rejected, and the announced
names stay known.

``write_several_logs.py`` describes the stores.
"""

from pathlib import Path
from typing import Any

import pytest
import trio
from compatibility.released.contents import differences
from compatibility.released.stores import HERE, named, read_json, unpack_tar
from compatibility.released.write import IDS
from compatibility.released.write_several_logs import (
    OWNERS,
    REPEATED_OFFER,
    open_owner,
    read,
    shared_state,
)
from support.virtual_time import virtual_time

import gossipbook as gb

pytestmark = virtual_time


@pytest.fixture(params=sorted(HERE.glob("*/several_logs.tar.gz")), ids=named)
def recorded(request: pytest.FixtureRequest, tmp_path: Path) -> dict[str, Any]:
    """What a release read from its stores, which are unpacked into ``home``."""
    unpack_tar(request.param, tmp_path)
    return read_json(request.param.with_name("several_logs.json"))


@pytest.fixture
def home(tmp_path: Path) -> Path:
    return tmp_path / "several_logs"


@pytest.mark.parametrize("owner", OWNERS)
async def test_store_opens_with_its_book_trades_positions_and_names(owner, recorded, home):
    for _ in "first start", "restart":
        assert differences(recorded[owner], await read(home, owner, recorded["order_ids"])) == []


async def test_newcomer_gets_all_logs_and_the_names_of_absent_keys(recorded, home):
    network = gb.MemoryNetwork(seed=1)
    async with (
        open_owner(home, "bob", transport=network.transport("bob")),
        open_owner(home, "dave", transport=network.transport("dave"), bootstrap=["bob"]) as dave,
    ):
        await trio.sleep(5)
        found = shared_state(dave)
        assert differences({part: recorded["bob"][part] for part in found}, found) == []

        assert len([log for log in dave.replica.logs if log.endswith(IDS["alice"])]) == 2
        assert dave.order(order_id_of(recorded, "repeat")).reason == "repeated"
        assert offers_at(dave) == [(3, 11), (5, 12)]
        assert [trade.price for trade in dave.trades("TEA")] == [10, 10, 11]
        position = dave.position("TEA", IDS["alice"])
        assert (position.quantity, position.cash) == (-3, 31)
        for name in "alice", "bob", "carol":
            assert dave.name_of(IDS[name]) == f"{name} ({IDS[name].hex()[:8]})"


async def test_client_id_and_cancel_of_the_repeat_lead_to_the_original(recorded, home):
    original = order_id_of(recorded, "original")
    async with open_owner(home, "alice") as alice:
        assert (await alice.submit(REPEATED_OFFER, client_id=1)).order_id == original
        assert offers_at(alice) == [(3, 11), (5, 12)]
        await alice.submit(gb.CancelOrder(order_id_of(recorded, "repeat")))
        assert alice.order(original).state == "cancelled"
        assert offers_at(alice) == [(3, 11)]


def order_id_of(recorded: dict[str, Any], part: str) -> gb.OrderId:
    return gb.OrderId.parse(recorded["order_ids"][part])


def offers_at(peer: gb.Peer) -> list[tuple[object, object]]:
    _, asks = peer.depth("TEA")
    return [(level.quantity, level.price) for level in asks]
