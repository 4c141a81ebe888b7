"""A key counts as new only by a usage record that no copy or restore can bring back."""

import errno
import os
import shutil
import time
from pathlib import Path

import pytest
import trio
from filelock import lock_descriptor, unlock_descriptor
from support.permissions import FILE_TICK_S, reset_permissions

import gossipbook as gb
from gossipbook import key_usage
from gossipbook.key_usage import read_usage, record_networks
from gossipbook.peer.key_lock import add_network_in_turn
from gossipbook.util.birth_time import birth_ns

KEY, RECORD = Path("disk/ann.key"), Path("disk/ann.key.networks")


def used_networks(key_file):
    """Return all networks in which a key has run; None if that is unknown."""
    usage = read_usage(key_file)
    return usage.networks if usage is not None and usage.is_complete else None


@pytest.fixture(autouse=True)
def new_key(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    KEY.parent.mkdir()
    gb.Keypair.generate().save(KEY)
    time.sleep(FILE_TICK_S)


def test_record_lists_networks_and_survives_a_move_and_a_chown():
    assert used_networks(KEY) == []
    if birth_ns(KEY) is None:
        pytest.skip("this file system has no birth times")
    record_networks(KEY, [b"one", b"two"])
    KEY.parent.rename("moved")
    reset_permissions(Path("moved"))
    assert used_networks(Path("moved/ann.key")) == [b"one", b"two"]


@pytest.mark.parametrize("has_birth_times", [True, False])
@pytest.mark.parametrize("is_in_place", [True, False])
def test_backup_of_an_unused_key_is_not_new_when_restored(
    is_in_place, has_birth_times, monkeypatch
):
    if not has_birth_times:
        monkeypatch.setattr(key_usage, "birth_ns", lambda path: None)
        record_networks(KEY, [])
    shutil.copytree("disk", "backup")
    time.sleep(FILE_TICK_S)
    record_networks(KEY, [b"one"])
    if not is_in_place:
        shutil.rmtree("disk")
    shutil.copytree("backup", "disk", dirs_exist_ok=True)
    assert used_networks(KEY) is None and used_networks(Path("backup/ann.key")) is None


def test_record_in_a_read_only_folder_does_not_count(monkeypatch):
    monkeypatch.setattr(os, "access", lambda path, mode: False)
    assert used_networks(KEY) is None


def test_record_that_cannot_be_extended_is_deleted(monkeypatch):
    def fail(source, target):
        raise OSError(errno.ENOSPC, "full")

    monkeypatch.setattr(os, "replace", fail)
    record_networks(KEY, [b"one"])
    assert not RECORD.exists()


@pytest.mark.parametrize("content", [b"", b"\xff", b"no fingerprint\n"])
def test_corrupt_record_does_not_count(content):
    RECORD.write_bytes(content)
    assert used_networks(KEY) is None


@pytest.mark.trio
async def test_generated_key_is_saved_with_the_networks_in_which_it_has_run():
    used, genesis = gb.Keypair.generate(), gb.Genesis("shop", [gb.Market("TEA")])
    async with gb.open_peer(genesis, used):
        pass
    used.save("used.key")
    assert used_networks(Path("used.key")) == [genesis.network_id]


def test_key_that_may_have_signed_is_saved_without_a_record():
    saved_twice = gb.Keypair.load_or_create("first.key")
    others = saved_twice, gb.Keypair.load(KEY), gb.Keypair.from_seed(bytes(32))
    for number, keypair in enumerate(others):
        keypair.save(f"{number}.key")
        assert used_networks(Path(f"{number}.key")) is None


@pytest.mark.trio
async def test_simultaneous_starts_record_all_their_networks():
    """A network that is left out would take a lost store for a new one."""
    networks = [gb.Genesis(name, [gb.Market("TEA")]) for name in ("shop", "club", "fair")]

    async def start(genesis):
        async with gb.open_peer(genesis, gb.Keypair.load(KEY)):
            pass

    async with trio.open_nursery() as nursery:
        for genesis in networks:
            nursery.start_soon(start, genesis)
    assert sorted(used_networks(KEY)) == sorted(genesis.network_id for genesis in networks)


def test_start_adds_to_what_another_process_is_recording(monkeypatch):
    theirs, ours = bytes(32), bytes([1] * 32)

    def finish_theirs(_):
        record_networks(KEY, [theirs])
        unlock_descriptor(key_file.fileno())

    monkeypatch.setattr(time, "sleep", finish_theirs)  # between two attempts to lock
    with KEY.open("rb") as key_file:
        lock_descriptor(key_file.fileno())
        add_network_in_turn(KEY, ours)
    assert used_networks(KEY) == [theirs, ours]


def test_start_goes_on_under_a_wrapper_that_has_locked_the_key(monkeypatch):
    """As in ``flock KEY COMMAND``, which keeps a second process from using the key."""
    waits_s = []

    def sleep(seconds):
        waits_s.append(seconds)
        assert sum(waits_s) < 10, "the start hangs"

    monkeypatch.setattr(time, "sleep", sleep)
    with KEY.open("rb") as key_file:
        lock_descriptor(key_file.fileno())
        add_network_in_turn(KEY, bytes(32))
    assert used_networks(KEY) == [bytes(32)]
