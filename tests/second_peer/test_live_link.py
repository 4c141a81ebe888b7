"""Two Node.js peers and three Python peers trade over TLS on loopback, and reach equal books.

A seed fixes the old history, which a Node.js peer signs with chosen timestamps. It also fixes the
live commands, but their merge order depends on the clock. Odd seeds have a closed network.
The test fails without Node.js, so that the release check cannot pass by skipping it.
"""

import time
from contextlib import AsyncExitStack
from pathlib import Path
from random import Random

import cbor2
import pytest
import trio
from compatibility.vectors.files import market_state
from reference.authors import START_MS
from second_peer.flow import Author, make_genesis
from second_peer.process import NodePeer, listener_pem, open_node_peer
from second_peer.stories import dial
from support.repetition import soak_except

import gossipbook as gb
from gossipbook.book.payload import decode_payload, user_command

pytestmark = [pytest.mark.long, pytest.mark.release]

ENTRIES = 375
"""The entries of the old history, and again of live trading: about 6,000 commands together."""

POLL_S = 0.2


@pytest.mark.parametrize("seed", soak_except(range(1, 11), 1))
def test_second_peer_and_python_peers_reach_equal_books(seed: int, tmp_path: Path) -> None:
    async def main() -> None:
        with trio.fail_after(300):
            async with AsyncExitStack() as stack:
                network = MixedNetwork(seed, tmp_path / "network", stack)
                await network.start()
                await network.fetch_old_history_from_node()
                await network.trade_with_late_entries()
                await network.fork_a_log()
                await network.join_through_node()
                await network.compare_cuts()

    trio.run(main)


class MixedNetwork:
    """The stages of the test. Each ends once the two implementations agree."""

    def __init__(self, seed: int, file: Path, stack: AsyncExitStack) -> None:
        self.random, self.file, self.stack = Random(seed), file, stack
        keys = [gb.Keypair.from_seed(self.random.randbytes(32)) for _ in range(9)]
        self.genesis = make_genesis(keys, is_closed=seed % 2 == 1, span_ms=ENTRIES)
        self.genesis.save(file)
        self.twin_key, self.newcomer_key = keys[:2]
        self.ann, self.bob = (
            Author(self.random, self.genesis, key, is_raw=False) for key in keys[2:4]
        )
        self.node_author, self.late_author, *self.old_authors = (
            Author(self.random, self.genesis, key, is_raw=True) for key in keys[4:]
        )
        self.peers: list[gb.Peer] = []

    async def start(self) -> None:
        await self._add_python_peer(self.ann.key)
        await self._add_python_peer(self.bob.key, self.peers[0].address)
        node = open_node_peer(self.file, self.node_author.key)
        self.node = await self.stack.enter_async_context(node)
        assert (await self.node("status"))["network"] == self.genesis.network_id.hex()

    async def fetch_old_history_from_node(self) -> None:
        for step in range(ENTRIES):
            author = self.random.choice(self.old_authors)
            await self._backdate(self.node, author, max(0, step + self.random.randint(-3, 3)))
        await dial(self.node, self.peers[0])
        await self._agree_with(self.node)

    async def trade_with_late_entries(self) -> None:
        peers = {self.ann: self.peers[0], self.bob: self.peers[1]}
        for step in range(ENTRIES):
            author = self.random.choice([*peers, self.node_author, self.late_author])
            now_ms = time.time_ns() // 10**6
            if author is self.node_author:
                await self.node("submit", payload=author.payload(now_ms))
            elif author is self.late_author:
                await self._backdate(self.node, author, step)
            else:
                await submit(peers[author], author.payload(now_ms))
        await self._agree_with(self.node)

    async def fork_a_log(self) -> None:
        async with open_node_peer(self.file, self.twin_key) as twin:
            await dial(twin, self.peers[1])
            await self._agree_with(twin)
            await twin("hangUp")
            forked_at = self.late_author.seq
            for signer in self.node, twin:
                for _ in range(self.random.randint(1, 20)):
                    await self._backdate(signer, self.late_author, ENTRIES)
            await self._agree_with(self.node)
            await dial(twin, self.peers[1])
            # The first proof may have a higher seq.
            while [proof.seq for proof in self.peers[0].proofs()] != [forked_at]:
                await trio.sleep(POLL_S)
            await self._agree_with(self.node)

    async def join_through_node(self) -> None:
        port = await self.node("listen", pem=listener_pem())
        await self._add_python_peer(self.newcomer_key, f"127.0.0.1:{port}")
        await self._agree_with(self.node)

    async def compare_cuts(self) -> None:
        while not all(link.book_equal for peer in self.peers for link in peer.links()):
            await trio.sleep(POLL_S)
        while not (status := await self.node("status"))["cuts"]["equal"]:
            await trio.sleep(POLL_S)
        assert not status["closed"] and not status["cuts"]["different"], status
        assert [peer.statistics().gossip.audits for peer in self.peers] == [0, 0, 0]

    async def _add_python_peer(self, key: gb.Keypair, *bootstrap: str) -> None:
        transport = gb.TlsTransport("127.0.0.1:0")
        peer = gb.open_peer(self.genesis, key, transport=transport, bootstrap=bootstrap)
        self.peers.append(await self.stack.enter_async_context(peer))

    async def _backdate(self, node: NodePeer, author: Author, after_start_ms: int) -> None:
        time_ms = START_MS + after_start_ms
        hlc = time_ms << 16 | self.random.choice([0, 0, 1, 65_535])
        await node("submit", seed=author.key.seed, hlc=hlc, payload=author.payload(time_ms))

    async def _agree_with(self, node: NodePeer) -> None:
        while True:
            status = await node("status")
            assert not status["closed"]
            if all(peer.frontier_root.hex() == status["frontier"] for peer in self.peers):
                break
            await trio.sleep(POLL_S)
        books = await node("books")
        for peer in self.peers:
            await peer.wait_until_caught_up()
            for market, theirs in zip(self.genesis.markets, books["markets"], strict=True):
                assert market_state(peer.replica, market) == theirs, market.symbol
            assert peer.root.hex() == books["root"]


async def submit(peer: gb.Peer, items: list[list[int]]) -> None:
    markets = peer.genesis.markets
    commands = [
        user_command(instruction, markets[instruction.market], peer.peer_id)
        for instruction in decode_payload(cbor2.dumps(items), len(markets))
    ]
    await peer.submit(commands)
