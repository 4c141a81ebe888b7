"""Deep replays get a quarter of the time, however long they really take."""

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st
from reference.authors import TestAuthor, buy
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.log.clock import hlc_at
from gossipbook.replica.market import MarketReplica
from gossipbook.replica.replay_budget import ReplayBudget

SECOND_US = 1_000_000


def pauses_s(durations_s, *, budget=None, from_s=1):
    """Run each replay as early as the budget allows, and return the pause after each."""
    budget, now_us, pauses = budget or ReplayBudget(), from_s * SECOND_US, []
    for duration_s in durations_s:
        ended_us = now_us + duration_s * SECOND_US
        budget.charge(began_us=now_us, ended_us=ended_us)
        now_us = max(ended_us, budget.paused_until_us)
        pauses.append((now_us - ended_us) // SECOND_US)
    return pauses


@pytest.mark.parametrize(
    ("durations_s", "expected_s"),
    [
        pytest.param([1, 1, 1, 1], [0, 2, 3, 3], id="steady backdating"),
        pytest.param([1, 12, 1, 1, 1], [0] * 5, id="late orders around a heal"),
        pytest.param([0, 0, 0], [0, 0, 0], id="virtual time"),
        pytest.param([3_600, 20, 20], [0, 40, 60], id="a suspended process"),
    ],
)
def test_pause_is_three_times_a_replay_except_for_the_longest(durations_s, expected_s):
    assert pauses_s(durations_s) == expected_s


def test_quiet_time_saves_up_nothing():
    budget = ReplayBudget()
    pauses_s([10], budget=budget)
    assert pauses_s([1, 1, 1], budget=budget, from_s=1_000) == [0, 2, 3]


@given(st.lists(st.integers(0, 20), min_size=1))
def test_no_mix_of_sizes_gets_more_than_a_quarter_and_one_replay(durations_s):
    busy_s = sum(durations_s)
    assert busy_s - max(durations_s) <= (busy_s + sum(pauses_s(durations_s))) / 4


@virtual_time
@pytest.mark.long
@pytest.mark.parametrize(("has_witness", "expected_count"), [(False, 5), (True, 12)])
async def test_slow_replays_pause_without_witnesses_and_let_recent_orders_pass(
    has_witness, expected_count, monkeypatch
):
    """A replay takes 0.5 s. So they begin after 0, 0.6, 2, 4 and 6 s, or else every 0.6 s."""
    apply_pending, replays = MarketReplica.apply_pending, []

    def apply_slowly(market, **options):
        if market.needs_deep_replay:
            replays.append(market)
            trio.lowlevel.current_clock().jump(0.5)
        return apply_pending(market, **options)

    monkeypatch.setattr(MarketReplica, "apply_pending", apply_slowly)
    witnesses = [TestAuthor(3).author] if has_witness else []
    genesis = gb.Genesis("slow", [gb.Market("TEA")], witnesses=witnesses)
    regular, visitor = TestAuthor(1, genesis), TestAuthor(2, genesis)
    async with gb.open_peer(genesis, gb.Keypair.from_seed(bytes(32)), alone=True) as peer:

        def receive(*entries):
            peer.replica.add(entries, local_ms=peer.running.local_ms)
            peer.book("TEA")

        def now_hlc():
            return hlc_at(peer.running.local_ms)

        receive(*[regular.write(*[buy(5)] * 250, hlc=now_hlc()) for _ in range(5)])
        with trio.move_on_after(7):
            while True:
                recent = regular.write(hlc=now_hlc())
                receive(visitor.write(hlc=1), recent)
                assert list(peer.replica.market("TEA").order)[-1].id == recent.id
                await trio.sleep(0.1)
        assert len(replays) == expected_count
