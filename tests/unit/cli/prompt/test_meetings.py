"""What the prompt says while peers are apart, and about the changes when they meet."""

from contextlib import asynccontextmanager

import pytest
import trio
from support.virtual_time import virtual_time
from unit.cli.desks import ALICE, BOB, FAST_LINK, desk, linked

import gossipbook as gb
from gossipbook.cli.prompt.line_editor import Terminal
from gossipbook.cli.prompt.pipe import Pipe

pytestmark = virtual_time

MEMBERS = {"alice": ALICE.peer_id, "bob": BOB.peer_id}
GENESIS = gb.Genesis("shop", [gb.Market("TEA"), gb.Market("JAM")], members=MEMBERS)
OF_ORDERS = "busted", "trade", "order", "rejected"
TOO_LATE = "TOO LATE: a trade came before your"


@asynccontextmanager
async def meeting(together, apart):
    """Type some lines while linked, and others while apart. Yield both desks once they have met."""
    network = gb.MemoryNetwork(link=FAST_LINK)
    async with linked(ALICE, BOB, genesis=GENESIS, network=network) as (alice, bob):

        async def play(lines):
            for line in lines:
                name, _, command = line.partition(": ")
                await {"alice": alice, "bob": bob}[name].do(command)
                await trio.sleep(0.1)

        await play(together)
        network.partition([alice.peer])
        await play(apart)
        network.heal()
        await trio.sleep(10)
        yield alice, bob


@pytest.mark.parametrize(
    ("bought", "change", "kind", "text"),
    [
        (5, "cancel 1", "rejected", "cancellation of #1 sell 5 at 52 in TEA: filled"),
        (5, "replace 1 price 60", "rejected", "replacement of #1 sell 5 at 52 in TEA: filled"),
        (
            2,
            "cancel all",
            "order",
            "cancellation of #1 sell 5 at 52 in TEA: 2 filled, the rest cancelled",
        ),
    ],
)
async def test_change_that_came_too_late_names_its_order(bought, change, kind, text):
    apart = [f"alice: buy {bought} 52", f"bob: {change}"]
    async with meeting(["bob: sell 5 52"], apart) as (_, bob):
        fill, late = bob.notice_texts(*OF_ORDERS)
        assert fill.startswith(f"#1 sold {bought} at 52 to alice in TEA")
        assert late == f"{TOO_LATE} {text}"
        news = (await bob.do("news")).fields["news"]
        assert [item["kind"] for item in news if item.get("too_late")] == [kind]


async def test_orders_placed_apart_report_their_fill_with_its_market():
    async with meeting([], ["alice: buy 5 50 in JAM", "bob: sell 3 49 in JAM"]) as (alice, bob):
        assert alice.notice_texts(*OF_ORDERS) == ["#1 bought 3 at 50 from bob in JAM; 2 left"]
        assert bob.notice_texts(*OF_ORDERS) == ["#1 sold 3 at 50 to alice in JAM; filled"]


@pytest.mark.parametrize("attempts", [1, 2])
async def test_fill_at_another_price_is_reported_also_after_a_repeated_order(attempts):
    apart = ["bob: cancel 1", *["alice: buy 5 500 id 1"] * attempts]
    async with meeting(["bob: sell 5 52", "bob: sell 5 400"], apart) as (alice, _):
        busted, fill = alice.notice_texts(*OF_ORDERS)
        assert busted == (
            "BUSTED: #1 bought 5 at 52 from bob in TEA was rolled back: an earlier cancellation "
            "arrived late"
        )
        assert fill == "#1 bought 5 at 400 from bob in TEA; filled"


@pytest.mark.parametrize("is_terminal", [False, True])
async def test_meeting_between_a_restart_and_the_first_command_is_reported(
    is_terminal, tmp_path, capsys
):
    network, store = gb.MemoryNetwork(link=FAST_LINK), tmp_path / "alice.db"
    async with gb.open_peer(GENESIS, ALICE, store=store, alone=True) as alice:
        await alice.submit(gb.LimitOrder("JAM", "buy", price=50, quantity=5))
    await trio.sleep(1)
    prompt = Terminal(str(store)) if is_terminal else Pipe(None, as_json=True)
    transport = network.transport("alice")
    async with gb.open_peer(GENESIS, BOB, transport=network.transport("bob"), alone=True) as bob:
        await bob.submit(gb.LimitOrder("JAM", "sell", price=50, quantity=5))
        async with (
            gb.open_peer(
                GENESIS, ALICE, store=store, transport=transport, bootstrap=["bob"]
            ) as alice,
            prompt.open(alice),
        ):
            await alice.wait_until_caught_up()  # as `join` does before its prompt opens
            await trio.sleep(1)
            lines, fields = await prompt._session.answer("news")
    assert [line.text for line in lines] == ["#1 bought 5 at 50 from bob in JAM; filled"]
    assert [(item["kind"], item["market"]) for item in fields["news"]] == [("trade", "JAM")]
    assert ("#1 bought 5" in capsys.readouterr().out) == is_terminal


