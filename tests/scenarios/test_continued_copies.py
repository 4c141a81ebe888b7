"""A copy of a store, unlike an intact one, gets the roll call when it follows a continuation.

Ann is the sole witness, and Cat continues the network. Ann then trades with Bob at 50, while Cat
holds only the first state, with a bid at 10. A second history would begin with a trade at 10.
"""

import json
import shutil
import time
from pathlib import Path

import pytest
import trio
from support.hosted_laptops import crossing, final_prices, open_laptops
from support.permissions import FILE_TICK_S, reset_permissions
from support.repetition import release_except
from support.trio_peers import keypair, rejoin_if_asked
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.peer.final import watermark
from gossipbook.peer.final.watch import Watch
from gossipbook.peer.watched_files import WatchedFiles
from gossipbook.util.birth_time import birth_ns

pytestmark = [pytest.mark.long, virtual_time]

LONG_S = 40
"""Longer than any timed wait."""


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    if birth_ns(tmp_path) is None:
        pytest.skip("the file system has no birth times")


def order(side, price):
    return gb.LimitOrder("DEMO", side, price=price, quantity=1)


def copy_files(source, target, pattern):
    time.sleep(FILE_TICK_S)
    Path(target).mkdir(exist_ok=True)
    for old in Path(target).glob(pattern):
        old.unlink()
    for file in Path(source).glob(pattern):
        shutil.copy(file, target)


async def assert_signs_nothing(ann):
    await rejoin_if_asked(ann)
    with trio.move_on_after(LONG_S):
        await ann.place(order("sell", 10), retry=True)
        pytest.fail(f"her final trades are now at {await final_prices(ann)}")
    assert "until it has heard from" in ann.submit_obstacle


async def assert_keeps_her_trade(ann):
    with trio.fail_after(LONG_S):
        await ann.place(order("sell", 10), retry=True)
    assert await final_prices(ann) == [50, 10]


# ---------------------------------------------------------------- plain stores


class Club:
    """Each member's store is ``me.db`` in a directory of its own."""

    def __init__(self, ann=None):
        self.keys = {"ann": ann or keypair(1), "bob": keypair(2), "cat": keypair(3)}
        ids = [key.peer_id for key in self.keys.values()]
        self.genesis = gb.Genesis("club", [gb.Market("DEMO")], ids, witnesses=ids[:1])
        self._network = gb.MemoryNetwork()
        for name in self.keys:
            Path(name).mkdir()

    def open(self, name, *others, **options):
        options.update(store=f"{name}/me.db", transport=self._network.transport(name))
        return gb.open_peer(self.genesis, self.keys[name], bootstrap=others, **options)

    async def begin(self, *, ann_must_fetch=False):
        async with self.open("cat", "ann") as cat:
            async with self.open("ann", alone=True), self.open("bob", "ann"):
                await cat.place(order("buy", 10), retry=True)
                await trio.sleep(2)
            if ann_must_fetch:
                await cat.submit(order("buy", 1))
        copy_files("ann", "old", "*")

    async def continue_from(self, founder):
        words = [gb.last_word("ann/me.db", self.keys["ann"])]
        self.genesis = gb.continue_network(f"{founder}/me.db", "next.network", None, words)
        if founder == "cat":
            async with self.open("cat", alone=True), self.open("bob", "cat"):
                await trio.sleep(5)

    async def trade_without_cat(self):
        async with self.open("ann", "bob") as ann, self.open("bob", "ann") as bob:
            with trio.fail_after(LONG_S):
                await bob.place(order("buy", 50), retry=True)
                await ann.place(order("sell", 50), retry=True)
            await trio.sleep(2)

    async def check_recovery(self):
        async with self.open("ann"):  # the doubt must outlast a restart
            pass
        async with self.open("cat", "ann"), self.open("ann", "cat") as ann:
            await assert_signs_nothing(ann)
            async with self.open("bob", "ann"):
                await assert_keeps_her_trade(ann)


@pytest.mark.parametrize("ann_must_fetch", release_except([False, True], False))
@pytest.mark.parametrize("restored", ["directory", "store", "store on a new disk"])
async def test_old_copy_that_follows_again_changes_no_final_trade(restored, ann_must_fetch):
    club = Club()
    await club.begin(ann_must_fetch=ann_must_fetch)
    await club.continue_from("cat")
    await club.trade_without_cat()
    if restored != "store":
        shutil.rmtree("ann")
    copy_files("old", "ann", "*" if restored == "directory" else "me.db*")
    await club.check_recovery()


async def test_copies_of_all_witnesses_finalize_nothing_until_they_start_alone():
    club = Club()
    ids = [key.peer_id for key in club.keys.values()]
    club.genesis = gb.Genesis("club", [gb.Market("DEMO")], ids, witnesses=ids, quorum="majority")

    async def is_order_final(**options):
        async with (
            club.open("ann", **options) as ann,
            club.open("bob", "ann", **options),
            club.open("cat", "ann", **options),
        ):
            receipt = await ann.submit(order("buy", 10), retry=True)
            await trio.sleep(LONG_S)
            return ann.is_final(receipt)

    assert await is_order_final(alone=True)  # keys from seeds are not known to be new
    for name in club.keys:
        copy_files(name, "moved", "*")
        copy_files("moved", name, "*")
    await club.continue_from("bob")
    assert not await is_order_final()
    assert await is_order_final(alone=True)


