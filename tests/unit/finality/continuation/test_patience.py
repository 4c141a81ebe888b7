"""A continuation can make a market patient, and never takes that or its halt back."""

import shutil
from datetime import UTC, datetime, timedelta

import pytest
import trio
from support.protocol_driver import key
from support.virtual_time import virtual_time
from trio.testing import MockClock

import gossipbook as gb

pytestmark = pytest.mark.long

ANN, BOB = key(1), key(2)
MEMBERS = {"ann": ANN.peer_id, "bob": BOB.peer_id}
MINUTE, DAY = timedelta(minutes=1), timedelta(days=1)
START = datetime(2026, 1, 1, tzinfo=UTC)  # of virtual time
FRIDAY = START + 8 * DAY


def hosted(**terms):
    return gb.Genesis("club", [gb.Market("TEA", **terms)], MEMBERS, witnesses=[ANN.peer_id])


def offer(price, **options):
    return gb.LimitOrder("TEA", "sell", price=price, quantity=1, **options)


class Club:
    def __init__(self, folder, genesis):
        self.folder, self.genesis, self.network = folder, genesis, gb.MemoryNetwork()

    def open(self, name, **options):
        keypair, other = (ANN, "bob") if name == "ann" else (BOB, "ann")
        options |= {"store": self.folder / f"{name}.db", "bootstrap": [other]}
        transport = self.network.transport(name)
        return gb.open_peer(self.genesis, keypair, transport=transport, **options)

    def continue_with(self, **terms):
        store, file = self.folder / "ann.db", self.folder / "next.network"
        self.genesis = gb.continue_network(store, file, hosted(**terms))


@pytest.mark.parametrize(
    ("old_close", "new_close", "expiries"),
    [
        (None, None, [None, START + DAY, START + 30 * DAY]),
        (None, FRIDAY, [None, START + DAY, None]),
        (FRIDAY, None, [None, START + DAY, None]),
        (FRIDAY, FRIDAY + DAY, [FRIDAY, START + DAY, FRIDAY]),
    ],
)
@virtual_time
async def test_market_that_becomes_patient_keeps_only_the_expiries_before_its_close(
    old_close, new_close, expiries, tmp_path
):
    club = Club(tmp_path, hosted(closes=old_close).changed(witnesses=[]))
    async with club.open("ann") as ann, club.open("bob") as bob:
        await bob.submit(
            [offer(5), offer(6, expires=START + DAY), offer(7, expires=START + 30 * DAY)]
        )
        await gb.wait_until_equal([ann, bob])
    club.continue_with(patient=True, closes=new_close)
    async with club.open("ann") as ann, club.open("bob") as bob:
        await gb.wait_until_equal([ann, bob])
        assert [order.expires for order in bob.orders("TEA")] == expiries


@virtual_time
async def test_late_order_trades_with_a_carried_one_unless_that_has_expired(tmp_path):
    club = Club(tmp_path, hosted(closes=START + 2 * MINUTE).changed(witnesses=[]))
    async with club.open("ann") as ann, club.open("bob") as bob:
        await ann.submit([offer(4, expires=MINUTE), offer(5)])
        await gb.wait_until_equal([ann, bob])
    club.continue_with(patient=True)
    async with club.open("ann") as ann, club.open("bob") as bob:
        await gb.wait_until_equal([ann, bob])
    await trio.sleep_until(90)
    async with club.open("bob", alone=True) as bob:
        receipt = await bob.submit(gb.LimitOrder("TEA", "buy", price=5, quantity=2))
    await trio.sleep_until(180)
    async with club.open("ann") as ann, club.open("bob") as bob:
        await bob.wait_until_final(receipt)
        assert [(trade.price, trade.quantity) for trade in bob.trades("TEA")] == [(5, 1)]


