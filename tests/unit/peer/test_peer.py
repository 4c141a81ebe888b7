"""The public API of a peer: opening, submitting, events and closing."""

import contextlib
import time
from contextlib import AbstractAsyncContextManager
from typing import Any

import pytest
import trio
from support.scenario import GENESIS, limit
from support.trio_peers import all_linked, at_address, drain_events, keypair, linked_peers, until
from support.virtual_time import real_time, virtual_time

import gossipbook as gb
from gossipbook.finality.messages import kind_of

pytestmark = virtual_time

ALICE, BOB, CAROL = (keypair(number).peer_id for number in (1, 2, 3))
MEMBERS_ONLY = gb.Genesis("club", GENESIS.markets, members=[ALICE, BOB], witnesses=[ALICE, BOB])
NO_WITNESSES = gb.Genesis("club", GENESIS.markets, members=[ALICE, BOB], witnesses=[])


def peer_alone(store: gb.Store | None = None) -> AbstractAsyncContextManager[gb.Peer]:
    return gb.open_peer(GENESIS, keypair(1), store=store)


# ------------------------------------------------------------------ opening


async def test_peer_exposes_its_id_address_and_links() -> None:
    async with linked_peers(2) as (alice, bob):
        assert (alice.peer_id, alice.address) == (ALICE, "0")
        assert (bob.peer_id, bob.address) == (BOB, "1")
        assert alice.genesis is GENESIS
        assert (alice.peers(), bob.peers()) == ([BOB], [ALICE])
        assert ALICE.hex()[:8] in repr(alice) and "closed" not in repr(alice)
    assert "closed" in repr(alice)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"genesis": "scenario"}, "'scenario'.*must be a Genesis"),
        ({"keypair": ALICE}, "Keypair.generate"),
        ({"genesis": keypair(1), "keypair": GENESIS}, "must be a Genesis"),
        ({"bootstrap": "alice"}, r"give a list of addresses: \['alice'\]"),
        ({"bootstrap": ["alice"]}, "address 'alice' needs a transport; pass transport="),
        ({"transport": "10.0.0.5:7301"}, r"write transport=gb.TlsTransport\('10.0.0.5:7301'\)"),
        ({"transport": gb.MemoryNetwork()}, r"network.transport\(\)"),
        ({"transport": gb.TlsTransport(), "bootstrap": ["localhost"]}, "'localhost' is not HOST:P"),
        ({"store": gb.MemoryStore(), "keep": "all"}, "SqliteStore"),
    ],
)
async def test_invalid_arguments_raise_usage_error(arguments: dict[str, Any], message: str) -> None:
    with pytest.raises(gb.UsageError, match=message):
        async with gb.open_peer(**{"genesis": GENESIS, "keypair": keypair(1), **arguments}):
            pass


async def test_non_member_cannot_open_a_peer_if_membership_is_fixed() -> None:
    async with gb.open_peer(NO_WITNESSES, keypair(1)) as member:
        await member.submit(limit())
    with pytest.raises(gb.NotAMember, match="not a member of 'club'"):
        async with gb.open_peer(NO_WITNESSES, keypair(3)):
            pass


# ------------------------------------------------------------------ submitting


async def test_list_of_commands_is_one_entry_with_a_receipt_for_each() -> None:
    async with peer_alone() as peer:
        first = gb.OrderId("ONE", ALICE, 0, 0)
        listed = limit("sell", 100), limit("buy", 90, market="TWO"), gb.CancelOrder(first)
        receipts = await peer.submit(listed)
        assert [receipt.command_id for receipt in receipts] == [
            first,
            gb.CommandId("TWO", ALICE, 0, 1),
            gb.CommandId("ONE", ALICE, 0, 2),
        ]
        assert receipts[2].order_id == receipts[0].order_id == first
        single = await peer.submit(limit())
        assert single.command_id == single.order_id == gb.CommandId("ONE", ALICE, 1, 0)
        ids = [entry.id for entry in peer.replica.merged_entries()]
        assert ids == [receipts[0].entry_id, single.entry_id]
        status = peer.order(first)
        assert status is not None and (status.state, status.reason) == ("cancelled", "requested")


