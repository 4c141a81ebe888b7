"""Outside a member's folder, a store with witnesses that is lost or copied signs no second history.

Ann is the sole witness. Cat leaves early, and so confirms an old store in good faith. Only Bob
holds Ann's order, which has the price 50.
"""

import os
import re
import shutil
import sqlite3
import time
from contextlib import closing
from pathlib import Path

import pytest
import trio
from support.permissions import FILE_TICK_S, reset_permissions
from support.protocol_driver import key
from support.repetition import release_except
from support.shop import ANN, BOB, ORDER, Shop, seconds_to_submit
from support.trio_peers import rejoin_if_asked
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.cli.prompt.session import Session
from gossipbook.finality.signing.first_state import FirstState
from gossipbook.key_usage import record_networks
from gossipbook.peer.core.certainty import lacks_history
from gossipbook.peer.final.watermark import Watermark
from gossipbook.replica.recovery_mark import WATERMARK_KEY
from gossipbook.replica.stored import Write
from gossipbook.storage.sqlite.database import MAX_PEERS
from gossipbook.storage.sqlite.store import OpenSqliteStore
from gossipbook.util.birth_time import birth_ns

pytestmark = pytest.mark.long

CAT = 3
DISK = Path("disk")


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    DISK.mkdir()


class Club(Shop):
    """Ann's program loads her key, unless ``argument`` makes something else of its path."""

    def __init__(self, *, is_open=False, argument=gb.Keypair.load):
        ann = gb.Keypair.load_or_create(DISK / "ann.key").peer_id
        members = None if is_open else [ann, key(BOB).peer_id, key(CAT).peer_id]
        super().__init__(members=members, witnesses=[ann])
        self._argument = argument
        self._stores = {BOB: gb.MemoryStore(), CAT: gb.MemoryStore()}

    def ann(self, **options):
        options.setdefault("store", DISK / "ann.db")
        return self.open(ANN, key_path=self._argument(DISK / "ann.key"), **options)

    def member(self, number):
        return self.open(number, ANN, store=self._stores[number])

    async def trade(self):
        """Leave a copy of Ann's disk from before her order in the folder ``monday``."""
        async with self.ann() as ann, self.member(BOB) as bob, self.member(CAT) as cat:
            await cat.place(order("buy", 10), retry=True)
            await gb.wait_until_equal([ann, bob, cat])
        shutil.copytree(DISK, "monday")
        async with self.ann() as ann, self.member(BOB) as bob:
            await ann.place(order("sell", 50), retry=True)
            await bob.place(order("buy", 50), retry=True)
        time.sleep(FILE_TICK_S)

    async def check_recovery(self):
        """Ann signs nothing until Bob is back, and her first final trade is still that with him."""
        async with self.ann() as ann, self.member(CAT):
            await rejoin_if_asked(ann)
            with trio.move_on_after(120):
                await ann.submit(order("sell", 10), retry=True)
                pytest.fail("she has signed")
            async with self.member(BOB):
                with trio.fail_after(120):
                    await ann.place(order("sell", 10), retry=True)
                assert [trade.price for trade in await ann.ledger("TEA")] == [50, 10]

    async def check_latecomer(self):
        """Ann signs nothing while only Cat runs, with an empty store."""
        async with self.ann() as ann, self.open(CAT, ANN):
            await rejoin_if_asked(ann)
            with trio.move_on_after(60):
                await ann.submit(order("sell", 10), retry=True)
                pytest.fail("she has signed")


def order(side, price):
    return gb.LimitOrder("TEA", side, price=price, quantity=1)


def delete(pattern):
    for path in DISK.glob(pattern):
        path.unlink()


def restore(pattern):
    for path in Path("monday").glob(pattern):
        shutil.copy2(path, DISK)


def without_file(path):
    return gb.Keypair.from_seed(gb.Keypair.load(path).seed)


def forget_watermark():
    """Make the store one of release 0.16."""
    delete("ann.watermark")
    with closing(sqlite3.connect(DISK / "ann.db")) as connection, connection:
        connection.execute("DELETE FROM peers WHERE peer_id = ?", (WATERMARK_KEY,))


def age_key():
    """Make the key a week old. Its record is renewed, since that may depend on the key's ctime."""
    os.utime(DISK / "ann.key", (time.time() - 7 * 86_400,) * 2)
    record_networks(DISK / "ann.key", ())


def move_to_another_disk():
    DISK.rename("old")
    shutil.copytree("old", DISK)


