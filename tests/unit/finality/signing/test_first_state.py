"""Every row of the table of starts, as a story of real files, and the command `rejoin`.

Ann is a witness. Cat leaves after the first trade, so that only Bob holds the second.
"""

import os
import shutil
import time
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import pytest
import trio
from support.edits import Edit, plant
from support.permissions import FILE_TICK_S, reset_permissions
from support.repetition import release_except
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.finality.signing.evidence import FileEvidence, FileState
from gossipbook.finality.signing.head_check import UNCHECKED
from gossipbook.peer.final.watch import FolderStore
from gossipbook.services import health
from gossipbook.util.birth_time import birth_ns

pytestmark = [pytest.mark.long, virtual_time]

NAMES = "ann", "bob", "cat", "dan"
ASKS_OPERATOR = "until you say so: have the members that were last online run their peers"


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def key_file(name):
    return gb.Keypair.load_or_create(f"{name}.key")


def seed(name):
    return gb.Keypair.from_seed(name.encode().ljust(32))


class Market:
    """Each peer keeps its store in a folder of its name, and dials the witnesses."""

    def __init__(self, witnesses=("ann",), members=None, *, key=key_file, **terms):
        self.witnesses, self.key, self.network = witnesses, key, gb.MemoryNetwork()
        if members is not None:
            terms["members"] = {name: key(name).peer_id for name in members}
        keys = [key(name).peer_id for name in witnesses]
        self.genesis = gb.Genesis("club", [gb.Market("TEA")], witnesses=keys, **terms)

    def open(self, name, key=None, **options):
        os.makedirs(name, exist_ok=True)
        options.setdefault("store", f"{name}/peer.db")
        options.setdefault("transport", self.network.transport(name))
        if options["transport"] is not None:
            options.setdefault("bootstrap", [other for other in self.witnesses if other != name])
        return gb.open_peer(self.genesis, key or self.key(name), **options)

    @asynccontextmanager
    async def running(self, *names, **options):
        async with AsyncExitStack() as stack:
            yield [await stack.enter_async_context(self.open(name, **options)) for name in names]

    async def trade_twice(self, **options):
        """Leave a copy of Ann's folder from between the trades in ``monday``."""
        async with self.running("ann", "bob", "cat", **options) as (_, _, cat):
            assert await trade(cat, 50)
        shutil.copytree("ann", "monday")
        async with self.running("ann", "bob") as (_, bob):
            assert await trade(bob, 51)
        time.sleep(FILE_TICK_S)


async def trade(peer, price, *, within_s=60):
    """Return whether a trade at this price becomes final in time."""
    orders = [gb.LimitOrder("TEA", side, price=price, quantity=1) for side in ("sell", "buy")]
    with trio.move_on_after(within_s):
        await peer.place(orders, retry=True)
    if is_final := price in prices(peer):
        await trio.sleep(2)  # for the others to get it
    return is_final


def prices(peer):
    return [int(trade.price) for trade in peer.trades("TEA", final=True)]


def lose_disk(name="ann"):
    shutil.rmtree(name)


def lose_store():
    for path in Path("ann").glob("peer.db*"):
        path.unlink()


def restore():
    lose_disk()
    shutil.copytree("monday", "ann")


def move(name="ann"):
    os.rename(name, f"old-{name}")
    shutil.copytree(f"old-{name}", name)


def age_keys(*names):
    for name in names:
        os.utime(f"{name}.key", (time.time() - 7 * 86_400,) * 2)


# ---------------------------------------------------------------- a sole witness

ACCIDENTS = [lose_disk, lose_store, restore, move]


