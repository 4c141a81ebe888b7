"""The simulator's Hypothesis strategies, and ``ClusterMachine``."""

import datetime
import re
import sys
from datetime import timedelta
from decimal import Decimal
from pathlib import Path
from textwrap import indent
from typing import ClassVar

import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st
from hypothesis.stateful import Bundle, initialize, rule, run_state_machine_as_test
from support.programs import run_python
from support.repetition import distinct

import gossipbook as gb
from gossipbook.book.payload import to_integers
from gossipbook.sim import strategies
from gossipbook.sim.corruption import corrupt
from gossipbook.sim.strategies import (
    CancelNth,
    ClusterMachine,
    ReplaceNth,
    RunFor,
    Schedule,
    ScheduleRun,
    Submit,
    fault_schedules,
    flows,
    make_genesis,
    orders,
    resolve,
    run_schedule,
)

GENESIS = gb.Genesis(
    "units", [gb.Market("A", tick_size="0.01", lot_size="0.001"), gb.Market("B", tick_size="5")]
)
AUTHOR = gb.Keypair.from_seed(bytes(32)).peer_id
few_examples = settings(max_examples=50)


@few_examples
@given(orders(GENESIS))
def test_drawn_orders_are_multiples_of_tick_and_lot_size(order: gb.Command) -> None:
    instruction = to_integers(order, GENESIS, AUTHOR)
    assert 1 <= instruction.quantity <= 9
    assert instruction.price == 0 or 97 <= instruction.price <= 103


@pytest.mark.long
@few_examples
@given(flows(GENESIS, peers=3, min_size=5, max_size=20))
def test_flows_use_existing_peers_and_resolve_to_valid_commands(flow) -> None:  # type: ignore[no-untyped-def]
    placed = [gb.OrderId("A", AUTHOR, 0, 0), gb.OrderId("B", AUTHOR, 1, 0)]
    assert 5 <= len(flow) <= 20
    for peer, intent in flow:
        assert 0 <= peer < 3
        to_integers(resolve(intent, author=AUTHOR, placed=placed, genesis=GENESIS), GENESIS, AUTHOR)


def test_order_references_wrap_around_and_use_the_units_of_the_target_market() -> None:
    placed = [gb.OrderId("A", AUTHOR, 0, 0), gb.OrderId("B", AUTHOR, 1, 0)]
    cancel = resolve(CancelNth(4), author=AUTHOR, placed=placed, genesis=GENESIS)
    replace = resolve(ReplaceNth(3, price=2), author=AUTHOR, placed=placed, genesis=GENESIS)
    unknown = resolve(CancelNth(0), author=AUTHOR, placed=[], genesis=GENESIS)
    assert cancel == gb.CancelOrder(placed[0])
    assert replace == gb.ReplaceOrder(placed[1], price=Decimal(10))
    assert unknown.order_id.author == AUTHOR and unknown.order_id.seq > 10**9


def commands_of(drawn: object) -> list[object]:
    if isinstance(drawn, Schedule):
        return [intent for step in drawn.steps for intent in getattr(step, "intents", ())]
    return [intent for _, intent in drawn] if isinstance(drawn, list) else [drawn]


@pytest.mark.long
@pytest.mark.parametrize(
    "strategy",
    distinct(
        [orders, lambda *given, **named: flows(*given, peers=2, **named), fault_schedules], in_ci=1
    ),
    ids=["orders", "flows", "fault_schedules"],
)
def test_every_strategy_takes_a_genesis_and_the_range_of_prices_and_sizes(strategy) -> None:  # type: ignore[no-untyped-def]
    @few_examples
    @given(strategy(GENESIS, ticks=(1_000, 1_000), lots=(7, 8)))
    def check(drawn: object) -> None:
        for command in commands_of(drawn):
            if isinstance(command, gb.LimitOrder | gb.MarketOrder):
                instruction = to_integers(command, GENESIS, AUTHOR)
                assert 7 <= instruction.quantity <= 8
                assert instruction.price in (0, 1_000)
            elif isinstance(command, ReplaceNth):
                assert command.price in (None, 1_000)
                assert {command.quantity, command.reduce_by} <= {None, 7, 8}

    check()


@pytest.mark.long
def test_schedule_for_a_custom_genesis_can_be_played() -> None:
    @settings(few_examples, max_examples=3)
    @given(fault_schedules(GENESIS, min_orders=10))
    def play(schedule: Schedule) -> None:
        assert run_schedule(schedule, GENESIS).receipts

    play()


@pytest.mark.long
@few_examples
@given(fault_schedules(min_peers=4, max_peers=4, markets=3, min_orders=12, min_faults=4))
def test_schedules_have_the_requested_orders_and_faults(schedule: Schedule) -> None:
    assert schedule.peers == 4
    assert schedule.order_count >= 12
    assert schedule.overlapping_faults >= 4


