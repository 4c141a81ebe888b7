"""``open_peer`` with a key's path knows an unused key from a lost store."""

from contextlib import AsyncExitStack
from pathlib import Path

import pytest
import trio
from support.plain_market import lose_store
from support.protocol_driver import key
from support.shop import ANN, BOB, ORDER, Shop, seconds_to_submit
from support.virtual_time import virtual_time

import gossipbook as gb

pytestmark = pytest.mark.long

FILES = {"key_path": "ann.key", "store": "ann.db"}


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@virtual_time
async def test_key_whose_first_run_never_linked_signs_at_once():
    shop = Shop()
    async with shop.open(ANN, BOB, **FILES) as first:
        await trio.sleep(5)
    async with shop.open(BOB), shop.open(ANN, BOB, **FILES) as ann:
        assert await seconds_to_submit(ann) < 0.5
    assert first.peer_id == ann.peer_id == gb.Keypair.load("ann.key").peer_id
    assert [path.name for path in Path().glob("*key*")] == ["ann.key"]


@virtual_time
async def test_key_beside_an_empty_store_recovers_although_it_names_nobody():
    shop = Shop()
    async with shop.open(BOB, ANN) as bob:
        for store in ("ann.db", "replaced.db"):
            async with shop.open(ANN, key_path=Path("ann.key"), store=store) as ann:
                await ann.submit(ORDER, retry=True)
                await gb.wait_until_equal([ann, bob])
        assert bob.entry_count == 2 and not bob.proofs()


@virtual_time
async def test_isolated_peer_resumes_without_a_wait_or_a_warning(caplog):
    for orders in (0, 1, 1):
        async with gb.open_peer(Shop().genesis, "ann.key", store="ann.db") as ann:
            for _ in range(orders):
                await ann.submit(ORDER)
    assert ann.entry_count == 2 and "may" not in caplog.text and trio.current_time() < 1


@virtual_time
async def test_old_copy_of_a_store_is_checked_although_it_names_nobody():
    shop, store = Shop(), gb.MemoryStore()
    async with shop.open(ANN, key_path="ann.key", store=store):
        copy = store.copy()
    async with shop.open(BOB, ANN) as bob:
        for version in (store, copy):
            async with shop.open(ANN, key_path="ann.key", store=version) as ann:
                await ann.submit(ORDER, retry=True)
                await gb.wait_until_equal([ann, bob])
        assert bob.entry_count == 2 and not bob.proofs()


@virtual_time
async def test_alone_vouches_for_a_key_that_was_made_beforehand():
    key(ANN).save("ann.key")
    async with Shop().open(ANN, alone=True, **FILES) as ann:
        assert await seconds_to_submit(ann) < 0.5


@virtual_time
async def test_key_gets_its_name_only_after_its_store_has_recorded_it():
    shop, store = Shop(), gb.MemoryStore()
    store.failing = True
    with pytest.raises(gb.WriteRolledBack):
        async with shop.open(ANN, key_path="ann.key", store=store):
            pass
    assert not Path("ann.key").exists()
    store.failing = False
    async with shop.open(ANN, key_path="ann.key", store=store) as ann:
        assert await seconds_to_submit(ann) < 0.5


@virtual_time
async def test_new_witnesses_are_told_at_once_what_to_pass_and_that_works(caplog):
    numbers = range(1, 5)
    shop = Shop(witnesses=[key(number).peer_id for number in numbers])
    for number in numbers:
        key(number).save(f"{number}.key")

    async def start_all(stack, argument):
        for number in numbers:
            options = {"key_path": argument(f"{number}.key"), "store": f"{number}.db"}
            peer = await stack.enter_async_context(shop.open(number, number % 4 + 1, **options))
        return peer

    async with AsyncExitStack() as stack:
        await start_all(stack, str)
        assert "pass Keypair.load('4.key')" in caplog.text and trio.current_time() == 0
        await trio.sleep(5)
    for argument in (gb.Keypair.load, str):
        async with AsyncExitStack() as stack:
            peer = await start_all(stack, argument)
            with trio.fail_after(10):
                await peer.place(ORDER)
    assert caplog.text.count("pass Keypair.load") == 4


@pytest.mark.parametrize(
    ("terms", "options", "problem"),
    [
        ({}, {"store": None}, "if you also pass store="),
        ({}, {"key_path": "absent/ann.key"}, "cannot write the key file"),
        ({"members": [key(BOB).peer_id], "witnesses": []}, {}, "there is no key file"),
    ],
)
@virtual_time
async def test_refused_start_creates_nothing(terms, options, problem):
    with pytest.raises(gb.UsageError, match=problem):
        async with Shop(**terms).open(ANN, **FILES | options):
            pass
    assert not list(Path().iterdir())


@virtual_time
async def test_store_without_its_key_is_refused_with_a_remedy_that_works():
    async with Shop().open(ANN, **FILES):
        Path("ann.key").unlink()
    with pytest.raises(gb.StoreError, match=r"by moving ann\.db\* away") as refusal:
        async with Shop().open(ANN, **FILES):
            pass
    assert "witness" not in str(refusal.value) and not Path("ann.key").exists()
    lose_store(Path(), "ann")
    async with Shop().open(ANN, **FILES) as ann:
        assert await seconds_to_submit(ann) < 0.5
