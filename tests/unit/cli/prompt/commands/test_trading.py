"""Cancelling orders in bulk at the prompt, and the numbering of orders."""

import pytest
import trio
from support.several_logs import ANN, EPOCH_S, TEA, ann_after_lost_stores, bid, opening
from support.trio_peers import keypair
from support.virtual_time import virtual_time
from unit.cli.desks import ALICE, BOB, FAST_LINK, MARKETS, desk, linked

import gossipbook as gb
from gossipbook.cli.common.output import Names
from gossipbook.cli.prompt.session import Session

pytestmark = virtual_time


@pytest.mark.long
async def test_cancel_all_command_applies_to_one_market_or_to_all() -> None:
    async with desk(ALICE) as alice:
        for price in range(1, 301):  # more than fit into one entry
            await alice.peer.submit(gb.LimitOrder("BTC-USD", "buy", price=price, quantity=1))
        await alice.do("buy 1 1 in eth-usd")
        answer = await alice.do("cancel all in BTC-USD")
        assert len(answer.fields["orders"]) == 300
        assert {order["state"] for order in answer.fields["orders"]} == {"cancelled"}
        assert len(alice.session.open_orders()) == 1
        assert len((await alice.do("cancel all")).fields["orders"]) == 1
        assert await alice.output("cancel all") == ["no open orders to cancel"]


async def test_order_number_survives_restart() -> None:
    store = gb.MemoryStore()
    async with desk(ALICE, store=store) as alice:
        for line in ("buy 1 50", "cancel 1", "buy 2 51", "buy 3 52 in eth-usd"):
            await alice.do(line)
    async with desk(ALICE, store=store) as again:
        assert [order["number"] for order in (await again.do("orders")).fields["orders"]] == [
            "3",
            "4",
        ]
        everything = (await again.do("orders all")).fields["orders"]
        assert [(order["number"], order["state"]) for order in everything] == [
            ("1", "cancelled"),
            ("3", "open"),
            ("4", "open"),
        ]
        newest = (await again.do("orders all 1")).fields
        assert [order["number"] for order in newest["orders"]] == ["4"] and newest["total"] == 3
        assert await again.output("cancel 3") == ["#3 buy 2.0 at 51.0 in BTC-USD: cancelled"]
        assert (await again.do("buy 1 1")).fields["order"]["number"] == "6"


@pytest.mark.long
async def test_pruned_order_is_not_reported_as_still_to_come() -> None:
    members = {"alice": ALICE.peer_id, "bob": BOB.peer_id}
    genesis = gb.Genesis(
        "short memory", MARKETS, members=members, witnesses=members.values(), checkpoint_every=2
    )
    async with linked(ALICE, BOB, genesis=genesis) as (alice, bob):
        for _ in range(10):
            await alice.do("buy 1 50 ioc")
            await trio.sleep(2)
        with pytest.raises(gb.UsageError, match="holds no order alice/1: it was pruned"):
            await bob.do(f"order BTC-USD/{ALICE.peer_id.hex()}/0/0")


@pytest.mark.long
async def test_order_number_survives_pruning() -> None:
    members = {"alice": ALICE.peer_id}
    genesis = gb.Genesis(
        "short memory", MARKETS, members=members, witnesses=members.values(), checkpoint_every=10
    )
    store = gb.MemoryStore()
    async with desk(ALICE, genesis, store=store) as alice:
        status = (await alice.do("status")).fields
        assert (status["checkpoint"], status["history_since"]) == (None, None)
        await alice.do("buy 1 1")
        for _ in range(15):
            await alice.do("sell 1 50")
            await alice.do("buy 1 50")
            await trio.sleep(1)
        before = await alice.do("status")
        assert len(alice.peer.trades("BTC-USD")) < 15
        assert (await alice.output("trades 14"))[0] == "BTC-USD: 14 of 15 trades"
    async with desk(ALICE, genesis, store=store) as again:
        status = (await again.do("status")).fields
        assert status["checkpoint"] == before.fields["checkpoint"] == again.peer.checkpoint
        assert 10 <= status["forgotten_commands"] < 31
        history = [line.text for line in before.lines if line.text.startswith("history")]
        assert f"{status['forgotten_commands']} older commands are pruned" in history[0]
        assert status["history_since"] > "2026-01-01T00:00:05"
        everything = (await again.do("orders all")).fields["orders"]
        assert [order["number"] for order in everything[:1] + everything[-1:]] == ["1", "31"]
        assert len(everything) == 31
        assert (await again.output("order 2"))[0] == "#2 sell 1.0 at 50.0 in BTC-USD: filled"
        assert (await again.output("wait closed 2"))[0] == "#2 sell 1.0 at 50.0 in BTC-USD: filled"
        assert await again.output("cancel 1") == ["#1 buy 1.0 at 1.0 in BTC-USD: cancelled"]


async def test_orders_recovered_from_peers_keep_their_numbers() -> None:
    """The store was lost: own entries arrive from others, after the session has begun."""
    network = gb.MemoryNetwork(link=FAST_LINK)
    async with desk(BOB, transport=network.transport("bob"), alone=True) as bob:
        async with desk(
            ALICE, transport=network.transport("alice"), bootstrap=["bob"], alone=True
        ) as alice:
            await alice.do("buy 1 50")
            await alice.do("buy 2 51")
            await bob.do("wait entries 2")
        async with desk(ALICE, transport=network.transport("alice"), bootstrap=["bob"]) as again:
            with pytest.raises(gb.GossipbookError, match="the orders are unknown"):
                await again.do("cancel 2")
            await again.do("wait entries 2")
            assert await again.output("cancel 2") == ["#2 buy 2.0 at 51.0 in BTC-USD: cancelled"]


