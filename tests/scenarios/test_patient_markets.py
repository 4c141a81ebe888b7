"""Patient markets on real peers that are mostly offline. Ann is the host, unless a test has several
witnesses. Times are minutes from the start, and W1 closes at minute 10.
"""

from contextlib import AsyncExitStack, asynccontextmanager
from copy import deepcopy
from datetime import timedelta

import pytest
import trio
from support.repetition import soak_except
from support.trio_peers import keypair
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.genesis import time_at
from gossipbook.util.clocks import VIRTUAL_EPOCH_S

pytestmark = virtual_time

KEYS = {name: keypair(number) for number, name in enumerate(("ann", "bob", "cat", "dan"), 1)}
IDS = {name: key.peer_id for name, key in KEYS.items()}
HALT = gb.ListMarket(gb.Market("W1", closes=gb.HALTED))


def minute(number):
    return time_at(VIRTUAL_EPOCH_S * 1_000) + timedelta(minutes=number)


def buy(quantity, **options):
    return gb.LimitOrder("W1", "buy", price=5, quantity=quantity, **options)


def sell(quantity):
    return gb.LimitOrder("W1", "sell", price=5, quantity=quantity)


def result(peer):
    held = {name: peer.position("W1", key, final=True).quantity for name, key in IDS.items()}
    return {name: quantity for name, quantity in held.items() if quantity}


class Club:
    def __init__(self, witnesses=("ann",), *, is_open=False, checkpoint_every=16_384, **terms):
        market = gb.Market("W1", **{"closes": minute(10), "patient": True} | terms)
        self.genesis = gb.Genesis(
            "club",
            [market, gb.Market("TEA")],
            None if is_open else IDS,
            witnesses=[IDS[name] for name in witnesses],
            checkpoint_every=checkpoint_every,
        )
        self._network = gb.MemoryNetwork(seed=1, link=gb.Link(latency=0.1))
        self.stores = {name: gb.MemoryStore() for name in KEYS}

    def laptop(self, name, **options):
        transport, others = self._network.transport(name), sorted(KEYS.keys() - {name})
        options |= {"store": self.stores[name], "transport": transport, "bootstrap": others}
        return gb.open_peer(self.genesis, KEYS[name], **options)

    @asynccontextmanager
    async def meeting(self, *names, at):
        await trio.sleep_until(at * 60)
        async with AsyncExitStack() as stack:
            laptops = [self.laptop(name, alone=len(names) == 1 or at == 0) for name in names]
            peers = [await stack.enter_async_context(laptop) for laptop in laptops]
            await trio.sleep(8)
            yield peers
            await trio.sleep(2)

    async def meet(self, *names, at):
        async with self.meeting(*names, at=at):
            pass

    async def order_alone(self, name, order, *, at):
        async with self.meeting(name, at=at) as (peer,):
            return await peer.submit(order, retry=True)


async def founded(*arguments, **options):
    club = Club(*arguments, **options)
    await club.meet(*KEYS, at=0)
    return club


# ==================================================================== late orders


@pytest.mark.long
@pytest.mark.parametrize(
    "witnesses", soak_except([("ann",), ("ann", "bob", "cat")], ("ann", "bob", "cat"))
)
async def test_commands_count_by_their_own_time_however_late_they_are_sealed(witnesses):
    club = await founded(witnesses)
    async with club.meeting("ann", "bob", "cat", at=1) as (_, bob, _):
        bid = await bob.submit(buy(5), retry=True)
    await club.order_alone("dan", sell(4), at=2)
    async with club.meeting("ann", "bob", "cat", at=11) as (_, bob, cat):
        assert (await cat.place(sell(5), retry=True)).order.reason == "market-closed"
        await bob.submit(gb.CancelOrder(bid.order_id), retry=True)
        await trio.sleep(5)
        assert bob.commands("W1")[-1].outcome.reason == "market-closed"
        assert [order.order_id for order in bob.orders("W1")] == [bid.order_id]
    async with club.meeting(*KEYS, at=12) as peers:
        for name, peer in zip(witnesses, peers, strict=False):
            await peer.approve(HALT, wait=name == witnesses[-1])
        for peer in peers:
            await peer.wait_until_closed("W1")
            assert result(peer) == {"bob": 4, "dan": -4}


