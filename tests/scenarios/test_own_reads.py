"""Each read of a member's own orders, fills, funds or trades is right, or says why not.

Bob has bought 3, and stops. Ann, the host, then sells him 2 more, and 1 of his order still rests.
"""

import asyncio
import inspect
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio
from support.virtual_time import run_in_virtual_time, virtual_time
from support.web_client import api_of

import gossipbook as gb
from gossipbook import aio
from gossipbook.cli.prompt.session import Session
from gossipbook.services.web import reads

pytestmark = pytest.mark.long

AT_ONCE = {
    "position": (lambda peer: peer.position("TEA"), lambda position: position.quantity),
    "available": (lambda peer: peer.available("TEA"), lambda funds: funds.quantity - 10),
    "exposure": (lambda peer: peer.exposure("TEA"), lambda sides: 6 - sides["buy"]),
    "orders": (lambda peer: peer.orders(), lambda orders: orders[0].filled),
    "fills": (lambda peer: peer.fills(), lambda fills: quantity_of(fills)),
    "trades": (lambda peer: peer.trades("TEA", own=True), lambda trades: quantity_of(trades)),
}
"""Each read that cannot wait, and how its result shows the quantity that Bob has bought."""

ABOUT_THE_PEER_ITSELF = {
    # They describe what this peer holds, and claim nothing about a member.
    *("book", "depth", "symbols", "commands", "history", "subscribe", "events"),
    *("final_position", "position_since", "proofs", "peers", "links", "statistics", "now"),
    *("name_of", "keys_of", "why_pending"),
    # None and False mean "unknown to this peer".
    *("order", "outcome", "is_final"),
}
ACTIONS = {"submit", "place", "cancel_orders", "approve", "withdraw_approvals", "invite", "revoke"}
ACTIONS |= {"join", "rejoin"}

PROMPT_READS = ["position", "funds", "orders", "orders all", "fills", "order 1"]
HTTP_READS = [
    *("position", "position?market=TEA&final=true", "available?market=TEA", "exposure?market=TEA"),
    *("orders", "orders?closed=true", "trades?market=TEA&own=true"),
    *("fills?market=TEA", "fills?market=TEA&last=5", "ledger?market=TEA", "final_fills"),
]


def quantity_of(trades):
    return sum(trade.quantity for trade in trades)


async def read_bill(peer):
    return (await peer.bill("TEA")).quantity


async def read_feed(peer):
    fills, cursor = [], None
    while page := await peer.final_fills(cursor):
        fills, cursor = fills + page, page.cursor
    return quantity_of(fills)


async def read_ledger(peer):
    trades, start = [], None
    while page := await peer.ledger("TEA", start, member=peer.peer_id):
        trades, start = trades + page, page.next
    return quantity_of(trades)


async def read_receipts(peer):
    return 5 * len(await peer.receipts(7))


async def read_last_client_id(peer):
    return await peer.last_client_id() - 2


WAITING = {
    "bill": read_bill,
    "final_fills": read_feed,
    "ledger": read_ledger,
    "receipts": read_receipts,
    "last_client_id": read_last_client_id,
}
"""Each read that waits. The functions return 5 for the right answer."""


class Club:
    def __init__(self, *, witnesses=True, key_of=str):
        keys = [gb.Keypair.load_or_create(f"{name}.key").peer_id for name in ("ann", "bob")]
        tea = gb.Market("TEA", funds=gb.Funds(quantity=10, cash=500))
        self.genesis = gb.Genesis("club", [tea], keys, witnesses=keys[:1] if witnesses else ())
        self.network = gb.MemoryNetwork(link=gb.Link(0.02))
        self._key_of = key_of

    def open(self, name, *, library=gb, **options):
        options |= {"store": f"{name}.db", "transport": self.network.transport(name)}
        options["bootstrap"] = ["ann"] if name == "bob" else []
        key = self._key_of("bob.key") if name == "bob" else "ann.key"
        return library.open_peer(self.genesis, key, **options)

    async def trade(self):
        async with self.open("ann") as ann:
            async with self.open("bob") as bob:
                bid = gb.LimitOrder("TEA", "buy", price=5, quantity=6)
                await bob.submit(bid, client_id=7, retry=True)
                await gb.wait_until_equal([ann, bob])
                await ann.submit(gb.LimitOrder("TEA", "sell", price=5, quantity=3), retry=True)
                await trio.sleep(3)
            await ann.submit(gb.LimitOrder("TEA", "sell", price=5, quantity=2), retry=True)
            await trio.sleep(3)

    @asynccontextmanager
    async def lost_bob(self):
        lose_store()
        async with self.open("bob") as bob:
            yield bob


