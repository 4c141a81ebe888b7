"""The black-box checker: traders, subscribers and recorders on real peers under generated faults.

The programs use only the public API, and record its results. At the end, that history is checked
against an independent replay. Every feature of the library should be used by these programs, and
every kind of fault should occur in these schedules.
"""

import re
from collections import Counter
from collections.abc import Iterable
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import partial
from itertools import count
from random import Random
from typing import NamedTuple
from unittest.mock import patch

import trio
from campaigns.blackbox.bills import biller
from campaigns.blackbox.checks import Checker
from campaigns.blackbox.closes import watch_closes
from campaigns.blackbox.endings import Endings
from campaigns.blackbox.families import ITEMS, SLOTS, feed_reader, item_subscriber, slot_closer
from campaigns.blackbox.floods import play_floods
from campaigns.blackbox.governance import (
    ACCEPTING_S,
    WITNESS_ERRORS_S,
    Governance,
    GoverningPlayer,
    check_clocks,
    governances,
)
from campaigns.blackbox.guests import GuestCluster
from campaigns.blackbox.history import History
from campaigns.blackbox.pauses import play_pauses
from campaigns.blackbox.readers import Recorder, ledger_reader, subscribers
from campaigns.blackbox.reference import Reference
from campaigns.blackbox.rounds import SYMBOL, Rounds, RoundsPlayer, draw_rounds
from campaigns.blackbox.settlement import grant_funds, treasurer, wait_for_grants
from campaigns.blackbox.tap import Tap
from campaigns.blackbox.terms import (
    ENDOWMENTS,
    PATIENT_CHANGES,
    at,
    lower_funds,
    with_changes,
    with_terms,
)
from campaigns.blackbox.trader import Trader
from campaigns.blackbox.wakings import checking_wakings
from hypothesis import HealthCheck, Phase, given, seed, settings
from hypothesis import strategies as st
from support.geneses import with_witness_terms
from support.levels import starting_at_level_1
from support.tiny_windows import with_tiny_windows

import gossipbook as gb
from gossipbook import testing
from gossipbook.book.payload import Placement
from gossipbook.gossip.overlay.status_flags import StatusFlag
from gossipbook.sim import filler
from gossipbook.sim.families import has_families
from gossipbook.sim.schedule import Step
from gossipbook.util.disk import scratch_folder

MARKETS = (gb.Market("TEA"), gb.Market("RICE", self_trade="cancel-resting"))
PLACEHOLDER_MEMBER = gb.Keypair.from_seed(bytes(32)).peer_id

NETWORKS = ((4, 4), (5, 4), (5, 4), (3, 1), (4, 1), (4, 3), (2, 1), (1, 1), (3, 0))
"""Network sizes, as (peers, witnesses among them)."""

NAT_NETWORKS = (
    (5, 5, [0]),
    (5, 4, [4]),
    (4, 4, [0]),
    (5, 4, [0, 4]),
    (6, 4, [4, 5]),
    (4, 4, [2, 3]),
    (4, 3, [3]),
    (3, 1, [1]),
    (3, 0, [0]),
)
"""Networks behind NAT, as (peers, witnesses, indices of the dialable peers)."""

GUEST_NETWORKS = ((2, 1, None), (3, 1, None), (3, 1, [0]), (4, 1, None), (4, 1, [0]))
"""A sole witness and her guests, who are often behind NAT."""

ROUND_NETWORKS = (
    (4, 2, None),
    (4, 4, None),
    (6, 4, None),
    (3, 1, None),
    (5, 3, None),
    (4, 2, [0]),
    (5, 4, [4]),
    (1, 1, None),
)
"""Networks that play rounds. Most have a trader who is no witness, and so may lose a key."""

GOVERNED_NETWORKS = (
    (4, 1, [1]),
    (4, 4, None),
    (5, 4, None),
    (5, 4, [4]),
    (3, 1, [0]),
    (4, 4, None),
    (4, 2, [0]),
)
"""Networks for ``governed_cases``. No witness relays for a quorum, since scenes cut one off."""

GOVERNED_FAULTS = ("lost_store", "membership", "absence", "listing", "clock")
"""The rare faults that bear on the level and its rules."""

PATIENT_NETWORKS = (
    (3, 1, None),
    (4, 1, [0]),
    (2, 1, None),
    (4, 4, None),
    (5, 4, None),
    (4, 3, None),
)

