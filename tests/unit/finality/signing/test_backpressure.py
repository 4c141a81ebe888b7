"""Backpressure bounds an author's backlog of unsealed entries, but never delays a needed cancel."""

import pytest
import trio
from support.repetition import repeated
from support.scenario import GENESIS, cluster_of, limit

import gossipbook as gb
from gossipbook.finality.messages import NUMBERS
from gossipbook.finality.signing import backpressure
from gossipbook.finality.signing.backpressure import Pressure
from gossipbook.gossip.fetching import News
from gossipbook.services.health import problems

TIGHT = gb.GossipConfig(backlog_bytes=0)
"""A configuration in which backpressure applies as soon as one entry is unsealed."""
FAR = gb.Link((0.1, 0.1))
WITNESS, OTHER = 0, 4


def with_waiting_order(index=WITNESS, client_id=None):
    """Return a cluster, the receipt of an unsealed order, and a submission that is blocked by
    backpressure.
    """
    cluster = cluster_of(5, witnesses=4, config=TIGHT, link=FAR, settled_s=4)
    receipt = cluster.submit(index, limit())
    waiting = cluster.submit_nowait(index, limit(price=99), client_id)
    cluster.run_for(0.02)
    assert not waiting.done
    return cluster, receipt, waiting


@pytest.mark.parametrize("index", [WITNESS, OTHER])
def test_order_held_by_backpressure_is_signed_once_the_backlog_is_sealed(index):
    cluster, receipt, waiting = with_waiting_order(index)
    while not cluster.peers[index].is_final(receipt):
        assert not waiting.done
        cluster.step()
    cluster.run_for(0.005)
    assert waiting.receipts


def test_cancel_bypasses_backpressure():
    cluster, receipt, waiting = with_waiting_order()
    cancel = cluster.submit_nowait(WITNESS, [limit(price=98), gb.CancelOrder(receipt.order_id)])
    cluster.run_for(0.005)
    assert cancel.receipts and not waiting.done


def test_cancel_releases_waiting_orders_that_have_lower_client_ids():
    cluster, receipt, waiting = with_waiting_order(client_id=1)
    without_id = cluster.submit_nowait(WITNESS, limit(price=98))
    cancel = cluster.submit_nowait(WITNESS, gb.CancelOrder(receipt.order_id), 2)
    later = cluster.submit_nowait(WITNESS, limit(price=97), 3)
    cluster.run_for(0.005)
    assert waiting.receipts[0].command_id < cancel.receipts[0].command_id
    assert not without_id.done and not later.done


def test_approval_bypasses_backpressure():
    cluster, _, waiting = with_waiting_order()
    cluster.approve(WITNESS, gb.ListMarket(gb.Market("NEW")))
    assert cluster.peers[WITNESS].replica.head(cluster.peers[WITNESS].peer_id).length == 2
    assert not waiting.done


def test_simulated_submit_returns_at_once_despite_backpressure():
    cluster, _, _ = with_waiting_order()
    before = cluster.now
    assert cluster.submit(WITNESS, limit()).order_id
    assert cluster.now == before


@pytest.mark.parametrize("index", [WITNESS, OTHER])
def test_backpressure_lifts_within_two_seconds_when_peer_is_partitioned(index):
    cluster, _, waiting = with_waiting_order(index)
    cluster.partition([index])
    cluster.run_for(2)
    later = [cluster.submit_nowait(index, limit()) for _ in range(3)]
    cluster.run_for(0.01)
    assert waiting.receipts and all(pending.receipts for pending in later)


@pytest.mark.parametrize(("index", "within_s"), [(WITNESS, 2), (OTHER, 5.3)])
def test_backpressure_lifts_when_quorum_is_lost(index, within_s):
    cluster, _, waiting = with_waiting_order(index)
    cluster.crash(1)
    cluster.crash(2)
    cluster.run_for(within_s)
    assert waiting.receipts


