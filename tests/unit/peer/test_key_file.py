"""``open_peer`` with a key's path knows an unused key from a lost store."""

from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

import pytest
import trio
from click.testing import CliRunner
from support.plain_market import lose_store
from support.protocol_driver import key
from support.shop import ANN, BOB, ORDER, Shop, seconds_to_submit
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.cli.commands.keygen import keygen
from gossipbook.peer.keys import KeyFile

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
async def test_witnesses_with_copied_keys_are_told_how_to_begin_and_that_works(caplog):
    numbers = range(1, 5)
    shop = Shop(witnesses=[key(number).peer_id for number in numbers])
    for number in numbers:
        key(number).save(f"{number}.key")

    async def start(stack, number):
        files = {"key_path": f"{number}.key", "store": f"{number}.db"}
        return await stack.enter_async_context(shop.open(number, number % 4 + 1, **files))

    for needs_command in True, False:
        async with AsyncExitStack() as stack:
            peers = [await start(stack, number) for number in numbers]
            await trio.sleep(6)
            assert [peer.rejoin() is not None for peer in peers] == [needs_command] * 4
            with trio.fail_after(10):
                await peers[-1].place(ORDER)
    assert caplog.text.count("and then type `rejoin`") == 4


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


def key_files():
    return sorted(path.name for path in Path().glob("*key*"))


@pytest.mark.parametrize("store", ["ann.db", gb.MemoryStore], ids=["file", "memory"])
@pytest.mark.parametrize("witnesses", [[], [key(BOB).peer_id]], ids=["equal", "witness"])
@virtual_time
async def test_missing_key_file_is_named_and_no_key_is_left(store, witnesses):
    shop = Shop(witnesses=witnesses)
    files = {"key_path": "ann.key", "store": store() if callable(store) else store}
    async with shop.open(ANN, **files) as ann:
        pass
    Path("ann.key").unlink()
    with pytest.raises(gb.StoreError, match=rf"no key file 'ann.key'.* {ann.peer_id.hex()[:8]};"):
        async with shop.open(ANN, **files):
            pass
    assert key_files() == []


@virtual_time
async def test_store_of_another_network_or_an_invalid_argument_leaves_no_key():
    async with gb.open_peer(gb.Genesis("other", [gb.Market("JAM")]), key(ANN), store="ann.db"):
        pass
    with pytest.raises(gb.StoreError, match="another network"):
        async with Shop().open(ANN, **FILES):
            pass
    with pytest.raises(gb.UsageError, match="keep_trades"):
        async with Shop().open(ANN, keep_trades=5, **FILES):
            pass
    assert key_files() == []


@pytest.mark.parametrize("winner_saves", ["ann.key.unused", "ann.key"])
def test_loser_of_two_first_starts_takes_the_key_of_the_winner(winner_saves, monkeypatch):
    generate = gb.Keypair.generate

    def lose_the_race():
        key(ANN).save(winner_saves)
        return generate()

    monkeypatch.setattr(gb.Keypair, "generate", lose_the_race)
    assert KeyFile("ann.key", Shop().genesis).keypair.peer_id == key(ANN).peer_id
    assert key_files() == [winner_saves]


@virtual_time
async def test_refused_start_leaves_no_doubt_once_the_key_has_signed():
    key(ANN).save("ann.key")
    start = partial(gb.open_peer, Shop().genesis, "ann.key", store="ann.db")
    async with start() as ann:
        with pytest.raises(gb.OwnHeadUnconfirmed):
            await ann.submit(ORDER)
    for alone in True, None:
        async with start(alone=alone) as ann:
            assert await seconds_to_submit(ann) < 0.5


@virtual_time
async def test_advice_for_a_dangling_link_works():
    Path("volume").mkdir()
    Path("ann.key").symlink_to("volume/ann.key")
    with pytest.raises(gb.UsageError, match=r"link to '.*volume/ann.key'.*give that path"):
        async with Shop().open(ANN, **FILES):
            pass
    async with Shop().open(ANN, key_path="volume/ann.key", store="ann.db") as first:
        pass
    async with Shop().open(ANN, **FILES) as ann:
        assert ann.peer_id == first.peer_id


def test_key_is_saved_by_a_python_without_hard_links(monkeypatch):
    monkeypatch.delattr("os.link")
    assert gb.Keypair.load_or_create("ann.key").peer_id == gb.Keypair.load("ann.key").peer_id
    assert key_files() == ["ann.key", "ann.key.networks"]


def test_drive_without_modes_gets_advice_beyond_chmod(monkeypatch):
    save = gb.Keypair.save
    monkeypatch.setattr(
        gb.Keypair, "save", lambda self, path: (save(self, path), Path(path).chmod(0o777))
    )
    result = CliRunner().invoke(keygen, ["ann.key"])
    assert result.exit_code == 0 and "move key and store to another drive" in result.stderr
