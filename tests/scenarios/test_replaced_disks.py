"""A network's first peer, which has no bootstrap address, restarts with an empty disk. Its key has
signed entries, but its store has no record of them.
"""

from collections.abc import Iterator
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import Any

import pytest
import trio
from support.scenario import limit
from support.store_files import folder_in_memory
from support.stored_peers import delete
from support.trio_peers import as_unused, keypair, until
from support.virtual_time import virtual_time

import gossipbook as gb

pytestmark = virtual_time

ALICE, BOB, CAROL = (keypair(number).peer_id for number in (1, 2, 3))
MARKETS = [gb.Market("ONE")]
CLUB = gb.Genesis("club", MARKETS, [ALICE, BOB, CAROL], witnesses=[ALICE])


@pytest.fixture
def store() -> Iterator[Path]:
    with folder_in_memory() as folder:
        yield folder / "alice.db"


def first_machine(
    network: gb.MemoryNetwork, store: Path, **options: Any
) -> AbstractAsyncContextManager[gb.Peer]:
    """Open Alice's peer, without a bootstrap address."""
    return gb.open_peer(
        CLUB, keypair(1), transport=network.transport("alice"), store=store, seed=1, **options
    )


def member(number: int, network: gb.MemoryNetwork) -> AbstractAsyncContextManager[gb.Peer]:
    transport = network.transport(f"member {number}")
    return gb.open_peer(
        CLUB, keypair(number), transport=transport, bootstrap=["alice"], seed=number
    )


@pytest.mark.long
async def test_founding_peer_resumes_its_log_after_a_disk_replacement(store: Path) -> None:
    """It is also the only witness, and votes again once it has recovered its history."""
    network = gb.MemoryNetwork(link=gb.Link(latency=(0.005, 0.02)))
    async with member(2, network) as bob, member(3, network):
        async with first_machine(network, store, alone=True) as alice:
            for _ in range(5):
                receipt = await alice.submit(limit())
            with trio.fail_after(30):
                await bob.wait_until_final(await bob.submit(limit("buy")))
        delete(store)
        network.partition(["alice"])
        async with first_machine(network, store) as alice:
            with pytest.raises(gb.OwnHeadUnconfirmed, match=r"store was lost.*`rejoin`"):
                await alice.submit(limit())
            alice.rejoin()
            with pytest.raises(gb.OwnHeadUnconfirmed, match="has heard from"):
                await alice.submit(limit())  # the others have not reconnected yet
            assert alice.entry_count == 0
            network.heal()
            await until(lambda: alice.can_submit, "somebody has confirmed its log", within_s=60)
            assert (await alice.submit(limit())).command_id.seq == receipt.command_id.seq + 1
            with trio.fail_after(30):
                await bob.wait_until_final(await bob.submit(limit("buy")))
        assert bob.proofs() == []


async def test_founding_peer_with_an_intact_store_can_sign_alone(store: Path) -> None:
    async with first_machine(gb.MemoryNetwork(), store, alone=True) as alice:
        await alice.submit(limit())
    async with first_machine(gb.MemoryNetwork(), store) as alice:
        assert (await alice.submit(limit())).command_id.seq == 1


@pytest.mark.parametrize(
    ("members", "in_file"),
    [([ALICE], True), (None, True), ([ALICE, BOB], False)],
    ids=["the only member", "no list of members", "a store in memory"],
)
async def test_first_order_is_signed_at_once_if_no_earlier_log_is_expected(
    members: list[gb.PeerId] | None, in_file: bool, store: Path
) -> None:
    genesis = gb.Genesis("club", MARKETS, members, witnesses=[ALICE])
    kept = gb.SqliteStore(store) if in_file else gb.MemoryStore()
    async with gb.open_peer(genesis, as_unused(keypair(1)), store=kept) as alice:
        with trio.fail_after(5):
            await alice.place(limit())
