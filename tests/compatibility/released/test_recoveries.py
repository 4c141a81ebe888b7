"""Keys that a release has created by their paths open, and its unfinished recoveries resume.

``write_recoveries.py`` describes the folders.
"""

from pathlib import Path
from typing import Any

import pytest
import trio
from compatibility.released.stores import HERE, named, read_json, unpack_tar
from compatibility.released.write import limit
from compatibility.released.write_recoveries import (
    ORDERS,
    SEARCHED_S,
    mark_of,
    open_by_path,
    open_stranger,
)
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.log.ids import count_before

ARCHIVES = sorted(HERE.glob("*/recoveries.tar.gz"))
STAGES = "searching", "fetching", "settling", "confirmed"
REDIAL_WAIT_S = 44
ORDER = limit("sell", "200", "1")


@pytest.fixture(params=ARCHIVES, ids=named)
def recorded(request: pytest.FixtureRequest, tmp_path: Path) -> dict[str, Any]:
    """What a release knew of its folders, which are unpacked into ``tmp_path``."""
    unpack_tar(request.param, tmp_path)
    return read_json(request.param.with_name("recoveries.json"))


def each_folder(*folders: str) -> pytest.MarkDecorator:
    """Run a test for each of these folders, in each release that has it."""
    cases = [
        pytest.param(archive, folder, id=f"{archive.parent.name}/{folder}")
        for archive in ARCHIVES
        for folder in folders
        if folder in read_json(archive.with_name("recoveries.json"))
    ]
    return pytest.mark.parametrize(("recorded", "folder"), cases, indirect=["recorded"])


@each_folder(*STAGES)
def test_mark_means_what_it_meant_to_the_release(folder, recorded, tmp_path):
    mark = mark_of(tmp_path / folder)
    assert mark.stage.name.lower() == folder
    assert {"waited_us": mark.waited_us, "proven_length": mark.proven_length} == recorded[folder]


@virtual_time
@each_folder("alice", *STAGES)
@pytest.mark.usefixtures("roots_of_the_release")
async def test_key_reads_its_log_from_a_peer_before_it_signs(folder, recorded, tmp_path):
    network = gb.MemoryNetwork(link=gb.Link(latency=0.1), seed=1)
    async with (
        open_by_path(tmp_path / "bob", network, address="bob") as bob,
        open_by_path(tmp_path / folder, network, bootstrap=["bob"]) as alice,
    ):
        assert (alice.peer_id.hex(), bob.peer_id.hex()) == (recorded["alice"], recorded["bob"])
        assert bob.root.hex() == recorded["root"]
        with trio.fail_after(10):
            receipt = await alice.submit(ORDER)
            await gb.wait_until_equal([alice, bob])
        assert count_before(receipt.order_id.seq) == ORDERS and not bob.proofs()
        assert alice.position("BTC-USD").quantity == -1


@virtual_time
async def test_search_resumes_with_the_rest_of_its_wait(recorded, tmp_path):
    network, rest_s = gb.MemoryNetwork(seed=1), REDIAL_WAIT_S - SEARCHED_S
    async with (
        open_stranger(network),
        open_by_path(tmp_path / "searching", network, bootstrap=["bob"]) as alice,
    ):
        await trio.sleep(rest_s - 1)
        assert not alice.can_submit
        await trio.sleep(10)
        assert alice.can_submit


@virtual_time
@each_folder("fetching")
async def test_store_that_has_seen_a_later_entry_signs_beside_a_stranger_in_a_new_log(
    folder, recorded, tmp_path
):
    network = gb.MemoryNetwork(seed=1)
    async with (
        open_stranger(network),
        open_by_path(tmp_path / folder, network, bootstrap=["bob"]) as alice,
    ):
        await trio.sleep(3 * REDIAL_WAIT_S)
        await alice.submit(ORDER)
        async with open_by_path(tmp_path / "bob", network, address="holder") as bob:
            alice.join("holder")
            await bob.wait_until_caught_up()
            await gb.wait_until_equal([alice, bob])
            assert bob.replica.key_logs.entry_count(alice.peer_id) == ORDERS + 1
            assert not bob.proofs()


@virtual_time
async def test_key_whose_store_is_lost_later_is_protected(recorded, tmp_path):
    for file in tmp_path.glob("alice/me.db*"):
        file.unlink()
    network = gb.MemoryNetwork(seed=1)
    async with (
        open_stranger(network),
        open_by_path(tmp_path / "alice", network, bootstrap=["bob"]) as alice,
    ):
        await trio.sleep(REDIAL_WAIT_S - 1)
        assert not alice.can_submit


@virtual_time
async def test_failed_first_start_is_repeated_with_its_key_and_signs_at_once(recorded, tmp_path):
    async with open_by_path(tmp_path / "unused", gb.MemoryNetwork(seed=1)) as peer:
        with trio.fail_after(1):
            await peer.submit(ORDER)
    assert gb.Keypair.load(tmp_path / "unused/me.key").peer_id.hex() == recorded["unused"]
    assert not (tmp_path / "unused/me.key.unused").exists()
