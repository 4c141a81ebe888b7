"""Ledger storage in a running peer: corruption, a full disk, retention and closing."""

import os
import shutil
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio
from support.repetition import repeated
from support.store_files import PAGE_BYTES, folder_in_memory
from support.store_ledgers import SOLE, block, blocks_in, flip_bit, numbers, trade
from support.trio_peers import at_address, until
from support.virtual_time import run_in_virtual_time, virtual_time

import gossipbook as gb
from gossipbook.ledger.tree import LedgerBlock
from gossipbook.storage.memory_ledger import MemoryLedger
from gossipbook.storage.sqlite.ledger_file import LedgerFile
from gossipbook.util.clocks import VIRTUAL_EPOCH_S

pytestmark = virtual_time

ALL = list(range(40))
"""The numbers of the trades in the ``prepared`` stores. The first 35 are in ledger blocks 0 to 6
(of which 3, 5 and 6 are tree roots); the last five are only in the logs.
"""

Opening = AbstractAsyncContextManager[gb.Peer]


def witness_at(network: gb.MemoryNetwork, store: Any, **options: Any) -> Opening:
    return at_address(network, 1, "witness", genesis=SOLE, store=store, alone=True, **options)


def member_at(network: gb.MemoryNetwork, store: Any, **options: Any) -> Opening:
    return at_address(network, 2, "member", "witness", genesis=SOLE, store=store, **options)


def later() -> float:
    """Return a clock time that is later than everything in the ``prepared`` stores."""
    return VIRTUAL_EPOCH_S + 100 + trio.current_time()


@pytest.fixture(scope="module")
def prepared() -> Iterator[Path]:
    async def prepare(folder: Path) -> None:
        network = gb.MemoryNetwork()
        async with (
            witness_at(network, folder / "witness.db") as witness,
            member_at(network, folder / "member.db"),
        ):
            await trade(witness, 8)
            await trio.sleep(3)

    with folder_in_memory() as folder:
        run_in_virtual_time(prepare, folder)
        yield folder


@pytest.fixture
def folder(prepared: Path) -> Iterator[Path]:
    """The stores of a witness and a member, which both hold all the trades in ``ALL``."""
    with folder_in_memory() as folder:
        yield Path(shutil.copytree(prepared, folder / "copy"))


# -------------------------------------------------------------------- corruption


def flip_in_block(number: int, path: Path) -> None:
    flip_bit(path, path.read_bytes().rindex(blocks_in(path)[number].data) + 30)


def flip_in_index(path: Path) -> None:
    flip_bit(path, path.read_bytes().index(blocks_in(path)[2].id, 2 * PAGE_BYTES))


LOSSLESS: dict[str, Callable[[Path], object]] = {
    "header": partial(flip_bit, at=3),
    "schema": lambda path: flip_bit(path, path.read_bytes().index(b"data BLOB")),
    "index": flip_in_index,
}
LOSSY: dict[str, Callable[[Path], object]] = {
    "data": partial(flip_in_block, 3),
    "truncated": partial(os.truncate, length=PAGE_BYTES + 100),
    "empty": partial(os.truncate, length=0),
    "foreign": lambda path: path.write_bytes(b"diary " * 999),
    "deleted": Path.unlink,
}


@pytest.mark.long
@pytest.mark.parametrize("kind", repeated([*LOSSLESS, *LOSSY]))
async def test_corrupt_ledger_is_reported_and_refetched_in_background(
    folder: Path, kind: str, caplog: pytest.LogCaptureFixture
) -> None:
    path, network = folder / "member.db.ledger", gb.MemoryNetwork()
    whole = blocks_in(path)
    (LOSSLESS | LOSSY)[kind](path)
    async with (
        witness_at(network, folder / "witness.db", clock=later),
        member_at(network, folder / "member.db", clock=later) as member,
    ):
        await trio.sleep(3)
        (damage,) = member.damage
        assert damage.startswith(f"{path} is {'missing' if kind == 'deleted' else 'corrupt'}")
        assert f"{damage}; what is lost is fetched again from other peers" in caplog.messages
    assert blocks_in(path) == whole
    async with member_at(network, folder / "member.db", clock=later) as member:
        assert (await numbers(member), member.damage) == (ALL, ())


