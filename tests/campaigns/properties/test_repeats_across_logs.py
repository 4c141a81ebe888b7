"""Replicas agree with the reference model on histories whose logs repeat each other's calls."""

from collections import Counter
from contextlib import AsyncExitStack
from random import Random

import pytest
import trio
from campaigns.simulated.repeats import (
    NOW_MS,
    History,
    draw_market,
    model_of,
    play_history,
    play_labelled_history,
)
from reference.authors import START_MS, TestAuthor, fresh
from support.edits import Edit, plant
from support.repetition import repeated
from support.tiny_windows import SIZES_BY_SEED, tiny_windows
from support.virtual_time import run_in_virtual_time

import gossipbook as gb
from gossipbook.replica.stored import Write
from gossipbook.storage.restoring import new_replica

BATCH = 6


@pytest.mark.long
@pytest.mark.parametrize("first_seed", repeated(range(0, 8 * BATCH, BATCH), in_ci=1))
def test_replicas_agree_with_the_reference(first_seed):
    counts = sum(map(play_history, range(first_seed, first_seed + BATCH)), Counter())
    assert all(counts[name] for name in ("repeats", "forks", "packings", "swaps", "cached starts"))


@pytest.mark.long
def test_replicas_agree_with_the_reference_in_a_family():
    assert play_labelled_history(0)["repeats"]


@pytest.mark.long
@pytest.mark.release
def test_histories_find_a_repeat_that_ignores_labels(monkeypatch):
    plant(Edit("repeats._terms", "terms + command.label", "terms"), monkeypatch)
    with pytest.raises(AssertionError):
        for seed in range(30):
            play_labelled_history(seed)


@pytest.mark.long
@pytest.mark.parametrize("seed", repeated(range(24), in_ci=1))
def test_peers_that_begin_with_different_logs_never_recheck_their_books(seed):
    random = Random(seed)
    genesis = gb.Genesis("repeats", [draw_market(random, "A"), gb.Market("B")], start=START_MS)
    entries = History(random, genesis).draw(60)
    logs = sorted({entry.author for entry in entries})
    holders = {log: random.randrange(3) for log in logs}
    network = gb.MemoryNetwork(seed=seed, link=gb.Link(latency=(0.005, 0.2)))

    async def open_holder(stack, number):
        key, store = TestAuthor(10 + number).keypair, gb.MemoryStore()
        held = [fresh(entry) for entry in entries if holders[entry.author] == number]
        added = new_replica(genesis).add(held, local_ms=NOW_MS)
        async with store.open(genesis, key.peer_id) as opened:
            await opened.write(Write([*map(fresh, added.entries)], added.proofs))
        peer = gb.open_peer(
            genesis,
            key,
            store=store,
            transport=network.transport(f"peer {number}"),
            bootstrap=["peer 0"] if number else [],
            clock=lambda: NOW_MS / 1_000 + trio.current_time(),
            seed=number,
        )
        return await stack.enter_async_context(peer)

    async def main():
        async with AsyncExitStack() as stack:
            peers = [await open_holder(stack, number) for number in range(3)]
            await trio.sleep(20)
            roots = [market.root() for market in model_of(genesis, entries).values()]
            for peer in peers:
                assert [peer.book(symbol).root for symbol in "AB"] == roots
                assert peer.links() and all(link.book_equal for link in peer.links())
                assert peer.statistics().gossip.audits == peer.replica.rebuilt_count == 0

    with tiny_windows(**SIZES_BY_SEED[seed % len(SIZES_BY_SEED)]):
        run_in_virtual_time(main)