@pytest.mark.parametrize("accident", release_except(ACCIDENTS, lose_disk, restore))
@pytest.mark.parametrize("key", release_except([key_file, seed], seed))
@pytest.mark.parametrize("members", [None, NAMES], ids=["open", "closed"])
async def test_sole_witness_without_its_history_awaits_its_operator(accident, key, members, caplog):
    market = Market(members=members, key=key)
    await market.trade_twice(alone=True)
    accident()
    async with market.open("ann") as ann:
        await trio.sleep(0.5)
        assert ASKS_OPERATOR in caplog.text and ASKS_OPERATOR in health.problems(ann)["signing"]
        async with market.running("cat", "dan"):
            with pytest.raises(gb.OwnHeadUnconfirmed, match="type `rejoin`"), trio.fail_after(10):
                await ann.submit(gb.LimitOrder("TEA", "buy", price=1, quantity=1))
            assert not await trade(ann, 99, within_s=90)
            assert "--alone" not in caplog.text and " s for " not in caplog.text
            async with market.open("bob"):
                assert not await trade(ann, 99), "not even if all members have answered"
                assert "final trades are lost" in ann.rejoin()
                assert await trade(ann, 99)
        assert prices(ann) == [50, 51, 99] and ann.rejoin() is None


async def test_story_finds_a_witness_that_awaits_no_operator(monkeypatch):
    plant(Edit("RollCall.awaits_operator", ..., "return False"), monkeypatch)
    market = Market()
    await market.trade_twice()
    lose_disk()
    async with market.running("ann", "dan") as (ann, _):
        assert await trade(ann, 99) and prices(ann) == [99]


async def test_witness_whose_store_was_in_memory_awaits_its_operator():
    market = Market()
    async with market.open("ann", store=None), market.open("bob") as bob:
        assert await trade(bob, 50)
    async with market.open("ann", store=None) as ann:
        assert ASKS_OPERATOR in ann.submit_obstacle


async def test_command_begins_the_time_in_which_a_forgotten_guest_can_dial():
    market = Market(members=["ann", "cat"])
    async with market.running("ann", "cat") as (_, cat):
        assert await trade(cat, 50)
    shutil.copytree("ann", "monday")
    async with market.running("ann", "cat") as (ann, _):
        await ann.approve(gb.Admit(key_file("bob").peer_id), wait=True)
    async with market.running("ann", "bob") as (_, bob):
        assert await trade(bob, 51)
    restore()
    async with market.running("ann", "cat") as (ann, _):
        await trio.sleep(100)
        ann.rejoin()
        assert not await trade(ann, 99, within_s=15)
        async with market.open("bob"):
            assert await trade(ann, 99) and prices(ann) == [50, 51, 99]


async def test_command_holds_for_one_run_and_the_option_gives_it():
    market = Market()
    await market.trade_twice()
    move()
    async with market.running("ann", "bob") as (ann, _):
        ann.rejoin()
        await trio.sleep(10)
    async with market.open("ann") as ann:
        assert ASKS_OPERATOR in ann.submit_obstacle
    async with market.open("ann", rejoin=True) as ann, market.open("bob"):
        assert await trade(ann, 99)
    async with market.running("ann", "bob") as (ann, _):
        assert await trade(ann, 98, within_s=3)


async def test_command_at_an_intact_store_gives_no_consent_for_later():
    market = Market(members=NAMES)
    await market.trade_twice()
    os.rename("ann", "original")
    shutil.copytree("original", "ann")
    async with market.open("ann", alone=True), market.open("bob") as bob:
        assert await trade(bob, 52)
    async with market.open("ann", store="original/peer.db") as ann:
        assert ann.rejoin(accept_loss=True) is None
        async with market.open("bob"):
            assert not await trade(ann, 99) and ASKS_OPERATOR in ann.submit_obstacle


@pytest.mark.parametrize("accident", release_except([lose_store, restore], lose_store))
async def test_command_accepts_the_loss_of_what_only_an_absent_member_holds(accident):
    market = Market(members=NAMES)
    await market.trade_twice()
    accident()
    async with market.running("ann", "cat") as (ann, _):
        ann.rejoin()
        assert not await trade(ann, 99) and "`rejoin accept-loss`" in ann.submit_obstacle
        ann.rejoin(accept_loss=True)
        assert await trade(ann, 99) and prices(ann) == [50, 99]