FORKING_NETWORKS = ((3, 1, None), (4, 1, None), (4, 1, [0, 3]), (6, 4, None))
"""They have a trader who is no witness, and another plain member to hold his last orders."""

FAMILY_NETWORKS = (
    (4, 4, None),
    (5, 4, None),
    (4, 3, None),
    (5, 4, [4]),
    (3, 1, None),
    (3, 0, None),
)

TCP_SHARE = 0.25
TRADING_AFTER_STEPS_S = 3.0
IDLE_S = 20
"""Long enough for the links of a new network to rest."""

SMALL_LIMITS = gb.ReplicaSettings(free_undo=2, cuts_kept=4)
SMALL_CHUNK_ENTRIES = 4
SLOW_REPLAY_US = 500
"""The estimated cost of a step, with which a short replay causes the pause of a long one."""

LONG_NETWORKS = ((3, 0, None), (4, 0, None), (3, 0, [0]), (4, 4, None), (3, 1, None))

WITNESSLESS_NETWORKS = ((3, 0, None), (4, 0, None), (3, 0, [0]))

SKEWED_NETWORKS = ((4, 4, None), (5, 4, None), (3, 2, None), (4, 2, [0]), (5, 4, [4]))
SKEWED_FAULTS = tuple(kind for kind in testing.FAULT_KINDS if kind != "clock")
"""A peer has one clock, so a second offset would replace the first."""

AUTOPILOT_NETWORKS = ((2, 1, None), (3, 1, None), (4, 3, None), (5, 4, None), (4, 1, [0, 1]))
AUTOPILOT_FAULTS = tuple(
    kind for kind in testing.FAULT_KINDS if kind not in ("lost_store", "membership")
)
"""A schedule draws the other two by the first witnesses. ``campaigns/autopilot`` has them."""

SETTINGS = settings(
    deadline=None,
    database=None,
    report_multiple_bugs=False,
    suppress_health_check=list(HealthCheck),
)


class Case(NamedTuple):
    """The complete input of a black-box run. If there are several peers, the last one is the
    counterparty.
    """

    schedule: testing.Schedule
    seed: int = 0
    checkpoint_every: int = 16_384
    is_open: bool = False
    store: str = "memory"
    has_tight_window: bool = False
    """Whether the backpressure limit is so low that one unsealed entry makes ``submit`` wait."""
    markets: tuple[gb.Market, ...] = MARKETS
    lowerings_s: tuple[float, ...] = ()
    """The times at which the witnesses try to lower all funds."""
    grants_s: float | None = None
    """The time at which the witnesses approve several changes of the first market at once."""
    governance: Governance | None = None
    trading_begins_s: float = 0
    has_guests: bool = False
    """Whether the genesis lists only the first peer, who admits the others."""
    rounds: Rounds | None = None
    rests: bool = False
    has_long_history: bool = False
    """Whether the peers have ``SMALL_LIMITS``, to which seconds of trading are a long history."""
    has_autopilot: bool = False

    @property
    def genesis(self) -> gb.Genesis:
        genesis = _genesis(self.checkpoint_every, self.markets, is_open=self.is_open)
        if self.has_autopilot:
            return genesis.changed(witnesses=[PLACEHOLDER_MEMBER], quorum="majority")
        return genesis


def _genesis(checkpoint_every: int, markets: tuple[gb.Market, ...], *, is_open: bool) -> gb.Genesis:
    members = None if is_open else [PLACEHOLDER_MEMBER]
    witnesses = [PLACEHOLDER_MEMBER] if any(market.patient for market in markets) else None
    genesis = gb.Genesis("black box", markets, members, witnesses=witnesses)
    return with_witness_terms(genesis, checkpoint_every=checkpoint_every)


def case_of(*steps: Step, peers: int = 5, witnesses: int = 4, **options) -> Case:
    """Return a hand-written case on ordinary links and disks."""
    delays = (0.0005, 0.002), (0.0, 0.0)
    return Case(testing.Schedule(peers, gb.Link(), *delays, steps, witnesses), **options)


