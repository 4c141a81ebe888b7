"""A founder's market whose guests all advertise addresses, of which some cannot be dialled."""

from contextlib import asynccontextmanager
from unittest.mock import patch

import pytest
import trio
from support.homes import group_of, key_of
from support.scenario import limit
from support.trio_peers import until
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.cli.prompt.session import Session
from gossipbook.finality.overlay.tunnels import Tunnels
from gossipbook.finality.signing.evidence import FileEvidence, FileState
from gossipbook.services.health import problems, warnings

pytestmark = pytest.mark.long


@asynccontextmanager
async def market_of(*guests, **options):
    async with group_of(["ann"], latency_s=0.005) as group:
        await group.start("ann", alone=True, **options)
        for name in guests:
            await admit(group, name)
            await seconds_to_start(group, name)
        yield group


async def admit(group, name):
    await group["ann"].approve(gb.Admit(key_of(name).peer_id, witness=False))
    await trio.sleep(0.2)


async def seconds_to_start(group, name):
    began_s = trio.current_time()
    peer = await group.start(name, "ann", rejoin=True)
    await until(lambda: peer.caught_up and peer.can_submit, f"{name} can trade")
    return trio.current_time() - began_s


async def promote(group, name, *voters):
    """Return the last voter's answer."""
    for voter in voters:
        answer = await Session(group[voter]).answer(f"admit {key_of(name).peer_id.hex()} witness")
        await trio.sleep(0.1)
    return answer


@virtual_time
async def test_undialable_guests_delay_only_a_member_that_recovers_its_log():
    async with market_of("home1", "home2") as group:
        await admit(group, "bob")
        just_joined = FileEvidence(FileState.NEW, is_folder=True)
        with patch("gossipbook.finality.signing.components.FileEvidence", return_value=just_joined):
            assert await seconds_to_start(group, "bob") < 0.5  # as from a new member folder
        await group["bob"].place(limit("buy", 1))
        await group.tasks.close("bob")
        assert await seconds_to_start(group, "bob") >= 1


@virtual_time
async def test_guests_keep_their_link_to_a_crowded_founder_and_restore_it_quickly():
    guests = [f"guest{number}" for number in range(10)]
    async with market_of(*guests, config=gb.GossipConfig(link_limit=8)) as group:
        await trio.sleep(3)
        assert len(group["ann"].peers()) == 10
        assert group["ann"].statistics().gossip.links_lost == 0
        await group.tasks.close("ann")
        await trio.sleep(2)
        ann = await group.start("ann", rejoin=True)  # her new store has no addresses
        await until(lambda: len(ann.peers()) == 10, "all guests are back", within_s=4)


@pytest.mark.parametrize("voters", [("ann", "home1"), ("home1", "ann")])
@virtual_time
async def test_homes_become_witnesses_without_force_and_learn_on_whom_they_depend(voters):
    async with market_of("home1", "home2", "home3", "home4") as group:
        assert warnings(group["ann"]) == warnings(group["home1"]) == {}
        await promote(group, "home1", "ann")
        answer = await promote(group, "home2", *voters)
        notice = answer.lines[-1].text
        assert f"depends on {group['ann'].peer_id.hex()[:8]}" in notice and "--listen" in notice
        await promote(group, "home3", *voters, "home2")
        await group.final_after("home4")
        for peer in group.tasks.running.values():
            assert (problems(peer), warnings(peer)) == ({}, {"links": notice})
            status = await Session(peer).answer("status")
            assert f"notice         {notice}" in [line.text for line in status.lines]


@virtual_time
async def test_second_open_port_ends_the_dependence():
    async with market_of("home1", "home2", "bob") as group:
        await promote(group, "home1", "ann")
        await promote(group, "home2", "ann", "home1")
        await promote(group, "bob", "ann", "home1", "home2")
        assert not any(map(warnings, group.tasks.running.values()))
        await group.tasks.close("ann")
        await group.final_after("home1")


@pytest.mark.parametrize("lie", ["late", "forged", "no common relay"])
@virtual_time
async def test_relay_cannot_pass_off_an_unreachable_member_as_a_candidate(lie, monkeypatch):
    async with market_of("home1", "home2") as group:
        ann, held = group["ann"].running, []
        if lie == "no common relay":
            elsewhere = ((key_of("bob").peer_id, b"bob"),)
            monkeypatch.setattr(Tunnels, "_relays_to_advertise", lambda _: elsewhere)
        ann.finality.tunnels._forward = lambda seeking, _: held.append(seeking)
        await promote(group, "home1", "ann")
        await group.tasks.close("home2")
        await trio.sleep(13 if lie == "late" else 0)
        seeking = held[-1]._replace(time_ms=held[-1].time_ms + (lie == "forged"))
        ann._peering.pings.ping_callbacks.append(lambda link: ann._outbox.send(link.id, seeking))
        await trio.sleep(2)
        with pytest.raises(gb.UsageError, match="would stall"):
            await promote(group, "home2", "home1")
