"""Every assertion that the manual or an example teaches fails for some planted bug.

CI checks that each assertion has a bug, and that the bug can still be planted. ``make power``
runs them. ``test_readme.py`` rates the README's test and that of convergence.
"""

import ast
import re
from collections.abc import Iterator
from functools import partial
from traceback import extract_tb
from typing import NamedTuple

import pytest
import trio
from hypothesis import Phase, settings
from support.edits import Edit, plant
from support.library_bugs import CONVERGENCE_BUGS
from support.programs import ROOT
from trio.testing import MockClock


class Case(NamedTuple):
    assertion: str
    """A part of the line that must fail."""
    call: str
    bug: Edit | dict[str, str]
    """A bug in the library, or replacements in the taught code."""


MISSES_A_TRADE = Edit("MatchingEngine._place", "ranks[-1] >= limit", "ranks[-1] > limit")
RESTS_TOO_MUCH = Edit("MatchingEngine._place", "remaining = quantity", "remaining = quantity + 4")
IGNORES_CANCELS = Edit("MatchingEngine._cancel", "self._cancel_resting", "")
IGNORES_FINAL = Edit(
    "PeerView.position", "history, keys, final=final", "history, keys, final=False"
)
WRONG_CASH = Edit("Position.cash", "self.received, self.spent", "self.spent, self.received")
NEVER_PARTITIONS = Edit("MemoryNetwork.partition", ..., "pass")
SKIPS_A_FILL = Edit("FeedReading._take_fills", "in self._keys]", "in self._keys and number != 2]")
OVERBUYS = {'peer.exposure("TEA")["buy"]': 'peer.orders("TEA")'}
STOPS_EARLY = {"quantity >= 2": "quantity >= 1"}
RAISES_ITS_BID = {
    "(BID,": "(gb.LimitOrder('TEA', 'buy', price=100, quantity=1 + peer.position('TEA').quantity),"
}

CONVERGE = "test_peers_converge()"
PARTITION = "run(test_nothing_is_final_in_a_partition, None)"
BUDGET = "test_bot_keeps_its_budget()"
JOBS = "test_each_final_trade_starts_one_job()"
TRADERS = "test_traders_trade_at_most_their_units_and_none_at_a_loss()"

CASES = {
    "docs/guides/testing.md": [
        Case("quantity <= 3", "test_buyer_never_overbuys()", {"client_id=step, ": ""}),
        Case(
            "quantity >= -5",
            "test_funds_keep_the_sellers_limit()",
            {"gb.Funds(quantity=5)": "AMPLE"},
        ),
        Case(
            "quantity == 3",
            "test_buyer_finishes_after_a_crash_in_a_partition()",
            {"client_id=step": "client_id=1"},
        ),
        Case(
            "is not None",
            "run(test_unsent_bid_survives_a_crash, None)",
            {"restart(0)": "restart(0, store='lost')"},
        ),
        Case("first.book(", CONVERGE, CONVERGENCE_BUGS["root_omits_lots"]),
        Case("first.depth(", CONVERGE, CONVERGENCE_BUGS["undo_forgets_volume"]),
        Case("bids[0].price <", "TestNeverCrossed().runTest()", MISSES_A_TRADE),
    ],
    "examples/final_bot/test_final.py": [
        Case("quantity <= 2", "test_bot_stays_within_its_limit()", OVERBUYS),
        Case(
            "held <= 2",
            "test_tentative_fill_counts_towards_the_limit()",
            OVERBUYS | {"invariant=within_limit, ": ""},
        ),
        Case(
            '"TEA").quantity == 2',
            "test_bot_finishes_after_a_crash_in_a_partition()",
            RAISES_ITS_BID,
        ),
        Case("quantity == 0", PARTITION, IGNORES_FINAL),
        Case("== 2, cluster.timeline", PARTITION, STOPS_EARLY),
    ],
    "docs/reference/testing.md": [
        Case("quantity == 30", "test_month()", MISSES_A_TRADE),
    ],
    "docs/guides/asyncio.md": [
        Case("quantity == 10", "asyncio.run(trade_among_three())", RESTS_TOO_MUCH),
    ],
    "docs/tutorial.md": [
        Case("== late.order_id", "run(busted_trade)", NEVER_PARTITIONS),
        Case('== "cancelled"', "run(test_cancel_reaches_other_peer, None)", IGNORES_CANCELS),
    ],
    "examples/classroom_auction.py": [Case("left ==", "run(main)", WRONG_CASH)],
    "examples/club_season.py": [
        Case(
            "bills ==",
            "trio.run(main, 0.5, clock=MockClock(autojump_threshold=0.002))",
            {"closes=gb.HALTED": "closes=friday(week)", "= 5, 9, 12": "= 5, 9, 1"},
        ),
    ],
    "examples/fleet/test_agent.py": [
        Case("jobs ==", JOBS, SKIPS_A_FILL),
        Case("<= CORES", JOBS, RESTS_TOO_MUCH),
    ],
    "examples/own_invariant.py": [
        Case("spent <= BUDGET", BUDGET, {'peer.exposure("TEA")["buy"]': "0"}),
        Case("crossed", BUDGET, MISSES_A_TRADE),
    ],
    "examples/protocols/published.py": [
        Case(
            "len(reached) == peers",
            "broadcast(Flood, peers=20, senders=1)",
            {"(0.001, 0.001)": "(0.3, 0.3)"},
        ),
    ],
    "examples/zero_intelligence/test_traders.py": [
        Case("<= UNITS", TRADERS, RESTS_TOO_MUCH),
        Case("trade.price <=", TRADERS, {"partial(trader,": "partial(trader, constrained=False,"}),
    ],
}
each_case = pytest.mark.parametrize(
    ("path", "case"),
    [pytest.param(path, case, id=case.assertion) for path in CASES for case in CASES[path]],
)