async def test_order_from_before_the_opening_is_rejected_although_it_is_sealed_after_it():
    club = await founded(opens=minute(3))
    early = await club.order_alone("bob", buy(1), at=2)
    async with club.meeting("ann", "cat", at=4) as (_, cat):
        await cat.place(sell(1), retry=True)
        async with club.meeting("bob", at=4) as (bob,):
            assert (await bob.wait_until_final(early)).reason == "market-closed"


async def test_expiry_is_refused_and_the_close_gives_none():
    async with Club().meeting("ann", "bob", at=0) as (_, bob):
        bid = (await bob.place(buy(1))).order
        assert (bid.state, bid.expires) == ("open", None)
        for command in buy(1, expires=minute(5)), gb.ReplaceOrder(bid.order_id, expires=minute(5)):
            with pytest.raises(gb.InvalidCommand, match=r"W1 is patient.*Omit `expires`"):
                await bob.submit(command)


async def test_later_close_lets_a_rejected_cancel_be_repeated():
    async with Club(closes=minute(1)).meeting("ann", "bob", at=0) as (ann, bob):
        await bob.place(buy(1))
        await trio.sleep(60)
        await bob.cancel_orders()
        await trio.sleep(2)
        await ann.approve(gb.ListMarket(gb.Market("W1", closes=minute(9))), wait=True)
        await trio.sleep(2)
        assert [order.expires for order in bob.orders()] == [None]
        await bob.cancel_orders()
        assert not bob.orders()


async def test_removal_after_the_close_cancels_the_orders_of_its_key():
    async with Club(closes=minute(1)).meeting("ann", "bob", at=0) as (ann, bob):
        await bob.place(buy(1))
        await trio.sleep(60)
        await ann.approve(gb.Remove(bob.peer_id), wait=True)
        assert not ann.book("W1").orders


# ==================================================================== the halt


async def test_only_the_halt_closes_and_its_seal_frees_all_funds():
    funds = gb.Funds(9, 90)
    async with Club(closes=minute(1), funds=funds).meeting(*KEYS, at=0) as (ann, bob, *_):
        await bob.place(buy(2))
        with trio.move_on_after(90) as early:
            await bob.wait_until_closed("W1")
        assert early.cancelled_caught and bob.exposure("W1")["buy"] == 2
        with pytest.raises(gb.UsageError, match="would overdraw"):
            await ann.approve(gb.ListMarket(gb.Market("W1", funds=gb.Funds(9, 5))))
        async with bob.subscribe("W1", history=False) as updates:
            await ann.approve(HALT)
            await bob.wait_until_closed("W1")
            final = [event for update in iter(updates.read_nowait, None) for event in update.final]
        assert [event.reason for event in final] == ["expired"]
        assert bob.exposure("W1")["buy"] == 0 and bob.available("W1", final=True) == funds


async def test_member_reads_every_result_offline_after_the_halt(caplog):
    club = await founded()
    async with club.meeting("ann", "bob", "cat", at=1) as (ann, bob, cat):
        await bob.place(buy(5), retry=True)
        await cat.place(sell(2), retry=True)
        await ann.approve(HALT, force=True, wait=True)
    async with club.laptop("bob") as bob:
        with trio.fail_after(3):
            await bob.wait_until_closed("W1")
            bills = await bob.bill("W1"), await bob.bill("W1", member="cat")
        assert [bill.quantity for bill in bills] == [2, -2]
        assert len(await bob.ledger("W1")) == 1 and "may lack" not in caplog.text


async def test_halt_is_for_good_and_the_term_cannot_change():
    async with Club().meeting("ann", "bob", at=0) as (ann, _):
        for change in [
            gb.ListMarket(gb.Market("TEA", patient=True)),
            gb.ListMarket(gb.Market("W1", patient=False)),
            gb.ListMarket(gb.Market("W1"), clear="patient"),
        ]:
            with pytest.raises(gb.UsageError, match="cannot gain or lose `patient`"):
                await ann.approve(change, force=True)
        funds = gb.ListMarket(gb.Market("W1", funds=gb.Funds(1, 1)))
        await ann.approve(HALT, force=True)
        with pytest.raises(gb.UsageError, match="its halt is for good"):
            await ann.approve(funds)  # while the halt is pending
        await ann.approve(HALT, wait=True)
        for change in funds, gb.ListMarket(gb.Market("W1"), clear="closes"):
            with pytest.raises(gb.UsageError, match="its halt is for good"):
                await ann.approve(change, force=True)


