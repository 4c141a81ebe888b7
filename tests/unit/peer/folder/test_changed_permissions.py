"""A change of owner or mode leaves a folder untouched, and hides no copy or restore."""

import os
import shutil
import time
from pathlib import Path

import pytest
import trio
from support.permissions import FILE_TICK_S, reset_permissions
from unit.peer.folder.markets import start, trade

import gossipbook as gb
from gossipbook.finality.signing.evidence import FileState
from gossipbook.peer.final import watermark
from gossipbook.peer.folder.member_folder import MemberFolder
from gossipbook.peer.folder.resuming import Member
from gossipbook.util.birth_time import birth_ns

ANN = MemberFolder(Path("ann"))

pytestmark = pytest.mark.long


@pytest.fixture(autouse=True)
def stopped_folder(in_empty_directory):
    if birth_ns(Path()) is None:
        pytest.skip("this file system has no birth times")
    run_folder()
    time.sleep(FILE_TICK_S)


def run_folder():
    trio.run(trade, start())


def run_files():
    """Trade as `gossipbook peer` does, on the folder's three files."""
    genesis, keypair = gb.Genesis.load(ANN.network), gb.Keypair.load(ANN.key)
    trio.run(trade, gb.open_peer(genesis, keypair, store=ANN.store, alone=True))


def state_after_chown():
    reset_permissions(ANN.path)
    return trio.run(Member.load, ANN).evidence.state


def test_host_trades_alone_after_each_change_of_permissions():
    for _ in range(2):
        reset_permissions(ANN.path)
        run_folder()


def test_late_change_keeps_the_bounds(monkeypatch):
    watermark.mark_stopped(ANN.watched, watermark.Progress(True, True, False, False, 3, 7, "ann"))
    written_ns = ANN.watched.watermark.stat().st_mtime_ns - birth_ns(ANN.watched.watermark)
    monkeypatch.setattr(watermark, "WRITE_NS", written_ns)
    reset_permissions(ANN.path)
    evidence = watermark.examine(ANN.watched)
    assert evidence.state is FileState.UNTOUCHED
    assert (evidence.log_length, evidence.seal_number) == (3, 7)


@pytest.mark.parametrize("run", [run_folder, run_files])
@pytest.mark.parametrize("skipped", [(), ("watermark",), ("watermark", "me.key")])
def test_older_files_that_are_written_in_place_are_noticed(run, skipped):
    shutil.copytree("ann", "copy", ignore=shutil.ignore_patterns(*skipped))
    run()
    shutil.copytree("copy", "ann", dirs_exist_ok=True)
    assert state_after_chown() is FileState.COPIED


def test_restore_in_place_after_a_crash_is_noticed_although_the_watermark_is_the_same():
    watermark.mark_running(ANN.watched)
    shutil.copytree("ann", "copy")
    run_files()
    shutil.copytree("copy", "ann", dirs_exist_ok=True)
    assert state_after_chown() is FileState.COPIED


def test_change_after_a_crash_leaves_the_folder_untouched():
    watermark.mark_running(ANN.watched)
    assert state_after_chown() is FileState.UNTOUCHED


def test_touched_watermark_counts_as_a_copy():
    os.utime(ANN.watched.watermark, (time.time() + 60,) * 2)
    assert state_after_chown() is FileState.COPIED


def test_move_is_noticed_also_after_an_unfinished_recovery():
    os.rename("ann", "original")
    shutil.copytree("original", "ann")
    shutil.rmtree("original")
    for _ in range(2):
        assert state_after_chown() is FileState.COPIED
        watermark.mark_stopped(ANN.watched)


def test_without_birth_times_a_change_of_permissions_counts_as_a_copy(monkeypatch):
    monkeypatch.setattr(watermark, "birth_ns", lambda path: None)
    run_folder()
    assert state_after_chown() is FileState.COPIED