async def test_empty_store_of_a_key_that_has_run_needs_a_member_in_any_case():
    market = Market()
    await market.trade_twice()
    lose_disk()
    async with market.open("ann") as ann:
        ann.rejoin(accept_loss=True)
        assert not await trade(ann, 99, within_s=120)


@pytest.mark.parametrize("options", [{}, {"transport": None}], ids=["unlinked", "isolated"])
@pytest.mark.parametrize("members", [None, ["ann"]], ids=["open", "closed"])
async def test_lonely_first_start_with_a_seed_is_told_how_to_begin(members, options):
    async with Market(members=members, key=seed).open("ann", **options) as ann:
        assert "nothing shows that its key is new" in ann.submit_obstacle
        ann.rejoin()
        assert "or its first start, type `rejoin accept-loss`" in ann.submit_obstacle
        ann.rejoin(accept_loss=True)
        assert await trade(ann, 50, within_s=25)


async def test_command_refuses_what_it_cannot_do():
    async with gb.open_peer(gb.Genesis("equal", [gb.Market("TEA")]), seed("ann")) as peer:
        with pytest.raises(gb.NoFinality, match="recovers by itself"):
            peer.rejoin()
    async with Market().open("ann") as ann:
        with pytest.raises(gb.UsageError, match="invalid accept_loss='no'"):
            ann.rejoin(accept_loss="no")


# ---------------------------------------------------------------- starts that do not wait


async def test_restart_after_a_chown_needs_no_operator_and_no_absent_member():
    if birth_ns(Path()) is None:
        pytest.skip("this file system has no birth times")
    market = Market(members=NAMES)
    await market.trade_twice()
    reset_permissions(Path("ann"))
    os.remove("ann.key.networks")
    os.chmod("ann.key", 0o440)
    async with market.running("ann", "cat") as (ann, _):
        assert await trade(ann, 99, within_s=3)


@pytest.mark.parametrize("witnesses", [["ann"], ["ann", "bob"]])
async def test_keys_and_stores_in_memory_are_new_to_each_memory_network(witnesses):
    generated = {name: gb.Keypair.generate() for name in NAMES}
    for key in seed, seed, generated.get, generated.get:
        market = Market(witnesses, NAMES, key=key)
        async with market.running("ann", "bob", store=None) as (_, bob):
            assert await trade(bob, 50, within_s=3)
    async with market.running("ann", "bob", store=None) as (ann, _):
        assert "type `rejoin`" in ann.submit_obstacle


async def test_old_key_that_has_never_run_does_not_wait_without_witnesses():
    market = Market(witnesses=())
    key_file("bob")
    age_keys("bob")
    async with market.open("ann"), market.open("bob", "bob.key", bootstrap=["ann"]) as bob:
        with trio.fail_after(3):
            await bob.submit(gb.LimitOrder("TEA", "buy", price=1, quantity=1))


# ---------------------------------------------------------------- several witnesses


def three(**options):
    return Market(NAMES[:3], NAMES, quorum="majority", **options)


async def test_four_witnesses_with_old_keys_begin_although_two_restart_before_all_run():
    market = Market(NAMES, NAMES)
    age_keys(*NAMES)
    async with market.open("ann", "ann.key"), market.open("bob", "bob.key"):
        await trio.sleep(10)
    async with AsyncExitStack() as stack:
        peers = [await stack.enter_async_context(market.open(it, f"{it}.key")) for it in NAMES]
        assert await trade(peers[-1], 50, within_s=10)


@pytest.mark.parametrize("witnesses", release_except([2, 3], 3))
@pytest.mark.parametrize("key", [key_file, seed])
async def test_witnesses_that_all_lose_their_stores_begin_no_second_history(witnesses, key):
    names = NAMES[:witnesses]
    market = Market(names, NAMES, key=key, quorum="majority")
    async with market.running(*names, "dan", alone=True) as peers:
        assert await trade(peers[-1], 50)
    for name in names:
        lose_disk(name)
    async with market.running(*names) as peers:
        assert not await trade(peers[0], 99, within_s=90)


