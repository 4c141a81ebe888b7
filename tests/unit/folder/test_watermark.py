"""What a folder's watermark shows about its store."""

import json
import shutil
import time
from dataclasses import replace

import pytest
import trio

from gossipbook.folder.founding import DEFAULT_MARKET, found
from gossipbook.folder.member_folder import MemberFolder
from gossipbook.folder.resuming import Member
from gossipbook.folder.watermark import Watermark, mark_running, mark_stopped
from gossipbook.signing.first_state import FolderState

UNTOUCHED, COPIED, LOST = FolderState.UNTOUCHED, FolderState.COPIED, FolderState.LOST


@pytest.fixture
def ann(tmp_path):
    folder = MemberFolder(tmp_path / "ann")
    trio.run(found, folder, DEFAULT_MARKET, "ann")
    return folder


def state_of(folder):
    return trio.run(Member.load, folder).evidence.state


@pytest.mark.parametrize("content", [None, b"", b"not a database" * 100])
@pytest.mark.parametrize("has_watermark", [True, False])
def test_missing_empty_or_corrupt_store_is_lost(ann, content, has_watermark):
    ann.store.unlink()
    if content is not None:
        ann.store.write_bytes(content)
    if not has_watermark:
        ann.watermark.unlink()
    assert state_of(ann) is LOST


def test_after_a_crash_the_store_must_have_reached_the_watermark(ann):
    running = replace(Watermark.read(ann), store_times=None)
    for bounds, state in ({}, UNTOUCHED), ({"seal_number": 1}, COPIED), ({"log_length": 1}, LOST):
        replace(running, **bounds).write(ann)
        assert state_of(ann) is state


def test_restored_watermark_confirms_nothing_but_keeps_its_bounds(ann):
    replace(Watermark.read(ann), seal_number=7).write(ann)
    fields = json.loads(ann.watermark.read_text())
    ann.watermark.write_text(json.dumps(fields | {"written_ns": fields["written_ns"] - 10**10}))
    assert state_of(ann) is COPIED and Watermark.read(ann).seal_number == 7


@pytest.mark.parametrize("content", ["", "[]", '{"written_ns": 0, "log_length": "x"}', "\xff"])
def test_corrupt_watermark_confirms_nothing(ann, content):
    ann.watermark.write_text(content, "latin-1")
    assert state_of(ann) is COPIED


@pytest.mark.parametrize("restored", ["nothing", "folder", "store", "key"])
def test_folder_is_untouched_only_with_the_files_of_the_last_run(ann, restored):
    shutil.copytree("ann", "copy")
    time.sleep(0.02)  # file times advance in ticks of up to 10 ms
    if restored == "folder":
        shutil.rmtree("ann")
        shutil.copytree("copy", "ann")
    elif restored != "nothing":
        shutil.copy2(f"copy/{getattr(ann, restored).name}", "ann")
    for _ in "first start", "next start, though no member has confirmed the log":
        assert state_of(ann) is (UNTOUCHED if restored == "nothing" else COPIED)
        mark_running(ann)
        mark_stopped(ann)


def test_failed_start_does_not_mark_the_store_of_a_running_peer_as_stopped(ann):
    mark_running(ann)
    with ann.locked():
        mark_stopped(ann)
    assert Watermark.read(ann).store_times is None