@virtual_time
async def test_unsent_order_counts_in_a_market_that_becomes_patient_unless_it_expires(tmp_path):
    club = Club(tmp_path, hosted(closes=FRIDAY).changed(witnesses=[]))
    async with club.open("ann") as ann, club.open("bob") as bob:
        await ann.submit(offer(4))
        await gb.wait_until_equal([ann, bob])
    async with club.open("bob", alone=True) as bob:
        await bob.submit(offer(5, expires=DAY))
        await bob.submit(offer(6), client_id=1)  # signed with the close as its expiry
    club.continue_with(patient=True)
    async with club.open("ann") as ann, club.open("bob") as bob:
        await bob.place(offer(6), client_id=1, retry=True)
        assert [(order.price, order.expires) for order in bob.orders("TEA")] == [(6, None)]


@virtual_time
async def test_market_stays_patient_and_keeps_its_orders(tmp_path):
    club = Club(tmp_path, hosted(patient=True, closes=FRIDAY))
    async with club.open("ann", alone=True) as ann, club.open("bob") as bob:
        await bob.place(offer(5), retry=True)
        await gb.wait_until_equal([ann, bob])
    club.continue_with(tick_size="0.5")
    assert club.genesis.markets == (gb.Market("TEA", "0.5", closes=FRIDAY, patient=True),)
    async with club.open("bob") as bob:
        assert [(order.price, order.expires) for order in bob.orders("TEA")] == [(5, None)]


@pytest.mark.parametrize(
    ("old", "new", "error"),
    [
        ({"patient": True}, {"patient": False}, "cannot gain or lose"),
        ({"patient": True, "closes": gb.HALTED}, {"closes": FRIDAY}, "halt is for good"),
        ({"closes": gb.HALTED}, {"patient": True}, "cannot become patient"),
        ({"closes": FRIDAY - 30 * DAY}, {"patient": True}, "cannot become patient"),
    ],
)
@virtual_time
async def test_continuation_that_would_undo_patience_or_a_close_is_refused(
    old, new, error, tmp_path
):
    club = Club(tmp_path, hosted(**old))
    async with club.open("ann", alone=True), club.open("bob") as bob:
        await bob.place(offer(5), retry=True)
    with pytest.raises(gb.UsageError, match=error):
        club.continue_with(**new)
    club.continue_with()
    assert club.genesis.markets == hosted(**old).markets


def test_equal_peers_get_a_host_and_then_order_alone_from_folders(tmp_path):
    """The steps of "Giving equal peers a host" in docs/guides/hosting.md."""
    club = Club(tmp_path, hosted().changed(witnesses=[]))

    async def story():
        async with club.open("ann") as ann, club.open("bob") as bob:
            await ann.submit(offer(5))
            await gb.wait_until_equal([ann, bob])
        club.continue_with(patient=True)
        async with club.open("ann") as ann, club.open("bob") as bob:
            await bob.place(offer(9), retry=True)
        for name, keypair in ("ann", ANN), ("bob", BOB):
            (tmp_path / name).mkdir()
            keypair.save(tmp_path / name / "me.key")
            for file in tmp_path.glob(f"{name}.db*"):
                file.rename(tmp_path / name / file.name.replace(name, "me"))
            shutil.copy(tmp_path / "next.network", tmp_path / name / "market.network")
        async with (
            gb.open_folder(tmp_path / "ann", listen="127.0.0.1:0", alone=True) as ann,
            gb.open_folder(tmp_path / "bob", bootstrap=[ann.address]) as bob,
        ):
            await bob.wait_until_caught_up()

        async with gb.open_folder(tmp_path / "bob") as bob:
            await bob.submit(gb.LimitOrder("TEA", "buy", price=5, quantity=1))
        async with (
            gb.open_folder(tmp_path / "ann") as ann,
            gb.open_folder(tmp_path / "bob", bootstrap=[ann.address]) as bob,
        ):
            await ann.approve(gb.ListMarket(gb.Market("TEA", closes=gb.HALTED)), wait=True)
            assert (await bob.bill("TEA")).quantity == 1

    async def bounded():
        with trio.fail_after(120):
            await story()

    trio.run(bounded, clock=MockClock(autojump_threshold=0.002))