ACCIDENTS = {
    "lost store": ("ann.db*", "nothing"),
    "lost store and watermark": ("ann.[dw]*", "nothing"),
    "old store": ("ann.db*", "ann.db"),
    "old store written in place": ("nothing", "ann.db"),
    "new disk with the key": ("*", "ann.key"),
    "new disk with key and store": ("*", "ann.[kd][eb]*"),
    "new disk with everything": ("*", "*"),
}
"""The files that are deleted, and those that are then restored."""


def suffer(accident):
    deleted, restored = ACCIDENTS[accident]
    delete(deleted)
    restore(restored)


@pytest.mark.parametrize("accident", release_except(ACCIDENTS, "new disk with key and store"))
@virtual_time
async def test_sole_witness_of_a_closed_group_awaits_every_member(accident):
    club = Club()
    await club.trade()
    suffer(accident)
    await club.check_recovery()


@pytest.mark.parametrize("backup", release_except(["ann.key", "ann.key*"], "ann.key"))
@virtual_time
async def test_member_that_has_never_run_does_not_confirm_a_lost_disk(backup):
    club = Club()
    await club.trade()
    delete("*")
    restore(backup)
    await club.check_latecomer()


@pytest.mark.parametrize("argument", release_except([gb.Keypair.load, str], gb.Keypair.load))
@virtual_time
async def test_old_original_of_a_key_that_has_run_elsewhere_does_not_pass_for_new(argument):
    club = Club(argument=argument)
    age_key()
    DISK.rename("laptop")
    DISK.mkdir()
    shutil.copy("laptop/ann.key", DISK)
    async with club.ann(alone=True):
        pass
    await club.trade()
    DISK.rename("server")
    Path("laptop").rename(DISK)
    async with club.ann() as ann:
        assert not ann.can_submit
    await club.check_recovery()


@pytest.mark.parametrize("accident", release_except(["lost store", "old store"], "old store"))
@pytest.mark.parametrize("argument", release_except([str, without_file], without_file))
@virtual_time
async def test_sole_witness_of_an_open_network_awaits_what_its_watermark_records(
    accident, argument
):
    club = Club(is_open=True, argument=argument)
    async with club.ann(alone=True):  # a key without a file is not known to be new
        pass
    await club.trade()
    suffer(accident)
    with pytest.raises(gb.UsageError, match="older than its watermark"):
        async with club.ann(alone=True):
            pass
    await club.check_recovery()


@virtual_time
async def test_restored_key_of_an_open_network_signs_nothing_without_a_link():
    club = Club(is_open=True)
    await club.trade()
    suffer("new disk with the key")
    async with club.ann() as ann:
        with pytest.raises(gb.OwnHeadUnconfirmed):
            await ann.submit(ORDER)


@virtual_time
async def test_cancelled_start_does_not_vouch_for_a_copy():
    club = Club()
    async with club.ann(alone=True):
        pass
    time.sleep(FILE_TICK_S)
    (DISK / "ann.db").write_bytes((DISK / "ann.db").read_bytes())
    with trio.CancelScope(deadline=0):
        async with club.ann():
            pass
    async with club.ann() as ann:
        assert ann.running.findings.first_state is FirstState.RECOVER


@virtual_time
async def test_moved_store_is_told_to_rejoin_and_alone_vouches_for_it_for_good(caplog):
    club = Club()
    await club.trade()
    move_to_another_disk()
    async with club.ann() as ann:
        await trio.sleep(0.1)
        assert "type `rejoin`" in caplog.text and not ann.can_submit
    async with club.ann(alone=True) as ann:
        await ann.place(ORDER)
    async with club.ann() as ann, club.member(CAT):
        assert await seconds_to_submit(ann) < 3


def rewrite_key():
    keypair = gb.Keypair.load(DISK / "ann.key")
    delete("ann.key*")
    keypair.save(DISK / "ann.key")


def move_and_chown():
    if birth_ns(DISK) is None:
        pytest.skip("this file system has no birth times")
    DISK.rename("old")
    DISK.mkdir()
    for path in Path("old").iterdir():
        path.rename(DISK / path.name)
    reset_permissions(DISK)


@pytest.mark.parametrize("change", [forget_watermark, rewrite_key, move_and_chown])
@virtual_time
async def test_store_of_the_last_run_needs_no_roll_call(change):
    club = Club()
    await club.trade()
    change()
    async with club.ann():  # nobody confirms this run
        pass
    async with club.ann() as ann, club.member(CAT):
        assert await seconds_to_submit(ann) < 3