async def test_order_is_neither_applied_nor_sent_before_it_is_durable() -> None:
    store = gb.MemoryStore()
    async with linked_peers(2, stores=[store]) as peers, trio.open_nursery() as nursery:
        store.write_s = 20
        nursery.start_soon(peers[0].submit, limit())
        await trio.sleep(19.9)
        assert [(peer.entry_count, peer.commands("ONE")) for peer in peers] == [(0, [])] * 2
        await trio.sleep(0.2)
        assert [peer.entry_count for peer in peers] == [1, 1]


@pytest.mark.parametrize(
    ("command", "error"),
    [
        (limit(market="THREE"), gb.UnknownMarket),
        (gb.CancelOrder(gb.OrderId("ONE", BOB, 0, 0)), gb.InvalidCommand),
        ([limit()] * 257, gb.InvalidCommand),
    ],
)
async def test_invalid_command_raises_and_submits_nothing(
    command: Any, error: type[Exception]
) -> None:
    store = gb.MemoryStore()
    async with peer_alone(store) as peer:
        with pytest.raises(error):
            await peer.submit(command)
        await check_nothing_submitted(peer, store)


async def check_nothing_submitted(peer: gb.Peer, store: gb.MemoryStore) -> None:
    """Check that nothing was submitted, and that nothing leaks into the next entry."""
    await trio.sleep(1)
    assert len(store) == peer.entry_count == peer.statistics().queued_submits == 0
    receipt = await peer.submit(limit())
    assert receipt.command_id == gb.CommandId("ONE", peer.peer_id, 0, 0)
    assert len(peer.commands("ONE")) == len(store) == 1


async def test_failed_write_fails_all_its_submissions_and_leaves_no_log_gap() -> None:
    store = gb.MemoryStore(write_s=0.05)

    async def submit_and_fail() -> None:
        with pytest.raises(gb.WriteRolledBack, match=r"nothing was sent.*failing = False"):
            await peer.submit(limit())

    async with peer_alone(store) as peer:
        store.failing = True
        async with trio.open_nursery() as nursery:
            for _ in range(3):  # one is written; the others share the next entry
                nursery.start_soon(submit_and_fail)
        store.failing = False
        await check_nothing_submitted(peer, store)


# ------------------------------------------------------------------ closing


async def test_closed_peer_refuses_submissions_but_can_be_read() -> None:
    async with peer_alone() as peer:
        receipt = await peer.submit(limit(price=77))
        open_book, root = peer.book("ONE"), peer.root
    with pytest.raises(gb.PeerClosed, match="submit inside"):
        await peer.submit(limit())
    with pytest.raises(gb.PeerClosed):
        peer.join("bob")
    for listen in (peer.subscribe, peer.events):
        with pytest.raises(gb.PeerClosed, match="closed"):
            async with listen():
                pass
    assert (peer.book("ONE"), peer.root) == (open_book, root)
    status = peer.order(receipt.order_id)
    assert status is not None and status.state == "open"
    assert [record.command_id for record in peer.commands("ONE")] == [receipt.command_id]
    assert peer.statistics().entries == peer.entry_count == 1
    assert (peer.trades("ONE"), peer.proofs(), peer.peers()) == ([], [], [])


class BodyFailed(Exception):
    pass


@pytest.mark.parametrize(
    "failure", [BodyFailed("as it was"), KeyboardInterrupt(), ExceptionGroup("", [BodyFailed()])]
)
async def test_exception_in_the_with_block_propagates_unwrapped(failure: BaseException) -> None:
    with pytest.raises(type(failure)) as raised:
        async with at_address(gb.MemoryNetwork(), 1, "a"):
            raise failure
    assert raised.value is failure
    assert not isinstance(failure.__cause__, BaseExceptionGroup)