@st.composite
def cases(
    draw,
    faults=testing.DEFAULT_FAULTS,
    *,
    behind_nat=False,
    has_guests=False,
    networks=(),
    markets=MARKETS,
) -> Case:
    """Draw a network and a fault schedule.

    The schedule uses either all of ``faults`` or a small subset, often with listings added, so that
    rare faults coincide. With ``behind_nat``, only one or two peers are ever dialable.
    """
    networks = networks or (NAT_NETWORKS if behind_nat else [(*size, None) for size in NETWORKS])
    peers, witnesses, dialable = draw(st.sampled_from(GUEST_NETWORKS if has_guests else networks))
    few = st.lists(st.sampled_from(faults), min_size=min(2, len(faults)), max_size=4, unique=True)
    kinds = draw(st.just(faults) | few)
    if "listing" in faults and draw(st.booleans()):
        kinds = ["listing", *draw(few)]
    if "sleep" in faults and draw(st.booleans()):
        kinds = ["sleep", *draw(few)]
    genesis = _genesis(16_384, markets, is_open=False)
    with patch("gossipbook.testing.strategies.check_possible"):  # kinds are drawn for any network
        schedules = testing.schedules(
            genesis,
            peers=peers,
            witnesses=witnesses,
            faults=kinds,
            spare_programs=False,
            dialable=dialable,
        )
    case = _draw_case(draw, draw(schedules))._replace(markets=markets)
    return case._replace(has_guests=True, is_open=False) if has_guests else case


def over_tcp(case: Case) -> Case:
    """Make all links of a case TCP links."""

    def as_tcp(link: gb.Link) -> gb.Link:
        return replace(link, duplication=0, reordering=0, tcp=True)

    def convert(step: Step) -> Step:
        if isinstance(step, testing.Begin) and isinstance(step.fault, testing.LinkQuality):
            return testing.Begin(testing.LinkQuality(as_tcp(step.fault.link)))
        return step

    link, steps = as_tcp(case.schedule.link), tuple(map(convert, case.schedule.steps))
    return case._replace(schedule=replace(case.schedule, link=link, steps=steps))


def _seed_of(case: Case) -> str:
    """Return a seed that depends on what a case does, and not on how its steps are marked."""
    return repr(case).replace(", optional=True", "")


def _sometimes_over_tcp(case: Case) -> Case:
    return over_tcp(case) if Random(f"tcp {_seed_of(case)}").random() < TCP_SHARE else case


def with_rounds(case: Case) -> Case:
    """Add rounds to a case with witnesses. Default funds need a list of members."""
    random = Random(_seed_of(case))  # Hypothesis would favour the same few plans
    return case._replace(rounds=draw_rounds(random, case.schedule), is_open=False)


@st.composite
def idle_cases(draw, faults=testing.DEFAULT_FAULTS, *, networks=()) -> Case:
    """Draw a case whose steps begin in an idle network. Half of these networks rest. The traders
    begin with the steps, or later.
    """
    case = draw(
        cases(faults, networks=networks) | cases(faults, behind_nat=True, networks=networks)
    )
    steps = testing.RunFor(IDLE_S * 1_000), *case.schedule.steps
    begins_s = IDLE_S + draw(st.sampled_from((0, 2, 8)))
    case = case._replace(schedule=replace(case.schedule, steps=steps), trading_begins_s=begins_s)
    return case._replace(rests=Random(_seed_of(case)).random() < 0.5)


@st.composite
def long_cases(draw, faults=testing.DEFAULT_FAULTS, *, networks=LONG_NETWORKS) -> Case:
    """Draw a case that ends with a long partition and a lasting wrong clock, in either order."""
    case = draw(cases(faults, networks=networks))
    random, schedule = Random(_seed_of(case)), case.schedule
    traders = range(schedule.peers - 1)
    lasting = [
        testing.Partition(tuple(random.sample(traders, random.randint(1, 2)))),
        testing.ClockOffset(random.choice(traders), random.choice((-300, 300, 3_600))),
    ]
    steps = [*schedule.steps, testing.RunFor(6_000)]
    for number, fault in enumerate(random.sample(lasting, 2), len(schedule.faults)):
        steps += testing.Begin(fault), testing.RunFor(random.randint(6_000, 12_000))
        steps += testing.End(number), testing.RunFor(5_000)
    return case._replace(schedule=replace(schedule, steps=tuple(steps)), has_long_history=True)