@pytest.mark.long
@few_examples
@given(fault_schedules(GENESIS, min_orders=5))
def test_schedule_repr_evaluates_to_an_equal_schedule(schedule: Schedule) -> None:
    names = {**vars(strategies), "Decimal": Decimal, "datetime": datetime}
    assert eval(repr(schedule), names) == schedule


@pytest.mark.long
def test_same_schedule_and_seed_give_the_same_trace() -> None:
    schedules: list[Schedule] = []

    @settings(few_examples, max_examples=3)
    @given(st.data())
    def draw(data: st.DataObject) -> None:
        schedules.append(data.draw(fault_schedules(min_orders=10)))

    draw()
    for schedule in schedules:
        traces = {run_schedule(schedule, make_genesis(), seed=5).trace_hash for _ in range(2)}
        assert len(traces) == 1


@pytest.mark.long
def test_import_without_hypothesis_suggests_the_testing_extra() -> None:
    code = "import sys; sys.modules['hypothesis'] = None; import gossipbook; print('imported')"
    done = run_python("-c", f"{code}; import gossipbook.sim.strategies")
    assert done.stdout == "imported\n", "only the strategies need Hypothesis"
    assert re.search(r"ImportError: .*pip install '\.\[testing\]'", done.stderr)


# ---------------------------------------------------------------- the machine


class RecordingMachine(ClusterMachine):
    """Records the outcome of each run."""

    runs: ClassVar[list[RecordingMachine]]

    def __init_subclass__(cls) -> None:
        cls.runs = []

    def __init__(self) -> None:
        super().__init__()
        self.runs.append(self)
        self.checks = 0
        self.counted = self.aborted = False

    def must_hold(self) -> None:
        self.checks += 1
        self.all_agree = (
            all(peer.alive for peer in self.cluster.peers)
            and len({peer.root for peer in self.cluster.peers}) == 1
        )

    def teardown(self) -> None:
        self.aborted = sys.exc_info()[1] is not self._error_before  # by Hypothesis, half way
        super().teardown()  # runs the final check, and raises if nothing was traded
        self.counted = not self.aborted


short = settings(max_examples=40, stateful_step_count=20, database=None, derandomize=True)


@pytest.mark.long
@pytest.mark.release
def test_cluster_machine_runs_contain_trades_and_are_checked_after_convergence() -> None:
    class Quiet(RecordingMachine):
        pass

    run_state_machine_as_test(Quiet, settings=settings(short, deadline=None))
    counted = [run for run in Quiet.runs if run.counted]
    completed = [run for run in Quiet.runs if not run.aborted]
    # About 19 of 20 runs trade, depending on the draws.
    assert len(counted) >= 0.8 * len(completed) >= 32
    assert all(
        run.cluster.peers[0].trades("MARKET-0") or run.cluster.peers[0].trades("MARKET-1")
        for run in counted
    )
    assert all(run.all_agree for run in counted)
    assert sum(run.cluster.counters.crashes > 0 for run in counted) > 10
    assert sum(run.cluster.counters.messages_cut > 0 for run in counted) > 10


@pytest.mark.long
@pytest.mark.release  # Hypothesis shrinks the failing run
def test_failure_that_requires_convergence_shrinks_to_few_steps() -> None:
    class NobodyTradesWithOthers(RecordingMachine):
        genesis = GENESIS

        def must_hold(self) -> None:
            super().must_hold()
            trades = self.cluster.peers[0].trades("B") if self.all_agree else []
            assert all(trade.maker.author == trade.taker.author for trade in trades), "two traded"

    with pytest.raises(AssertionError, match="two traded"):
        run_state_machine_as_test(
            NobodyTradesWithOthers,
            settings=settings(short, deadline=None, max_examples=200, stateful_step_count=8),
        )
    # The last run is the shortest: two orders, and a pause or Calm step in which they match.
    assert NobodyTradesWithOthers.runs[-1].checks <= 10


@pytest.mark.long
def test_cluster_machine_accepts_a_method_as_its_link() -> None:
    class Regions(RecordingMachine):
        def link(self, sender: int, receiver: int) -> gb.Link:
            return gb.Link(latency=(0.2, 0.2) if sender == 0 else (0.01, 0.01), loss=0.2)

    run_state_machine_as_test(Regions, settings=settings(short, deadline=None, max_examples=10))
    assert any(run.counted for run in Regions.runs)


@pytest.mark.long
def test_cluster_machine_with_witnesses_finalizes_seals() -> None:
    class Sealed(RecordingMachine):
        witnesses = 2

    run_state_machine_as_test(Sealed, settings=settings(short, deadline=None, max_examples=10))
    assert any(run.cluster.peers[2].final_seals for run in Sealed.runs)


