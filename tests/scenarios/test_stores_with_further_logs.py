"""A store with further logs is read, copied, cached and repaired like any other."""

import json
from contextlib import nullcontext

import pytest
import trio
from compatibility.released.stores import command, record_and_replay
from support.laptops import ask, bid, log_count, open_laptops
from support.store_files import tamper
from support.tiny_windows import tiny_windows
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.peer.offline.stored_peer import read_store

pytestmark = [pytest.mark.long, virtual_time]

VISITS = 4
FURTHER = "(SELECT max(number) FROM authors WHERE length(author) = 38)"


@pytest.fixture(autouse=True, params=["young", "packed"])
def is_packed(request):
    with tiny_windows() if request.param == "packed" else nullcontext():
        yield request.param == "packed"


async def trade_over_reboots(laptops):
    """Give Bob a log for each visit, and return Ann's peer and what both have shown."""
    ann, receipt = await laptops.start("ann", alone=True), None
    for visit in range(1, VISITS + 1):
        laptops.reboot()
        bob = await laptops.start("bob", "ann")
        if receipt is not None:
            await bob.submit(gb.CancelOrder(receipt.order_id))
        receipt = await bob.submit(bid(visit), client_id=visit)
        for _ in range(3):
            await ann.submit(ask(10 + visit))
            await trio.sleep(1.1)
            await bob.submit(bid(10 + visit))
        await gb.wait_until_equal([ann, bob])
        await laptops.stop("bob")
    assert log_count(ann, bob.peer_id) == VISITS and len(ann.trades("TEA")) == 3 * VISITS
    return ann, shown_by(bob)


def shown_by(peer):
    return peer.root, peer.book("TEA"), peer.trades("TEA"), peer.orders(), peer.position("TEA")


async def test_tools_read_the_store_and_its_backup(tmp_path):
    async with open_laptops(tmp_path) as laptops:
        ann, shown = await trade_over_reboots(laptops)
        command("backup", tmp_path / "bob/db", tmp_path / "backup")
        for store in tmp_path / "bob/db", tmp_path / "backup/db":
            audit = json.loads(command("audit", store, "--json"))
            replayed, trades = record_and_replay(store)
            assert audit["book_root"] == replayed["book_root"] == ann.root.hex()
            assert len(trades) == 1 + 3 * VISITS
            assert shown_by(read_store(store)) == shown
        restored = await laptops.start("backup", "ann", key=tmp_path / "bob/key")
        assert restored.root == shown[0]
        await restored.wait_until_caught_up()  # a backup may lack orders of its key
        assert shown_by(restored) == shown


async def test_start_from_the_cache_shows_the_same_and_knows_client_ids(tmp_path, is_packed):
    async with open_laptops(tmp_path) as laptops:
        _, shown = await trade_over_reboots(laptops)
        for has_cache in is_packed, False:
            bob = await laptops.start("bob", "ann")
            assert (bob.replica.packer.cached_count > 0) == has_cache
            again = await bob.submit(bid(VISITS), client_id=VISITS)
            assert shown_by(bob) == shown and again.order_id == bob.orders()[0].order_id
            await laptops.stop("bob")
            (tmp_path / "bob/db.cache").unlink(missing_ok=True)


@pytest.mark.parametrize(
    "statement",
    [
        f"UPDATE entries SET hlc = hlc + 1 WHERE seq = 1 AND author = {FURTHER}",
        f"DELETE FROM entries WHERE seq = 0 AND author = {FURTHER}",
        f"UPDATE authors SET author = substr(author, 7) || x'00' WHERE number = {FURTHER}",
    ],
    ids=["changed entry", "lost entry", "changed log id"],
)
async def test_corrupt_further_log_is_fetched_again(tmp_path, statement):
    async with open_laptops(tmp_path) as laptops:
        ann, shown = await trade_over_reboots(laptops)
        tamper(tmp_path / "bob/db", statement)
        for is_damaged in True, False:
            bob = await laptops.start("bob", "ann")
            assert bool(bob.damage) == is_damaged
            with trio.fail_after(60):
                await gb.wait_until_equal([ann, bob])
                assert shown_by(bob) == shown
                await bob.submit(bid(VISITS), client_id=VISITS)
            await laptops.stop("bob")
        assert ann.proofs() == [] and len(ann.book("TEA").orders) == 1


async def test_continued_archive_is_audited_and_repaired(tmp_path):
    async with open_laptops(tmp_path) as laptops:
        ann, _ = await trade_over_reboots(laptops)
        await laptops.stop("ann")
        terms = laptops.genesis.changed(witnesses=[ann.peer_id], checkpoint_every=4)
        laptops.genesis = gb.continue_network(tmp_path / "ann/db", tmp_path / "next", terms)
        ann = await laptops.start("ann", alone=True)
        options = {"checkpoint": ann.checkpoint, "keep": "all"}
        bob = await laptops.start("bob", "ann", **options)
        for price in range(5, 15):
            await bob.place(bid(price))
        await ann.place(ask(1, quantity=11))
        await trio.sleep(10)
        assert bob.replica.checkpoints[0].number > laptops.genesis.first_seal
        await laptops.stop("bob")
        replayed, trades = record_and_replay(tmp_path / "bob/db")
        assert replayed["book_root"] == ann.root.hex() and len(trades) == 1 + 11

        tamper(tmp_path / "bob/db", "UPDATE beginning SET checksum = zeroblob(16)")
        bob = await laptops.start("bob", "ann", **options)
        assert bob.damage
        with trio.fail_after(60):
            await bob.wait_until_caught_up()
            await gb.wait_until_equal([ann, bob])
        assert bob.position("TEA").quantity == 3 * VISITS + 11