@st.composite
def skewed_cases(draw) -> Case:
    """Draw a case whose faults strike while the clocks of several witnesses are seconds apart."""
    case = draw(cases(SKEWED_FAULTS, networks=SKEWED_NETWORKS))
    random, schedule = Random(_seed_of(case)), case.schedule
    errors_s = random.sample(WITNESS_ERRORS_S, schedule.witnesses)
    steps = [testing.Begin(testing.ClockOffset(*error)) for error in enumerate(errors_s)]
    steps.append(testing.RunFor(ACCEPTING_S * 1_000))
    steps += _renumbered(schedule.steps, after=len(errors_s))
    steps += map(testing.End, range(len(errors_s)))
    return case._replace(schedule=replace(schedule, steps=tuple(steps)))


@st.composite
def forking_cases(draw) -> Case:
    """Draw a case, often with funds, whose faults strike after a trader has forked by accident."""
    case = draw(
        cases(testing.FAULT_KINDS, networks=FORKING_NETWORKS)
        | cases_with_funds(networks=FORKING_NETWORKS)
    )
    schedule = case.schedule
    story = fork_story(author=schedule.witnesses, holder=schedule.peers - 1)
    steps = *story, *_renumbered(schedule.steps, after=3)
    return case._replace(schedule=replace(schedule, steps=steps))


def fork_story(*, author: int, holder: int) -> tuple[Step, ...]:
    """Return the steps in which a trader returns to an old copy of his store, and trades on while
    the only holder of his last orders is cut off. They have three faults, and outlast his pauses.
    """
    begin, end, run_for = testing.Begin, testing.End, testing.RunFor
    return (
        *(run_for(2_000), begin(testing.Partition((author, holder))), run_for(3_700)),
        *(begin(testing.Crash(author, "stale")), end(0), begin(testing.Partition((holder,)))),
        *(end(1), run_for(6_000), end(2), run_for(3_000)),
    )


def _renumbered(steps: Iterable[Step], *, after: int) -> list[Step]:
    """Return the steps as they are when this many faults have begun before them."""
    return [testing.End(it.number + after) if isinstance(it, testing.End) else it for it in steps]


def autopilot_cases() -> st.SearchStrategy[Case]:
    drawn = cases(AUTOPILOT_FAULTS, networks=AUTOPILOT_NETWORKS)
    return drawn.map(lambda case: case._replace(has_autopilot=True))


def _draw_case(draw, schedule: testing.Schedule) -> Case:
    return Case(
        schedule,
        seed=draw(st.integers(0, 65_535)),
        checkpoint_every=draw(st.sampled_from((16_384, 48, 12))),
        is_open=draw(st.booleans()),
        store=draw(st.sampled_from(("memory",) * 7 + ("sqlite",))),
        has_tight_window=draw(st.sampled_from((False, False, True))),
    )


@st.composite
def cases_with_funds(draw, *, networks=()) -> Case:
    """Draw a case in which both markets have scarce funds and often hours, which the witnesses
    change. Half of the cases focus on partitions and absences, and many end with a lost key.
    """
    focus = "partition", "membership", "absence", "lost_store", "listing"
    case = draw(cases(networks=networks) | cases(focus, networks=networks))
    schedule = case.schedule
    members = range(schedule.witnesses, schedule.peers)
    if schedule.witnesses and members and draw(st.booleans()):
        loss = testing.Begin(testing.KeyLoss(draw(st.sampled_from(members))))
        steps = (
            testing.RunFor(2_000),
            loss,
            testing.End(len(schedule.faults)),
            testing.RunFor(2_000),
        )
        schedule = replace(schedule, steps=(*schedule.steps, *steps))
    markets = tuple(
        draw(with_terms(market, peers=schedule.peers, is_open=case.is_open)) for market in MARKETS
    )
    if not schedule.witnesses:
        return case._replace(markets=markets)
    return case._replace(
        schedule=replace(schedule, steps=draw(with_changes(schedule.steps, markets))),
        markets=markets,
        lowerings_s=tuple(sorted(draw(st.sets(st.sampled_from((0.1, 1, 3, 6, 10)), max_size=2)))),
        grants_s=draw(st.sampled_from((0.1, 1, 3, 6, None))),
    )