async def test_partly_failed_bulk_cancellation_reports_its_progress(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    store = gb.MemoryStore()
    async with desk(ALICE, store=store, alone=True) as alice:
        for _ in range(2):
            await alice.peer.submit([gb.LimitOrder("BTC-USD", "buy", price=1, quantity=1)] * 150)
        submit = alice.peer.submit

        async def submit_and_fill_the_disk(commands: list[gb.Command]) -> list[gb.Receipt]:
            receipts = await submit(commands)
            store.failing = True
            return receipts

        monkeypatch.setattr(alice.peer, "submit", submit_and_fill_the_disk)
        with pytest.raises(gb.GossipbookError, match="256 of 300 cancellations were submitted"):
            await alice.do("cancel all")
        assert len(alice.peer.orders()) == 44
        with pytest.raises(gb.WriteRolledBack):
            await alice.do("cancel all")


# ---------------------------------------------------------------- several logs of one key


async def shown(session: Session, line: str) -> list[list[str]]:
    """Return the words of each line of an answer."""
    return [shown.text.split() for shown in (await session.answer(line)).lines]


async def test_numbers_go_on_and_work_after_each_reboot() -> None:
    store = gb.MemoryStore()
    for number in 1, 2, 3:  # each network has its own pens
        async with opening(gb.MemoryNetwork(), ANN, "ann", store=store) as ann:
            assert (await shown(Session(ann), f"buy 1 {number}"))[0][0] == f"#{number}"
        await trio.sleep(1)
    async with opening(gb.MemoryNetwork(), ANN, "ann", store=store) as ann:
        session = Session(ann)
        assert len(ann.replica.logs) == 3
        assert (await shown(session, "replace 3 price 7"))[0][:5] == ["#3", "buy", "1", "at", "7"]
        assert (await shown(session, "cancel #2"))[0][-1] == "cancelled"
        rows = (await shown(session, "orders all"))[1:]
        assert [(row[0], row[3], row[-1]) for row in rows] == [
            ("#1", "1", "resting"),
            ("#2", "2", "cancelled"),
            ("#3", "7", "resting"),
        ]


async def test_ambiguous_number_is_refused_and_each_choice_works() -> None:
    async with ann_after_lost_stores([10, 11], [20]) as (ann, _):
        session = Session(ann)
        old, unique, new = [row[0] for row in (await shown(session, "orders"))[1:]]
        assert unique == "#2" and old != new and {old[:3], new[:3]} == {"#1-"}
        await session.answer(f"cancel {new}")
        for line in "cancel 1", "replace #1 price 9", "order 1":  # although only one is open
            with pytest.raises(gb.UsageError, match="2 of your orders have the number #1") as error:
                await session.answer(line)
            assert f"{old} (buy 1 at 10 in TEA: resting)" in str(error.value)
            assert f"{new} (buy 1 at 20 in TEA: cancelled)" in str(error.value)
        await session.answer(f"cancel {old[1:].upper()} 2")
        assert not ann.orders()


async def test_many_orders_with_one_number_are_listed_by_time() -> None:
    prices = [*range(1, 9)]
    async with ann_after_lost_stores(*[[price] for price in prices]) as (ann, _):
        session = Session(ann)
        with pytest.raises(gb.UsageError, match=r"8 of your .* or another one of `orders all`"):
            await session.answer("cancel 1")
        for line, count in ("orders", 8), ("orders all 3", 3), ("cancel all", 8):
            orders = (await session.answer(line)).fields["orders"]
            assert [int(order["price"]) for order in orders] == prices[-count:]
        status = (await session.answer("status")).fields
        assert (status["authors"], status["overlapping_authors"]) == (1, 0)


async def test_suffix_that_two_logs_share_is_refused_with_the_full_ids(monkeypatch) -> None:
    monkeypatch.setattr(Names, "_log_digits", lambda *_: "abcd")
    async with ann_after_lost_stores([10], [20]) as (ann, _):
        with pytest.raises(gb.UsageError) as error:
            await Session(ann).answer("cancel 1-abcd")
        assert all(str(order.order_id) in str(error.value) for order in ann.orders())


async def test_id_in_a_further_log_that_is_no_order_is_not_waiting() -> None:
    async with ann_after_lost_stores([10]) as (ann, _):
        (order,) = ann.orders()
        with pytest.raises(gb.UsageError, match="never existed"):
            await Session(ann).answer(f"order {order.order_id._replace(index=1)}")


async def test_numbers_of_ended_logs_work_in_a_continuation(tmp_path) -> None:
    store, key = tmp_path / "ann.db", keypair(ANN)
    async with ann_after_lost_stores([10, 11], store=store):
        pass
    terms = TEA.changed(witnesses=[key.peer_id])
    genesis = gb.continue_network(store, tmp_path / "next.network", terms)
    options = {"store": store, "alone": True, "clock": lambda: EPOCH_S + trio.current_time()}
    async with gb.open_peer(genesis, key, **options) as ann:
        session = Session(ann)
        assert (await shown(session, "order 2"))[0][:5] == ["#2", "buy", "1", "at", "11"]
        await ann.submit([bid(20)])
        await ann.submit([bid(21)])
        rows = (await shown(session, "orders"))[1:]
        assert [row[3] for row in rows] == ["10", "11", "20", "21"]
        for name, _, _, price, *_ in rows:
            assert (await shown(session, f"cancel {name}"))[0][4] == price
        assert not ann.orders()