async def test_two_witnesses_without_stores_resume_once_both_are_told_to_rejoin():
    market = Market(["ann", "bob"], NAMES)
    async with market.running("ann", "bob", store=None), market.open("dan") as dan:
        assert await trade(dan, 50)
    async with market.running("ann", "bob", store=None) as (ann, bob), market.open("dan"):
        assert not await trade(ann, 99) and "type `rejoin`" in ann.submit_obstacle
        assert ann.rejoin() and bob.rejoin()
        assert await trade(ann, 99) and prices(ann) == [50, 99]


async def test_witnesses_with_seeds_begin_once_they_are_told_to_rejoin():
    async with three(key=seed).running("ann", "bob", "cat") as peers:
        assert not await trade(peers[0], 50, within_s=20)
        for peer in peers:
            assert "nothing shows that its key is new" in peer.submit_obstacle and peer.rejoin()
        assert await trade(peers[0], 50, within_s=10)


async def old_copy_meets_the_witness_that_missed_a_trade():
    market = three()
    await market.trade_twice()
    restore()
    async with market.running("ann", "cat") as (ann, _):
        assert not await trade(ann, 99), "a second history"
        assert "have bob run their peers" in ann.submit_obstacle
        async with market.open("bob"):
            assert await trade(ann, 99) and prices(ann) == [50, 51, 99]


async def test_old_copy_makes_no_quorum_with_the_witness_that_missed_a_trade():
    await old_copy_meets_the_witness_that_missed_a_trade()


async def test_story_finds_a_copy_that_awaits_too_few_witnesses(monkeypatch):
    plant(Edit("RollCall._missing_witnesses", "1 + len(unheard)", "len(unheard)"), monkeypatch)
    with pytest.raises(AssertionError, match="a second history"):
        await old_copy_meets_the_witness_that_missed_a_trade()


@pytest.mark.parametrize("is_one_gone", [False, True])
async def test_witnesses_that_all_move_need_the_command_only_if_one_is_gone(is_one_gone):
    market = three()
    await market.trade_twice()
    for name in market.witnesses:
        move(name)
    async with market.running(*market.witnesses[: 2 if is_one_gone else 3]) as peers:
        if is_one_gone:
            assert not await trade(peers[0], 99)
            assert all(peer.rejoin() for peer in peers)
        assert await trade(peers[0], 99, within_s=10)


# ---------------------------------------------------------------- originals


def chain_reports(caplog):
    return [record for record in caplog.records if "holds another seal" in record.getMessage()]


@pytest.mark.parametrize("further_trades", [0, 1, 3])
@pytest.mark.parametrize("kind", ["open", "guest", "three"])
async def test_original_that_begins_another_chain_says_so_when_it_meets_the_first(
    kind, further_trades, caplog
):
    """Bob follows the copy, and Cat the original. The chains have equal or different lengths."""
    market = (
        three() if kind == "three" else Market(members=["ann", "cat"] if kind == "guest" else None)
    )
    async with market.running("ann", "cat") as (_, cat):
        assert await trade(cat, 50)
    os.rename("ann", "original")
    shutil.copytree("original", "ann")
    async with market.open("ann", alone=True) as copy:
        if kind == "guest":
            await copy.approve(gb.Admit(key_file("bob").peer_id), wait=True)
        async with market.open("bob") as bob:
            assert await trade(bob, 51)
    async with market.open("ann", store="original/peer.db"), market.open("cat") as cat:
        for price in range(90, 91 + further_trades):
            assert await trade(cat, price)
        assert not chain_reports(caplog)
        async with market.open("bob"):
            await trio.sleep(5)
            assert chain_reports(caplog)


# ---------------------------------------------------------------- folders