@pytest.mark.parametrize("alone", [None, True])
async def test_lost_store_has_unknown_orders_and_position_until_a_peer_is_reached(alone):
    network = gb.MemoryNetwork(link=FAST_LINK)
    to_bob = {"bootstrap": ["bob"], "genesis": GENESIS}
    async with desk(BOB, GENESIS, transport=network.transport("bob"), alone=True) as bob:
        await bob.do("sell 2 50")
        async with desk(ALICE, transport=network.transport("old"), **to_bob) as alice:
            await alice.do("buy 5 50")
            await trio.sleep(1)
        network.partition([bob.peer])
        async with desk(ALICE, transport=network.transport("new"), alone=alone, **to_bob) as alice:
            await trio.sleep(20)
            reads = "position", "position member bob", "orders", "orders all", "fills", "order 1"
            if alone:  # a new order does not make the earlier ones known
                await alice.do("buy 1 7 in JAM")
                reads = "position", "position member bob", "orders", "orders in TEA", "fills"
            for read in reads:
                with pytest.raises(gb.GossipbookError, match=r"unknown: .* no peer is linked"):
                    await alice.do(read)
            network.heal()
            await alice.peer.wait_until_caught_up()
            lines, fields = await alice.do("position in TEA")
            assert fields["quantity"] == "2" and "caught_up" not in fields and len(lines) == 2


async def test_funds_of_an_empty_store_are_unknown():
    market = gb.Market("TEA", funds=gb.Funds(quantity=5, cash=100))
    genesis = gb.Genesis("shop", [market], members=MEMBERS, witnesses=[BOB.peer_id])
    transport = gb.MemoryNetwork().transport("alice")
    async with desk(ALICE, genesis, transport=transport, bootstrap=["bob"]) as alice:
        await alice.do("funds")  # a new key has what it was allotted
    async with desk(ALICE, genesis, transport=transport, bootstrap=["bob"]) as alice:
        with pytest.raises(gb.GossipbookError, match="the funds are unknown"):
            await alice.do("funds")


async def test_intact_store_of_a_member_without_orders_is_read_offline(tmp_path):
    network = gb.MemoryNetwork(link=FAST_LINK)
    options = {"genesis": GENESIS, "store": tmp_path / "alice.db", "bootstrap": ["bob"]}
    async with desk(BOB, GENESIS, transport=network.transport("bob"), alone=True) as bob:
        await bob.do("sell 2 50")
        async with desk(ALICE, transport=network.transport("first"), **options) as alice:
            await alice.peer.wait_until_caught_up()
    async with desk(ALICE, transport=network.transport("second"), **options) as alice:
        lines, fields = await alice.do("position in TEA")
        assert fields["quantity"] == "0" and lines[-1].text.startswith("this may be incomplete")
        assert (await alice.do("orders")).fields["orders"] == []


async def test_read_of_a_peer_that_is_cut_off_is_not_stated_as_a_fact():
    network = gb.MemoryNetwork(link=FAST_LINK)
    async with linked(ALICE, BOB, genesis=GENESIS, network=network) as (_, bob):
        await bob.do("sell 2 50")
        network.partition([bob.peer])
        await trio.sleep(60)
        for read in ("position", "fills", "orders in JAM", "trades", "book"):
            lines, fields = await bob.do(read)
            assert lines[-1].text.startswith("this may be incomplete; the peer is not caught up")
            assert fields["caught_up"] is False


async def test_longest_announced_name_keeps_the_digits_of_its_key():
    network, genesis = gb.MemoryNetwork(link=FAST_LINK), gb.Genesis("open", [gb.Market("TEA")])
    name = "garden-club-treasurer-of-the-bay"
    async with (
        desk(BOB, genesis, transport=network.transport("bob"), name=name, alone=True) as bob,
        desk(ALICE, genesis, transport=network.transport("alice"), bootstrap=["bob"]) as alice,
    ):
        await bob.do("sell 1 50")
        await alice.do("buy 1 50")
        await trio.sleep(5)
        for read in ("fills", "trades", "peers"):
            assert f"{name} ({BOB.peer_id.hex()[:8]})" in " ".join(await alice.output(read))
