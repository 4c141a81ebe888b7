"""A witness's old machine returns after another has taken over its key. Nobody submits at either,
so the entries that a witness signs by itself must not fork its log.
"""

import pytest
import trio
from support.trio_peers import PeerTasks, keypair, until
from support.virtual_time import virtual_time

import gossipbook as gb

pytestmark = [virtual_time, pytest.mark.long]

KEYS = {name: keypair(number) for number, name in enumerate("abcd", 1)}
MEMBERS = [key.peer_id for key in KEYS.values()]
GENESIS = gb.Genesis("club", [gb.Market("TEA")], MEMBERS, witnesses=MEMBERS, checkpoint_every=24)
GUEST = keypair(9).peer_id


def link_between(*addresses):
    """The new machine is far away, so the old one is the first to hear of a seal."""
    return gb.Link(latency=(0.2, 0.3) if "a 2" in addresses else (0.005, 0.02))


async def start(peers, network, name):
    opening = gb.open_peer(
        GENESIS,
        KEYS[name[0]],
        transport=network.transport(name),
        bootstrap=list(peers.running),
        alone=name in KEYS,
        seed=len(peers.running),
    )
    return await peers.begin(name, opening)


async def pass_checkpoint(peers):
    orders = [gb.MarketOrder("TEA", "buy", quantity=1)] * GENESIS.checkpoint_every
    await peers.running["b"].submit(orders)
    await trio.sleep(3)


async def give_name(peers):
    for name in "ab":
        await peers.running[name].approve(gb.Name(GUEST, "gina"))


async def approve_halt(peers):
    await peers.running["a"].approve(gb.ListMarket(gb.Market("TEA", closes=gb.HALTED)))


async def revise(peers):
    for name in "bcd":
        await peers.running[name].approve(gb.ListMarket(gb.Market("TEA", "0.001")))
    await trio.sleep(3)


@pytest.mark.parametrize("is_away", [False, True])
@pytest.mark.parametrize(
    ("prepare", "cause_entry"), [(give_name, pass_checkpoint), (approve_halt, revise)]
)
async def test_only_the_process_that_holds_the_key_signs_unasked(prepare, cause_entry, is_away):
    network = gb.MemoryNetwork(link=link_between)
    async with trio.open_nursery() as nursery:
        peers = PeerTasks(nursery)
        for name in KEYS:
            await start(peers, network, name)
        await prepare(peers)
        await trio.sleep(1)
        network.partition(["a"])
        await trio.sleep(10)
        second = await start(peers, network, "a 2")
        await until(lambda: second.can_submit, "it has taken over")
        replica = peers.running["b"].replica
        length = replica.head(second.peer_id).length
        if is_away:
            await cause_entry(peers)
        network.heal()
        await trio.sleep(15)
        if not is_away:
            await cause_entry(peers)
        assert [proof for peer in peers.running.values() for proof in peer.proofs()] == []
        assert replica.head(second.peer_id).length == length + 1
        nursery.cancel_scope.cancel()
