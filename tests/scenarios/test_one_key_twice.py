"""Processes run with one key, for example when a new version starts before the old one exits.

"alice 2" is started with Alice's key and an empty store. Bob and Carol are linked to both, and only
one of the two may sign at any time.
"""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
import trio
from support.repetition import repeated
from support.scenario import limit
from support.store_files import folder_in_memory
from support.stored_peers import StoredPeers, place_of, stored_peers
from support.trio_peers import until
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.log.ids import count_before
from gossipbook.randomness import SeededRandom

pytestmark = virtual_time


@pytest.fixture
def tmp_path() -> Iterator[Path]:
    with folder_in_memory() as folder:
        yield folder


async def start_second_process(peers: StoredPeers) -> gb.Peer:
    """Start a second process with Alice's key while she trades, and return it once caught up."""
    await peers.trade("alice", "bob", turns=3)
    second = await peers.open("alice 2")
    await trio.sleep(3)
    await peers.trade("alice", "bob")
    await peers.converge()
    return second


@pytest.mark.long
async def test_second_process_refuses_to_sign_and_logs_the_reason(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO")
    async with stored_peers(tmp_path, "alice", "bob", "carol") as peers:
        second = await start_second_process(peers)
        with pytest.raises(
            gb.OwnHeadUnconfirmed, match="another process uses this key; stop one of the two"
        ):
            await second.submit(limit())
        assert second.entry_count == 8, "it still replicates"
        lines = [record.message for record in caplog.records if "another process" in record.message]
        (line,) = lines
        assert line.startswith("not caught up")
        assert line.endswith(": another process uses this key; stop one of the two")
        assert len(peers.running["bob"].peers()) == 2, "a key counts once"
        await peers.trade("alice")
        await peers.converge()
        assert peers.proofs() == []


@pytest.mark.parametrize(("end", "at_most_s"), [("close", 1.5), ("crash", 4), ("cut off", 5)])
async def test_second_process_can_sign_once_the_first_has_stopped(
    tmp_path: Path, end: str, at_most_s: float
) -> None:
    async with stored_peers(tmp_path, "alice", "bob", "carol") as peers:
        second = await start_second_process(peers)
        if end == "cut off":
            peers.network.partition(["alice"])
        else:
            await (peers.close if end == "close" else peers.crash)("alice")
        await until(lambda: second.can_submit, "it may sign", within_s=at_most_s)
        receipt = await second.submit(limit())
        assert place_of(receipt) == 4, "after all that the first has signed"
        assert peers.proofs() == []


@pytest.mark.parametrize("silently", [False, True], ids=["killed", "power loss"])
async def test_restarted_process_is_not_mistaken_for_a_duplicate(
    tmp_path: Path, silently: bool
) -> None:
    async with stored_peers(tmp_path, "alice", "bob", "carol") as peers:
        await peers.trade("alice", "bob", turns=3)
        await trio.sleep(1)
        if silently:
            peers.network.partition(["alice"])  # the links stay open, but unresponsive
        await peers.crash("alice")
        peers.network.heal()
        started_s = trio.current_time()
        alice = await peers.open("alice")
        assert place_of(await alice.submit(limit())) == 3
        assert trio.current_time() - started_s < (4.5 if silently else 0.5)


@pytest.mark.long
async def test_reconnecting_process_is_not_mistaken_for_a_duplicate(tmp_path: Path) -> None:
    async with stored_peers(tmp_path, "alice", "bob", "carol") as peers:
        await peers.trade("alice")
        for _ in range(3):
            peers.network.partition(["alice"])
            await trio.sleep(6)
            peers.network.heal()
            await until(lambda: len(peers.running["alice"].peers()) == 2, "linked", within_s=60)
            await peers.trade("alice", "bob")
        await peers.converge()
        assert peers.proofs() == []


@pytest.mark.long
async def test_process_that_briefly_loses_its_links_keeps_the_right_to_sign(tmp_path: Path) -> None:
    async with stored_peers(tmp_path, "alice", "bob", "carol") as peers:
        second = await start_second_process(peers)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(assert_submit_refused, second)
            for _ in range(3):
                await trio.sleep(1.5)
                for connection in list(peers.network._endpoints[b"alice"]._connections):
                    connection.close()
        await peers.trade("alice", "bob")
        await peers.converge()
        assert peers.proofs() == []


async def assert_submit_refused(peer: gb.Peer) -> None:
    with pytest.raises(gb.OwnHeadUnconfirmed):
        await peer.submit(limit())


@pytest.mark.long
@pytest.mark.parametrize("seed", repeated(range(4), in_ci=1))
async def test_key_never_forks_while_processes_sharing_it_start_and_stop(
    tmp_path: Path, seed: int
) -> None:
    """Up to three processes run at once, each with its own store, and submit whenever they can."""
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
        await peers.converge()
        assert peers.proofs() == []
    assert len(signed) > 20
    counts = sorted(map(count_before, signed))
    assert counts == list(range(len(signed))), "each process has read all earlier entries"


@pytest.mark.long
@pytest.mark.parametrize("seed", repeated(range(24), in_ci=1))
async def test_key_never_forks_however_many_processes_start_together(
    tmp_path: Path, seed: int
) -> None:
    """Three to six processes dial the same neighbours, submit whenever they can, and stop."""
    random, signed = SeededRandom(seed), list[int]()
    neighbours = ["bob", "carol", "dave"][: random.between(2, 3)]
    spread_ms = random.choice([1, 50, 1_000, 5_000])

    async def run_process(name: str) -> None:
        await trio.sleep(random.below(spread_ms) / 1000)
        peer = await peers.open(name, contacts=random.sample(neighbours, len(neighbours)))
        with trio.move_on_after(random.between(2, 12)):
            while True:
                with suppress(gb.OwnHeadUnconfirmed):
                    signed.append((await peer.submit(limit())).command_id.seq)
                await trio.sleep(0.3)
        await trio.sleep(0.1)  # an entry that is lost in a crash may be signed again
        await (peers.close if random.below(2) else peers.crash)(name)

    async with stored_peers(tmp_path, *neighbours, seed=seed) as peers:
        async with trio.open_nursery() as nursery:
            for number in range(random.between(3, 6)):
                nursery.start_soon(run_process, f"alice {number}")
        signed.append((await (await peers.open("alice")).submit(limit())).command_id.seq)
        await peers.converge()
        assert peers.proofs() == []
    assert len(set(signed)) == len(signed), "no seq is signed twice"


@pytest.mark.long
async def test_second_of_three_processes_takes_over_and_then_the_third(tmp_path: Path) -> None:
    async with stored_peers(tmp_path, "alice", "bob", "carol") as peers:
        second = await start_second_process(peers)
        third = await peers.open("alice 3", contacts=["bob", "carol"])
        await trio.sleep(20)
        await peers.close("alice")
        await until(lambda: second.can_submit, "the second may sign", within_s=1.5)
        await peers.trade("alice 2")
        with pytest.raises(gb.OwnHeadUnconfirmed, match="another process uses this key"):
            await third.submit(limit())
        await peers.close("alice 2")
        await until(lambda: third.can_submit, "the third may sign", within_s=1.5)
        assert place_of(await third.submit(limit())) == 5