def test_every_taught_assertion_has_a_planted_bug():
    files = [
        *ROOT.glob("docs/*.md"),
        *ROOT.glob("docs/guides/*.md"),
        ROOT / "docs/reference/testing.md",
        *ROOT.glob("examples/**/*.py"),
    ]
    for path in (file.relative_to(ROOT).as_posix() for file in files):
        lines = re.findall(r"(?m)^ *(?:assert |check_\w+\(cluster).*", code_of(path))
        lines = [line for line in lines if "address is not None" not in line]  # for type checkers
        cases = CASES.get(path, [])
        assert len(lines) == len(cases), f"{path}: give each assertion a case, in their order"
        for line, case in zip(lines, cases, strict=True):
            assert case.assertion in line, path


@each_case
def test_bug_can_be_planted(path, case, monkeypatch):
    with_bug(case, code_of(path), monkeypatch)


@pytest.mark.long
@pytest.mark.soak
@pytest.mark.power
@each_case
def test_assertion_fails_for_its_bug(path, case, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend((ROOT / path).parent)
    code = with_bug(case, code_of(path), monkeypatch)
    module = ast.parse(code.replace("settings(", "thorough("))
    module.body = [node for node in module.body if not isinstance(node, ast.Expr)]  # trio.run
    names = {"__name__": "taught", "run": run, "thorough": thorough}
    exec(compile(module, f"<{path}>", "exec"), names)
    with pytest.raises((AssertionError, ExceptionGroup)) as raised:
        exec(case.call, names)
    lines = [code.splitlines()[number - 1] for number in failed_lines(raised.value, f"<{path}>")]
    assert any(case.assertion in line for line in lines), lines


def code_of(path: str) -> str:
    text = (ROOT / path).read_text("utf-8")
    return (
        "".join(re.findall(r"(?ms)^```python\n(.*?)^```", text)) if path.endswith(".md") else text
    )


def with_bug(case: Case, code: str, monkeypatch: pytest.MonkeyPatch) -> str:
    """Plant a case's bug, and return the code to run."""
    if isinstance(case.bug, Edit):
        plant(case.bug, monkeypatch)
        return code
    for old, new in case.bug.items():
        assert old in code
        code = code.replace(old, new)
    return code


def thorough(**taught) -> settings:
    """Return the taught settings with enough examples for a rare bug, and without shrinking."""
    return settings(
        settings(**taught), max_examples=100, phases=[Phase.generate], report_multiple_bugs=False
    )


def run(function, *arguments, **options) -> None:
    trio.run(partial(function, *arguments, **options), clock=MockClock(autojump_threshold=0))


def failed_lines(error: BaseException, filename: str) -> Iterator[int]:
    """Yield the numbers of a file's lines through which an assertion has failed."""
    if isinstance(error, AssertionError):
        frames = extract_tb(error.__traceback__)
        yield from (frame.lineno for frame in frames if frame.filename == filename)
    for inner in getattr(error, "exceptions", ()):
        yield from failed_lines(inner, filename)
