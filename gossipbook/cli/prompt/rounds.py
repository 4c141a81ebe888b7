"""Rounds at the prompt: which market is current, and which ones a table folds.

Markets whose symbols have the same letters form a series, such as MUG-1 and MUG-2. Its rounds are
in the order of their listing. The trading page applies the same rules, in rounds.js.
The slots of a family follow each other as rounds do.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Literal

from gossipbook.cli.common.output import Line, table
from gossipbook.errors import UsageError
from gossipbook.peer import inspection
from gossipbook.peer.core.view import PeerView
from gossipbook.services.json_fields import market_state

OVER = ("closed", "halted")
SHOWN_CLOSED_ROUNDS = 3  # of each series: enough to compare the last round with those before


class Selection:
    """A session's current market, at first ``symbol``, or else the network's first one.

    A script does not see the selection, so nothing may choose a market for it. Only a terminal
    calls ``begin`` and ``follow``, and a script's selection is cleared wherever it is in doubt.
    """

    def __init__(self, peer: PeerView, symbol: str | None = None) -> None:
        self._peer = peer
        self._symbol = symbol or peer.genesis.markets[0].symbol
        self._doubt: str | None = None  # why no market is selected
        self._when_over: Literal["stay", "next round", "any market"] = "stay"
        self._open_at_entry = set[str]()  # when the user came: these run alongside, not next

    @property
    def symbol(self) -> str:
        """The symbol of the current market. Raises UsageError if there is none."""
        if self._doubt is not None:
            raise UsageError(f"no market is selected, because {self._doubt}")
        return self._symbol

    @property
    def current(self) -> str | None:
        """The symbol of the current market, or None."""
        return self._symbol if self._doubt is None else None

    def clear(self, why: str) -> None:
        """Select no market until ``choose``. ``why`` has the cause and the remedy."""
        self._doubt = why

    def clear_if_ambiguous(self, why: str) -> None:
        """Like ``clear``, unless nothing else could be selected. A whole family takes no order, so
        it may stay selected too.
        """
        if [market.symbol for market in self._peer.genesis.markets] != [self._symbol]:
            self.clear(why)

    def choose(self, symbol: str) -> None:
        """Select a market for the user, who stays there if it is over already."""
        states = _states(self._peer)
        self._symbol, self._doubt = symbol, None
        self._when_over = "stay" if self._is_over(symbol) else "next round"
        self._open_at_entry = {listed for listed, state in states.items() if state == "open"}

    def begin(self) -> None:
        """Leave a first market that is over. If all are, wait in its latest round for any other."""
        states = _states(self._peer)
        if states[self.symbol] not in OVER:
            self.choose(self.symbol)
        elif running := _first_running(states, states):
            self.choose(running)
        else:
            self.choose(_series(states, self.symbol)[-1])
            self._when_over = "any market"
        self._symbol = self._next_slot() or self._symbol

    def follow(self) -> bool:
        """Leave a market that is over for the next round, and return whether there was one."""
        if not self._is_over(self.symbol):
            self._when_over = "next round"
            return False
        if self._when_over == "stay":
            return False
        if slot := self._next_slot():
            self._symbol, self._when_over = slot, "next round"
            return True
        states = _states(self._peer)
        candidates = list(states)
        if self._when_over == "next round":
            listed = inspection.listed_symbol(self._peer, self.symbol)
            rounds = _series(states, listed)
            later = rounds[rounds.index(listed) + 1 :]
            candidates = [symbol for symbol in later if symbol not in self._open_at_entry]
        if running := _first_running(states, candidates):
            self._symbol, self._when_over = running, "next round"
        return running is not None

    def _is_over(self, symbol: str) -> bool:
        market = self._peer.genesis.market(symbol)
        return market_state(market, inspection.local_time(self._peer)) in OVER

    def _next_slot(self) -> str | None:
        """Return the next slot to close in the current family, if it has slots and is not over."""
        family = self._peer.genesis.market(inspection.listed_symbol(self._peer, self._symbol))
        if not family.every or self._is_over(family.symbol):
            return None
        return family.slot(inspection.local_time(self._peer))


def old_rounds(peer: PeerView) -> set[str]:
    """Return the markets that text for people omits: those that are over, except the latest few of
    each series. So a market that has only closed for the night is never omitted.
    """
    counts, old = Counter[str](), set[str]()
    for symbol, state in reversed(_states(peer).items()):
        if state in OVER:
            letters = _letters(symbol)
            counts[letters] += 1
            if counts[letters] > SHOWN_CLOSED_ROUNDS:
                old.add(symbol)
    return old


def folded_table(
    peer: PeerView,
    heads: Sequence[str],
    rows: Sequence[Sequence[object]],
    see: str,
    *,
    keep: str | None,
) -> list[Line]:
    """Format a table with the column "market", in which one line replaces the rows of old rounds.

    The market ``keep`` is always shown. ``see`` is the command that shows another one.
    """
    old, column = old_rounds(peer) - {keep}, heads.index("market")
    lines = table(heads, [row for row in rows if row[column] not in old])
    folded = list(dict.fromkeys(row[column] for row in rows if row[column] in old))
    if len(folded) == 1:
        lines.append(Line(f"1 closed market is not shown; see `{see} {folded[0]}`", "dim"))
    elif folded:
        text = f"{len(folded):,} closed markets are not shown ({folded[0]} to {folded[-1]})"
        lines.append(Line(f"{text}; see `{see} SYMBOL`", "dim"))
    return lines


def _states(peer: PeerView) -> dict[str, str]:
    now = inspection.local_time(peer)
    return {market.symbol: market_state(market, now) for market in peer.genesis.markets}


def _first_running(states: dict[str, str], symbols: Iterable[str]) -> str | None:
    """Return the first of these markets that is open, or else the first that will open."""
    running = [symbol for symbol in symbols if states[symbol] not in OVER]
    return min(running, key=lambda symbol: states[symbol] != "open", default=None)


def _series(symbols: Iterable[str], symbol: str) -> list[str]:
    letters = _letters(symbol)
    return [other for other in symbols if _letters(other) == letters]


def _letters(symbol: str) -> str:
    return "".join(filter(str.isalpha, symbol))
