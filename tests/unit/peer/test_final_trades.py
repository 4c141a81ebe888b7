"""Waiting for finality: stalls, closing, and voided orders."""

from functools import partial

import pytest
import trio
from support.scenario import limit
from support.trio_peers import drain_events, keypair, linked_peers, until
from support.virtual_time import virtual_time

import gossipbook as gb

pytestmark = virtual_time

WITNESSES = [keypair(number).peer_id for number in (1, 2, 3)]
SEALED = gb.Genesis("sealed", [gb.Market("ONE")], witnesses=WITNESSES[:1])
ALL_MUST_SIGN = gb.Genesis("sealed by three", [gb.Market("ONE")], witnesses=WITNESSES)


async def test_wait_until_final_without_witnesses_raises_no_finality() -> None:
    async with linked_peers(1) as (peer,):
        receipt = await peer.submit(limit())
        with pytest.raises(gb.NoFinality, match=r"witnesses=\["):
            await peer.wait_until_final(receipt)
        assert peer.finality is None and not peer.is_final(receipt)


async def test_peer_emits_events_when_finality_stalls_and_resumes() -> None:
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
        (stalled,) = await drain_events(events, gb.FinalityStalled)
        assert (stalled.present, stalled.needed) == (2, 3)
        assert alice.finality is not None and alice.finality.stalled
        network.heal()
        with trio.fail_after(60):
            await alice.wait_until_final(receipt)
        assert len(await drain_events(events, gb.FinalityResumed)) == 1


async def test_wait_until_final_raises_peer_closed_when_the_peer_closes() -> None:
    async def wait(peer: gb.Peer, receipt: gb.Receipt) -> None:
        with pytest.raises(gb.PeerClosed):
            await peer.wait_until_final(receipt)

    async with (
        trio.open_nursery() as nursery,
        linked_peers(3, genesis=ALL_MUST_SIGN) as (alice, *_),
    ):
        nursery.start_soon(wait, alice, await alice.submit(limit()))
        await trio.testing.wait_all_tasks_blocked()


async def test_order_on_the_unsealed_branch_of_a_fork_is_voided() -> None:
    network = gb.MemoryNetwork()
    async with linked_peers(1, genesis=SEALED, network=network) as (witness,):
        opening = partial(gb.open_peer, SEALED, keypair(7), alone=True)
        async with (
            opening(transport=network.transport("one"), bootstrap=["0"]) as original,
            opening(transport=network.transport("other")) as clone,
        ):
            await until(lambda: len(original.peers()) == 1, "the original is linked")
            await original.wait_until_final(await original.submit(limit("sell")))
            void = await clone.submit(limit("buy"))
            clone.join("0")
            with (
                trio.fail_after(60),
                pytest.raises(gb.OrderVoided, match="has signed in its place"),
            ):
                await clone.wait_until_final(void)
        assert [len(witness.trades("ONE")), len(witness.proofs())] == [0, 1]
