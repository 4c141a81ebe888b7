"""The Node.js peer and a Python peer agree on a key that has several logs, and repeats."""

import shutil
from pathlib import Path
from random import Random

import pytest
from campaigns.simulated.repeats import History, draw_market
from reference.authors import START_MS, TestAuthor
from second_peer.process import NodePeer
from second_peer.stories import agreed_outcomes, dial, run, sign_copies
from support.repetition import repeated

import gossipbook as gb

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not shutil.which("node"), reason="needs Node.js"),
]

TAG = 2**44 + 0x0102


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
    entries = History(random, genesis).draw(200)

    async def story(peer: gb.Peer, node: NodePeer) -> None:
        await sign_copies(node, entries)
        await dial(node, peer)
        assert 27 in await agreed_outcomes(peer, node)

    run(genesis, tmp_path, story)
