"""An invariant fails when it is broken, never otherwise, and does not change the run."""

import random
from contextlib import suppress
from datetime import timedelta
from functools import partial

import pytest
import trio
from hypothesis import settings
from support.planted_bugs import find_bug, timeline_of
from support.repetition import distinct, repeated

import gossipbook as gb
from gossipbook import testing
from gossipbook.testing import Begin, Crash, End, RunFor, Schedule, Sleep, TradeWithProgram

GENESIS = gb.Genesis("shop", [gb.Market("TEA")])
BID = gb.LimitOrder("TEA", "buy", price=100, quantity=1)
LIMIT = 4


async def buyer(peer):
    await peer.submit(BID, client_id=1, retry=True)


async def maker(peer):
    """Requote both sides each second, within the limit."""
    client_id = 0
    while True:
        await peer.wait_until_caught_up()
        exposure, held = peer.exposure("TEA"), peer.position("TEA", final=True).quantity
        commands = [gb.CancelOrder(order.order_id) for order in peer.orders("TEA")]
        for side, price, room in ("buy", 99, LIMIT - held), ("sell", 101, LIMIT + held):
            if (size := min(random.randint(1, 3), room - exposure[side])) > 0:
                life = timedelta(seconds=30)
                commands.append(
                    gb.LimitOrder("TEA", side, price=price, quantity=size, expires=life)
                )
        if commands:
            client_id = max(client_id + 1, int(peer.now().timestamp() * 1e9))
            await peer.submit(commands, client_id=client_id, retry=True)
        await trio.sleep(1)


def failure_of(schedule, programs, kind=AssertionError, **options):
    with pytest.raises(kind) as caught:
        testing.run_programs(schedule, GENESIS, programs, **options)
    return caught.value


@pytest.mark.long
@pytest.mark.parametrize(("witnesses", "rest"), [(0, False), (1, True), (3, False)])
def test_run_ends_at_a_violation_that_a_check_would_miss(witnesses, rest):
    async def round_trip(peer):
        await buyer(peer)
        await trio.sleep(2)
        await peer.submit(gb.LimitOrder("TEA", "sell", price=101, quantity=1))

    def is_flat(peer):
        return peer.position("TEA").quantity == 0

    steps = TradeWithProgram(), RunFor(3_000), TradeWithProgram()
    schedule, programs = Schedule(3, witnesses=witnesses, steps=steps), {1: round_trip}
    testing.run_programs(schedule, GENESIS, programs, check=lambda peers: is_flat(peers[1]))
    error = failure_of(schedule, programs, invariant={1: is_flat}, rest=rest, check=pytest.fail)
    assert error.__context__ is None, "pytest would print the report twice"
    *_, fill, last = timeline_of(error)
    assert "fill of #0.0" in fill and last == fill[:12] + "peer 1: THE INVARIANT FAILS"


def test_programs_own_state_is_checked_whenever_it_has_run():
    levels = [0]

    async def program(peer):
        for level in 1, 0:
            await trio.sleep(1)
            levels.append(level)

    error = failure_of(Schedule(1), {0: program}, invariant=lambda peer: not levels[-1])
    assert levels == [0, 1] and str(error) == "the invariant at peer 0 returned False"


def test_timeline_has_the_submit_that_has_not_returned_yet():
    schedule = Schedule(1, witnesses=1)
    error = failure_of(schedule, {0: buyer}, invariant=lambda peer: not peer.exposure("TEA")["buy"])
    assert timeline_of(error)[-2].endswith("client_id=1): in progress")


@pytest.mark.long
@pytest.mark.parametrize("witnesses", [0, 4])
@pytest.mark.parametrize("fault", [Crash(0, "stale"), Crash(0, "lost"), Sleep(0)], ids=repr)
def test_invariant_pauses_during_a_fault_and_resumes_without_going_back(witnesses, fault):
    seen = []

    async def program(peer):
        await peer.wait_until_caught_up()
        await peer.submit([BID] * 3, client_id=1, retry=True)

    def note(peer):
        assert not 4 < trio.current_time() < 5
        seen.append(peer.position("TEA", final=witnesses > 0).quantity)

    trade = TradeWithProgram(), RunFor(3_000)
    steps = *trade, Begin(fault), RunFor(2_000), End(0), RunFor(3_000), *trade, *trade
    schedule = Schedule(4, witnesses=witnesses, steps=steps)
    testing.run_programs(schedule, GENESIS, {0: program}, invariant=note)
    assert seen == sorted(seen) and set(seen) == {0, 1, 2, 3}