FULL_DISK_ERRORS = {Watermark: OSError, OpenSqliteStore: gb.WriteRolledBack}


def fail_once(owner, monkeypatch):
    """Let the next call of a class's ``write`` find the disk full."""
    write = owner.write

    def fail(*_):
        monkeypatch.setattr(owner, "write", write)
        raise FULL_DISK_ERRORS[owner]("no space left on device")

    monkeypatch.setattr(owner, "write", fail)


@pytest.mark.parametrize("failing", [None, *FULL_DISK_ERRORS])
@virtual_time
async def test_store_of_an_older_release_is_protected_from_its_first_start(failing, monkeypatch):
    club = Club()
    await club.trade()
    forget_watermark()
    if failing is not None:
        fail_once(failing, monkeypatch)
    async with club.ann():
        if failing is not None:
            await trio.sleep(5)  # for the retry
    time.sleep(FILE_TICK_S)
    shutil.copy(DISK / "ann.db", "copy.db")
    async with club.ann(store="copy.db") as ann:
        assert ann.running.findings.first_state is FirstState.RECOVER


@virtual_time
async def test_new_key_under_an_old_name_ignores_the_watermark_that_is_left():
    await Club().trade()
    delete("ann.[kd][eb]*")
    async with Club(is_open=True).ann() as ann:
        assert await seconds_to_submit(ann) < 0.5


@virtual_time
async def test_many_addresses_do_not_displace_the_record_of_the_watermark():
    genesis, store = Shop().genesis, gb.SqliteStore("ann.db")
    async with store.open(genesis, key(ANN).peer_id) as opened:
        await opened.write(Write(peers={WATERMARK_KEY: b""}))
        await opened.write(Write(peers={(9 + n).to_bytes(32): b"at" for n in range(MAX_PEERS)}))
    async with store.open(genesis, key(ANN).peer_id) as opened:
        assert WATERMARK_KEY in opened.stored.peers


# ---------------------------------------------------------------- first starts


@pytest.mark.parametrize("argument", [str, gb.Keypair.load])
@virtual_time
async def test_new_key_signs_at_once_in_each_of_its_networks(argument, caplog):
    club = Club(is_open=True, argument=argument)
    for name in "first", "second":
        club.genesis = club.genesis.changed(name=name)
        async with club.ann(store=f"{name}.db") as ann:
            await ann.place(ORDER)
    assert trio.current_time() < 1 and not caplog.text


@pytest.mark.parametrize("has_all_members", release_except([True, False], False))
@virtual_time
async def test_key_without_a_record_begins_with_all_members_or_alone(has_all_members, caplog):
    club = Club()
    delete("*.networks")
    async with club.ann() as ann, club.member(BOB):
        ann.rejoin()
        await trio.sleep(25)
        assert not ann.can_submit and "nothing shows that its key is new" in caplog.text
    if has_all_members:
        async with club.ann() as ann, club.member(CAT):
            ann.rejoin()
            with trio.fail_after(25):
                await ann.place(ORDER)
    else:
        async with club.ann(alone=True) as ann:
            await ann.place(ORDER)
    async with club.ann() as ann, club.member(BOB):
        assert await seconds_to_submit(ann) < 5


@virtual_time
async def test_witness_that_has_got_its_seals_back_knows_that_its_key_has_run():
    club = Club()
    await club.trade()
    suffer("new disk with the key")
    async with club.ann() as ann, club.member(CAT):
        await trio.sleep(25)
        assert "store was lost, restored or copied" in ann.submit_obstacle


@pytest.mark.parametrize(("argument", "waits"), [(str, True), (gb.Keypair.load, False)])
@virtual_time
async def test_old_key_of_an_open_network_counts_as_new_unless_its_path_is_given(argument, waits):
    club = Club(is_open=True, argument=argument)
    age_key()
    async with club.ann() as ann:
        assert ann.can_submit != waits


@pytest.mark.parametrize(
    ("is_open", "wait_s"), [(False, 20), pytest.param(True, 44, marks=pytest.mark.release)]
)
@virtual_time
async def test_old_key_begins_after_a_wait_although_a_member_never_comes(is_open, wait_s):
    club = Club(is_open=is_open, argument=str)
    age_key()
    config = gb.GossipConfig(rejoin_times_out=False)
    async with club.ann(config=config) as ann, club.member(BOB):
        with trio.fail_after(wait_s + 5):
            await ann.place(ORDER)
    assert trio.current_time() > wait_s - 1