def test_invariant_failure_is_not_masked_by_teardown_errors() -> None:
    class AlwaysFailing(ClusterMachine):
        deadline = -1  # nothing converges by then

        def must_hold(self) -> None:
            raise AssertionError("mine")

    with pytest.raises(AssertionError, match="mine"):
        run_state_machine_as_test(AlwaysFailing, settings=settings(short, deadline=None))


@pytest.mark.long
@pytest.mark.release
def test_bot_peer_never_crashes_and_gets_only_the_bots_orders() -> None:
    class WithBot(RecordingMachine):
        bot_peers = (1,)

        def bot_turn(self) -> None:
            self.turns = getattr(self, "turns", 0) + 1
            self.cluster.submit(1, gb.LimitOrder("MARKET-0", "buy", price=100, quantity=1))

    run_state_machine_as_test(WithBot, settings=settings(short, max_examples=80))
    assert sum(run.cluster.counters.crashes for run in WithBot.runs) > 20
    for run in WithBot.runs:
        if not run.counted:
            continue
        bot = run.cluster.peers[1]
        own = [
            receipt for receipt in run.cluster.receipts if receipt.command_id.author == bot.peer_id
        ]
        assert len(own) == run.turns > 0
        assert bot.incarnation == 0


def test_failure_report_shows_the_bots_calls_in_order() -> None:
    class Bot(ClusterMachine):
        bot_peers = (1,)
        turns = 0

        def bot_turn(self) -> None:
            self.turns += 1
            self.cluster.submit(1, gb.MarketOrder("MARKET-0", "buy", quantity=self.turns))
            with pytest.raises(gb.UnknownMarket):
                self.cluster.submit(1, gb.MarketOrder("MOON", "buy", quantity=1))
            assert self.turns < 3, "enough"

    with pytest.raises(AssertionError, match="enough") as raised:
        run_state_machine_as_test(Bot, settings=settings(short, phases=[Phase.generate]))
    lines = [line for note in raised.value.__notes__ for line in note.splitlines()]
    stripped = [
        re.sub(r"step=.*|, MarketOrder.*?quantity=|\)+ *$", "", line).strip() for line in lines
    ]
    assert [line for line in stripped if re.match(r"state.play|# your", line)] == [
        shown
        for turn in "123"
        for shown in (
            "state.play(",
            f"# your program: cluster.submit(1'{turn}'",
            "# your program: cluster.submit(1'1'))  (refused",
        )
    ]


@pytest.mark.long
@pytest.mark.release
def test_hypothesis_statistics_show_the_events(tmp_path: Path) -> None:
    (tmp_path / "test_it.py").write_text(
        "from gossipbook.sim.strategies import ClusterMachine\n"
        "from hypothesis import settings\n"
        "TestIt = ClusterMachine.TestCase\n"
        "TestIt.settings = settings(max_examples=20, deadline=None, derandomize=True)\n"
    )
    options = ["-q", "-p", "no:cacheprovider", "--hypothesis-show-statistics"]
    done = run_python("-m", "pytest", *options, "test_it.py", cwd=tmp_path)
    assert done.returncode == 0, done.stdout
    for label in ("trades: 10 or more", "trades busted", "peers crashed", "messages cut off"):
        assert re.search(rf"\d%, {label}\n", done.stdout), done.stdout


def test_machine_that_sets_peers_is_refused() -> None:
    class Five(ClusterMachine):
        peers = 5

    with pytest.raises(gb.UsageError, match="write peer_count = 5"):
        Five()


@pytest.mark.parametrize("setting", [{"config": gb.GossipConfig(fanout=1)}, {"dialable": [0]}])
def test_machine_refuses_an_argument_of_the_cluster_that_it_does_not_pass_on(setting) -> None:
    machine = type("Mine", (ClusterMachine,), setting)()
    with pytest.raises(gb.UsageError, match="which ClusterMachine does not read"):
        machine.teardown()
    machine.cluster = gb.sim.Cluster(GENESIS, **setting)
    machine.teardown()


def test_machine_refuses_an_async_bot() -> None:
    class Mine(ClusterMachine):
        async def bot_turn(self):
            pass

    with pytest.raises(gb.UsageError, match="bot_turn would never run"):
        Mine().play(step=RunFor(1))


def test_run_waits_only_for_near_expiries() -> None:
    symbol = GENESIS.markets[0].symbol
    orders = [
        gb.LimitOrder(symbol, "buy", price=life_s, quantity=1, expires=timedelta(seconds=life_s))
        for life_s in (3, 9, 18, 60)
    ]
    cluster = run_schedule(Schedule(3, steps=(RunFor(500), Submit(0, tuple(orders)))), GENESIS)
    assert 18.5 <= cluster.now < 19
    for peer in cluster.peers:
        assert [level.price for level in peer.depth(symbol)[0]] == [60]


