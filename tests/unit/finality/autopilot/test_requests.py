"""What a witness signs for a member without a seat. The requests bypass their author's checks."""

import pytest
import trio
from support.club import club, seated
from support.protocol_driver import key
from support.repetition import soak_except
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.replica.approval_payload import Withdrawal, encode_change, encode_listing

pytestmark = [virtual_time, pytest.mark.long]

FAY = key(20).peer_id
ADMISSION = gb.Admit(FAY, witness=False)
HALTED = gb.Market("TEA", closes=gb.HALTED)
LOW_FUNDS = gb.Market("TEA", funds=gb.Funds(quantity=1, cash=1))


def encode(peer, change):
    match change:
        case bytes():
            return change
        case gb.Market():
            return encode_listing(change, peer.genesis)
        case gb.Name() | Withdrawal():
            return peer._approval(change, force=True)
    return encode_change(change, peer.genesis)


async def request(peer, *changes):
    for change in changes:
        await peer._driver.submit((), encode(peer, change))


async def seconded(cluster, *changes, delay_s=0):
    """Have the last peer request changes in one seal, and return those that the first one signs."""
    witness, member = cluster.peers[0], cluster.peers[-1]
    by_payload = {encode(member, change): change for change in changes}
    start = witness.replica.head(witness.peer_id).length
    witness.running.finality.autopilot.requests.second = lambda _: None
    await request(member, *changes)
    await trio.sleep(1 + delay_s)
    resume(witness)
    await trio.sleep(2)
    return [by_payload[data] for data in signed_since(witness, start) if data in by_payload]


def resume(witness):
    del witness.running.finality.autopilot.requests.second
    witness.running.finality.autopilot._request_review()


def signed_since(peer, start):
    log = peer.replica.logs.get(peer.peer_id)
    return [entry.payload for entry in log.between(start, log.length)] if log else []


async def test_repeated_request_is_signed_once():
    changes = [ADMISSION, gb.Name(FAY, "fay"), HALTED]
    async with club(2) as cluster:
        assert await seconded(cluster, *changes * 2) == changes
        assert await seconded(cluster, *changes) == []


async def test_request_expires_while_it_waits():
    async with club(2) as cluster:
        assert await seconded(cluster, HALTED, delay_s=5) == []


async def test_replay_of_an_overtaken_change_is_not_signed():
    async with club(2) as cluster:
        old = [encode(cluster.peers[1], change) for change in (HALTED, gb.Name(FAY, "zoe"))]
        later = [gb.Market("TEA", max_open_orders=3), gb.Name(FAY, "fay")]
        assert await seconded(cluster, *later) == later
        assert await seconded(cluster, *old) == []


async def test_promotion_and_what_an_operator_could_not_approve_are_not_signed():
    async with club(2) as cluster:
        ann, bob = (peer.peer_id for peer in cluster.peers)
        await cluster.peers[0].place(gb.LimitOrder("TEA", "buy", price=5, quantity=1))
        changes = gb.Admit(bob, witness=True), gb.Remove(ann), gb.Replace(ann, FAY), LOW_FUNDS
        assert await seconded(cluster, Withdrawal("TEA"), Withdrawal(FAY), *changes) == []


async def test_first_of_two_rival_listings_is_signed():
    async with club(2) as cluster:
        assert await seconded(cluster, HALTED, LOW_FUNDS) == [HALTED]


async def test_withdrawal_ends_only_the_waiting_requests_about_its_subject():
    async with club(2) as cluster:
        assert await seconded(cluster, ADMISSION, HALTED, Withdrawal(FAY)) == [HALTED]


async def test_only_the_latest_requests_of_a_flood_wait():
    flood = [gb.Admit(key(number).peer_id, witness=False) for number in range(20, 60)]
    async with club(2) as cluster:
        assert await seconded(cluster, *flood) == flood[-32:]


async def test_request_of_a_member_that_has_been_removed_since_is_not_signed():
    async def remove():
        await trio.sleep(0.5)
        await cluster.peers[0].approve(gb.Remove(cluster.peers[1].peer_id))

    async with club(2) as cluster, trio.open_nursery() as nursery:
        nursery.start_soon(remove)
        assert await seconded(cluster, HALTED) == []


async def test_witness_that_catches_up_drops_its_waiting_requests():
    async def fall_behind():
        await trio.sleep(0.5)
        cluster.peers[0].running.finality.autopilot.requests.read_seals(is_skipping=True)

    async with club(2) as cluster, trio.open_nursery() as nursery:
        nursery.start_soon(fall_behind)
        assert await seconded(cluster, HALTED) == []