async def test_pending_submit_calls_return_or_raise_when_the_peer_closes() -> None:
    """A submission that is being written succeeds. One that awaits the double-sign check fails."""
    store, network = gb.MemoryStore(write_s=2), gb.MemoryNetwork()
    outcomes: dict[str, Any] = {}

    async def submit(name: str, peer: gb.Peer) -> None:
        try:
            outcomes[name] = await peer.submit(limit())
        except gb.GossipbookError as error:
            outcomes[name] = error

    async with (
        trio.open_nursery() as nursery,
        peer_alone(store) as writing,
        at_address(network, 2, "b", "nobody") as unconfirmed,
    ):
        nursery.start_soon(submit, "written", writing)
        nursery.start_soon(submit, "unconfirmed", unconfirmed)
        await trio.sleep(0.5)
    assert outcomes["written"].command_id.seq == 0
    assert len(store) == 1
    assert type(outcomes["unconfirmed"]) is gb.PeerClosed
    assert unconfirmed.entry_count == 0


async def test_peer_that_closes_cleanly_sends_its_last_order_and_is_not_redialled() -> None:
    network = gb.MemoryNetwork(link=gb.Link(latency=(0.02, 0.05)))
    async with linked_peers(2, network=network) as (bob, carol), bob.events() as events:
        async with at_address(network, 7, "a", "0") as alice:
            await until(lambda: len(alice.peers()) == 2, "alice is linked")
            receipt = await alice.submit(limit())
            left_s = trio.current_time()
        assert trio.current_time() - left_s < 1.5
        await until(lambda: alice.peer_id not in bob.peers() + carol.peers(), "both are unlinked")
        assert bob.order(receipt.order_id) is not None
        connections = network.counters.connections
        assert await drain_events(events, gb.PeerDown) == [gb.PeerDown(alice.peer_id, "it left")]
        async with network.transport("a").open(GENESIS, keypair(7)) as lurker:
            with trio.move_on_after(25):
                await lurker.accept()
                raise AssertionError("somebody dialled a peer that had left")
        assert network.counters.connections == connections


async def test_aborted_peer_sends_no_goodbye_and_is_redialled() -> None:
    network = gb.MemoryNetwork()
    async with (
        at_address(network, 2, "b", "a", alone=True) as bob,
        bob.events() as events,
    ):
        with pytest.raises(BodyFailed):
            async with at_address(network, 1, "a") as alice:
                await until(lambda: bob.peers() == [ALICE], "linked")
                raise BodyFailed
        assert (alice.peers(), alice.statistics().links) == ([], 0)
        await until(lambda: bob.peers() == [], "bob notices")
        (down,) = await drain_events(events, gb.PeerDown)
        assert (down.peer_id, down.reason) == (ALICE, "the connection closed")
        async with at_address(network, 1, "a") as alice:
            await until(lambda: alice.peers() == [BOB], "bob has dialled again")


# ------------------------------------------------------------------ events


async def test_partition_emits_peer_down_and_healing_emits_peer_up() -> None:
    network = gb.MemoryNetwork()
    async with linked_peers(2, network=network) as (alice, bob), alice.events() as events:
        assert await drain_events(events, gb.PeerUp) == [gb.PeerUp(BOB)], "the existing link"
        network.partition(["1"])
        await until(lambda: alice.peers() == bob.peers() == [], "the link is closed")
        (down,) = await drain_events(events, gb.PeerDown)
        assert down == gb.PeerDown(BOB, "it has been silent for too long")
        network.heal()
        await until(lambda: all_linked([alice, bob]), "linked again", within_s=60)
        assert await drain_events(events, gb.PeerUp) == [gb.PeerUp(BOB)]


@pytest.mark.long
async def test_refusing_address_is_reported_only_once_until_it_accepts_a_link() -> None:
    network = gb.MemoryNetwork()
    elsewhere = gb.Genesis("elsewhere", GENESIS.markets)
    async with at_address(network, 1, "a", "b", alone=True) as alice, alice.events() as events:
        for genesis in (elsewhere, GENESIS, elsewhere):
            async with at_address(network, 2, "b", genesis=genesis) as there:
                await trio.sleep(70)
                assert alice.peers() == ([BOB] if genesis is GENESIS else [])
                async with alice.events() as late, there.events() as remote_events:
                    first = (await drain_events(late))[0]
                    assert genesis is GENESIS or await drain_events(remote_events) == []
        received = await drain_events(events)
        linked = [gb.PeerUp, gb.CaughtUp, gb.PeerDown, gb.FellBehind]
        assert [type(event) for event in received] == [gb.DialRefused, *linked, gb.DialRefused]
        assert received[0] == received[-1] == first, (
            "a refusal is also delivered to late subscribers"
        )
        assert first.address == "b"
        assert f"another genesis. Ours is {GENESIS.name!r} of" in first.reason