@pytest.mark.long
def test_backpressure_lifts_if_seals_keep_omitting_authors_entries():
    cluster = cluster_of(5, witnesses=4, config=TIGHT, settled_s=4)
    author = cluster.peers[OTHER]
    author.outgoing = lambda frame: frame[1] != NUMBERS[News]
    receipt = cluster.submit(OTHER, limit())
    waiting = cluster.submit_nowait(OTHER, limit())
    for _ in range(11):
        cluster.submit(WITNESS, limit(market="TWO"))
        cluster.run_for(0.5)
    assert author.finality.seal > 10 and not author.finality.stalled
    assert waiting.receipts and not author.is_final(receipt)


def test_network_without_witnesses_has_no_backpressure():
    cluster = cluster_of(3, witnesses=0, config=TIGHT, settled_s=2)
    for _ in range(3):
        pending = cluster.submit_nowait(0, limit())
        cluster.run_for(0.005)
        assert pending.receipts


def flood(cluster, seconds, batch):
    """Submit at peer 0 as fast as backpressure allows, at most 40 times a second. Return its
    largest backlog of unsealed entries.
    """
    pending, largest = None, 0
    for _ in range(40 * seconds):
        if pending is None or pending.done:
            pending = cluster.submit_nowait(0, batch)
        cluster.run_for(0.025)
        largest = max(largest, cluster.peers[0].statistics().unsealed_entries)
    return largest


@pytest.mark.long
@pytest.mark.release
def test_overload_leaves_a_short_backlog_and_keeps_the_links_busy():
    link, config = gb.Link(bandwidth=10_000), gb.GossipConfig(backlog_bytes=8_000)
    cluster = cluster_of(4, witnesses=4, link=link, config=config, settled_s=4, seed=1)
    batch = [limit("buy"), limit("sell")] * 50
    largest = flood(cluster, 20, batch)
    (entry,) = cluster.peers[0].replica.logs[cluster.peers[0].peer_id].entries[-1:]
    entries_per_s = link.bandwidth / entry.size_bytes
    assert largest < 3 * entries_per_s
    assert len(cluster.receipts) / len(batch) > 0.5 * 20 * entries_per_s
    cluster.run_for(3)
    assert cluster.peers[0].finality.complete


@pytest.mark.long
@pytest.mark.parametrize("delay_s", repeated([0.025, 0.4], in_ci=1))
def test_backpressure_window_grows_until_steady_load_is_not_throttled(delay_s):
    config = gb.GossipConfig(backlog_bytes=500)
    cluster = cluster_of(4, witnesses=4, link=gb.Link((delay_s,) * 2), config=config, settled_s=12)
    flood(cluster, 2 if delay_s < 0.1 else 22, limit())
    before = len(cluster.receipts)
    flood(cluster, 2, limit())
    assert len(cluster.receipts) - before >= 76


@pytest.mark.trio
async def test_real_peer_withdraws_a_blocked_order_when_its_call_is_cancelled(autojump_clock):
    keys = [gb.Keypair.from_seed(bytes([number]) * 32) for number in range(4)]
    members = [key.peer_id for key in keys]
    genesis = gb.Genesis("backpressure", GENESIS.markets, members, witnesses=members)
    async with gb.open_peers(genesis, 4, keypairs=keys, link=FAR, config=TIGHT) as (peer, *_):
        await trio.sleep(4)
        await peer.submit(limit())
        async with trio.open_nursery() as nursery:
            nursery.start_soon(peer.submit, limit(price=99))
            await trio.sleep(0.05)
            assert peer.statistics().queued_submits == 1
            assert peer.can_submit and problems(peer) == {}
            nursery.cancel_scope.cancel()
        assert len(await peer.cancel_orders()) == 1
        await trio.sleep(2)
        assert peer.orders() == []


# ---------------------------------------------------------------- no exemption is unbounded

RESERVE_BYTES = 1_000


@pytest.fixture
def small_reserve(monkeypatch):
    monkeypatch.setattr(backpressure, "RESERVE_BYTES", RESERVE_BYTES)


def far_guest():
    """Return a cluster whose guest, peer 1, gets no seal for a second after each entry."""
    link = gb.Link((0.5, 0.5))
    return cluster_of(2, witnesses=1, config=TIGHT, link=link, settled_s=10)


def call(cluster, commands, client_id=None):
    pending = cluster.submit_nowait(1, commands, client_id)
    cluster.run_for(0.005)
    return pending


