"""Peers with skewed clocks: when they can trade, and which events they emit."""

from contextlib import AsyncExitStack

import pytest
import trio
from support.repetition import repeated
from support.scenario import limit
from support.trio_peers import at_address, drain_events
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook import testing
from gossipbook.util.clocks import VIRTUAL_EPOCH_S

pytestmark = virtual_time

HOURS = 3600.0


class MachineClock:
    """A wall clock with an adjustable offset in seconds."""

    def __init__(self, off_s: float = 0) -> None:
        self.off_s = off_s

    def __call__(self) -> float:
        return VIRTUAL_EPOCH_S + trio.current_time() + self.off_s


class Peers(AsyncExitStack):
    """A group of peers on one network, each with its own clock."""

    def __init__(self) -> None:
        super().__init__()
        self._network = gb.MemoryNetwork(seed=1)
        self._count = 0

    async def open(self, off_s: float = 0) -> tuple[gb.Peer, MachineClock]:
        """Open a peer. The first skips the double-sign check, and the others bootstrap from it."""
        clock, number = MachineClock(off_s), self._count
        self._count += 1
        options = {"alone": number == 0, "clock": clock, "seed": number}
        peer = at_address(self._network, number + 1, str(number), *["0"][:number], **options)
        return await self.enter_async_context(peer), clock


@pytest.mark.parametrize("healthy_count", repeated([1, 3], in_ci=1))
@pytest.mark.parametrize("off_s", [-2 * HOURS, -110, 110, 2 * HOURS])
async def test_new_peer_reports_clock_skew_and_stays_behind_if_its_clock_is_slow(
    healthy_count: int, off_s: float
) -> None:
    async with Peers() as network:
        maker, _ = await network.open()
        for _ in range(healthy_count - 1):
            await network.open()
        offer = await maker.submit(limit())
        await trio.sleep(20)
        late, clock = await network.open(off_s)
        async with late.events() as events:
            await trio.sleep(10)
            is_seen = late.order(offer.order_id) is not None
            assert is_seen == late.caught_up == (off_s > 0)
            (skew,) = await drain_events(events, gb.ClockSkew)
            assert skew.beyond_bound and skew.offset_us == pytest.approx(-off_s * 1e6, abs=1e5)
            clock.off_s = 0
            await trio.sleep(4)
            assert late.caught_up and late.order(offer.order_id) is not None
            (skew,) = await drain_events(events, gb.ClockSkew)
            assert not skew.beyond_bound


async def test_future_dated_entry_does_not_prevent_others_from_catching_up() -> None:
    async with Peers() as network:
        maker, clock = await network.open(2 * HOURS)
        offer = await maker.submit(limit())
        clock.off_s = 0
        await trio.sleep(3)
        late, _ = await network.open()
        with trio.fail_after(2):
            await late.wait_until_caught_up()
        assert late.order(offer.order_id) is None and late.statistics().held_back_entries == 1


@pytest.mark.long
async def test_peer_is_not_caught_up_once_its_clock_lags_the_majority() -> None:
    async with Peers() as network:
        maker, _ = await network.open()
        await network.open()
        late, clock = await network.open()
        await late.wait_until_caught_up()
        clock.off_s = -300
        await trio.sleep(70)
        assert late.caught_up, "nothing is held back"
        offer = await maker.submit(limit())
        await trio.sleep(3)
        assert not late.caught_up and late.order(offer.order_id) is None
        clock.off_s = 0
        await trio.sleep(4)
        assert late.caught_up and late.order(offer.order_id) is not None


async def test_brief_clock_jump_does_not_affect_order_timestamps() -> None:
    async with Peers() as network:
        peer, clock = await network.open()
        await network.open()
        await trio.sleep(2)
        for off_s in (2 * HOURS, 0, -2 * HOURS, 0):
            clock.off_s = off_s
            await peer.submit(limit())
            now_ms = (VIRTUAL_EPOCH_S + trio.current_time()) * 1_000
            entry = peer.replica.logs[peer.peer_id].entries[-1]
            assert entry.time_ms == pytest.approx(now_ms, abs=1)


async def test_submit_raises_clock_error_while_an_own_entry_is_future_dated() -> None:
    """The clock was two hours ahead until NTP corrected it, with no peer to compare against."""
    async with Peers() as network:
        peer, clock = await network.open(2 * HOURS)
        first = await peer.submit(limit())
        clock.off_s = 0
        other, other_clock = await network.open()
        await trio.sleep(10)
        with pytest.raises(gb.ClockError) as refused:
            await peer.submit(limit())
        assert str(refused.value) == peer.submit_obstacle and not peer.can_submit
        assert "entry 0 of this key is dated 2026-01-01 02:00:00 UTC" in str(refused.value)
        assert other.order(first.order_id) is None
        clock.off_s = other_clock.off_s = 2 * HOURS - 12  # two hours later
        await trio.sleep(3)
        await peer.submit(limit())
        assert other.order(first.order_id) is not None


UNDATED = gb.Genesis("without a start", [gb.Market("TEA")])
BID = gb.LimitOrder("TEA", "buy", price=10, quantity=1)


@pytest.mark.parametrize("boot_s", [0, 1_500_000_000], ids=["1970", "2017"])
async def test_lone_peer_signs_nothing_until_the_system_clock_is_set(monkeypatch, boot_s):
    monkeypatch.setattr("gossipbook.util.clocks.VIRTUAL_EPOCH_S", boot_s)
    async with gb.open_peer(UNDATED, gb.Keypair.generate()) as peer:
        with pytest.raises(gb.ClockError, match="clock is not set"):
            await peer.submit(BID)
        assert trio.current_time() < 2
        monkeypatch.setattr("gossipbook.util.clocks.VIRTUAL_EPOCH_S", 1_800_000_000)
        await peer.submit(BID)
        assert peer.now().year == 2027


async def test_own_clock_may_begin_at_zero():
    async with gb.open_peer(UNDATED, gb.Keypair.generate(), clock=trio.current_time) as peer:
        await peer.submit(BID)
        assert peer.now().year == 1970


async def test_clock_of_a_test_cluster_can_be_unset():
    async with testing.open_cluster(UNDATED, 1) as cluster:
        cluster.set_clock_offset(0, -1_700_000_000)
        await trio.sleep(5)
        with pytest.raises(gb.ClockError, match="clock is not set"):
            await cluster.peers[0].submit(BID)
