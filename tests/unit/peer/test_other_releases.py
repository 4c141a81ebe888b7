"""A peer warns of other link versions, and no liar floods its log or costs it a link."""

from unittest.mock import patch

import pytest
import trio
from support.scenario import limit
from support.trio_peers import at_address, keypair, linked_peers, raw_connection, until
from support.unconfigured import use_log_handlers
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.gossip.framework.interface import OTHER_RELEASE
from gossipbook.peer.causes import Causes
from gossipbook.peer.connections import OtherReleases

pytestmark = virtual_time

NEXT_GOODBYE = b"\x07\x81\x0b"


async def send_other_frame(network, number, *, dial, frame=NEXT_GOODBYE, **options):
    async with raw_connection(network, number, dial=dial, **options) as remote:
        await remote.connection.send([frame])
        await until(lambda: remote.hung_up, "the link is closed", within_s=0.1)


async def test_place_is_reported_again_only_after_a_quarter_of_an_hour_without_it():
    reports = OtherReleases((events := []).append)
    for pause_s, count in (0, 1), (899, 1), (899, 1), (901, 2):
        await trio.sleep(pause_s)
        reports.report("bob")
        assert events == [gb.DialRefused("bob", OTHER_RELEASE)] * count
    assert reports.refusals() == events[:1]
    await trio.sleep(6)
    assert reports.refusals() == []


async def test_eight_places_are_reported_in_a_quarter_of_an_hour_and_others_later():
    reports = OtherReleases((events := []).append)
    for count in 8, 8, 16:
        for number in range(100):
            reports.report(str(number))
        assert [event.address for event in events] == [*map(str, range(count))]
        await trio.sleep(500)


@pytest.mark.parametrize("frame", [NEXT_GOODBYE, b"\x81\x0b", b""])
async def test_frame_of_another_version_warns_without_logging_and_bans_nobody(frame, capsys):
    use_log_handlers()
    network = gb.MemoryNetwork()
    async with at_address(network, 1, "alice", alone=True) as alice:
        await send_other_frame(network, 2, dial="alice", frame=frame)
        assert capsys.readouterr().err == f"gossipbook: no link: {OTHER_RELEASE} (peer 8139770e)\n"
        async with at_address(network, 2, "bob", "alice"):
            await trio.sleep(0.1)
            assert alice.peers() == [keypair(2).peer_id]


@pytest.mark.long
async def test_strangers_cause_few_warnings_and_no_lost_link(caplog):
    network = gb.MemoryNetwork()
    async with linked_peers(2, network=network) as (alice, bob):
        link = alice.running.link_to(bob.peer_id)
        for number in range(10, 50):
            await send_other_frame(network, number, dial="0")
        assert caplog.text.count("WARNING") == 8 and alice.running.link_to(bob.peer_id) is link
        await alice.submit(limit())
        await gb.wait_until_equal([alice, bob])


async def test_wait_names_the_release_of_a_peer_that_only_dials():
    network = gb.MemoryNetwork()
    async with at_address(network, 1, "alice", rejoin=True) as alice:
        await send_other_frame(network, 2, dial="alice")
        await trio.sleep(10)
        assert f"{OTHER_RELEASE} (peer 8139770e)" in Causes(alice)._outage().text


async def test_link_that_ends_for_its_version_confirms_no_handover():
    network = gb.MemoryNetwork()
    genesis = gb.Genesis("hosted", [gb.Market("TEA")], witnesses=[keypair(1).peer_id])
    async with at_address(network, 1, "alice", genesis=genesis, alone=True) as alice:
        with patch.object(alice.running.finality.handover, "on_link_closed") as on_link_closed:
            await send_other_frame(network, 2, dial="alice", genesis=genesis)
            assert not on_link_closed.called
            async with raw_connection(network, 2, dial="alice", genesis=genesis):
                await trio.sleep(0.1)
            await until(lambda: on_link_closed.called, "any other end counts")
