"""The bots that the manual and the examples teach can be tested as they are."""

import re
import runpy

import pytest
from support.programs import ROOT

import gossipbook as gb
from gossipbook import testing

GENESIS = gb.Genesis("taught", [gb.Market("KWH")])
RESTART = testing.Schedule(
    peers=2,
    steps=(
        testing.RunFor(500),
        testing.Begin(testing.Crash(0)),
        testing.End(0),
        testing.RunFor(2_000),
    ),
)
CALL = re.compile(r"submit\(LimitOrder.*client_id=(\d+)")
"""A call in a timeline, which has a line for each command. Each call of a bot has one order."""


def bot_of_the_guide():
    page = (ROOT / "docs/guides/trading_program.md").read_text("utf-8")
    names = {}
    exec(re.search(r"(?ms)^## Quoting continuously\n.*?^```py\n(.*?)^```", page)[1], names)
    return names["quote"]


def bot_of_the_contest():
    return runpy.run_path(str(ROOT / "examples/contest/bot.py"))["quote"]


@pytest.mark.long
@pytest.mark.parametrize("load", [bot_of_the_guide, bot_of_the_contest])
def test_one_seed_gives_one_history_with_increasing_client_ids(load):
    first = testing.run_programs(RESTART, GENESIS, {0: load()}, seed=1, grace=0)
    assert testing.run_programs(RESTART, GENESIS, {0: load()}, seed=1, grace=0) == first
    before, after = (CALL.findall(part) for part in first.split("peer 0: restarts"))
    assert before and after
    client_ids = [int(client_id) for client_id in before + after]
    assert client_ids == sorted(set(client_ids))
