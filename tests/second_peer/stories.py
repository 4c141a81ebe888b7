"""Plays a story between the Node.js peer and one Python peer, and compares their books."""

from pathlib import Path

import cbor2
import trio
from compatibility.vectors.files import market_state
from reference.authors import TestAuthor
from second_peer.process import NodePeer, open_node_peer

import gossipbook as gb
from gossipbook.log.entry import KIND_ANNOTATED, Entry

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


async def sign_copies(node: NodePeer, entries: list[Entry]) -> None:
    """Let the Node.js peer sign these entries of the keys 1 to 3, but only one for each place."""
    seeds = {author.author: author.keypair.seed for author in map(TestAuthor, (1, 2, 3))}
    for entry in {(entry.author, entry.seq): entry for entry in entries}.values():
        tag, payload = int.from_bytes(entry.author[:-32], "little"), cbor2.loads(entry.payload)
        annotations = {}
        if entry.kind == KIND_ANNOTATED:
            annotations = dict(zip(("digests", "labels"), payload[1:], strict=False))
            payload = cbor2.loads(payload[0])
        signer = {"seed": seeds[entry.key], "tag": tag, "hlc": entry.hlc}
        await node("submit", payload=payload, **annotations, **signer)
