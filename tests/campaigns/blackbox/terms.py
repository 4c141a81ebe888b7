"""Strategies for market funds and hours: the terms in the genesis, and changes during a run."""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime

import trio
from campaigns.blackbox.history import History
from hypothesis import strategies as st

import gossipbook as gb
from gossipbook import testing
from gossipbook.sim.schedule import Step
from gossipbook.util.clocks import VIRTUAL_EPOCH_S

ENDOWMENTS = (gb.Funds(6, 600), gb.Funds(3, 300), gb.Funds(12, 1_500), gb.Funds(9, 0))
"""The initial funds to draw from. A few orders exhaust any of them, since orders have a quantity of
1 to 5 and a price near 100.
"""

CHANGES = ("raise", "raise", "halt", "halt", "reopen", "close soon", "next round")
PATIENT_CHANGES = ("raise", "close soon", "close soon", "reopen", "next round")
"""These have no halt, after which a later change would never take effect."""


def at(seconds: float) -> datetime:
    """Return the time ``seconds`` after the start of a run."""
    return datetime.fromtimestamp(VIRTUAL_EPOCH_S + seconds, UTC)


@st.composite
def with_terms(draw, market: gb.Market, *, peers: int, is_open: bool) -> gb.Market:
    """Draw a market's terms: default funds, funds per key, or both, and sometimes trading hours."""
    amounts = st.sampled_from(ENDOWMENTS)
    named = range(peers) if is_open else sorted(draw(st.sets(st.integers(0, peers - 1))))
    funds = {testing.peer_key(index): draw(amounts) for index in named}
    if not is_open:
        funds[None] = draw(amounts)
    opens = draw(st.sampled_from((None, None, at(1), at(2.5))))
    closes = draw(st.sampled_from((None, None, None, at(3.5), at(5), at(8), at(14))))
    return replace(market, funds=funds, opens=opens, closes=closes)


@st.composite
def with_changes(
    draw, steps: Sequence[Step], markets: Sequence[gb.Market], kinds: Sequence[str] = CHANGES
) -> tuple[Step, ...]:
    """Insert changes of terms between the steps of a schedule."""
    change = st.tuples(st.integers(0, len(steps)), st.sampled_from(kinds), st.sampled_from(markets))
    changes = sorted(draw(st.lists(change, max_size=5)), key=lambda drawn: drawn[0])
    result: list[Step] = []
    numbers: list[int] = []  # the new number of each of the schedule's own faults
    time_s = 0.0
    for place, step in enumerate([*steps, None]):
        for count, (_, kind, market) in enumerate(changes):
            if changes[count][0] == place:
                result += map(testing.Begin, _listings(kind, market, time_s, factor=count + 2))
        if isinstance(step, testing.Begin):
            numbers.append(sum(isinstance(earlier, testing.Begin) for earlier in result))
        elif isinstance(step, testing.End):
            step = testing.End(numbers[step.number])
        elif isinstance(step, testing.RunFor):
            time_s += step.milliseconds / 1000
        result += [step] if step else []
    return tuple(result)


def _listings(
    kind: str, market: gb.Market, time_s: float, *, factor: int
) -> list[testing.MarketListing]:
    """Return the listings that make one kind of change to a market's terms. An increase of funds
    exceeds all earlier amounts, so it causes no overdraft and is never refused.
    """

    def listing(clear: Iterable[str] = (), **terms) -> testing.MarketListing:
        return testing.MarketListing(gb.Market(market.symbol, **terms), tuple(clear))

    match kind:
        case "raise":
            return [listing(funds=dict.fromkeys(market.funds, gb.Funds(7 * factor, 800 * factor)))]
        case "halt":
            return [listing(closes=gb.HALTED), listing(["closes"])][: 1 + factor % 2]
        case "reopen":
            return [listing(["opens", "closes"])]
        case "close soon":
            return [listing(closes=at(time_s + 2))]
    return [listing(opens=at(time_s + 1.5), closes=at(time_s + 6))]


async def lower_funds(peer: gb.Peer, history: History, times_s: Sequence[float]) -> None:
    """Approve a 25% reduction of all funds at each of ``times_s``.

    The witnesses act independently, so approvals race with orders and other changes, and many are
    refused.
    """
    for time_s in times_s:
        if time_s < history.elapsed_s():
            continue
        await trio.sleep(time_s - history.elapsed_s())
        for market in peer.genesis.markets:
            if market.funds:
                funds = {
                    key: gb.Funds(*[amount * 3 // 4 for amount in row])
                    for key, row in market.funds.items()
                }
                with suppress(gb.GossipbookError):
                    await peer.approve(gb.ListMarket(gb.Market(market.symbol, funds=funds)))