def cancels(receipts):
    return [gb.CancelOrder(receipt.order_id) for receipt in receipts]


def fill_to(cluster, pressure):
    while cluster.peers[1].running.finality.backpressure.pressure < pressure:
        cluster.submit(1, limit())


def test_loop_that_replaces_quotes_waits_after_its_reserve(small_reserve):
    cluster = far_guest()
    guest, pending = cluster.peers[1], call(cluster, [limit()])
    for _ in range(100):
        if pending.done:
            pending = call(cluster, [*cancels(pending.receipts[-1:]), limit()])
    assert not pending.done
    assert RESERVE_BYTES < guest.replica.logs[guest.peer_id].size_from(0) < RESERVE_BYTES + 300


@pytest.mark.parametrize("is_sealed", [False, True])
def test_only_the_first_cancel_of_an_open_order_is_always_exempt(small_reserve, is_sealed):
    cluster = far_guest()
    receipts = cluster.submit(1, [limit()] * 3)
    cluster.run_for(3 * is_sealed)
    fill_to(cluster, Pressure.OVERDRAWN)
    assert call(cluster, cancels(receipts[:2])).done
    assert not call(cluster, cancels(receipts[:2])).done
    assert not call(cluster, [*cancels(receipts), limit()]).done
    assert call(cluster, cancels(receipts)).done


def test_cancel_of_an_order_that_is_finally_closed_is_not_exempt(small_reserve):
    cluster = far_guest()
    receipts = cluster.submit(1, [limit("buy"), limit("sell")])
    cluster.run_for(3)
    fill_to(cluster, Pressure.RESERVE_FULL)
    assert not call(cluster, cancels(receipts)).done


@pytest.mark.parametrize("pressure", [Pressure.RESERVE_FULL, Pressure.OVERDRAWN])
def test_cancel_takes_lower_client_ids_along_only_within_a_second_reserve(small_reserve, pressure):
    cluster = far_guest()
    receipts = cluster.submit(1, [limit()])
    fill_to(cluster, pressure)
    waiting = call(cluster, limit(), 1)
    cancel = call(cluster, cancels(receipts), 2)
    assert waiting.done == cancel.done == (pressure is Pressure.RESERVE_FULL)
    cluster.run_for(3)
    assert waiting.receipts[0].command_id < cancel.receipts[0].command_id


def test_large_backlog_alone_does_not_hold_a_cancel_behind_lower_client_ids(small_reserve):
    cluster = far_guest()
    receipts = cluster.submit(1, [limit(price=10**12, quantity=10**12)] * 256)
    assert cluster.peers[1].replica.logs[receipts[0].order_id.author].size_from(0) > 3_000
    waiting = call(cluster, limit(), 1)
    assert not waiting.done
    assert call(cluster, cancels(receipts[:1]), 2).done


def test_loop_that_replaces_quotes_does_not_starve_a_plain_order():
    cluster = far_guest()
    cluster.set_link(gb.Link((0.7, 0.7)))
    pending = call(cluster, [limit()])
    waiting = call(cluster, limit(price=99))
    for _ in range(3):
        assert not waiting.done
        cluster.run_for(0.35)
        pending = call(cluster, [*cancels(pending.receipts[-1:]), limit()])
    assert waiting.done


@pytest.mark.trio
async def test_loop_of_cancel_orders_does_not_release_orders_without_limit(
    autojump_clock, small_reserve
):
    options = {"witnesses": 1, "link": gb.Link((0.5, 0.5)), "config": TIGHT}
    async with gb.open_peers(GENESIS, 2, **options) as (_, guest), trio.open_nursery() as nursery:

        async def order():
            while True:
                await guest.submit(limit())

        nursery.start_soon(order)
        await trio.sleep(0.01)
        with trio.move_on_after(0.8):
            while True:
                await guest.cancel_orders()
                await trio.sleep(0.005)
        assert guest.orders() == [], "the open orders were cancelled at once"
        assert guest.replica.logs[guest.peer_id].size_from(0) < 3 * RESERVE_BYTES + 500
        nursery.cancel_scope.cancel()
