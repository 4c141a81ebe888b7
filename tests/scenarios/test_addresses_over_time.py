"""Peers of an open network find each other after long absences, and at each other's addresses."""

import pytest
import trio
from campaigns.open import episodes
from campaigns.open.campaign import play
from campaigns.open.network import Ending
from campaigns.open.world import World

pytestmark = pytest.mark.long


def story(episode):
    """Make a test of an episode. It begins with one founder, and the campaign's judge ends it."""

    def test():
        play([episode], World(size=1))

    return test


async def add(network, contact, *, is_dialable=True):
    machine = network.new_machine([contact], is_dialable=is_dialable)
    network.regulars.append(machine)
    await network.start(machine)
    await trio.sleep(15)
    return machine


async def replace_founder(network, count):
    """Return regulars that have no bootstrap address of each other."""
    (founder,) = network.regulars
    regulars = [await add(network, founder) for _ in range(count)]
    await network.stop(founder)
    network.regulars.remove(founder)
    return regulars


async def require_link(machine, other, *, within_s):
    with trio.fail_after(within_s):
        while other.peer.peer_id not in machine.peer.peers():
            await trio.sleep(0.5)


@pytest.mark.parametrize("gives_id", [False, True])
def test_join_dials_a_dormant_address_at_once(gives_id):
    async def episode(network):
        host, _ = await replace_founder(network, 2)
        visitor = network.new_machine([host])
        await network.start(visitor)
        await trio.sleep(3)
        await network.stop(visitor)
        visitor.disk.wipe()
        await episodes.pass_weeks(network)
        await network.start(visitor, contacts=[])
        host.peer.join(visitor.address, peer_id=visitor.peer.peer_id if gives_id else None)
        await require_link(host, visitor, within_s=2)

    play([episode], World(size=1))


@story
async def test_newcomer_finds_a_server_at_a_former_regulars_address(network):
    (hub,) = network.regulars
    former = [network.new_machine([]) for _ in range(12)]
    for stay_s, machine in enumerate(former, start=20):
        await network.start(machine)
        hub.peer.join(machine.address, peer_id=machine.peer.peer_id)
        await trio.sleep(stay_s)
        await network.stop(machine)
    await episodes.pass_weeks(network)
    server = network.new_machine([hub])
    server.address = former[0].address
    network.regulars.append(server)
    await network.start(server)
    await trio.sleep(30)
    laptop = await add(network, hub, is_dialable=False)
    await require_link(laptop, server, within_s=5)


@story
async def test_two_sites_meet_again_after_weeks(network):
    ann, bob, cat, _ = await replace_founder(network, 4)
    network.lines.partition([ann.address, bob.address])
    await episodes.pass_weeks(network)
    network.lines.heal()
    await require_link(ann, cat, within_s=40)


@story
async def test_server_recovers_its_log_after_weeks_beside_a_visitor(network):
    server, *_ = await replace_founder(network, 3)
    await network.judge.check(network.regulars)
    await network.stop(server)
    server.disk.wipe()
    await episodes.pass_weeks(network)
    await network.start(server, rejoin=True)
    await network.start(network.new_machine([server]))


async def shift(network, first, second):
    """Restart both. The first claims the second's address before the second reports its move."""
    for machine in first, second:
        await network.stop(machine, Ending.GOODBYE)
    first.address, second.address = second.address, network.new_address()
    for machine in first, second:
        await network.start(machine)
        await trio.sleep(1)


@story
async def test_movers_address_is_passed_on_once_it_is_free(network):
    (server,) = network.regulars
    mover = await add(network, server)
    await shift(network, mover, await add(network, server, is_dialable=False))
    laptop = await add(network, server, is_dialable=False)
    await require_link(laptop, mover, within_s=25)


@story
async def test_laptop_finds_a_mover_at_its_bootstrap_address(network):
    (server,) = network.regulars
    mover, contact = await add(network, server), await add(network, server)
    laptop = await add(network, contact, is_dialable=False)
    await shift(network, mover, contact)
    await require_link(laptop, mover, within_s=40)


@story
async def test_laptop_finds_a_server_at_the_address_of_a_past_visitor(network):
    (founder,) = network.regulars
    visitor = network.new_machine([founder], is_dialable=False)
    await network.start(visitor)
    await trio.sleep(1)
    laptop = network.new_machine([founder], is_dialable=False)
    await network.start(laptop)
    await trio.sleep(1)
    await network.stop(visitor)
    await trio.sleep(60)
    server = network.new_machine([founder])
    server.address = visitor.address
    await network.start(server)
    await require_link(laptop, server, within_s=40)
