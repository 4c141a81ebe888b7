"""Pens in a machine's shared memory, and real processes that restart, race and are killed."""

import multiprocessing
import os
import shutil
import tempfile
import time
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest
import trio
from support.laptops import GENESIS, bid

import gossipbook as gb
from gossipbook.peer import shared_memory_pens
from gossipbook.peer.shared_memory_pens import SharedMemoryPens
from gossipbook.storage.restoring import new_replica
from gossipbook.storage.sqlite.database import LogFile

has_memory = Path("/proc/self/mounts").exists() and shared_memory_pens._is_tmpfs("/dev/shm")
pytestmark = pytest.mark.skipif(not has_memory, reason="this platform keeps no pens")
# The children take no lock that another thread of the test run could hold.
forks_with_threads = pytest.mark.filterwarnings("ignore:This process .* is multi-threaded")


@pytest.fixture
def folder(monkeypatch):
    """The folder of pens, apart from that of other tests. It does not exist yet."""
    with tempfile.TemporaryDirectory(dir="/dev/shm") as memory:
        monkeypatch.setattr(shared_memory_pens, "SHARED_MEMORY", memory)
        monkeypatch.setattr(shared_memory_pens, "_is_tmpfs", memory.__eq__)
        yield Path(memory, f"gossipbook-pens-{os.geteuid()}")


def test_pen_is_taken_once(folder, caplog):
    SharedMemoryPens().put(b"a")
    assert [SharedMemoryPens().take(name) for name in (b"b", b"a", b"a")] == [False, True, False]
    assert folder.stat().st_mode & 0o777 == 0o700
    assert not os.listdir(folder) and not caplog.records


@pytest.mark.parametrize("copy", [shutil.copy, shutil.copy2])
def test_restored_pen_is_worthless(folder, copy, tmp_path):
    pens = SharedMemoryPens()
    pens.put(b"a")
    shutil.copytree(folder, tmp_path / "backup", copy_function=copy)
    assert pens.take(b"a")
    for file in (tmp_path / "backup").iterdir():
        copy(file, folder)
    assert not pens.take(b"a")


def test_restored_pen_is_worthless_even_with_its_old_inode(folder):
    pens, backup = SharedMemoryPens(), folder.with_name("backup")
    pens.put(b"a")
    time.sleep(0.02)  # the kernel may date files in ticks of 10 ms
    shutil.copytree(folder, backup, copy_function=os.link)
    pens.take(b"a")
    shutil.rmtree(folder)
    backup.rename(folder)
    assert not pens.take(b"a")


@forks_with_threads
def test_forked_child_leaves_no_pen_for_its_parent(folder):
    pens = SharedMemoryPens()
    child = multiprocessing.get_context("fork").Process(target=pens.put, args=[b"a"])
    child.start()
    child.join()
    assert child.exitcode == 0 and not pens.take(b"a")


@pytest.mark.parametrize(
    ("flaw", "cause"),
    [
        ("group", "its mode is 770"),
        ("others", "its mode is 703"),
        ("owner", "it belongs to user"),
        ("link", "Not a directory"),
        ("file", "File exists"),
        ("disk", "is not in memory"),
    ],
)
def test_unfit_folder_is_not_used_and_is_named_once(folder, flaw, cause, monkeypatch, caplog):
    pens = SharedMemoryPens()
    pens.put(b"a")
    names = os.listdir(folder)
    if flaw in ("group", "others"):
        folder.chmod(0o770 if flaw == "group" else 0o703)
    elif flaw == "owner":
        other_user = os.geteuid() + 1
        folder = folder.rename(folder.with_name(f"gossipbook-pens-{other_user}"))
        monkeypatch.setattr(os, "geteuid", lambda: other_user)
    elif flaw == "disk":
        monkeypatch.setattr(shared_memory_pens, "_is_tmpfs", lambda _: False)
    else:
        moved = folder.rename(folder.with_name("elsewhere"))
        folder.symlink_to(moved) if flaw == "link" else folder.touch()
        folder = moved
    pens.put(b"b")
    assert not pens.take(b"a") and os.listdir(folder) == names
    (warning,) = caplog.records
    assert warning.levelname == "WARNING" and cause in warning.message
    assert f"gossipbook-pens-{os.geteuid()}" in warning.message


def test_platform_without_pens_gets_no_warning(monkeypatch, caplog):
    monkeypatch.setattr(shared_memory_pens, "sys", SimpleNamespace(platform="darwin"))
    assert not SharedMemoryPens().take(b"a") and not caplog.records


