"""The ledger at the prompt: `ledger`, `status`, and notifications after a member was offline."""

from datetime import timedelta

import pytest
import trio
from support.trio_peers import at_address, keypair
from support.virtual_time import virtual_time
from unit.cli.desks import desk
from unit.cli.ledgers import CO_OP, deal, pass_checkpoints

import gossipbook as gb

pytestmark = virtual_time


async def test_ledger_command_paginates_trades_whose_entries_were_pruned() -> None:
    async with desk(keypair(1), CO_OP) as alice:
        for price in "123":
            await deal(alice.peer, alice.peer, "buy", price, "2")
        await pass_checkpoints(alice.peer)
        assert alice.peer.trades("TEA") == []
        assert await alice.output("ledger 2") == [
            "TEA: 2 final trades",
            "time (UTC)           price  quantity  buyer  seller",
            "2026-01-01 00:00:00   1.00         2  alice  alice",
            "2026-01-01 00:00:00   2.00         2  alice  alice",
            "for the next page, repeat the command with `from 2`",
        ]
        rest = await alice.do("ledger 1 from 2 in tea member alice after 2026-01-01")
        assert [row["value"] for row in rest.fields["trades"]] == ["6.00"]
        assert (rest.fields["next"], len(rest.lines)) == (3, 3)
        for line in ("ledger member bob", "ledger before 2026-01-01"):
            assert await alice.output(line) == ["TEA: no final trades"]
        assert "ledger         nothing to fetch" in await alice.output("status")


async def test_ledger_without_witnesses_is_refused() -> None:
    async with desk(keypair(1), gb.Genesis("open", [gb.Market("TEA")])) as alice:
        with pytest.raises(gb.NoFinality):
            await alice.do("ledger")
        assert (await alice.do("status")).fields["ledger"] is None


async def test_member_is_notified_of_trades_and_fills_missed_while_offline() -> None:
    network = gb.MemoryNetwork()
    options = {"transport": network.transport("bob"), "bootstrap": ["alice"], "alone": True}
    async with (
        at_address(network, 1, "alice", genesis=CO_OP, alone=True) as alice,
        desk(keypair(2), CO_OP, **options) as bob,
    ):
        for line in ("sell 2 5", "sell 4 6", "sell 1 9"):
            await bob.do(line)
        await trio.sleep(1)
        network.partition([bob.peer])
        await alice.place(gb.LimitOrder("TEA", "buy", price=6, quantity=3))
        await pass_checkpoints(alice)
        network.heal()
        await trio.sleep(10)
        assert bob.notice_texts("missed") == [
            "missed 2 final trades in TEA while offline; `ledger from 0 in TEA` shows them"
        ]
        assert sorted(bob.notice_texts("order")) == [
            "while offline: #1 sell 2 at 5.00 in TEA: filled",
            "while offline: #2 sell 4 at 6.00 in TEA: 3 resting, 1 filled",
        ]
        assert len((await bob.do("ledger from 0 in TEA")).fields["trades"]) == 2


async def test_restart_with_pruned_history_is_not_reported_as_missed_trades() -> None:
    store = gb.MemoryStore()
    async with gb.open_peer(CO_OP, keypair(1), store=store) as peer:
        await deal(peer, peer, "buy", "1", "1")
        await pass_checkpoints(peer)
    async with desk(keypair(1), CO_OP, store=store, alone=True) as alice:
        await pass_checkpoints(alice.peer)
        assert alice.notice_texts("missed") == []
        assert (await alice.do("ledger")).fields["next"] == 1


async def test_status_shows_how_many_trades_are_missing_from_the_ledger() -> None:
    network = gb.MemoryNetwork()
    options = {"transport": network.transport("bob"), "bootstrap": ["alice"]}
    async with at_address(network, 1, "alice", genesis=CO_OP, keep_trades=timedelta(0)) as alice:
        await deal(alice, alice, "buy", "1", "1")
        await pass_checkpoints(alice)
        async with desk(keypair(2), CO_OP, **options) as bob:
            await trio.sleep(4)
            status = await bob.do("status")
    assert status.fields["ledger"] == {"backfilling": False, "missing_trades": 1}
    assert "ledger         lacks up to 1 trades that no linked peer has sent" in [
        line.text for line in status.lines
    ]
