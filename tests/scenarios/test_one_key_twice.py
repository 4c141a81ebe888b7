"""Two processes run with one key: a new version is started before the old one has ended, say.

"alice 2" is started with Alice's key and an empty store. Bob and Carol are linked to both, and only
one of the two may sign at any time.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
import trio
from support.scenario import limit
from support.store_files import folder_in_memory
from support.stored_peers import StoredPeers, stored_peers
from support.trio_peers import until
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.randomness import SeededRandom

pytestmark = virtual_time


@pytest.fixture
def tmp_path() -> Iterator[Path]:
    with folder_in_memory() as folder:
        yield folder


async def both_run(peers: StoredPeers) -> gb.Peer:
    """Alice trades, and the second process has caught up. Returns the latter."""
    await peers.trade("alice", "bob", rounds=3)
    second = await peers.open("alice 2")
    await trio.sleep(3)
    await peers.trade("alice", "bob")
    await peers.equal()
    return second


async def test_the_second_process_signs_nothing_and_says_why(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO")
    async with stored_peers(tmp_path, "alice", "bob", "carol") as peers:
        second = await both_run(peers)
        with pytest.raises(
            gb.OwnHeadUnconfirmed, match="another process uses this key; stop one of the two"
        ):
            await second.submit(limit())
        assert second.entry_count == 8, "it sees what happens"
        told = [record.message for record in caplog.records if "another process" in record.message]
        (line,) = told
        assert line.startswith("not caught up")
        assert line.endswith(": another process uses this key; stop one of the two")
        assert len(peers.running["bob"].peers()) == 2, "a key counts once"
        await peers.trade("alice")
        await peers.equal()
        assert peers.proofs() == []


@pytest.mark.parametrize(("end", "at_most_s"), [("close", 1.5), ("crash", 4), ("cut off", 5)])
async def test_the_second_process_goes_on_once_the_first_has_ended(
    tmp_path: Path, end: str, at_most_s: float
) -> None:
    async with stored_peers(tmp_path, "alice", "bob", "carol") as peers:
        second = await both_run(peers)
        if end == "cut off":
            peers.network.partition(["alice"])
        else:
            await (peers.close if end == "close" else peers.crash)("alice")
        await until(lambda: second.can_submit, "it may sign", within_s=at_most_s)
        receipt = await second.submit(limit())
        assert receipt.command_id.seq == 4, "after all that the first has signed"
        assert peers.proofs() == []


@pytest.mark.parametrize("silently", [False, True], ids=["killed", "power loss"])
async def test_a_process_that_is_started_again_is_no_second_one(
    tmp_path: Path, silently: bool
) -> None:
    async with stored_peers(tmp_path, "alice", "bob", "carol") as peers:
        await peers.trade("alice", "bob", rounds=3)
        await trio.sleep(1)
        if silently:
            peers.network.partition(["alice"])  # the links stand, and nobody answers
        await peers.crash("alice")
        peers.network.heal()
        started_s = trio.current_time()
        alice = await peers.open("alice")
        assert (await alice.submit(limit())).command_id.seq == 3
        assert trio.current_time() - started_s < (4.5 if silently else 0.5)


async def test_a_link_that_is_made_anew_is_no_second_process(tmp_path: Path) -> None:
    async with stored_peers(tmp_path, "alice", "bob", "carol") as peers:
        await peers.trade("alice")
        for _ in range(3):
            peers.network.partition(["alice"])
            await trio.sleep(6)
            peers.network.heal()
            await until(lambda: len(peers.running["alice"].peers()) == 2, "linked", within_s=60)
            await peers.trade("alice", "bob")
        await peers.equal()
        assert peers.proofs() == []


async def test_a_process_that_loses_its_links_for_a_moment_keeps_the_key(tmp_path: Path) -> None:
    async with stored_peers(tmp_path, "alice", "bob", "carol") as peers:
        second = await both_run(peers)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(is_refused, second)
            for _ in range(3):
                await trio.sleep(1.5)
                for connection in list(peers.network._endpoints[b"alice"]._connections):
                    connection.close()
        await peers.trade("alice", "bob")
        await peers.equal()
        assert peers.proofs() == []


async def is_refused(peer: gb.Peer) -> None:
    with pytest.raises(gb.OwnHeadUnconfirmed):
        await peer.submit(limit())


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
async def test_no_key_is_burnt_whenever_processes_with_it_come_and_go(
    tmp_path: Path, seed: int
) -> None:
    """Up to three at once, each with a store of its own, and each trades whenever it may."""
    random, signed = SeededRandom(seed), list[int]()

    async def trade(name: str) -> None:
        while name in peers.running:
            with suppress(gb.OwnHeadUnconfirmed, gb.PeerClosed):
                signed.append((await peers.running[name].submit(limit())).command_id.seq)
            await trio.sleep(random.below(200) / 1000)

    names = ["alice", "alice 2", "alice 3"]
    async with stored_peers(tmp_path, "bob", "carol", seed=seed) as peers:
        async with trio.open_nursery() as nursery:
            for _ in range(14):
                name = random.choice(names)
                if name in peers.running:
                    await (peers.close if random.below(2) else peers.crash)(name)
                else:
                    contacts = random.sample(["bob", "carol"], 2)
                    await peers.open(name, contacts=contacts)
                    nursery.start_soon(trade, name)
                await trio.sleep(random.below(6_000) / 1000)
            for name in names:
                if name in peers.running:
                    await peers.close(name)
        await peers.equal()
        assert peers.proofs() == []
    assert len(signed) > 20
    assert sorted(signed) == list(range(len(signed))), "each number once, whoever signed it"