@virtual_time
async def test_first_start_of_an_old_key_that_finds_nobody_can_be_repeated():
    club = Club()
    age_key()
    async with club.ann():
        await trio.sleep(10)
    async with club.ann() as ann, club.member(BOB):
        await ann.place(ORDER)


@virtual_time
async def test_restart_does_not_end_the_wait_of_an_old_original():
    club = Club()
    age_key()
    DISK.rename("laptop")
    DISK.mkdir()
    shutil.copy("laptop/ann.key", DISK)
    async with club.ann(alone=True):
        pass
    await club.trade()
    DISK.rename("server")
    Path("laptop").rename(DISK)
    async with club.ann():
        await trio.sleep(1)
    async with club.ann() as ann, club.member(CAT):
        assert not ann.can_submit
    await club.check_recovery()


@virtual_time
async def test_start_that_cannot_listen_leaves_the_key_unused():
    club = Club()
    async with club.open(BOB):
        taken = club.network.transport(f"at-{BOB}")
        with pytest.raises(gb.GossipbookError):
            async with gb.open_peer(club.genesis, DISK / "ann.key", transport=taken):
                pass
    async with club.ann(store=None) as ann:
        assert ann.can_submit


@virtual_time
async def test_typed_remedy_ends_the_wait_for_members_that_are_gone():
    club = Club()
    await club.trade()
    move_to_another_disk()
    async with club.ann() as ann:
        await Session(ann).answer("rejoin")
        await trio.sleep(60)
        await Session(ann).answer(re.search(r"type `(.*?)`", ann.submit_obstacle)[1])
        with trio.fail_after(60):
            await ann.place(ORDER, retry=True)


@virtual_time
async def test_old_key_records_its_network_in_its_first_run():
    club = Club()
    age_key()
    async with club.ann() as ann, club.member(BOB):
        await ann.place(ORDER)
    delete("ann.[dw]*")
    async with club.ann() as ann:
        assert "store was lost, restored or copied" in ann.submit_obstacle


@pytest.mark.parametrize("argument", [str, gb.Keypair.load], ids=["new", "copied"])
@virtual_time
async def test_three_of_four_new_witnesses_begin_to_vote_after_a_lonely_start(argument):
    keys = [gb.Keypair.load_or_create(DISK / f"{number}.key") for number in range(4)]
    shop = Shop(witnesses=[keypair.peer_id for keypair in keys])
    if argument is not str:
        delete("*.networks")

    def start(number):
        files = {"key_path": argument(DISK / f"{number}.key"), "store": DISK / f"{number}.db"}
        return shop.open(number, *{0, 1} - {number}, **files)

    async with start(0):
        await trio.sleep(5)
    async with start(0) as first, start(1) as second, start(2) as third:
        if argument is not str:
            assert first.rejoin() and second.rejoin() and third.rejoin()
        with trio.fail_after(15):
            await first.place(ORDER)


# ---------------------------------------------------------------- what a lost store says


@pytest.mark.parametrize("argument", [str, gb.Keypair.load])
@virtual_time
async def test_lost_store_that_starts_alone_does_not_know_its_position(argument):
    shop = Shop()
    gb.Keypair.generate().save(DISK / "ann.key")

    def start():
        files = {"key_path": argument(DISK / "ann.key"), "store": DISK / "ann.db"}
        return shop.open(ANN, alone=True, **files)

    for is_lost in False, False, True:
        if is_lost:
            delete("ann.db*")
        async with start() as ann:
            await ann.submit(ORDER)
            assert lacks_history(ann.running) == is_lost
    async with start() as ann:
        assert lacks_history(ann.running)


@virtual_time
async def test_admitted_member_with_a_lost_store_is_not_told_that_it_is_none():
    shop = Shop(members={"ann": key(ANN).peer_id}, witnesses=[key(ANN).peer_id])
    async with shop.open(ANN, alone=True) as ann:
        await ann.approve(gb.Admit(key(BOB).peer_id), wait=True)
        async with shop.open(BOB, ANN, store=DISK / "bob.db") as bob:
            await bob.place(ORDER, retry=True)
        delete("bob.db*")
        async with shop.open(BOB, store=DISK / "bob.db") as bob:
            with pytest.raises(gb.OwnHeadUnconfirmed, match="until it has heard from ann"):
                await bob.submit(ORDER)
            bob.join(ann.address)
            await bob.place(ORDER, retry=True)