async def folder(witnesses=("ann",), *, is_guest=False, state=FileState.UNTOUCHED, **options):
    """Return the opening of Ann's folder, in which she has signed one order."""
    market = Market(witnesses, ["ann", "bob"], key=seed)
    async with market.open("ann", alone=True) as ann:
        await ann.submit(gb.LimitOrder("TEA", "buy", price=1, quantity=1))
    store = FolderStore(Path("ann/peer.db"), FileEvidence(state, is_guest=is_guest))
    return market.open("ann", store=store, **options)


@pytest.mark.parametrize("options", [{}, {"rejoin": True}, {"accept_loss": True}])
async def test_untouched_folder_of_the_sole_witness_signs_at_once_whatever_the_option(options):
    async with await folder(**options) as ann:
        assert await trade(ann, 50, within_s=1)


@pytest.mark.parametrize("state", [FileState.COPIED, FileState.UNMARKED])
async def test_any_other_folder_of_the_sole_witness_awaits_the_operator(state):
    async with await folder(state=state) as ann:
        assert ASKS_OPERATOR in ann.submit_obstacle


@pytest.mark.parametrize("options", [{"is_guest": True}, {"state": FileState.NEW}])
async def test_alone_is_refused_in_a_folder_that_has_no_use_for_it(options):
    with pytest.raises(gb.UsageError, match="is for the folder of a sole witness"):
        async with await folder(["bob"], alone=True, **options):
            pass


@pytest.mark.parametrize("options", [{"is_guest": True}, {"alone": False}])
async def test_other_folder_signs_nothing_without_a_link(options):
    async with await folder(["bob"], **options) as ann:
        await trio.sleep(60)
        assert not ann.can_submit


ORDER = gb.LimitOrder("TEA", "buy", price=2, quantity=1)


async def test_former_sole_witness_warns_once_when_a_call_skips_the_check(caplog):
    async with await folder(["ann", "bob"]) as peer:
        assert not peer.can_submit
        await trio.sleep(60)
        assert peer.can_submit and UNCHECKED not in caplog.text
        await peer.submit(ORDER)
        await peer.submit(ORDER)
    assert caplog.text.count(UNCHECKED) == 1


async def test_call_of_a_former_sole_witness_survives_a_pause_beyond_its_timeout():
    async with await folder(["ann", "bob"]) as peer, trio.open_nursery() as nursery:
        nursery.start_soon(peer.submit, ORDER)
        await trio.sleep(1)
        trio.lowlevel.current_clock().jump(10)
    assert peer.replica.head(peer.peer_id).length == 2


async def test_standstill_is_no_time_in_which_a_member_could_answer():
    async with await folder(["ann", "bob"]) as peer:
        peer.running.expect_pauses(True)
        trio.lowlevel.current_clock().jump(10)
        began_s = trio.current_time()
        await peer.submit(ORDER)
        assert trio.current_time() - began_s >= 3


async def test_former_sole_witness_is_checked_by_a_member_that_answers(caplog):
    market = Market(["ann", "bob"], ["ann", "bob"], key=seed)
    async with market.open("ann", alone=True) as original:
        await original.submit(ORDER)
    shutil.copy("ann/peer.db", "copy.db")
    async with market.open("bob", alone=True):
        async with market.open("ann", store="copy.db") as copy:
            await copy.submit(ORDER)
        store = FolderStore(Path("ann/peer.db"), FileEvidence(FileState.UNTOUCHED))
        async with market.open("ann", store=store) as original:
            assert (await original.submit(ORDER)).order_id.seq == 2
    assert UNCHECKED not in caplog.text


async def test_recovery_lasts_until_the_log_has_the_length_of_the_watermark():
    market = Market(members=["ann", "bob"], key=seed)
    store = FolderStore(Path("ann/peer.db"), FileEvidence(FileState.COPIED, log_length=1))
    async with market.open("ann", store=store, rejoin=True) as ann, market.open("bob", store=None):
        await trio.sleep(30)
        with pytest.raises(gb.OwnHeadUnconfirmed, match="1 more entries, which no link holds"):
            await ann.submit(ORDER)
