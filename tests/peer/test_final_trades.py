"""What users learn of final trades: when to rely on one, and when to wait."""

from __future__ import annotations

from functools import partial

import pytest
import trio
from support.scenario import limit
from support.trio_peers import keypair, linked_peers, told_so_far, until
from support.virtual_time import virtual_time

import gossipbook as gb

pytestmark = virtual_time

WITNESSES = [keypair(number).peer_id for number in (1, 2, 3)]
SEALED = gb.Genesis("sealed", [gb.Market("ONE")], witnesses=WITNESSES[:1])
ALL_MUST_SIGN = gb.Genesis("sealed by three", [gb.Market("ONE")], witnesses=WITNESSES)


async def test_without_witnesses_waiting_is_refused_with_the_remedy() -> None:
    async with linked_peers(1) as (peer,):
        receipt = await peer.submit(limit())
        with pytest.raises(gb.NoFinality, match=r"witnesses=\["):
            await peer.wait_until_final(receipt)
        assert peer.finality is None and not peer.is_final(receipt)


async def test_too_few_witnesses_are_told_and_that_they_are_back() -> None:
    network = gb.MemoryNetwork()
    async with (
        linked_peers(3, genesis=ALL_MUST_SIGN, network=network) as (alice, *_),
        alice.events() as events,
    ):
        network.partition(["2"])
        receipt = await alice.submit(limit())
        with trio.move_on_after(20):
            await alice.wait_until_final(receipt)
        assert not alice.is_final(receipt)
        (stalled,) = await told_so_far(events, gb.FinalityStalled)
        assert (stalled.present, stalled.needed) == (2, 3)
        assert alice.finality is not None and alice.finality.stalled
        network.heal()
        with trio.fail_after(60):
            await alice.wait_until_final(receipt)
        assert len(await told_so_far(events, gb.FinalityResumed)) == 1


async def test_who_waits_is_told_when_the_peer_is_closed() -> None:
    async def wait(peer: gb.Peer, receipt: gb.Receipt) -> None:
        with pytest.raises(gb.PeerClosed):
            await peer.wait_until_final(receipt)

    async with (
        trio.open_nursery() as nursery,
        linked_peers(3, genesis=ALL_MUST_SIGN) as (alice, *_),
    ):
        nursery.start_soon(wait, alice, await alice.submit(limit()))
        await trio.testing.wait_all_tasks_blocked()


async def test_an_order_on_a_branch_that_no_seal_took_is_void() -> None:
    network = gb.MemoryNetwork()
    async with linked_peers(1, genesis=SEALED, network=network) as (witness,):
        opening = partial(gb.open_peer, SEALED, keypair(7), alone=True)
        async with (
            opening(transport=network.transport("one"), bootstrap=["0"]) as one,
            opening(transport=network.transport("other")) as other,
        ):
            await until(lambda: len(one.peers()) == 1, "one is linked")
            await one.wait_until_final(await one.submit(limit("sell")))
            void = await other.submit(limit("buy"))
            other.join("0")
            with (
                trio.fail_after(60),
                pytest.raises(gb.OrderVoided, match="forked its log"),
            ):
                await other.wait_until_final(void)
        assert [len(witness.trades("ONE")), len(witness.proofs())] == [0, 1]