async def test_last_word_does_not_vouch_for_a_copy():
    club = Club()
    await club.begin()
    await club.continue_from("cat")
    await club.trade_without_cat()
    copy_files("old", "ann", "*")
    gb.last_word("ann/me.db", club.keys["ann"])
    await club.check_recovery()


async def test_usage_record_shows_that_an_untouched_original_is_out_of_date():
    club = Club(gb.Keypair.load_or_create("ann.key"))
    await club.begin()
    await club.continue_from("cat")
    Path("ann").rename("original")
    copy_files("original", "ann", "*")
    async with club.open("cat"), club.open("bob"), club.open("ann", "bob", "cat") as ann:
        ann.rejoin()
        await trio.sleep(LONG_S)
        assert ann.submit_obstacle is None
    await club.trade_without_cat()
    shutil.rmtree("ann")
    Path("original").rename("ann")
    await club.check_recovery()


@pytest.mark.parametrize("founder", ["ann", "cat"])
async def test_intact_store_awaits_no_absent_member_even_after_a_chmod(founder):
    club = Club()
    await club.begin()
    await club.continue_from(founder)
    reset_permissions(Path("ann"))
    await club.trade_without_cat()


@pytest.mark.parametrize("is_killed", release_except([False, True], True))
async def test_start_that_ends_just_after_the_move_makes_no_copy(monkeypatch, is_killed):
    async def stop(*_, **__):
        raise InterruptedError

    club = Club()
    await club.begin()
    await club.continue_from("cat")
    with monkeypatch.context() as patch, pytest.raises(InterruptedError):
        patch.setattr(Watch, "adopt", stop)
        if is_killed:
            patch.setattr(watermark, "mark_stopped", lambda *_: None)
        async with club.open("ann"):
            pass
    await club.trade_without_cat()


# ---------------------------------------------------------------- folders


async def continue_and_trade(club, prepare=lambda: None):
    """Leave Ann's earlier folder in ``old``, and that with the first state in ``moved``."""
    await club.found(club.bob, club.cat)
    await club.cat.process.peer.place(order("buy", 10))
    await trio.sleep(2)
    await club.stop(*club.machines)
    copy_files("ann", "old", "*")
    prepare()
    network_file = club.cat.continue_network()
    Path("old/market.network").write_bytes(network_file)
    for machine in club.cat, club.bob, club.ann:
        machine.adopt_network(network_file)
    await club.start(club.cat)
    await club.start(club.bob)
    await trio.sleep(5)
    await club.stop(club.cat, club.bob)
    await club.start(club.ann)
    await club.stop(club.ann)
    copy_files("ann", "moved", "*")
    await club.start(club.ann)
    bob = await club.start(club.bob)
    with trio.fail_after(LONG_S):
        await bob.place(crossing(50), retry=True)
    await trio.sleep(2)
    await club.stop(club.ann, club.bob)


@pytest.mark.parametrize("source", release_except(["old", "moved"], "old"))
@pytest.mark.parametrize(
    "restored", release_except(["folder", "store", "store after a crash"], "folder")
)
async def test_restored_folder_changes_no_final_trade(tmp_path, source, restored):
    async with open_laptops(tmp_path) as club:
        await continue_and_trade(club)
        if restored == "store after a crash":
            watermark.mark_running(WatchedFiles.of_folder(Path("ann")))
        copy_files(source, "ann", "*" if restored == "folder" else "me.db*")
        await club.start(club.cat)
        ann = await club.start(club.ann)
        await assert_signs_nothing(ann)
        await club.start(club.bob)
        await assert_keeps_her_trade(ann)


async def test_folder_that_is_restored_without_a_watermark_is_a_copy_there_too(tmp_path):
    async with open_laptops(tmp_path) as club:
        await continue_and_trade(club)
        delete_watermark()
        await club.start(club.cat)
        await assert_signs_nothing(await club.start(club.ann))


def delete_watermark():
    Path("ann/watermark").unlink()


def write_watermark_without_owner():
    fields = json.loads(Path("ann/watermark").read_text())
    del fields["owner"], fields["is_opening"]
    Path("ann/watermark").write_text(json.dumps(fields))


@pytest.mark.parametrize(
    "prepare",
    release_except(
        [lambda: None, delete_watermark, write_watermark_without_owner], delete_watermark
    ),
)
async def test_intact_folder_awaits_no_absent_member_even_after_a_short_run(tmp_path, prepare):
    """Up to 0.16, a watermark had no owner, and users deleted it for a continuation."""
    async with open_laptops(tmp_path) as club:
        await continue_and_trade(club, prepare)
        assert await final_prices(await club.start(club.ann)) == [50]
