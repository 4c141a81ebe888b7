"""The rules and the state of protocol level 2 in a release's stores hold in this version.

``write_levels.py`` wrote these stores, and describes what has happened in them.
"""

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
import trio
from compatibility.released.stores import HERE, linked, load_store
from compatibility.released.write import IDS
from compatibility.released.write_continued import WITNESSES
from compatibility.released.write_ledgers import PENDING_MARKET
from compatibility.released.write_levels import GUILD, WITHDRAWN_MARKET
from support.virtual_time import virtual_time

import gossipbook as gb

RELEASES = sorted(path.parent for path in HERE.glob("*/guild.network"))
SELL = gb.LimitOrder("CAPPED", "sell", price=9, quantity=1)

each_release = pytest.mark.parametrize("release", RELEASES, ids=lambda path: path.name)


@pytest.mark.parametrize("name", ["capped-alice", "raised"])
def test_files_of_0_6_have_the_formats_that_it_introduced(name: str, tmp_path: Path) -> None:
    released = load_store(HERE / "17bd2131" / f"{name}.db.gz", tmp_path)
    with closing(sqlite3.connect(released.store)) as store:
        assert store.execute("PRAGMA user_version").fetchone() == (8,)
    assert released.tape.read_bytes().startswith(b"gossipbook tape 4")
    assert "gossipbook network 4" in released.tape.with_name("guild.network").read_text()


@each_release
def test_network_file_keeps_its_cap(release: Path) -> None:
    assert gb.Genesis.load(release / "guild.network") == GUILD


@virtual_time
@each_release
async def test_raised_level_and_its_cap_still_hold(release: Path, tmp_path: Path) -> None:
    released = load_store(release / "raised.db.gz", tmp_path)
    async with released.opening() as alice:
        assert alice.protocol_level == released.recorded["terms_and_ledgers"]["level"] >= 2
        assert (await alice.place(SELL)).order.reason == "too-many-orders"
        await alice.cancel_orders("CAPPED")
        assert (await alice.place(SELL)).order.reason is None


@virtual_time
@each_release
async def test_pending_approvals_count_and_withdrawn_ones_do_not(
    release: Path, tmp_path: Path
) -> None:
    stores = [load_store(release / f"capped-{name}.db.gz", tmp_path) for name in WITNESSES]
    async with linked(*stores) as (alice, bob):
        assert (await alice.place(SELL)).order.reason == "too-many-orders"
        for market in (PENDING_MARKET, WITHDRAWN_MARKET):
            await bob.approve(gb.ListMarket(market))
        for name in ("dave", "erin"):
            await bob.approve(gb.Admit(IDS[name], witness=False))
        await trio.sleep(5)
        assert alice.genesis.markets[-1] == PENDING_MARKET
        assert WITHDRAWN_MARKET not in alice.genesis.markets
        members, witnesses = set(alice.membership.members), set(alice.membership.witnesses)
        assert members == {IDS[name] for name in ("alice", "bob", "carol", "dave")}
        assert witnesses == {IDS[name] for name in WITNESSES}