def test_folder_on_a_disk_is_not_memory(tmp_path):
    assert not shared_memory_pens._is_tmpfs(str(tmp_path))


def test_oldest_pens_are_dropped(folder, monkeypatch):
    monkeypatch.setattr(shared_memory_pens, "MAX_PENS", 3)
    pens = SharedMemoryPens()
    for number in range(4):
        pens.put(bytes([number]))
        time.sleep(0.02)  # the kernel may date files in ticks of 10 ms
    assert [pens.take(bytes([number])) for number in range(4)] == [False, False, True, True]


# ---------------------------------------------------------------- real processes


def order(machine, count=1, ready=None):
    """Open the peer in a folder, and place orders. Note each id once it is acknowledged."""

    async def main():
        async with gb.open_peer(GENESIS, machine / "key", store=machine / "db") as peer:
            if ready is not None:
                ready.wait(60)
            for _ in range(count):
                receipt = await peer.submit(bid(1 + os.getpid()))
                with open(machine.parent / "acknowledged", "ab", buffering=0) as file:
                    file.write(receipt.entry_id)

    trio.run(main)


def started(*arguments):
    process = multiprocessing.get_context("fork").Process(target=order, args=arguments)
    process.start()
    return process


def run(*arguments):
    process = started(*arguments)
    process.join()
    assert process.exitcode == 0


class Everybody:
    """What a peer would hold that has met every copy of the store."""

    def __init__(self, root):
        self.replica, self._root = new_replica(GENESIS), root

    def meet(self, machine):
        key = gb.Keypair.load(machine / "key").peer_id
        file = LogFile(machine / "db", GENESIS, key)
        self.replica.add(file.load().entries, local_ms=2**45)
        file.close()

    def assert_nothing_is_lost(self):
        assert not self.replica.proofs()
        held = {entry.id for entry in self.replica.merged_entries()}
        data = (self._root / "acknowledged").read_bytes()
        assert {data[at : at + 32] for at in range(0, len(data), 32)} <= held


@pytest.fixture
def machine(tmp_path, folder):
    (tmp_path / "ann").mkdir()
    run(tmp_path / "ann")
    return tmp_path / "ann"


def in_ci_and_as_soak(few, many):
    counts = pytest.param(few, marks=pytest.mark.long)
    soak = pytest.param(many, marks=[pytest.mark.long, pytest.mark.soak])
    return pytest.mark.parametrize("count", [counts, soak])


@forks_with_threads
@in_ci_and_as_soak(10, 1_000)
def test_clean_restarts_give_one_log(machine, count):
    for _ in range(count):
        run(machine)
    everybody = Everybody(machine.parent)
    everybody.meet(machine)
    assert [log.length for log in everybody.replica.logs.values()] == [1 + count]


@forks_with_threads
@in_ci_and_as_soak(5, 100)
def test_one_of_two_copies_gets_the_pen(machine, count):
    everybody, copy = Everybody(machine.parent), machine.with_name("copy")
    for _ in range(count):
        run(machine)  # which leaves the pen of the store's latest log
        shutil.rmtree(copy, ignore_errors=True)
        shutil.copytree(machine, copy)
        everybody.meet(machine)
        log_count, ready = len(everybody.replica.logs), multiprocessing.Barrier(2)
        for process in [started(racer, 1, ready) for racer in (machine, copy)]:
            process.join()
            assert process.exitcode == 0
        everybody.meet(machine)
        everybody.meet(copy)
        assert len(everybody.replica.logs) == log_count + 1
    everybody.assert_nothing_is_lost()


@forks_with_threads
@in_ci_and_as_soak(5, 100)
def test_kill_and_restored_backup_fork_nothing(machine, count):
    everybody, backup = Everybody(machine.parent), machine.with_name("backup")
    random = Random(count)
    for _ in range(count):
        shutil.rmtree(backup, ignore_errors=True)
        shutil.copytree(machine, backup)
        ready = multiprocessing.Barrier(2)
        process = started(machine, random.choice([1, 20]), ready)
        ready.wait(60)
        time.sleep(random.uniform(0, 0.02))  # before, while or after it signs and closes
        process.kill()
        process.join()
        everybody.meet(machine)
        shutil.rmtree(machine)
        shutil.copytree(backup, machine)
        run(machine)
        everybody.meet(machine)
    everybody.assert_nothing_is_lost()
