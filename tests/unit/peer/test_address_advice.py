"""When a member is told that a private address may be the problem."""

from contextlib import nullcontext

import pytest
import trio
from support.scenario import GENESIS
from support.trio_peers import keypair

import gossipbook as gb
from gossipbook.gossip.framework.interface import LOOPBACK, PUBLIC
from gossipbook.peer import inspection

pytestmark = pytest.mark.trio


@pytest.mark.parametrize(
    ("address", "discovers", "count"),
    [
        ("192.168.1.2:7000", False, 1),
        ("192.168.1.2:7000", True, 0),
        ("203.0.113.5:7000", False, 0),
        ("127.0.0.1:7000", False, 0),
    ],
)
@pytest.mark.parametrize("is_idle", [False, True])
async def test_lan_is_advised_once_for_each_outage(
    autojump_clock, caplog, address, discovers, count, is_idle
):
    async def wait():
        with trio.move_on_after(25):
            await (trio.sleep_forever() if is_idle else peer.wait_until_caught_up())

    network = gb.MemoryNetwork()
    transport = network.transport()
    transport._is_simulated = False  # which would get no notices
    async with gb.open_peer(GENESIS, keypair(1), transport=transport) as peer:
        with inspection.discovering(peer) if discovers else nullcontext():
            peer.join(address)
            await trio.sleep(5)
            assert "--lan" not in caplog.text
            await wait()
            assert caplog.text.count("--lan") == count
            async with gb.open_peer(GENESIS, keypair(2), transport=network.transport()) as other:
                other.join(peer.address)
                await trio.sleep(3)
                assert inspection.lan_advice(peer) is None
            await trio.sleep(1)
            await wait()
            assert caplog.text.count("--lan") == 2 * count


@pytest.mark.long
async def test_private_invitation_warns_only_if_the_links_are_public(tmp_path, caplog):
    def warns(host):
        caplog.clear()
        ann._inviter._address = f"{host}:7000"  # which nobody dials
        ann.invite()
        return f"{host} is a private address" in caplog.text

    async with gb.start_market(tmp_path / "ann", listen="127.0.0.1:0") as ann:
        invitation = ann.invite()
        assert not warns("192.168.1.2")
        async with gb.join_market(invitation, tmp_path / "bob"):
            (link,) = ann.running.links
            for link.scope in PUBLIC, "private", LOOPBACK:
                assert warns("192.168.1.2") == (link.scope == PUBLIC)
                assert not warns("203.0.113.5") and not warns("ann.example.org")
