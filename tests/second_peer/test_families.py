"""The Node.js peer and a Python peer trade references, items and slots."""

import shutil
from datetime import timedelta
from pathlib import Path
from random import Random

import pytest
from reference.authors import START_MS, TestAuthor
from second_peer.process import NodePeer
from second_peer.stories import agreed_outcomes, dial, run, sign_copies
from support.labelled_histories import LabelledHistory, draw_genesis
from support.repetition import repeated

import gossipbook as gb

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not shutil.which("node"), reason="needs Node.js"),
]


def test_peers_trade_with_references_in_a_fixed_market_an_item_and_a_slot(tmp_path: Path) -> None:
    funds = {TestAuthor(number).author: gb.Funds(8, 500) for number in (1, 4)}
    slots = gb.Market("CPU/*", every=timedelta(hours=1), ahead=3, funds=funds)
    markets = [gb.Market("GOLD"), gb.Market("ITEM/*", family=True), slots]

    async def story(peer: gb.Peer, node: NodePeer) -> None:
        await dial(node, peer)
        symbols = ["GOLD", "ITEM/sword", slots.slot(peer.now(), 1)]
        for symbol in symbols:
            await peer.submit(gb.LimitOrder(symbol, "sell", price=9, quantity=5, ref="rack 7"))
        assert await agreed_outcomes(peer, node) == [0, 0, 0]
        labels = [f"{symbol.partition('/')[2]} jöb".encode() for symbol in symbols]
        await node("submit", payload=[[1, market, 0, 2] for market in range(3)], labels=labels)
        assert await agreed_outcomes(peer, node) == [0] * 6
        for symbol in symbols:
            (fill,) = peer.fills(symbol)
            assert (fill.quantity, fill.ref, fill.other_ref) == (2, "rack 7", "jöb")
        assert peer.available(symbols[-1]) == gb.Funds(3, 518)

    run(gb.Genesis("second", markets, start=START_MS), tmp_path, story)


@pytest.mark.parametrize("seed", repeated(range(10), in_ci=1))
def test_peers_agree_on_a_generated_history_with_labels(seed: int, tmp_path: Path) -> None:
    random = Random(seed)
    genesis = draw_genesis(random)
    entries = LabelledHistory(random, genesis).draw(200)

    async def story(peer: gb.Peer, node: NodePeer) -> None:
        await sign_copies(node, entries)
        await dial(node, peer)
        assert {21, 24, 27} <= {*await agreed_outcomes(peer, node)}

    run(genesis, tmp_path, story)
