"""A release's markets without witnesses keep their books, trades and positions, also if they were
packed, and what a stored fork proof has voided stays void.

``write_packed_market.py`` describes the stores.
"""

from pathlib import Path

import pytest
import trio
from compatibility.released.contents import differences
from compatibility.released.stores import HERE, named, read_json, unpack_tar
from compatibility.released.write import IDS, KEYS, READ_AT_S, clock_from
from compatibility.released.write_packed_market import fork_order, markets, open_alice, roots
from support.virtual_time import virtual_time

import gossipbook as gb

pytestmark = virtual_time

PACKED = sorted(HERE.glob("*/packed.tar.gz"))
FORKED = sorted(HERE.glob("*/forked.tar.gz"))


@pytest.mark.long
@pytest.mark.parametrize("cache", ["kept", "deleted"])
@pytest.mark.parametrize("archive", PACKED, ids=named)
@pytest.mark.usefixtures("roots_of_the_release")
async def test_packed_market_opens_with_its_books_trades_and_positions(
    archive: Path, cache: str, tmp_path: Path
) -> None:
    """The restart reads the cache that this version has written."""
    home, recorded = unpacked(archive, tmp_path), read_json(archive.with_name("packed.json"))
    assert (home / "me.db.cache").exists()
    if cache == "deleted":
        (home / "me.db.cache").unlink()
    for _ in "first start", "restart":
        async with open_alice(home) as alice:
            assert alice.damage == ()
            assert differences(recorded["markets"], markets(alice)) == []
            assert roots(alice) == recorded["roots"]
            assert_fork_is_void(alice)
    assert alice.replica.packer.cached_count > 0, "the release's cache must not block a new one"


@pytest.mark.parametrize("archive", FORKED, ids=named)
@pytest.mark.usefixtures("roots_of_the_release")
async def test_forked_market_opens_with_its_books_trades_and_positions(
    archive: Path, tmp_path: Path
) -> None:
    home, recorded = unpacked(archive, tmp_path), read_json(archive.with_name("forked.json"))
    for _ in "first start", "restart":
        async with open_alice(home) as alice:
            assert alice.damage == ()
            assert differences(recorded["markets"], markets(alice)) == []
            assert roots(alice) == recorded["roots"]
            assert_fork_is_void(alice)


@pytest.mark.long
@pytest.mark.parametrize("archive", [*FORKED, *PACKED], ids=named)
async def test_voided_orders_stay_void_for_a_newcomer_and_never_trade(
    archive: Path, tmp_path: Path
) -> None:
    network = gb.MemoryNetwork(seed=1)
    async with (
        open_alice(unpacked(archive, tmp_path), transport=network.transport("alice")) as alice,
        gb.open_peer(
            alice.genesis,
            KEYS["dave"],
            transport=network.transport("dave"),
            bootstrap=["alice"],
            clock=clock_from(READ_AT_S),
        ) as dave,
    ):
        with trio.fail_after(60):
            await dave.wait_until_caught_up()
            await dave.submit(fork_order("buy", 20, 50, time_in_force="ioc"))
            await gb.wait_until_equal([alice, dave])
        assert markets(dave) == markets(alice)
        assert_fork_is_void(dave)


def assert_fork_is_void(peer: gb.Peer) -> None:
    assert [proof.author for proof in peer.proofs()] == [IDS["mallory"]]
    assert [(trade.quantity, trade.price) for trade in peer.trades("FORK")] == [(1, 10)]
    resting = [(order.side, order.quantity, order.price) for order in peer.book("FORK").orders]
    assert resting == [("buy", 2, 20)]
    assert peer.position("FORK", IDS["mallory"]).quantity == -1


def unpacked(archive: Path, folder: Path) -> Path:
    unpack_tar(archive, folder)
    return folder / archive.name.removesuffix(".tar.gz")
