"""The Node.js peer and a Python peer agree on a key that has several logs, and repeats."""

import shutil
from pathlib import Path
from random import Random

import cbor2
import pytest
import trio
from campaigns.simulated.repeats import History, draw_market
from compatibility.vectors.files import market_state
from reference.authors import START_MS, TestAuthor
from second_peer.process import NodePeer, open_node_peer
from support.repetition import repeated

import gossipbook as gb

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not shutil.which("node"), reason="needs Node.js"),
]

TAG = 2**44 + 0x0102
POLL_S = 0.1


def run(genesis: gb.Genesis, folder: Path, story) -> None:
    """Play a story with a Python peer whose key is 1, and an unlinked Node.js peer."""

    async def main() -> None:
        key, file = TestAuthor(1).keypair, folder / "network"
        genesis.save(file)
        with trio.fail_after(120):
            async with (
                gb.open_peer(genesis, key, transport=gb.TlsTransport("127.0.0.1:0")) as peer,
                open_node_peer(file, TestAuthor(4).keypair) as node,
            ):
                await story(peer, node)
                assert not (await node("status"))["closed"]

    trio.run(main)


async def dial(node: NodePeer, peer: gb.Peer) -> None:
    await node("dial", port=peer.address.rpartition(":")[2])


async def agreed_outcomes(peer: gb.Peer, node: NodePeer) -> list[int]:
    """Wait for equal frontiers, compare the markets, and return the outcome bytes."""
    while peer.frontier_root.hex() != (await node("status"))["frontier"]:
        await trio.sleep(POLL_S)
    await peer.wait_until_caught_up()
    books = await node("books")
    assert [market_state(peer.replica, each) for each in peer.genesis.markets] == books["markets"]
    assert peer.root.hex() == books["root"]
    return [byte for market in books["markets"] for _, byte in market["outcomes"]]


def test_peers_agree_on_a_live_key_with_several_logs_and_a_repeat(tmp_path: Path) -> None:
    async def story(peer: gb.Peer, node: NodePeer) -> None:
        seed, order = TestAuthor(1).keypair.seed, [7, [0, 0, 0, 100, 5, 0]]
        for draw in range(34):  # more logs than a YourHead lists
            await node("submit", seed=seed, tag=TAG + draw, hlc=START_MS << 16, payload=order)
        await dial(node, peer)
        assert await agreed_outcomes(peer, node) == [0, *[27] * 33]
        receipt = await peer.submit(gb.LimitOrder("A", "buy", price=100, quantity=5), client_id=7)
        assert receipt.order_id.seq == TAG << 18
        repeat = gb.CommandId("A", peer.peer_id, (TAG + 1) << 18, 0)
        cancel = await peer.submit(gb.CancelOrder(repeat))
        assert cancel.command_id.seq >= 2**62
        assert (await agreed_outcomes(peer, node))[-1] == 1
        assert peer.order(receipt.order_id).state == "cancelled"

    run(gb.Genesis("second", [gb.Market("A", "1", "1")], start=START_MS), tmp_path, story)


@pytest.mark.parametrize("seed", repeated(range(2), in_ci=1))
def test_peers_agree_on_a_generated_history_of_several_logs(seed: int, tmp_path: Path) -> None:
    random = Random(seed)
    genesis = gb.Genesis("second", [draw_market(random, "A"), gb.Market("B")], start=START_MS)
    seeds = {author.author: author.keypair.seed for author in map(TestAuthor, (1, 2, 3))}
    entries = {(entry.author, entry.seq): entry for entry in History(random, genesis).draw(200)}

    async def story(peer: gb.Peer, node: NodePeer) -> None:
        for entry in entries.values():
            tag, payload = int.from_bytes(entry.author[:-32], "little"), cbor2.loads(entry.payload)
            digests = []
            if entry.kind == 2:
                payload, digests = cbor2.loads(payload[0]), payload[1]
            signer = {"seed": seeds[entry.key], "tag": tag, "hlc": entry.hlc}
            await node("submit", payload=payload, digests=digests, **signer)
        await dial(node, peer)
        assert 27 in await agreed_outcomes(peer, node)

    run(genesis, tmp_path, story)