def lose_store():
    for path in Path().glob("bob.[dw]*"):  # the store and its watermark
        path.unlink()


def from_seed(path):
    return gb.Keypair.from_seed(gb.Keypair.load(path).seed)


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def club(in_empty_folder):
    club = Club()
    run_in_virtual_time(club.trade)
    return club


def test_each_public_method_is_classified():
    methods = {name for name, _ in inspect.getmembers(gb.Peer, inspect.isfunction)}
    public = {name for name in methods if not name.startswith(("_", "wait_until_"))}
    assert public == {*AT_ONCE, *WAITING} | ABOUT_THE_PEER_ITSELF | ACTIONS


@virtual_time
@pytest.mark.parametrize("key_of", [str, gb.Keypair.load, from_seed])
@pytest.mark.parametrize("witnesses", [True, False])
async def test_read_is_right_or_raises_at_each_moment_after_a_lost_store(witnesses, key_of):
    club = Club(witnesses=witnesses, key_of=key_of)
    await club.trade()
    async with club.open("ann"), club.lost_bob() as bob:
        unanswered = {*AT_ONCE} - (set() if witnesses else {"exposure"})
        while unanswered:
            for name in sorted(unanswered):
                read, bought = AT_ONCE[name]
                try:
                    assert bought(read(bob)) == 5, name
                    unanswered.remove(name)
                except gb.PositionUnknown as error:
                    assert "wait_until_caught_up" in str(error) and not bob.caught_up
            await trio.sleep(0.01)


@virtual_time
@pytest.mark.parametrize("is_lost", [False, True])
@pytest.mark.parametrize("name", WAITING)
async def test_read_that_waits_is_right_after_a_restart(name, is_lost):
    club = Club()
    await club.trade()
    async with club.open("ann"), club.lost_bob() if is_lost else club.open("bob") as bob:
        assert await WAITING[name](bob) == 5


@virtual_time
@pytest.mark.parametrize("key_of", [str, gb.Keypair.load, from_seed])
@pytest.mark.parametrize("witnesses", [True, False])
async def test_intact_store_is_read_offline_without_a_wait(witnesses, key_of):
    club = Club(witnesses=witnesses, key_of=key_of)
    await club.trade()
    async with club.open("bob") as bob:
        for name in AT_ONCE.keys() - {"exposure"}:
            read, bought = AT_ONCE[name]
            assert bought(read(bob)) == 3, name
        assert bob.book("TEA").best_bid.quantity == 3
        if witnesses:
            with trio.fail_after(1):
                assert quantity_of(await bob.ledger("TEA")) == 3
                assert quantity_of(await bob.final_fills()) == 3


@virtual_time
@pytest.mark.parametrize("read", [read_feed, read_ledger])
async def test_no_more_is_not_said_in_a_partition(read):
    club = Club()
    await club.trade()
    async with club.open("ann") as ann, club.open("bob") as bob:
        assert await read(bob) == 5
        club.network.partition([bob])
        await ann.place(gb.LimitOrder("TEA", "sell", price=5, quantity=1))
        await trio.sleep(60)
        with trio.move_on_after(60):
            pytest.fail(f"the read has ended at {await read(bob)}")
        club.network.heal()
        assert await read(bob) == 6