@st.composite
def patient_cases(draw) -> Case:
    """Draw a case whose second market is patient, and usually closes during the faults. The
    witnesses change its terms, and most often halt it after the last step.
    """
    focus = "partition", "crash", "absence", "sleep", "membership", "listing"
    case = draw(cases(networks=PATIENT_NETWORKS) | cases(focus, networks=PATIENT_NETWORKS))
    random, schedule = Random(_seed_of(case)), case.schedule
    market = draw(with_terms(MARKETS[1], peers=schedule.peers, is_open=case.is_open))
    closes = random.choice((None, at(3.5), at(5), at(8), at(14)))
    market = replace(market, closes=closes, patient=True)
    steps = draw(with_changes(schedule.steps, [market], PATIENT_CHANGES))
    if random.random() < 0.75:
        halt = testing.MarketListing(gb.Market(market.symbol, closes=gb.HALTED))
        steps = (*steps, testing.RunFor(1_000), testing.Begin(halt))
    return case._replace(schedule=replace(schedule, steps=steps), markets=(MARKETS[0], market))


@st.composite
def family_cases(draw, *, networks=FAMILY_NETWORKS) -> Case:
    """Draw a case with slots, which mostly have funds, with items, and with references. Some have
    a trader who forks by accident.
    """
    focus = "partition", "membership", "absence", "lost_store", "listing"
    faults = draw(st.sampled_from((testing.FAULT_KINDS, focus)))
    case = draw(cases(faults, networks=networks, markets=(SLOTS, MARKETS[0], ITEMS)))
    random, schedule = Random(_seed_of(case)), case.schedule
    steps = schedule.steps
    if schedule.peers - schedule.witnesses >= 2 and not schedule.dialable and random.random() < 0.3:
        story = fork_story(author=schedule.witnesses, holder=schedule.peers - 1)
        steps = *story, *_renumbered(steps, after=3)
    slots = replace(SLOTS, funds=random.choice((None, *ENDOWMENTS)))
    if slots.funds and schedule.witnesses and random.random() < 0.3:
        steps = draw(with_changes(steps, [slots], ["raise"]))
    return case._replace(
        schedule=replace(schedule, steps=steps),
        markets=(slots, *case.markets[1:]),
        is_open=case.is_open and not slots.funds,
    )


def play_family_cases(seed: int, *, size: int = 50, shrink: int = 1) -> Counter[str]:
    return check_cases(family_cases(), draws=size, draw_seed=seed, shrinks=bool(shrink))


@with_tiny_windows
def play_tiny_families(seed: int, *, size: int = 50, shrink: int = 1) -> Counter[str]:
    drawn = family_cases(networks=WITNESSLESS_NETWORKS)
    return check_cases(drawn, draws=size, draw_seed=seed, shrinks=bool(shrink))


@st.composite
def governed_cases(draw) -> Case:
    """Draw a case in which the witnesses raise the protocol level, use its rules, or both."""
    peers, witnesses, dialable = draw(st.sampled_from(GOVERNED_NETWORKS))
    schedule = draw(
        testing.schedules(
            _genesis(16_384, MARKETS, is_open=False),
            peers=peers,
            witnesses=witnesses,
            faults=draw(st.sampled_from((testing.DEFAULT_FAULTS, GOVERNED_FAULTS))),
            spare_programs=False,
            max_episodes=1,
            dialable=dialable,
        )
    )
    return _draw_case(draw, schedule)._replace(governance=draw(governances(schedule)))


def play_governed_cases(seed: int, *, size: int = 50, shrink: int = 1) -> Counter[str]:
    return check_cases(governed_cases(), draws=size, draw_seed=seed, shrinks=bool(shrink))


def play_cases(seed: int, *, size: int = 100, shrink: int = 1) -> Counter[str]:
    """Check ``size`` cases, of which two fifths play rounds, a sixth have long histories, an eighth
    each have the autopilot or a bot that keeps pausing, and a few have a runaway bot. A third of
    the others have one witness and her guests. A further tenth has witnesses with skewed clocks,
    and another a patient market. ``check_case(Case(...))`` reproduces one that fails.
    """
    faults = testing.FAULT_KINDS
    round_count, pause_count, flood_count = 2 * size // 5, size // 8, size // 25
    long_count, autopilot_count = size // 6, size // 8
    usual = st.one_of(cases(faults), cases(faults), idle_cases(faults))
    guests = cases(faults, has_guests=True)
    other_count = size - round_count - pause_count - flood_count - long_count - autopilot_count
    counts = _check_shares(usual, guests, other_count, seed, shrink)
    counts += play_rounds(seed, size=round_count, shrink=shrink)
    if long_count:
        counts += play_long_cases(seed, size=long_count, shrink=shrink)
    if autopilot_count:
        counts += play_autopilot_cases(seed, size=autopilot_count, shrink=shrink)
    if skewed_count := size // 10:
        counts += play_skewed_cases(seed, size=skewed_count, shrink=shrink)
    if patient_count := size // 10:
        counts += play_patient_cases(seed, size=patient_count, shrink=shrink)
    counts += play_pauses(seed, size=pause_count)
    return counts + play_floods(seed, size=flood_count)


