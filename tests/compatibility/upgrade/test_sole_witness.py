"""A sole witness of 0.14 with guests of this version, and the other way round."""

from contextlib import asynccontextmanager

import pytest
import trio
from compatibility.upgrade.mixed_network import KEYS, NAMES, RELEASE_0_14, mixed_network
from support.trio_peers import until
from support.virtual_time import real_time, virtual_time

import gossipbook as gb
from gossipbook.util.clocks import default_clock

pytestmark = [pytest.mark.long, virtual_time]

RELEASE = RELEASE_0_14
GUESTS = NAMES[1:4]


@pytest.fixture(params=["witness on 0.14", "guests on 0.14"])
def versions(request, old):
    """The packages of the witness and of her guests."""
    return (old, gb) if request.param == "witness on 0.14" else (gb, old)


@asynccontextmanager
async def star(old, folder, witness, **options):
    """Start Alice, the only witness. No guest can dial another."""
    async with mixed_network(old, folder, witnesses=1, **options) as network:
        for guest in GUESTS:
            network.transport.set_dialable(guest, False)
        await network.start(witness, "alice")
        yield network


async def test_guests_trade_while_both_sides_change_their_version(old, versions, level, tmp_path):
    async with star(old, tmp_path, versions[0], level=level, loss=0.05) as network:
        await network.start(versions[1], "bob", "carol", alone=None)
        await network.trade("bob", "carol")
        await network.pass_checkpoints("bob", 3)
        await network.start(versions[1], "dave", alone=None)  # by state sync
        await network.trade("dave", "alice")
        await network.start(versions[1], "alice", alone=None)
        await network.start(versions[0], *GUESTS, alone=None)
        await network.trade("carol", "dave")
        await network.pass_checkpoints("carol")
        assert await network.check_settlement() == 0
        assert {network[name].protocol_level for name in network.running} == {level}


async def test_guest_with_a_lost_store_continues_its_log(old, versions, tmp_path):
    async with star(old, tmp_path, versions[0]) as network:
        await network.start(versions[1], "bob", alone=None)
        await network.trade("bob", "alice")
        await network.start(versions[1], "bob", alone=None, store=tmp_path / "empty.db")
        await network.trade("bob", "alice")
        assert await network.check_settlement() == 0 and not network["alice"].proofs()


async def test_guest_with_a_slow_clock_follows_the_witness(old, versions, tmp_path):
    clock = default_clock()
    async with star(old, tmp_path, versions[0], latency_s=(0.01, 0.01)) as network:
        await network.start(versions[1], "bob", clock=lambda: clock() - 3)
        await trio.sleep(15)
        alice, bob = (network[name].now().timestamp() - clock() for name in ("alice", "bob"))
        assert alice == pytest.approx(0, abs=0.505) and bob == pytest.approx(alice, abs=0.005)
        await network.trade("alice", "bob")


async def test_removed_guest_learns_of_its_removal(old, versions, tmp_path):
    async with star(old, tmp_path, versions[0]) as network:
        await network.start(versions[1], "bob", alone=None)
        await network.trade("bob", "alice")
        await network.approve(["alice"], lambda it: it.Remove(KEYS["bob"]))
        await until(lambda: KEYS["bob"] not in network["bob"].membership.members, "the removal")
        with pytest.raises(gb.NotAMember):
            await network.place("bob", "buy", 1)


@real_time
async def test_guest_joins_by_invitation_over_tls(versions, tmp_path):
    witness, guest = versions
    async with (
        witness.start_market(tmp_path / "ann", witness.Market("TEA"), listen="127.0.0.1:0") as ann,
        guest.join_market(ann.invite(), tmp_path / "bob", listen=False) as bob,
    ):
        await ann.place(witness.LimitOrder("TEA", "sell", price=5, quantity=1))
        assert (await bob.place(guest.LimitOrder("TEA", "buy", price=5, quantity=1))).filled == 1