@virtual_time
@pytest.mark.parametrize("read", [read_feed, read_ledger])
async def test_two_guests_do_not_confirm_each_others_end(read):
    network, keys = gb.MemoryNetwork(), [gb.Keypair.generate() for _ in range(3)]
    ids = [key.peer_id for key in keys]
    genesis = gb.Genesis("club", [gb.Market("TEA")], ids, witnesses=ids[:1])
    async with gb.open_peers(genesis, 3, keypairs=keys, network=network) as (ann, bob, cat):
        await bob.place(gb.LimitOrder("TEA", "buy", price=5, quantity=6))
        await trio.sleep(10)
        network.partition([bob, cat])
        await ann.place(gb.LimitOrder("TEA", "sell", price=5, quantity=6))
        await trio.sleep(60)
        with trio.move_on_after(60):
            pytest.fail(f"the read has ended at {await read(bob)}")
        assert bob.peers() == [cat.peer_id]
        network.heal()
        assert await read(bob) == 6


@virtual_time
@pytest.mark.parametrize("witnesses", [True, False])
async def test_copied_key_that_starts_alone_reads_its_store(witnesses):
    club = Club(witnesses=witnesses)
    Path("ann.key.networks").unlink()
    async with club.open("ann", alone=True) as ann:
        await ann.submit(gb.LimitOrder("TEA", "buy", price=1, quantity=1))
        assert len(ann.orders()) == 1
    async with club.open("ann") as ann:
        assert len(ann.orders()) == 1


@virtual_time
async def test_lost_store_without_an_address_awaits_a_link():
    genesis, network = gb.Genesis("open", [gb.Market("TEA")]), gb.MemoryNetwork()

    def open_ann():
        key = gb.Keypair.load_or_create("ann.key")
        return gb.open_peer(genesis, key, transport=network.transport("ann"))

    async with open_ann() as ann:
        assert ann.orders() == []
    async with open_ann() as ann:
        with pytest.raises(gb.PositionUnknown, match="has had another store"):
            ann.position("TEA")


@virtual_time
async def test_new_key_knows_that_it_has_nothing_but_not_what_others_have():
    async with Club().open("bob") as bob:
        assert bob.orders() == bob.fills() == [] and bob.position("TEA").quantity == 0
        with pytest.raises(gb.PositionUnknown):
            bob.position("TEA", bob.genesis.witnesses[0])


def test_asyncio_reads_refuse_or_wait_too(club):
    async def main():
        lose_store()
        async with club.open("bob", library=aio) as bob:
            for read, _ in AT_ONCE.values():
                with pytest.raises(gb.PositionUnknown):
                    await read(bob)
            for read in read_bill, read_feed:
                with pytest.raises(TimeoutError):
                    await asyncio.wait_for(read(bob), 0.1)
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(bob.ledger("TEA"), 0.1)

    asyncio.run(main())


@virtual_time
async def test_prompt_refuses_after_a_lost_store():
    club = Club()
    await club.trade()
    async with club.lost_bob() as bob:
        for line in PROMPT_READS:
            with pytest.raises(gb.PositionUnknown, match="`wait caught-up`"):
                await Session(bob).answer(line)
        for line in "ledger", "final-fills", "bill":
            with pytest.raises(gb.GossipbookError, match="still uncertain"):
                await Session(bob).answer(line)
        await Session(bob).answer("book")
        async with club.open("ann"):
            await bob.wait_until_caught_up()
            for line in *PROMPT_READS, "ledger", "final-fills", "bill":
                await Session(bob).answer(line)


def test_http_answers_503_after_a_lost_store(club, monkeypatch):
    async def main():
        async with club.lost_bob() as bob, api_of(bob) as api:
            for route in HTTP_READS:
                assert (await api.request(f"GET /api/{route}")).status == 503, route
            await api.ok("GET /api/book?market=TEA")

    monkeypatch.setattr(reads, "WAIT_S", 0.05)
    monkeypatch.setattr(reads, "LAST_TRY_S", 0.05)
    trio.run(main)


def test_http_pages_of_an_intact_store_end_only_once_it_is_current(club):
    async def main():
        async with club.open("bob") as bob, api_of(bob) as api:
            page = await api.ok("GET /api/fills?market=TEA")
            following = f"GET /api/fills?market=TEA&since={page['next']}"
            assert len(page["fills"]) == 1 and (await api.request(following)).status == 503

    trio.run(main)