@with_tiny_windows
def play_tiny(seed: int, *, size: int = 50, shrink: int = 1) -> Counter[str]:
    """Check ``size`` cases without witnesses: usual ones, idle ones, and ones with funds or long
    histories.
    """
    faults, networks = testing.FAULT_KINDS, WITNESSLESS_NETWORKS
    drawn = st.one_of(
        cases(faults, networks=networks),
        idle_cases(faults, networks=networks),
        cases_with_funds(networks=networks),
        long_cases(faults, networks=networks),
    ).map(_sometimes_over_tcp)
    return check_cases(drawn, draws=size, draw_seed=seed, shrinks=bool(shrink))


def play_long_cases(seed: int, *, size: int = 50, shrink: int = 1) -> Counter[str]:
    drawn = long_cases(testing.FAULT_KINDS).map(_sometimes_over_tcp)
    return check_cases(drawn, draws=size, draw_seed=seed, shrinks=bool(shrink))


def play_skewed_cases(seed: int, *, size: int = 50, shrink: int = 1) -> Counter[str]:
    drawn = skewed_cases().map(_sometimes_over_tcp)
    return check_cases(drawn, draws=size, draw_seed=seed, shrinks=bool(shrink))


def play_patient_cases(seed: int, *, size: int = 50, shrink: int = 1) -> Counter[str]:
    return check_cases(patient_cases(), draws=size, draw_seed=seed, shrinks=bool(shrink))


def play_forking_cases(seed: int, *, size: int = 50, shrink: int = 1) -> Counter[str]:
    return check_cases(forking_cases(), draws=size, draw_seed=seed, shrinks=bool(shrink))


def play_autopilot_cases(seed: int, *, size: int = 50, shrink: int = 1) -> Counter[str]:
    return check_cases(autopilot_cases(), draws=size, draw_seed=seed, shrinks=bool(shrink))


def play_rounds(seed: int, *, size: int = 50, shrink: int = 1) -> Counter[str]:
    faults = testing.FAULT_KINDS
    usual, guests = cases(faults, networks=ROUND_NETWORKS), cases(faults, has_guests=True)
    return _check_shares(usual.map(with_rounds), guests.map(with_rounds), size, seed, shrink)