async def test_halt_overrules_a_pending_change_of_another_witness():
    async with Club(tuple(KEYS)).meeting(*KEYS, at=0) as (ann, *others):

        async def cap():
            with pytest.raises(gb.GossipbookError, match="overruled"), trio.fail_after(60):
                await ann.approve(gb.ListMarket(gb.Market("W1", max_open_orders=3)), wait=True)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(cap)
            await trio.sleep(3)
            for witness in others:
                await witness.approve(HALT, force=True)


# ==================================================================== the guard


async def test_halt_before_the_close_needs_force():
    async with Club().meeting(*KEYS, at=0) as (ann, *_):
        with pytest.raises(gb.UsageError, match=r"not close until \S+ 00:10:00 UTC.*force=True"):
            await ann.approve(HALT)
        assert not ann.listings
        await ann.approve(HALT, force=True, wait=True)


async def test_halt_names_the_members_that_may_hold_orders():
    club = await founded()
    late = await club.order_alone("dan", sell(1), at=1)
    await club.meet("ann", "cat", at=9)  # too early to count
    await club.meet("cat", "dan", at=11)  # without a witness
    async with club.meeting("ann", at=12) as (ann,):
        with pytest.raises(gb.UsageError, match=r"^bob, cat, dan may still hold orders for W1"):
            await ann.approve(HALT)
        await ann.approve(HALT, force=True, wait=True)
    async with club.meeting("ann", "dan", at=14) as (_, dan):
        assert (await dan.wait_until_final(late)).reason == "market-closed"


@pytest.mark.parametrize("checkpoint_every", [16_384, 1])
async def test_host_remembers_over_restarts_who_has_been_online(checkpoint_every):
    club = await founded(checkpoint_every=checkpoint_every)
    await club.meet("ann", "bob", at=11)
    await club.meet("ann", "bob", "cat", at=12)
    async with club.meeting("ann", at=13) as (ann,):
        with pytest.raises(gb.UsageError, match=r"^dan may"):
            await ann.approve(HALT)
    await club.meet("ann", "dan", at=14)
    async with club.meeting("ann", at=15) as (ann,):
        with trio.fail_after(3):
            await ann.approve(HALT, wait=True)
        assert ann.replica.head(IDS["bob"]).length == 1


async def test_later_close_forgets_who_has_been_online():
    club = await founded()
    async with club.meeting(*KEYS, at=11) as (ann, *_):
        await ann.approve(gb.ListMarket(gb.Market("W1", closes=minute(13))), wait=True)
    async with club.meeting("ann", "bob", at=14) as (ann, _):
        with pytest.raises(gb.UsageError, match=r"^cat, dan may"):
            await ann.approve(HALT)


async def test_member_that_meets_no_witness_signs_nothing_unasked():
    club = await founded()
    async with club.meeting("bob", "cat", at=11) as (bob, _):
        await trio.sleep(30)
        assert bob.can_submit and bob.replica.head(bob.peer_id).length == 0


async def lose_store_after_ordering_at_cat(club):
    async with club.meeting("bob", "cat", at=1) as (bob, cat):
        await bob.submit(buy(3), retry=True)
        await cat.submit(sell(3), retry=True)
    club.stores["bob"] = gb.MemoryStore()


@pytest.mark.long
@pytest.mark.parametrize("witnesses", soak_except([("ann",), ("ann", "cat", "dan")], ("ann",)))
@pytest.mark.parametrize("recovers_at", [5, 11], ids=["before the close", "after it"])
async def test_recovered_store_signs_no_marker_over_an_order_that_the_witness_lacks(
    witnesses, recovers_at
):
    club = await founded(witnesses)
    await lose_store_after_ordering_at_cat(club)
    await trio.sleep_until(recovers_at * 60)
    async with club.laptop("ann", alone=True), club.laptop("bob", rejoin=True) as bob:
        await trio.sleep(90)
        assert bob.can_submit
    await club.meet("ann", "bob", at=14)
    async with club.meeting(*KEYS, at=15) as (ann, *_):
        assert not ann.proofs()
        assert result(ann) == {"bob": 3, "cat": -3}


