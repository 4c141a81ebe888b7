"""A key that is reopened without its store continues its log, or waits before it signs."""

import pytest
import trio
from support.scenario import GENESIS, limit
from support.trio_peers import keypair
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.peer import keys

pytestmark = virtual_time


@pytest.mark.parametrize("witness_count", [0, 1, 2])
@pytest.mark.parametrize("is_new_process", [False, True])
async def test_reopened_key_continues_its_log(witness_count, is_new_process, tmp_path, monkeypatch):
    key = gb.Keypair.load_or_create(tmp_path / "key")
    members = [key.peer_id, keypair(2).peer_id]
    genesis = GENESIS.changed(members=members, witnesses=members[:witness_count])
    network = gb.MemoryNetwork(link=gb.Link(latency=(0.02, 0.02)))
    at_alice, at_bob = network.transport("alice"), network.transport("bob")
    async with gb.open_peer(genesis, keypair(2), transport=at_bob, bootstrap=["alice"]) as bob:
        for seq in range(2):
            async with gb.open_peer(genesis, key, transport=at_alice) as alice:
                if witness_count == 1:
                    alice.rejoin()
                receipt = await alice.submit(limit())
                assert receipt.command_id.seq == seq
                await bob.submit(limit())
                await trio.sleep(5)
                assert alice.root == bob.root
                if witness_count:
                    assert len(bob.book("ONE", final=True).orders) == 2 * (seq + 1)
            if is_new_process:
                key = gb.Keypair.load_or_create(tmp_path / "key")
                monkeypatch.setattr(keys, "_running", set())


@pytest.mark.parametrize(
    ("is_loaded", "options", "is_unanswered"),
    [
        (False, {}, True),
        (True, {}, True),
        (True, {"alone": True}, False),
        (True, {"transport": None}, False),
        (True, {"store": gb.MemoryStore}, False),
    ],
)
@pytest.mark.parametrize("witness_count", [0, 1])
async def test_unanswered_start_signs_after_two_seconds_only_without_witnesses(
    witness_count, is_loaded, options, is_unanswered, tmp_path
):
    key = gb.Keypair.load_or_create(tmp_path / "key")
    genesis = GENESIS.changed(witnesses=[keypair(2).peer_id] * witness_count)
    options = {"transport": gb.MemoryNetwork().transport(), **options}
    if "store" in options:
        options["store"] = options["store"]()
    async with gb.open_peer(genesis, key, **options) as peer:
        await peer.submit(limit())
    key, start_s = gb.Keypair.load(tmp_path / "key") if is_loaded else key, trio.current_time()
    async with gb.open_peer(genesis, key, **options) as peer:
        waited_s = trio.current_time() - start_s
        assert waited_s == pytest.approx(2 if is_unanswered and not witness_count else 0)
        assert peer.can_submit != (is_unanswered and witness_count > 0)
