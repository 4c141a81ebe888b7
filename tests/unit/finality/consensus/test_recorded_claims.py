"""Restarted witnesses that have all lost votes wait for later seals if a link has claimed some."""

import pytest
import trio
from support.protocol_driver import key
from support.repetition import distinct
from support.shop import ANN, BOB, ORDER, Shop
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.peer.offline.backup import back_up

pytestmark = pytest.mark.long

CAT, MEMBER = 3, 4


class Witnesses(Shop):
    """A market with a member that is no witness, and with lines on which seals take a while."""

    def __init__(self, folder, *numbers, is_open=False):
        witnesses = [key(number).peer_id for number in numbers]
        members = None if is_open else [*witnesses, key(MEMBER).peer_id]
        super().__init__(witnesses=witnesses, members=members)
        self.network = gb.MemoryNetwork(seed=1, link=gb.Link(latency=0.02, bandwidth=16_000))
        self.stores = {number: folder / str(number) / "peer.db" for number in numbers}
        self.backups = {}
        for store in self.stores.values():
            store.parent.mkdir()

    def start(self, number, *, is_first=False):
        others = sorted({*self.stores, MEMBER} - {number})
        option = {"alone": True} if is_first else {"rejoin": True}
        return self.open(number, *others, store=self.stores[number], **option)

    def back_up(self):
        for number, store in self.stores.items():
            with back_up(store, store.parent / "saved"):
                self.backups[number] = store.parent / "saved" / store.name

    def lose(self, number, how):
        store = self.stores[number]
        if how == "corrupt":
            store.write_bytes(store.read_bytes()[:4096])
        else:
            self.stores[number] = self.backups[number] if how == "backup" else gb.MemoryStore()


async def place(peer, count):
    for _ in range(count):
        await peer.place(ORDER, retry=True)


async def seconds_to_finalize(peer):
    began = trio.current_time()
    await place(peer, 1)
    return trio.current_time() - began


async def stop_during_the_members_delivery(shop, how, *, member_late_s):
    store = gb.MemoryStore()
    async with shop.open(MEMBER, ANN, BOB, store=store) as member:
        async with shop.start(ANN, is_first=True) as ann, shop.start(BOB, is_first=True) as bob:
            await place(ann, 3)
            await place(bob, 2)
        shop.back_up()
        async with shop.start(ANN) as ann, shop.start(BOB) as bob:
            await place(member, 80)
            await gb.wait_until_equal([ann, bob, member])
    shop.lose(ANN, how)
    shop.lose(BOB, how)
    async with shop.start(ANN) as ann, shop.start(BOB) as bob:
        await trio.sleep(member_late_s)
        async with shop.open(MEMBER, ANN, BOB, store=store) as member:
            while min(ann.finality.seal, bob.finality.seal) <= 10:
                await trio.sleep(0.005)
            shop.network.partition([member])
            assert max(ann.finality.seal, bob.finality.seal) < member.finality.seal
        await trio.sleep(5)  # in which their logs are confirmed


@pytest.mark.parametrize(
    ("how", "late_s", "is_open"),
    distinct(
        [("empty", 0, False), ("backup", 2.5, False), ("backup", 2.5, True), ("corrupt", 0, False)],
        in_ci=1,
    ),
)
@virtual_time
async def test_members_claim_outlasts_restarts_until_one_run_has_waited(
    how, late_s, is_open, tmp_path
):
    shop = Witnesses(tmp_path, ANN, BOB, is_open=is_open)
    await stop_during_the_members_delivery(shop, how, member_late_s=late_s)
    async with shop.start(ANN), shop.start(BOB):
        await trio.sleep(8)
    async with shop.start(ANN) as ann, shop.start(BOB):
        assert 20 < await seconds_to_finalize(ann) < 30
    async with shop.start(ANN) as ann, shop.start(BOB):
        assert await seconds_to_finalize(ann) < 5


@pytest.mark.parametrize("how", ["empty", "backup"])
@virtual_time
async def test_seals_of_another_witnesss_backup_are_no_claim(how, tmp_path):
    shop = Witnesses(tmp_path, ANN, BOB)
    async with shop.start(ANN, is_first=True) as ann, shop.start(BOB, is_first=True):
        await place(ann, 40)
    shop.back_up()
    shop.lose(ANN, how)
    shop.lose(BOB, "backup")
    async with shop.start(BOB), shop.start(ANN) as ann:
        while not ann.finality.seal:
            await trio.sleep(0.005)
        shop.network.partition([ann])
    shop.network.heal()
    async with shop.start(ANN) as ann, shop.start(BOB):
        assert await seconds_to_finalize(ann) < 10


@virtual_time
async def test_order_before_the_last_witness_has_returned_is_no_claim(tmp_path):
    shop = Witnesses(tmp_path, ANN, BOB, CAT)
    async with (
        shop.start(ANN, is_first=True) as ann,
        shop.start(BOB, is_first=True),
        shop.start(CAT, is_first=True),
    ):
        await place(ann, 5)
    shop.back_up()
    for number in (ANN, BOB, CAT):
        shop.lose(number, "backup")
    async with shop.start(ANN) as ann, shop.start(BOB):
        await ann.submit(ORDER, retry=True)
    async with shop.start(ANN) as ann, shop.start(BOB), shop.start(CAT):
        assert await seconds_to_finalize(ann) < 10