@pytest.mark.long
async def test_old_copy_that_is_found_stale_signs_no_marker():
    club = await founded()
    old_copy = deepcopy(club.stores["bob"])
    for other, at in ("ann", 1), ("cat", 2):
        async with club.meeting(other, "bob", at=at) as (_, bob):
            await bob.submit(buy(1), retry=True)
    club.stores["bob"] = old_copy
    async with club.laptop("ann", alone=True), club.laptop("bob"):
        await trio.sleep(90)
    await club.meet("ann", "bob", at=14)
    async with club.meeting(*KEYS, at=15) as (ann, *_):
        assert not ann.proofs()


@pytest.mark.long
async def test_recovery_is_remembered_until_a_patient_market_is_listed():
    club = await founded(patient=False)
    await lose_store_after_ordering_at_cat(club)
    async with club.laptop("ann", alone=True), club.laptop("bob", rejoin=True):
        await trio.sleep(90)
    async with club.meeting("ann", "bob", at=5) as (ann, _):
        week = gb.Market("W2", closes=minute(6), patient=True)
        await ann.approve(gb.ListMarket(week), wait=True)
    await club.meet("ann", "bob", at=7)
    async with club.meeting(*KEYS, at=8) as (ann, *_):
        assert not ann.proofs()


@pytest.mark.long
async def test_recovered_store_signs_markers_again_once_its_user_has_signed():
    club = await founded()
    await lose_store_after_ordering_at_cat(club)
    await club.meet("ann", "cat", at=2)
    async with club.laptop("ann", alone=True), club.laptop("bob", rejoin=True) as bob:
        await bob.place(buy(1), retry=True)
    await club.meet(*KEYS, at=11)
    async with club.meeting("ann", at=12) as (ann,):
        await ann.approve(HALT, wait=True)


async def test_without_a_close_only_linked_members_are_heard():
    club = await founded(closes=None)
    async with club.meeting("ann", "bob", "cat", at=1) as (ann, *_):
        with pytest.raises(gb.UsageError, match=r"^dan may.*while they are linked"):
            await ann.approve(HALT)
    async with club.meeting(*KEYS, at=2) as (ann, *_):
        await ann.approve(HALT, wait=True)


async def test_open_network_awaits_only_the_keys_that_have_signed():
    club = await founded(is_open=True)
    async with club.meeting("ann", "bob", at=1) as (_, bob):
        await bob.place(buy(1), retry=True)
    async with club.meeting("ann", "cat", at=11) as (ann, cat):
        with pytest.raises(gb.UsageError, match=rf"^{IDS['bob'].hex()[:8]} may"):
            await ann.approve(HALT)
        assert cat.replica.head(cat.peer_id).length == 0


@pytest.mark.long
async def test_open_network_awaits_a_key_whose_only_logs_have_ended(tmp_path, monkeypatch):
    monkeypatch.setitem(KEYS, "bob", gb.Keypair.from_seed(bytes([2]) * 32))
    club = Club((), is_open=True, patient=False)
    club.stores = {name: tmp_path / f"{name}.db" for name in KEYS}
    async with club.meeting("ann", "bob", at=0) as (_, bob):
        receipt = await bob.submit(buy(1))
        assert receipt.order_id.seq > 0, "a key from a seed has no pen for its first log"
    terms = Club(is_open=True).genesis
    club.genesis = gb.continue_network(tmp_path / "ann.db", tmp_path / "next.network", terms)
    async with club.meeting("ann", at=11) as (ann,):
        checkpoint = ann.checkpoint
        with pytest.raises(gb.UsageError, match=rf"^{IDS['bob'].hex()[:8]} may"):
            await ann.approve(HALT)
        async with club.laptop("bob", checkpoint=checkpoint):
            await trio.sleep(20)
    async with club.meeting("ann", at=13) as (ann,):
        await ann.approve(HALT)


@pytest.mark.parametrize("change", [HALT, gb.Remove(IDS["cat"])], ids=["halt", "removal"])
async def test_approval_in_the_first_instant_of_a_run_follows_what_members_hold(change):
    club = await founded()
    async with club.meeting("bob", "cat", at=1) as (bob, cat):
        await bob.submit(buy(3), retry=True)
        await cat.submit(sell(3), retry=True)
    async with club.meeting("bob", at=11), club.laptop("ann", alone=True) as ann:
        await ann.approve(change, force=True, wait=True)
        assert result(ann) == {"bob": 3, "cat": -3}