async def first_batch(cluster, requests):
    """Return what the first witness signs at once, when the ``requests`` of these peers wait."""
    for index in seated(cluster):
        cluster.peers[index].running.finality.autopilot.requests.second = lambda _: None
    for peer, changes in requests.items():
        await request(peer, *changes)
        await trio.sleep(1)
    pilot, batch = cluster.peers[0].running.finality.autopilot, []

    def sign(approval):
        batch.append(approval)
        pilot._submit(approval)

    resume(cluster.peers[0])
    pilot.requests.second(sign)
    return batch


async def test_members_take_turns_within_half_of_the_witnesses_limit():
    flood = [gb.Name(key(number).peer_id, f"guest{number}") for number in range(20, 52)]
    async with club(7, witnesses=5) as cluster:
        *_, flooder, host = cluster.peers
        batch = await first_batch(cluster, {flooder: flood, host: [HALTED]})
        assert len(batch) == 32 and batch[1] == encode(host, HALTED)


async def test_witnesses_are_removed_one_at_a_time():
    async with club(4, witnesses=3) as cluster:
        _, bob, cat, standby = cluster.peers
        removals = [gb.Remove(bob.peer_id), gb.Remove(cat.peer_id)]
        assert await first_batch(cluster, {standby: removals}) == [encode(standby, removals[0])]


async def block_listing(cluster, nursery, outcomes):
    """Have the standby ask for low funds, which an order then overdraws. Return the order."""
    ann, standby = cluster.peers[0], cluster.peers[-1]
    autopilots = [cluster.peers[index].running.finality.autopilot for index in seated(cluster)]
    checks = [autopilot.requests.check for autopilot in autopilots]
    approval = encode(standby, LOW_FUNDS)

    async def call():
        try:
            outcomes.append(await standby.approve(gb.ListMarket(LOW_FUNDS)))
        except gb.GossipbookError as error:
            outcomes.append(str(error))

    for autopilot in autopilots:  # as if the order arrived just after their checks
        autopilot.requests.check = lambda _: approval
    nursery.start_soon(call)
    receipt = await ann.submit(gb.LimitOrder("TEA", "buy", price=5, quantity=1))
    await trio.sleep(15)
    for autopilot, check in zip(autopilots, checks, strict=True):
        autopilot.requests.check = check
    assert not outcomes and signed_since(ann, 0).count(approval) == 1
    return receipt.order_id


@pytest.mark.long
@pytest.mark.parametrize("seats", soak_except([1, 3], 3))
@pytest.mark.parametrize("meanwhile", ["nothing", "halt", "withdrawal"])
async def test_blocked_listing_follows_the_cancel_unless_it_is_withdrawn(seats, meanwhile):
    async with club(seats + 1, witnesses=seats) as cluster, trio.open_nursery() as nursery:
        ann, standby, outcomes = cluster.peers[0], cluster.peers[-1], []
        order_id = await block_listing(cluster, nursery, outcomes)
        with trio.fail_after(5):
            if meanwhile == "halt":
                await standby.approve(gb.ListMarket(HALTED))
            elif meanwhile == "withdrawal":
                await standby.withdraw_approvals("TEA")
        await trio.sleep(2)
        await ann.submit(gb.CancelOrder(order_id))
        await trio.sleep(5)
        (error,) = outcomes
        market = ann.genesis.market("TEA")
        assert (market.closes == gb.HALTED) == (meanwhile == "halt")
        assert bool(market.funds) == (error is None) == (meanwhile != "withdrawal")
        assert not ann.running.finality.own_approvals.pending_markets()


@pytest.mark.parametrize("has_seat", [False, True])
@pytest.mark.parametrize("pause_s", [0, 1], ids=["in one seal", "in two"])
async def test_listing_that_most_have_withdrawn_neither_returns_nor_delays_a_halt(
    has_seat, pause_s
):
    async with club(4, witnesses=3) as cluster:
        ann, bob, cat, standby = cluster.peers
        await ann.place(gb.LimitOrder("TEA", "buy", price=5, quantity=1))
        for witness in ann, bob, cat:  # the order blocks the listing
            await request(witness, LOW_FUNDS)
        await trio.sleep(pause_s)
        for witness in bob, cat:
            await request(witness, Withdrawal("TEA"))
        await trio.sleep(2)
        assert not bob.running.finality.own_approvals.pending_markets()
        with trio.fail_after(5):
            await (bob if has_seat else standby).approve(gb.ListMarket(HALTED), wait=True)