@pytest.mark.long
@pytest.mark.parametrize("store", ["kept", "lost"])
def test_tentative_fill_is_not_missed_after_a_restart(store):
    seen = []
    stall = Begin(testing.Partition((0, 1))), TradeWithProgram(), RunFor(3_000)
    steps = RunFor(500), *stall, Begin(Crash(0, store)), End(1), RunFor(2_000)
    testing.run_programs(
        Schedule(4, witnesses=4, steps=steps),
        GENESIS,
        {0: buyer},
        invariant=lambda peer: seen.append(peer.position("TEA").quantity),
    )
    assert seen == sorted(seen) and seen[-1] == 1


def test_invariant_that_never_knows_does_not_pass():
    def unknown(peer):
        raise gb.PositionUnknown("never")

    error = failure_of(Schedule(1), {0: buyer}, gb.PositionUnknown, invariant=unknown)
    assert "the programs are cancelled" in timeline_of(error)[-2]


@pytest.mark.parametrize(
    ("invariant", "programs", "message"),
    [
        (buyer, {0: buyer}, "give a plain def"),
        ([bool], {0: buyer}, "give a plain def"),
        ({1: bool}, {0: buyer}, "the peers with a program are [0]"),
        (bool, {}, "the peers with a program are []"),
        (lambda peer: "too many", {0: buyer}, "not a verdict"),
    ],
)
def test_misuse_is_refused(invariant, programs, message):
    assert message in str(failure_of(Schedule(1), programs, gb.UsageError, invariant=invariant))


def read_everything(peer):
    random.random()
    for name in "root", "finality", "caught_up", "can_submit", "membership", "listings":
        getattr(peer, name)
    for read in peer.now, peer.links, peer.statistics:
        read()
    for read in peer.book, peer.trades, peer.fills, peer.available, peer.position:
        with suppress(gb.HistoryForgotten):
            read("TEA")
            read("TEA", final=True)
    for read in peer.depth, peer.orders, peer.history, peer.exposure:
        read("TEA")


@pytest.mark.long
@pytest.mark.release
@pytest.mark.parametrize("examples", repeated([3, 25], in_ci=1))
def test_invariant_does_not_change_the_run(examples):
    @settings(max_examples=examples)
    @testing.given_schedules(testing.schedules(GENESIS, witnesses=4))
    def holds(schedule):
        run = partial(testing.run_programs, schedule, GENESIS, {0: maker})
        assert run() == run(invariant=read_everything)

    holds()


@pytest.mark.long
@pytest.mark.parametrize("witnesses", distinct([1, 4], in_ci=1))
@pytest.mark.parametrize("examples", repeated([3, 50], in_ci=1))
def test_correct_bots_raise_no_alarm_under_all_kinds_of_fault(witnesses, examples):
    def play(schedule):
        shipped = {}

        def within_limit(peer):
            assert abs(peer.position("TEA").quantity) <= LIMIT
            exposure, held = peer.exposure("TEA"), peer.position("TEA", final=True).quantity
            assert held + exposure["buy"] <= LIMIT and exposure["sell"] - held <= LIMIT

        def keeps_what_is_final(peer):
            held = peer.position("TEA", final=True).quantity
            assert shipped.get(peer.peer_id, 0) <= held <= 1
            shipped[peer.peer_id] = held

        invariants = {0: within_limit, 1: keeps_what_is_final}
        testing.run_programs(schedule, GENESIS, {0: maker, 1: buyer}, invariant=invariants, grace=2)

    schedules = testing.schedules(
        GENESIS, witnesses=witnesses, faults=testing.FAULT_KINDS, spare_programs=False
    )
    assert find_bug(play, schedules, (), examples=examples, shrinks=True) is None