def test_run_fails_after_a_repair_that_no_fault_explains() -> None:
    order = gb.LimitOrder(GENESIS.markets[0].symbol, "buy", price=9, quantity=5)
    steps = RunFor(500), Submit(0, (order,)), RunFor(500)
    run = ScheduleRun(Schedule(3, steps=(*steps, RunFor(20_000))), GENESIS)

    def hidden_bug() -> None:
        run.cluster.settle(1)
        corrupt(
            run.cluster.peers[1].replica.market(order.market).engine, "book", run.cluster.choices
        )

    run.cluster.call_at(1, hidden_bug)
    with pytest.raises(AssertionError, match="peer 1 rebuilt an engine"):
        run.play()


@pytest.mark.parametrize("peers", [2, Bundle("peers"), property(lambda self: self.cluster.peers)])
def test_machine_may_use_the_name_peers_otherwise(peers) -> None:
    type("Two", (ClusterMachine,), {"peers": peers, "peer_count": 2})()


@pytest.mark.parametrize(
    ("name", "value"),
    {
        "genesis": GENESIS,
        "peer_count": 5,
        "seed": 1,
        "witnesses": 1,
        "ticks": (1, 2),
        "lots": (1, 2),
        "gossiper": gb.sim.Gossiper,
        "repair": False,
        "cluster_type": type("Own", (gb.sim.Cluster,), {}),
    }.items(),
)
def test_machine_refuses_a_setting_that_is_assigned_too_late(name, value) -> None:
    machine = ClusterMachine()
    setattr(machine, name, value)
    with pytest.raises(gb.UsageError, match=f"sets {name} after ClusterMachine.__init__"):
        machine.teardown()


def test_machine_accepts_settings_that_are_early_or_unchanged() -> None:
    class Early(ClusterMachine):
        def __init__(self) -> None:
            self.peer_count = 2
            super().__init__()
            self.ticks = (*self.ticks,)
            self.genesis = make_genesis()

    Early().teardown()


def test_machine_applies_an_assigned_link_before_its_next_step() -> None:
    machine = ClusterMachine()
    machine.link = gb.Link(loss=1.0)
    machine.play(strategies.Submit(0, (gb.LimitOrder("MARKET-0", "buy", price=100, quantity=1),)))
    machine.play(strategies.RunFor(2_000))
    assert [peer.entry_count for peer in machine.cluster.peers] == [1, 0, 0]


@pytest.mark.long
@pytest.mark.release
def test_machine_plays_on_a_cluster_that_initialize_assigns() -> None:
    traded_sizes = set()

    class AnySize(ClusterMachine):
        @initialize(count=st.integers(4, 5))
        def choose_size(self, count: int) -> None:
            self.peer_count = count
            self.cluster = gb.sim.Cluster(GENESIS, peers=count)

        def must_hold(self) -> None:
            if any(peer.alive and peer.replica.trade_count() for peer in self.cluster.peers):
                traded_sizes.add(len(self.cluster.peers))

    run_state_machine_as_test(AnySize, settings=settings(short, phases=[Phase.generate]))
    assert traded_sizes and traded_sizes <= {4, 5}


@pytest.mark.long
def test_pasted_report_fails_with_the_bug_and_passes_without_it() -> None:
    class Bot(ClusterMachine):
        bot_peers = (1,)
        has_bug = True

        def bot_turn(self) -> None:
            self.cluster.submit(1, gb.LimitOrder("MARKET-0", "buy", price=100, quantity=1))

        def calm(self) -> None:
            super().calm()
            assert not (self.has_bug and self.cluster.peers[1].trades("MARKET-0")), "the bug"

    with pytest.raises(AssertionError, match="the bug") as raised:
        run_state_machine_as_test(Bot, settings=settings(short, phases=[Phase.generate]))
    report = "\n".join(raised.value.__notes__)
    printed = re.search(r"(?s)from decimal.*state\.teardown\(\)", report)[0]
    names = {"Bot": Bot}
    exec(f"def test():\n{indent(printed, '    ')}", names)
    with pytest.raises(AssertionError, match="the bug"):
        names["test"]()
    Bot.has_bug = False
    names["test"]()


@pytest.mark.long
def test_printed_imports_suffice_for_every_kind_of_step() -> None:
    steps, names = [], {}

    class Recorder(ClusterMachine):
        @rule(step=strategies._next_steps())
        def play(self, step) -> None:
            steps.append(step)
            super().play(step)

    run_state_machine_as_test(Recorder, settings=settings(short, max_examples=20))
    exec(strategies._STEP_IMPORTS, names)
    assert strategies.Calm() in steps
    assert eval(repr(steps), names) == steps


def test_pasted_steps_need_no_trade() -> None:
    state = ClusterMachine()
    state.play(step=strategies.RunFor(10))
    state.teardown()
