"""Peers with their old stores follow a network that was continued after a disaster."""

from pathlib import Path

import pytest
import trio
from support.scenario import limit
from support.trio_peers import at_address, keypair, linked_peers
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.finality.continuation import migration

pytestmark = virtual_time

KEYS = [keypair(number) for number in range(1, 6)]
IDS = [key.peer_id for key in KEYS]
TEA, SOL = gb.Market("TEA"), gb.Market("SOL", "0.01")
CLUB = gb.Genesis("club", [TEA], {f"p{n}": key for n, key in enumerate(IDS)}, witnesses=IDS[:4])


@pytest.mark.long
async def test_network_can_be_continued_after_losing_its_quorum(
    tmp_path: Path,
) -> None:
    stores = [tmp_path / f"{index}.db" for index in range(5)]
    async with linked_peers(5, genesis=CLUB, stores=stores) as peers:
        resting = await peers[4].place(limit("sell", 5, 10, market="TEA"), client_id=7)
        await peers[0].place(limit("buy", 5, 1, market="TEA"))
        positions = [peer.position("TEA") for peer in peers]
        (trade,) = await peers[0].ledger("TEA")
    for index in (2, 3):
        stores[index].unlink()
    last_word = gb.last_word(stores[1], KEYS[1])
    assert gb.last_word(stores[1], KEYS[1]) == last_word
    with pytest.raises(gb.UsageError, match="this is the key of"):
        gb.last_word(stores[1], KEYS[0])
    file = tmp_path / "next.network"
    terms = CLUB.changed(markets=[TEA, SOL])
    following = gb.continue_network(stores[0], file, terms, [last_word])
    assert (
        gb.continue_network(stores[0], file, terms, [last_word])
        == following
        == gb.Genesis.load(file)
    )
    async with linked_peers(5, genesis=following, stores=stores, alone=None) as peers:
        assert [peer.position("TEA") for peer in peers] == positions
        assert [await peer.ledger("TEA") for peer in peers] == [[trade]] * 5
        assert [await peer.bill("TEA") for peer in peers] == positions
        again = await peers[4].submit(limit("sell", 5, 10, market="TEA"), client_id=7)
        assert again == resting.receipt, "placed once"
        assert (await peers[3].place(limit("buy", 5, 2, market="TEA"))).state == "filled"
        assert (await peers[2].place(limit("sell", 25, market="SOL"))).state == "open"


async def continue_without_an_order_of_bob(tmp_path: Path) -> tuple[gb.Genesis, list[Path]]:
    """Return a network that Ann, its sole witness, has continued while Bob held an unsent order,
    and their stores. Bob cannot compute its first state, which has an earlier order of his.
    """
    pair = gb.Genesis("pair", [TEA], IDS[:2], witnesses=IDS[:1])
    stores = [tmp_path / "ann.db", tmp_path / "bob.db"]
    network = gb.MemoryNetwork()
    async with at_address(network, 2, "bob", "ann", genesis=pair, store=stores[1]) as bob:
        async with at_address(network, 1, "ann", genesis=pair, store=stores[0], alone=True):
            await bob.place(limit("sell", 9, market="TEA"))
        await bob.submit(limit("sell", 5, market="TEA"))
    return gb.continue_network(stores[0], tmp_path / "next.network"), stores


@pytest.mark.long
@pytest.mark.parametrize("moved_by", ["this release", "release 0.16"])
async def test_member_signs_its_unsent_order_once_the_sole_witness_has_sent_the_state(
    tmp_path, monkeypatch, moved_by
):
    """No call prompts Bob's peer. If its store has not recorded what it had signed, it counts as
    lost, and its roll call begins and ends within one step.
    """
    if moved_by == "release 0.16":
        monkeypatch.setattr(migration, "_signed_hlc", lambda *_: None)
    following, stores = await continue_without_an_order_of_bob(tmp_path)
    network = gb.MemoryNetwork(link=gb.Link(latency=(0.001, 0.002)))
    async with (
        at_address(network, 1, "ann", genesis=following, store=stores[0], alone=True) as ann,
        at_address(network, 2, "bob", "ann", genesis=following, store=stores[1]) as bob,
    ):
        with trio.fail_after(3):
            await bob.wait_until_caught_up()
            await gb.wait_until_equal([ann, bob])
        assert [order.price for order in ann.book("TEA").orders] == [5, 9]
