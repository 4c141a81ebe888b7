"""Real peers keep the guarantees of families and references, and the checks find planted bugs."""

from dataclasses import replace

import pytest
from campaigns.blackbox.families import ITEMS, SLOTS
from campaigns.blackbox.run import MARKETS, case_of, check_case
from campaigns.blackbox.sabotage import require_violation
from support.edits import Edit, plant

import gossipbook as gb
from gossipbook.testing import Begin, End, Partition, RunFor

pytestmark = pytest.mark.long


def story(*, peers, witnesses):
    steps = RunFor(2_000), Begin(Partition((1,))), RunFor(2_500), End(0), RunFor(2_000)
    markets = replace(SLOTS, funds=gb.Funds(3, 300)), MARKETS[0], ITEMS
    return case_of(*steps, peers=peers, witnesses=witnesses, markets=markets, checkpoint_every=24)


EQUAL, HOSTED = story(peers=4, witnesses=0), story(peers=4, witnesses=1)


def test_guarantees_hold_across_a_gate_in_a_partition_with_four_witnesses():
    counts = check_case(story(peers=4, witnesses=4))
    effects = "trades with two references", "fills in feeds", "insufficient-funds", "market-closed"
    assert all(counts[effect] for effect in effects), counts


SABOTAGES = {
    "slots share a book": (
        Edit("ranks.base_of", "name, salt = ", "suffix = suffix[:3]\nname, salt = "),
        EQUAL,
        "no trade joins two symbols",
    ),
    "references are lost": (
        Edit("Reports._ref_of", ..., "return None"),
        EQUAL,
        "each fill has the references that were signed",
    ),
    "a slot has no limit": (
        Edit("SlotBalances.available", "+ gain", "+ 1_000_000"),
        EQUAL,
        "a slot's funds hold",
    ),
    "a slot's first trade is hidden": (
        Edit("PeerView.trades", "author=author)", "author=author)[market.startswith('CPU/2'):]"),
        EQUAL,
        "a read of one market equals the replay",
    ),
    "a symbol's updates are empty": (
        Edit("SplitUpdate.part", "tuple(self._events.get(symbol, ()))", "()"),
        EQUAL,
        "a subscriber of one symbol gets its trades",
    ),
    "nobody waits for a close": (
        Edit("peer.Peer.wait_until_closed", ..., "pass"),
        HOSTED,
        "a closed slot's ledger and bill are complete",
    ),
    "a page lacks its first fill": (
        Edit("FillPage.__init__", "__init__(fills)", "__init__([*fills][1:])"),
        HOSTED,
        "the feed has each final fill once",
    ),
}
"""Each bug with a story that shows it, and the rule that it violates."""


@pytest.mark.release
@pytest.mark.parametrize("name", SABOTAGES)
def test_checker_detects_violated_guarantee(monkeypatch, name):
    bug, case, rule = SABOTAGES[name]
    plant(bug, monkeypatch)
    require_violation(case, rule)