@pytest.mark.parametrize("kind", LOSSLESS)
async def test_sole_peer_loses_no_trade_if_its_blocks_are_intact(folder: Path, kind: str) -> None:
    LOSSLESS[kind](folder / "witness.db.ledger")
    async with witness_at(gb.MemoryNetwork(), folder / "witness.db", clock=later) as witness:
        assert await numbers(witness) == ALL
        assert len(witness.damage) == 1


@pytest.mark.parametrize(
    ("corrupt", "gap"),
    [
        (partial(flip_in_block, 2), range(10, 15)),
        (partial(flip_in_block, 3), range(20)),  # only block 3 leads to blocks 0 to 2
        (Path.unlink, range(20)),
    ],
    ids=["leaf", "root", "deleted"],
)
async def test_isolated_peer_reports_ledger_gap_and_fills_it_once_linked(
    folder: Path, corrupt: Callable[[Path], object], gap: range
) -> None:
    path, network = folder / "witness.db.ledger", gb.MemoryNetwork()
    whole = blocks_in(path)
    corrupt(path)
    async with witness_at(network, folder / "witness.db", clock=later) as witness:
        with pytest.raises(gb.HistoryForgotten, match=f"lacks trades {gap[0]} to {gap[-1]} "):
            await witness.ledger("TEA")
        assert len(witness.damage) == 1
        if corrupt is not Path.unlink:
            assert await numbers(witness, gap.stop) == ALL[gap.stop :]
            assert blocks_in(path) == [block for block in whole if block != whole[gap[-1] // 5]]
        async with member_at(network, folder / "member.db", clock=later):
            await trio.sleep(10)
        assert blocks_in(path) == whole


async def test_ledger_that_is_deleted_while_the_peer_runs_is_fetched_again(folder: Path) -> None:
    path, network = folder / "member.db.ledger", gb.MemoryNetwork()
    async with (
        witness_at(network, folder / "witness.db", clock=later) as witness,
        member_at(network, folder / "member.db", clock=later) as member,
    ):
        await trio.sleep(2)
        path.unlink()
        await trade(witness, 1, pause_s=3)
        assert member.damage == (f"{path} is missing",)
    assert blocks_in(path) == blocks_in(folder / "witness.db.ledger")


async def test_ledger_file_that_never_existed_is_not_reported_as_missing(
    folder: Path,
) -> None:
    network = gb.MemoryNetwork()
    (folder / "witness.db.ledger").unlink()
    async with (
        witness_at(network, folder / "witness.db", clock=later) as witness,
        member_at(network, folder / "new.db", clock=later) as member,
    ):
        await gb.wait_until_equal([witness, member])
    async with member_at(network, folder / "new.db", clock=later) as member:
        assert member.replica.checkpoints[0].number > 0 and member.damage == ()


# -------------------------------------------------------------------- stores that users write


class UserStore:
    """A user-defined store with only the interface of release 0.3, plus an optional ledger."""

    def __init__(self, ledger: object = None) -> None:
        self._memory = gb.MemoryStore()
        if ledger is not None:
            self.ledger = ledger

    @asynccontextmanager
    async def open(self, genesis: gb.Genesis, peer_id: gb.PeerId) -> AsyncIterator[UserStore]:
        async with self._memory.open(genesis, peer_id) as opened:
            self.stored, self.write = opened.stored, opened.write
            self.was_written = opened.was_written
            yield self


class UserLedger:
    """A ledger in a dict. Reads wait while ``is_stalled``."""

    def __init__(self) -> None:
        self.blocks: dict[bytes, bytes] = {}
        self.is_stalled = False

    async def get(self, id: bytes) -> bytes | None:
        await trio.sleep(1_000 if self.is_stalled else 0)
        return self.blocks.get(id)

    async def put(self, blocks: Sequence[LedgerBlock], *, drop_before_ms: int = 0) -> None:
        await trio.lowlevel.checkpoint()
        self.blocks.update((block.id, block.data) for block in blocks)


@pytest.mark.parametrize("ledger", [None, {"accounts": []}], ids=["none", "unrelated attribute"])
async def test_peer_without_ledger_storage_refetches_blocks_at_each_start(
    folder: Path, ledger: object
) -> None:
    network, store = gb.MemoryNetwork(), UserStore(ledger)
    for _ in range(2):
        async with member_at(network, store, clock=later) as member:
            async with witness_at(network, folder / "witness.db", clock=later):
                await trio.sleep(10)
            assert (await numbers(member), member.damage) == (ALL, ())


async def test_blocks_evicted_from_a_memory_ledger_are_fetched_from_peers(
    folder: Path,
) -> None:
    blocks, network = blocks_in(folder / "witness.db.ledger"), gb.MemoryNetwork()
    ledger = MemoryLedger(sum(len(block.data) for block in blocks) // 2)
    async with (
        witness_at(network, folder / "witness.db", clock=later),
        member_at(network, UserStore(ledger), clock=later) as member,
    ):
        await trio.sleep(3)
        assert await numbers(member) == ALL
        await trio.sleep(1)
    assert (await ledger.get(blocks[0].id), await ledger.get(blocks[6].id)) == (
        None,
        blocks[6].data,
    )


async def test_wrong_bytes_from_a_user_ledger_are_reported_and_replaced(folder: Path) -> None:
    first, network = blocks_in(folder / "witness.db.ledger")[0], gb.MemoryNetwork()
    ledger = UserLedger()
    ledger.blocks[first.id] = block(1).data
    async with (
        witness_at(network, folder / "witness.db", clock=later),
        member_at(network, UserStore(ledger), clock=later) as member,
    ):
        await trio.sleep(3)
        assert member.damage == (f"ledger block {first.id.hex()[:16]} is corrupt",)
    assert ledger.blocks[first.id] == first.data


async def test_closing_wakes_a_reader_that_waits_for_the_store() -> None:
    async def read(peer: gb.Peer) -> None:
        with pytest.raises(gb.PeerClosed, match="read its ledger inside"):
            await peer.ledger("TEA")

    ledger = UserLedger()
    async with trio.open_nursery() as nursery:
        async with witness_at(gb.MemoryNetwork(), UserStore(ledger)) as witness:
            await trade(witness, 2)
            ledger.is_stalled = True
            nursery.start_soon(read, witness)
            nursery.start_soon(read, witness)
            await trio.sleep(1)
        await read(witness)


# -------------------------------------------------------------------- a full disk, and retention


@pytest.mark.long
async def test_full_ledger_disk_delays_pruning_but_neither_orders_nor_finality(
    folder: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    def full(file: LedgerFile, *_: object, drop_before_ms: int) -> None:
        raise gb.StoreError(f"{file.path}: database or disk is full")

    path, network = folder / "witness.db", gb.MemoryNetwork()
    async with witness_at(network, path, clock=later) as witness:
        await trio.sleep(1)
        with monkeypatch.context() as full_disk:
            full_disk.setattr(LedgerFile, "put", full)
            await trade(witness, 4)
            assert len(witness.replica.checkpoints) == 5, "only the one in the ledger was pruned"
            assert await numbers(witness) == list(range(60))
        await until(lambda: len(witness.replica.checkpoints) == 2, "history is pruned")
    (logged,) = [message for message in caplog.messages if "nothing is pruned" in message]
    assert logged.endswith(f"{path}.ledger: database or disk is full; check the disk")
    async with witness_at(network, path, clock=later) as witness:
        assert (await numbers(witness), witness.damage) == (list(range(60)), ())


@pytest.mark.long
async def test_expired_blocks_are_deleted_and_not_fetched_again(folder: Path) -> None:
    path, network = folder / "member.db.ledger", gb.MemoryNetwork()
    keep = timedelta(seconds=50)
    async with member_at(network, folder / "member.db", clock=later, keep_trades=keep) as member:
        async with witness_at(network, folder / "witness.db", clock=later) as witness:
            await trio.sleep(3)
            await trade(witness, 2, pause_s=2)
            assert await numbers(member) == list(range(50)), "old trades come from the witness"
        assert blocks_in(path) == blocks_in(folder / "witness.db.ledger")[8:]
        assert (await numbers(member, 40), member.damage) == (list(range(40, 50)), ())
        with pytest.raises(gb.HistoryForgotten, match="lacks trades 0 to 39 "):
            await member.ledger("TEA")
