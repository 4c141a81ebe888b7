"""Peers, guests and member folders of 0.15 meet this version over TLS on loopback."""

import logging
import os
import re
import sys

import pytest
import trio
from compatibility.upgrade.mixed_network import RELEASE_0_15, fills
from support.trio_peers import keypair, until
from unit.peer.folder.markets import HERE

import gossipbook as gb
from gossipbook.gossip.framework.interface import OTHER_RELEASE, OpenTunnel
from gossipbook.peer.folder import readiness

pytestmark = pytest.mark.long

RELEASE = RELEASE_0_15
REMEDY = re.escape(OTHER_RELEASE)


@pytest.fixture(autouse=True)
def in_empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def open_peer(version, number, witnesses=(), **options):
    genesis = version.Genesis("fair", [version.Market("TEA")], witnesses=witnesses)
    key, transport = version.Keypair.from_seed(bytes([number]) * 32), version.TlsTransport(HERE)
    return version.open_peer(genesis, key, transport=transport, alone=True, **options)


async def warned_place(caplog):
    """Wait for the only warning, and return the place that it names."""
    await until(lambda: OTHER_RELEASE in caplog.text, "a warning", within_s=10)
    (record,) = [record for record in caplog.records if OTHER_RELEASE in record.message]
    assert record.levelno == logging.WARNING
    return record.address


@pytest.mark.trio
async def test_dial_to_the_old_release_warns(old, caplog):
    async with open_peer(old, 1) as alice, open_peer(gb, 2, bootstrap=[alice.address]) as bob:
        assert await warned_place(caplog) == alice.address
        async with bob.events() as events:  # which opens too late for the first report
            assert await anext(events) == gb.DialRefused(alice.address, OTHER_RELEASE)
        assert alice.peers() == bob.peers() == []


@pytest.mark.trio
@pytest.mark.release
async def test_dial_from_the_old_release_warns_and_is_told_the_remedy(old, caplog):
    async with open_peer(gb, 1) as alice, open_peer(old, 2) as bob, bob.events() as events:
        bob.join(alice.address)
        assert await warned_place(caplog) == "127.0.0.1"
        while not isinstance(refusal := await anext(events), old.DialRefused):
            pass
        assert "update the older of the two" in refusal.reason
        assert alice.peers() == bob.peers() == []


@pytest.mark.trio
@pytest.mark.parametrize("is_relay_old", [False, True])
@pytest.mark.release
async def test_tunnel_through_the_other_release_warns(old, caplog, is_relay_old):
    versions = (old, gb) if is_relay_old else (gb, old)
    witnesses = [keypair(number).peer_id for number in (2, 3)]
    async with (
        open_peer(versions[0], 1, witnesses) as relay,
        open_peer(versions[1], 2, witnesses) as witness,
    ):
        tunnel = OpenTunnel(keypair(3).peer_id, relay.peer_id, relay.address.encode(), 10_000_000)
        await witness._driver.dialer.open_tunnel(tunnel)
        assert await warned_place(caplog) == (relay.address if is_relay_old else "127.0.0.1")


@pytest.mark.trio
async def test_guest_of_an_old_inviter_gets_the_remedy_and_is_not_admitted(old):
    async with old.start_market("ann", listen=HERE) as ann:
        with pytest.raises(gb.UsageError, match=f"{REMEDY}. If the inviter restarts, ask for a"):
            async with gb.join_market(ann.invite(), "bob", listen=False):
                pass
        assert len(ann.membership.members) == 1


@pytest.mark.trio
@pytest.mark.release
async def test_old_guest_gets_the_remedy_and_its_invitation_works_after_the_upgrade(old, caplog):
    async with gb.start_market("ann", listen=HERE) as ann:
        invitation = ann.invite()
        with pytest.raises(gb.UsageError, match=REMEDY):
            async with old.join_market(invitation, "bob", listen=False):
                pass
        assert await warned_place(caplog) == "127.0.0.1"
        assert len(ann.membership.members) == 1
        async with gb.join_market(invitation, "bob", listen=False):
            assert len(ann.membership.members) == 2


@pytest.mark.trio
@pytest.mark.release
async def test_orders_in_member_folders_merge_after_the_upgrade(old, monkeypatch):
    def order(version, side, price):
        return version.LimitOrder("DEMO", side, price=price, quantity=1)

    async with old.start_market("ann", listen=HERE) as ann:
        invitation = ann.invite()
        async with old.join_market(invitation, "bob", listen=False) as bob:
            await ann.place(order(old, "sell", 10))
            await bob.place(order(old, "buy", 10))
            final = fills(await bob.ledger("DEMO"))
        with monkeypatch.context() as patch, pytest.raises(gb.Unreachable, match=REMEDY):
            patch.setattr(readiness, "LINK_S", 0.5)
            patch.setattr(readiness, "UNLINKED_S", 0.5)
            async with gb.join_market(invitation, "bob", listen=False):
                pass

    async with old.open_folder("bob") as bob:
        async with old.open_folder("ann"):
            await bob.place(order(old, "buy", 1))
        async with gb.open_folder("ann") as ann:
            sold = await ann.place(order(gb, "sell", 9))
            bought = await bob.submit(order(old, "buy", 9))
    async with gb.open_folder("ann") as ann, gb.open_folder("bob") as bob:
        final.append((str(sold.order.order_id), str(bought.order_id), 9, 1))
        for peer in ann, bob:
            await until(
                lambda peer=peer: len(peer.trades("DEMO", final=True)) == 2, "the orders trade"
            )
            assert fills(await peer.ledger("DEMO")) == final


@pytest.mark.trio
@pytest.mark.release
async def test_prompt_at_a_terminal_shows_the_warning(old):
    async with open_peer(old, 1) as alice:
        alice.genesis.save("fair.network")
        keypair(2).save("me.key")
        command = f"peer --network fair.network --key me.key --store me.db --join {alice.address}"
        screen, terminal = os.openpty()
        process = await trio.lowlevel.open_process(
            [sys.executable, "-m", "gossipbook", *command.split()],
            env=os.environ | {"TERM": "xterm", "COLUMNS": "300", "LINES": "50"},
            **dict.fromkeys(("stdin", "stdout", "stderr"), terminal),
        )
        os.close(terminal)
        output, stream = b"", trio.lowlevel.FdStream(screen)
        try:
            with trio.fail_after(60):
                while f"no link: {OTHER_RELEASE} ({alice.address})".encode() not in output:
                    output += await stream.receive_some()
        finally:
            process.kill()
            await process.wait()
            await stream.aclose()
