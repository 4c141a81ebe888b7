"""Files that a release has left in place count as the originals, so that their peers do not wait.

Frozen data cannot show this, since watermarks and usage records recognize every unpacked copy.
"""

import pytest
import trio
from compatibility.previous import PREVIOUS_RELEASE
from compatibility.released.write_family import create_network, open_member
from support.permissions import reset_permissions
from support.virtual_time import virtual_time
from unit.peer.folder.markets import HERE, place

import gossipbook as gb
from gossipbook.finality.signing.evidence import FileState
from gossipbook.finality.signing.first_state import FirstState
from gossipbook.key_usage import Usage, read_usage
from gossipbook.util.birth_time import birth_ns

RELEASE = PREVIOUS_RELEASE
AT_ONCE_S = 5
"""Less than any wait of a recovery."""

pytestmark = pytest.mark.long


@pytest.fixture(params=["untouched", "chown"])
def between_runs(request, tmp_path):
    """A function that does to a folder what an upgrade may do."""
    if request.param == "untouched":
        return lambda folder: None
    if birth_ns(tmp_path) is None:
        pytest.skip("this file system has no birth times")
    return reset_permissions


def bid(version):
    return version.LimitOrder("ITEM/sword", "buy", price=1, quantity=1)


@pytest.mark.trio
async def test_host_resumes_its_folder_while_its_guest_is_away(old, between_runs, tmp_path):
    async with (
        old.start_market(tmp_path / "ann", listen=HERE) as ann,
        old.join_market(ann.invite(), tmp_path / "bob", listen=HERE) as bob,
    ):
        await bob.place(old.LimitOrder("DEMO", "sell", price=1, quantity=1))
    between_runs(tmp_path / "ann")
    async with gb.open_folder(tmp_path / "ann") as ann:
        assert ann.running.findings.first_state is FirstState.RESUME and ann.can_submit
        with trio.fail_after(60):
            await place(ann)
        assert len(await ann.ledger("DEMO")) == 1


@virtual_time
async def test_plain_stores_resume_and_an_unused_key_is_still_new(old, between_runs, tmp_path):
    def start(version, network, name):
        bootstrap = [] if name == "ann" else ["ann"]
        transport = network.transport(name)
        return open_member(version, tmp_path, name, transport=transport, bootstrap=bootstrap)

    create_network(old, tmp_path)
    network = old.MemoryNetwork(seed=1)
    async with start(old, network, "ann") as ann, start(old, network, "bob") as bob:
        for peer in ann, bob:
            await peer.place(bid(old))
    between_runs(tmp_path)
    assert read_usage(tmp_path / "ann.key") == Usage([ann.genesis.network_id], is_complete=True)
    assert read_usage(tmp_path / "cat.key") == Usage([], is_complete=True)

    network = gb.MemoryNetwork(seed=1)
    async with start(gb, network, "ann") as ann, start(gb, network, "bob") as bob:
        for peer in ann, bob:
            assert peer.running.findings.files.state is FileState.UNTOUCHED
            with trio.fail_after(AT_ONCE_S):
                await peer.place(bid(gb))
        async with start(gb, network, "cat") as cat:
            with trio.fail_after(AT_ONCE_S):
                await cat.place(bid(gb))
            assert len(cat.book("ITEM/sword").orders) == 5
