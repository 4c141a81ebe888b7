"""What a folder's watermark shows about its store."""

import json
import shutil
import time
from dataclasses import replace
from pathlib import Path

import pytest
import trio
from support.trio_peers import until
from unit.peer.folder.markets import place, start, trade

import gossipbook as gb
from gossipbook.finality.signing.evidence import FileState
from gossipbook.peer.final.watermark import Watermark, mark_running, mark_stopped
from gossipbook.peer.folder.founding import DEFAULT_MARKET, found
from gossipbook.peer.folder.member_folder import MemberFolder
from gossipbook.peer.folder.resuming import Member

UNTOUCHED, COPIED = FileState.UNTOUCHED, FileState.COPIED


@pytest.fixture
def ann(tmp_path):
    folder = MemberFolder(tmp_path / "ann")
    trio.run(found, folder, DEFAULT_MARKET, "ann")
    return folder


def state_of(folder):
    return trio.run(Member.load, folder).evidence.state


def is_lost(folder):
    """Return whether a start takes the folder's store for a lost one."""

    async def start():
        async with gb.open_folder(folder.path, listen=False) as peer:
            return peer.running.is_store_lost

    return trio.run(start)


@pytest.mark.parametrize("has_watermark", [True, False])
def test_missing_store_is_lost_also_after_an_interrupted_recovery(ann, has_watermark):
    ann.store.unlink()
    if not has_watermark:
        ann.watched.watermark.unlink()
    assert is_lost(ann) and is_lost(ann)


@pytest.mark.long
@pytest.mark.trio
async def test_deleting_the_watermark_does_not_let_a_half_recovered_store_start_alone():
    async with start("eve") as eve:
        for name in "bob", "cat":
            await trade(gb.join_market(eve.invite(), name))
    Path("eve/me.db").unlink()
    async with start("eve") as eve, gb.open_folder("bob"):
        await until(lambda: eve.finality.seal, "she has seals again, and waits for cat")
    Path("eve/watermark").unlink()
    with pytest.raises(gb.UsageError, match="could fork your log"):
        await trade(start("eve", alone=True))


@pytest.mark.parametrize("content", [b"", b"not a database" * 100])
def test_empty_or_corrupt_store_is_refused_with_its_remedy(ann, content):
    ann.store.write_bytes(content)
    with pytest.raises(gb.StoreError, match="start again"):
        is_lost(ann)


@pytest.mark.parametrize("bounds", [{}, {"seal_number": 1}, {"log_length": 1}], ids=str)
def test_after_a_crash_the_store_must_have_reached_the_watermark(ann, bounds):
    replace(Watermark.read(ann.watched), store_times=None, **bounds).write(ann.watched)
    assert is_lost(ann) == bool(bounds)


@pytest.mark.long
@pytest.mark.trio
async def test_watermark_records_what_a_brief_link_may_hold_and_nothing_later():
    async with start("eve") as eve:
        await trade(gb.join_market(eve.invite(), "bob"))
        await until(lambda: not eve.peers(), "bob has left")
        published = eve.replica.head(eve.peer_id).length, eve.finality.seal
        await place(eve)
    watermark = Watermark.read(MemberFolder(Path("eve")).watched)
    assert (watermark.log_length, watermark.seal_number) == published
    assert await trade(start("eve"))


def test_restored_watermark_confirms_nothing_but_keeps_its_bounds(ann):
    replace(Watermark.read(ann.watched), seal_number=7).write(ann.watched)
    fields = json.loads(ann.watched.watermark.read_text())
    ann.watched.watermark.write_text(
        json.dumps(fields | {"written_ns": fields["written_ns"] - 10**10})
    )
    assert state_of(ann) is COPIED and Watermark.read(ann.watched).seal_number == 7


@pytest.mark.parametrize("content", ["", "[]", '{"written_ns": 0, "log_length": "x"}', "\xff"])
def test_corrupt_watermark_confirms_nothing(ann, content):
    ann.watched.watermark.write_text(content, "latin-1")
    assert state_of(ann) is COPIED


@pytest.mark.parametrize("restored", ["nothing", "folder", "store", "key"])
def test_folder_is_untouched_only_with_the_files_of_the_last_run(ann, restored):
    shutil.copytree("ann", "copy")
    time.sleep(0.02)  # file times advance in ticks of up to 10 ms
    if restored == "folder":
        shutil.rmtree("ann")
        shutil.copytree("copy", "ann")
    elif restored != "nothing":
        getattr(ann, restored).unlink()
        shutil.copy2(f"copy/{getattr(ann, restored).name}", "ann")
    for _ in "first start", "next start, though no member has confirmed the log":
        assert state_of(ann) is (UNTOUCHED if restored == "nothing" else COPIED)
        mark_running(ann.watched)
        mark_stopped(ann.watched)


def test_failed_start_does_not_mark_the_store_of_a_running_peer_as_stopped(ann):
    mark_running(ann.watched)
    with ann.watched.locked():
        mark_stopped(ann.watched)
    assert Watermark.read(ann.watched).store_times is None