async def test_link_to_a_non_member_is_refused_in_both_directions() -> None:
    network = gb.MemoryNetwork()
    async with (
        network.transport("b").open(NO_WITNESSES, keypair(3)) as outsider,
        at_address(network, 1, "a", "b", genesis=NO_WITNESSES, alone=True) as alice,
        alice.events() as events,
    ):
        await trio.sleep(5)
        (refused,) = await drain_events(events, gb.DialRefused)
        assert refused == gb.DialRefused("b", f"{CAROL.hex()[:8]} is not a member of 'club'")
        with pytest.raises(gb.ProtocolViolation, match="not a member"):
            await outsider.dial(b"a", None)
        assert alice.peers() == []


async def test_dialled_non_member_receives_no_orders() -> None:
    network = gb.MemoryNetwork()
    async with (
        network.transport("b").open(MEMBERS_ONLY, keypair(3)) as outsider,
        at_address(network, 1, "a", "b", genesis=MEMBERS_ONLY, alone=True) as alice,
    ):
        with pytest.raises(gb.ProtocolViolation, match="not a member"):
            await outsider.dial(b"a", None)
        connection = await outsider.accept()
        await alice.submit(limit())
        frames: list[bytes] = []
        with trio.move_on_after(10), contextlib.suppress(gb.errors.ConnectionLost):
            while True:
                frames += await connection.receive()
        kinds = {kind_of(frame[1:]).__name__ for frame in frames}
        assert kinds and "News" not in kinds
        assert alice.peers() == [], "it proved no admission and was disconnected"


# ------------------------------------------------------------------ waiting, and time


@pytest.mark.long
async def test_wait_until_equal_raises_if_a_closed_peer_would_have_to_change() -> None:
    async with peer_alone() as alice:
        async with gb.open_peer(GENESIS, keypair(2)) as bob:
            await alice.submit(limit())
            with trio.testing.assert_checkpoints():
                await gb.wait_until_equal(iter([alice]))
        await gb.wait_until_equal([])
        with pytest.raises(gb.PeerClosed, match="closed> is behind and cannot catch up"):
            await gb.wait_until_equal([alice, bob])
    async with gb.open_peer(GENESIS, keypair(3)) as cy:
        with trio.move_on_after(60) as waiting:  # cy could still get alice's order
            await gb.wait_until_equal([alice, cy])
        assert waiting.cancelled_caught
    with pytest.raises(gb.PeerClosed, match="closed before their entries and books converged"):
        await gb.wait_until_equal([alice, bob])


@real_time
async def test_entries_are_timestamped_by_the_system_clock_in_real_time() -> None:
    async with peer_alone() as peer:
        await peer.submit(limit())
        (entry,) = peer.replica.merged_entries()
        assert (entry.hlc >> 16) / 1000 == pytest.approx(time.time(), abs=1)


@pytest.mark.long
async def test_address_passed_to_join_is_redialled_indefinitely() -> None:
    """Like a bootstrap address, an address passed to ``join`` is kept even while unreachable."""
    network = gb.MemoryNetwork()
    async with at_address(network, 1, "alice", alone=True) as alice:
        alice.join("bob")
        await trio.sleep(900)
        async with at_address(network, 2, "bob"):
            await until(lambda: alice.peers() == [BOB], "the address is still dialled", within_s=60)


async def test_wait_until_caught_up_raises_when_the_peer_closes() -> None:
    async def wait(peer: gb.Peer) -> None:
        with pytest.raises(gb.PeerClosed):
            await peer.wait_until_caught_up()

    async with (
        trio.open_nursery() as nursery,
        at_address(gb.MemoryNetwork(), 1, "a", "nobody") as alice,
    ):
        nursery.start_soon(wait, alice)
        await trio.sleep(1)
        assert not alice.can_submit
        assert "nobody listens at 'nobody'" in str(alice.submit_obstacle)
    async with peer_alone() as alone:
        assert alone.can_submit and alone.submit_obstacle is None
        await alone.wait_until_caught_up()
