"""The commands that read a stopped store or its tape accept the witnesses' statements."""

from pathlib import Path

import pytest
import trio
from support.trio_peers import keypair
from support.virtual_time import virtual_time
from unit.cli.ledgers import run

import gossipbook as gb
from gossipbook.peer.offline.stored_peer import read_store

ALICE, BOB, HEIR = keypair(1), keypair(2).peer_id, keypair(3).peer_id
CLUB = gb.Genesis("club", [gb.Market("TEA")], witnesses=[ALICE.peer_id], checkpoint_every=8)
TRADE = [gb.LimitOrder("TEA", side, price=1, quantity=1) for side in ("buy", "sell")]


@pytest.mark.long
@virtual_time
@pytest.mark.parametrize("options", [{}, {"keep": "all"}])
async def test_store_with_statements_is_audited_and_replayed(tmp_path: Path, options) -> None:
    store = tmp_path / "me.db"
    async with gb.open_peer(CLUB, ALICE, store=store, alone=True, **options) as peer:
        for change in (gb.Name(BOB, "bob"), gb.Replace(BOB, HEIR)):
            await peer.approve(change)
        for _ in range(8):
            await peer.place(TRADE)
        await trio.sleep(1)
        root = peer.root.hex()
    stopped = read_store(store)
    assert stopped.all_names == {BOB: "bob", HEIR: "bob"} and stopped.keys_of(BOB) == (HEIR, BOB)
    assert run("audit", store).exit_code == 0
    assert run("record", store, "--output", tmp_path / "me.tape").exit_code == 0
    replayed = run("replay", tmp_path / "me.tape", "--json")
    assert replayed.exit_code == 0 and root in replayed.stdout