def _check_shares(usual, guests, size: int, seed: int, shrink: int) -> Counter[str]:
    counts: Counter[str] = Counter()
    for drawn, draws in ((usual, size - size // 3), (guests, size // 3)):
        if draws:
            mixed = drawn.map(_sometimes_over_tcp)
            counts += check_cases(mixed, draws=draws, draw_seed=seed, shrinks=bool(shrink))
    return counts


def play_cases_with_funds(seed: int, *, size: int = 50, shrink: int = 1) -> Counter[str]:
    return check_cases(cases_with_funds(), draws=size, draw_seed=seed, shrinks=bool(shrink))


def check_cases(
    strategy: st.SearchStrategy[Case], *, draws: int, draw_seed: int, shrinks: bool = True
) -> Counter[str]:
    """Draw ``draws`` cases, check each distinct schedule once, and return the summed counts."""
    counts: Counter[str] = Counter()
    passed: set[tuple[testing.Schedule, Governance | None, Rounds | None]] = set()

    @seed(draw_seed)
    @settings(SETTINGS, max_examples=draws, phases=[Phase.generate, Phase.shrink][: 1 + shrinks])
    @given(case=strategy)
    def check(case: Case) -> None:
        plan = case.schedule, case.governance, case.rounds
        if plan not in passed:  # Hypothesis often varies only the seed
            counts.update(check_case(case))
            passed.add(plan)

    check()
    return counts


def check_case(case: Case) -> Counter[str]:
    """Run the case, and return its event counts. Raises Violation or NotConverged."""
    schedule = case.schedule
    history = _empty_history(schedule)
    indices = range(max(1, schedule.peers - 1))
    counts = Counter(type(fault).__name__ for fault in schedule.faults)
    counts["wipes"] = sum(getattr(fault, "store", "kept") != "kept" for fault in schedule.faults)

    listings = [
        fault.market for fault in schedule.faults if isinstance(fault, testing.MarketListing)
    ]

    async def check(peers: list[gb.Peer]) -> None:
        await wait_for_grants(history, tap, peers)
        endings.check()
        checker = Checker(history, tap, peers, counts)
        if case.governance:
            check_clocks(case.governance, peers, counts)
        await checker.check_all(None if case.governance or case.rounds else listings)
        counts.update(_counts(history, checker.reference))
        counts["other witnesses"] = int(peers[0].membership.witnesses != peers[0].genesis.witnesses)
        counts["tunnels"] = sum(peer.statistics().relayed_tunnels for peer in peers)

    endings = Endings(counts, case.seed)
    cluster_type = GuestCluster if case.has_guests else testing.LiveCluster
    counts["schedules with guests"] = int(case.has_guests)
    counts["schedules with several witnesses"] = int(schedule.witnesses > 1)
    counts["schedules over TCP"] = int(schedule.link.tcp)
    with (
        scratch_folder() as folder,
        patch("gossipbook.testing.cluster.open_peer", endings.open),
        patch("gossipbook.testing.cluster.LiveCluster", cluster_type),
    ):
        paths = (folder / f"{number}.db" for number in count())
        is_on_disk = case.store == "sqlite"
        tap = Tap(lambda: gb.SqliteStore(next(paths)) if is_on_disk else gb.MemoryStore())
        history.keys, history.running = tap.owners, tap.running
        program = partial(_program, case, history, tap, counts)
        programs = {index: partial(program, index) for index in indices}
        with (
            _peer_options(case) as options,
            _governed(case, history, tap, counts),
            checking_wakings(schedule, tap, counts),
        ):
            timeline = testing.run_programs(
                replace(schedule, reaction_ms=0),  # the checks allow for unseen trades
                case.genesis,
                programs,
                check=check,
                seed=case.seed,
                store=tap.new_store,
                rest=case.rests,
                allow_idle=True,  # a drawn market may be closed, or lack funds
                **options,
            )
    if case.rests:
        counts["seconds at rest"] = int(re.findall(r"rested for (\d+) s", timeline)[-1])
    return counts


@contextmanager
def _peer_options(case: Case):
    config = gb.GossipConfig(backlog_bytes=0) if case.has_tight_window else gb.GossipConfig()
    if not case.has_long_history:
        yield {"config": config, "autopilot": True} if case.has_autopilot else {"config": config}
        return
    config = replace(config, chunk_entries=SMALL_CHUNK_ENTRIES, push_entries=SMALL_CHUNK_ENTRIES)
    with patch("gossipbook.replica.market.REPLAY_COST_US", SLOW_REPLAY_US):
        yield {"config": config, "settings": SMALL_LIMITS}


@contextmanager
def _governed(case: Case, history: History, tap: Tap, counts: Counter[str]):
    """Make ``run_programs`` also play the case's governance or rounds, if it has any."""
    with ExitStack() as stack:
        if plan := case.governance or case.rounds:
            player_type = GoverningPlayer if case.governance else RoundsPlayer
            player = partial(player_type, plan, history, tap, counts)
            stack.enter_context(patch("gossipbook.testing.runner.Player", player))
        if case.governance and case.governance.levels[0] == 1:
            stack.enter_context(starting_at_level_1())
        yield


def _empty_history(schedule: testing.Schedule) -> History:
    faults_s, time_s = [], 0.0
    for step in schedule.steps:
        if isinstance(step, testing.RunFor):
            time_s += step.milliseconds / 1000
        elif isinstance(step, testing.Begin):
            faults_s.append(time_s)
        elif (
            isinstance(step, testing.End) and type(schedule.faults[step.number]) is testing.Absence
        ):
            time_s += filler.INTERVALS * filler.INTERVAL_S
    return History(faults_s, trading_ends_s=time_s + TRADING_AFTER_STEPS_S)


async def _program(
    case: Case, history: History, tap: Tap, counts: Counter[str], index: int, peer: gb.Peer
) -> None:
    history.running[peer.peer_id] = peer
    subscribes = index != 1
    async with trio.open_nursery() as nursery:
        nursery.start_soon(partial(Recorder(peer, history).run, subscribes=subscribes))
        if subscribes and peer.genesis.witnesses:
            nursery.start_soon(subscribers, peer, history, index)
            nursery.start_soon(ledger_reader, peer, history)
            nursery.start_soon(treasurer, peer, history, index)
            for market in case.markets:
                nursery.start_soon(watch_closes, peer, history, market.symbol)
        if subscribes and has_families(peer.genesis):
            nursery.start_soon(item_subscriber, peer)
            if peer.genesis.witnesses:
                nursery.start_soon(slot_closer, peer, history)
                nursery.start_soon(feed_reader, peer, history, index)
        if case.rounds:
            nursery.start_soon(biller, peer, history, tap)
            nursery.start_soon(Trader(peer, history).trade_while_open, SYMBOL)
        if case.has_long_history:
            quoter = Trader(peer, history)
            nursery.start_soon(partial(quoter.quote_at_new_links, subscribes=subscribes))
        nursery.start_soon(lower_funds, peer, history, case.lowerings_s)
        nursery.start_soon(grant_funds, peer, history, case.grants_s)
        if (wait_s := case.trading_begins_s - history.elapsed_s()) > 0:
            await trio.sleep(wait_s)
            counts["idle links"] += sum(link.has(StatusFlag.IDLE) for link in peer.running.links)
        await Trader(peer, history, reads_writes=subscribes).run()


def _counts(history: History, reference: Reference) -> dict[str, int]:
    attempts = [attempt for intent in history.intents for attempt in intent.attempts]
    deliveries = [delivery for stream in history.deliveries.values() for delivery in stream]
    return {
        "schedules": 1,
        "trades": sum(naive.trades for naive in reference.markets.values()),
        "patient trades": sum(
            naive.trades for naive in reference.markets.values() if naive.market.patient
        ),
        "retries": len(attempts) - len(history.intents),
        "refusals": sum(attempt.outcome == "not placed" for attempt in attempts),
        "unknown outcomes": sum(attempt.outcome == "unknown" for attempt in attempts),
        "cancel_orders": len(history.cancels),
        "reads before replays": history.reads_before_replays,
        "gaps": sum(delivery.gap is not None for delivery in deliveries),
        "trades in gaps": sum(len(delivery.recovered) for delivery in deliveries),
        "ledger pages": len(history.pages),
        "booked trades": sum(len(books.trades) for books in history.books.values()),
        "deferrals": sum(books.deferrals for books in history.books.values()),
        "books over several keys": sum(
            member in {*reference.predecessors, *reference.predecessors.values()}
            for _, _, member in history.books
        ),
        "overlapping changes": history.checked_grants,
        "order outcomes": len(history.outcomes),
        "unknown reasons": sum(
            (order.state, order.reason) == ("cancelled", None) for order in history.outcomes
        ),
        "new symbols": len(reference.markets) - len(reference.genesis.markets),
        **_revision_counts(reference.revisions),
        **Counter(
            event.reason
            for naive in reference.markets.values()
            for events in naive.events
            for event in events
            if isinstance(event, gb.Rejected)
            and event.reason in ("insufficient-funds", "market-closed", "too-many-orders")
        ),
        "replaced keys": len(reference.predecessors),
        "orders in later revisions": sum(
            isinstance(command.instruction, Placement)
            and command.instruction.market >= len(reference.genesis.markets)
            for commands in reference.commands.values()
            for command in commands
        ),
        "forks": len(reference.forked),
        "survived forks": reference.markets.key_logs.fork_counts.total(),
        "void commands": len(history.voided),
        "ended keys": len(reference.ended),
    }


def _revision_counts(revisions: tuple[gb.Market, ...]) -> Counter[str]:
    counts: Counter[str] = Counter()
    latest: dict[str, gb.Market] = {}
    for new in revisions:
        old, latest[new.symbol] = latest.get(new.symbol, new), new
        counts["finer units"] += new.without_terms() != old.without_terms()
        counts["changes of hours"] += (new.opens, new.closes) != (old.opens, old.closes)
        counts["changes of the cap"] += new.max_open_orders != old.max_open_orders
        if old.funds and new.funds and new.funds != old.funds:
            is_lower = any(new.funds[key] < row for key, row in old.funds.items())
            counts["lowered funds" if is_lower else "raised funds"] += 1
    return counts
