"""The difference between two revisions of a market, for merging listings that overlap.

An approval contains a whole market, but what a witness asks for is its difference from the revision
that it replaces. Two such changes can both be applied unless they set one term to different values.
Each key's funds are a term of their own.
"""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final, TypeAlias

from gossipbook.errors import InvalidGenesis
from gossipbook.genesis import HALTED, TERMS, Funds, Genesis, Market
from gossipbook.genesis.family import FAMILY_TERMS
from gossipbook.genesis.market import REQUIRED_TERMS
from gossipbook.identity import PeerId, short
from gossipbook.replica.listing import ListMarket

Term: TypeAlias = str | PeerId | None
"""The name of a field of ``Market``, or a key of its table of funds."""

_FIELDS: Final = (*REQUIRED_TERMS, "opens", "closes", "max_open_orders", "patient", *FAMILY_TERMS)
_REVISABLE_TERMS: Final = tuple(name for name in TERMS if name != "patient")
_ALL_FUNDS: Final = "funds"
"""The term of a change that removes all limits. It overlaps the funds of every key."""


@dataclass(frozen=True, slots=True)
class MarketChange:
    """New values for some terms of a market. None removes a term."""

    values: Mapping[Term, Any]

    @staticmethod
    def between(old: Market, new: Market) -> MarketChange:
        """Return the change that turns ``old`` into ``new``."""
        terms: list[Term] = [*_FIELDS]
        if old.funds != new.funds:
            if new.funds:
                terms += [*(old.funds or ()), *new.funds]
            else:
                terms.append(_ALL_FUNDS)
        values = {term: _value(new, term) for term in terms}
        return MarketChange(values).lacking_in(old)

    def __hash__(self) -> int:
        return hash(frozenset(self.values.items()))

    def __bool__(self) -> bool:
        return bool(self.values)

    def lacking_in(self, market: Market) -> MarketChange:
        """Return the part of this change that ``market`` does not have yet."""
        items = self.values.items()
        return MarketChange({term: value for term, value in items if _value(market, term) != value})

    def without(self, other: MarketChange) -> MarketChange:
        """Return the part of this change that ``other`` does not make, too."""
        theirs = other.values.items()
        return MarketChange(dict(item for item in self.values.items() if item not in theirs))

    def conflicts(self, other: MarketChange) -> list[Term]:
        """Return the terms of this change that ``other`` sets differently."""
        theirs = other.values
        sets_rows = any(map(_is_row, theirs))
        return [
            term
            for term, value in self.values.items()
            if theirs.get(term, value) != value
            or (_is_row(term) and _ALL_FUNDS in theirs)
            or (term == _ALL_FUNDS and sets_rows)
        ]

    def overruled_by(self, step: MarketChange) -> list[Term]:
        """Return the terms in which a revision overrules this change. New hours void the approvals
        of a halt, so they must not also end its renewal.
        """
        conflicts = self.conflicts(step)
        if self.values.get("closes") == HALTED:
            return [term for term in conflicts if term not in ("opens", "closes")]
        return conflicts

    def split_by(self, other: MarketChange) -> tuple[MarketChange, MarketChange]:
        """Return the part of this change that is compatible with ``other``, and the rest."""
        kept = dict(self.values)
        conflicting = {term: kept.pop(term) for term in self.conflicts(other)}
        return MarketChange(kept), MarketChange(conflicting)

    def applied_to(self, market: Market) -> Market:
        """Return ``market`` with this change. Raises InvalidGenesis if the result is invalid."""
        fields = {name: self.values.get(name, getattr(market, name)) for name in _FIELDS}
        if self.values.get("closes") == HALTED:
            fields["opens"] = None  # a halt replaces the hours
        funds: dict[Any, Funds] = {} if _ALL_FUNDS in self.values else dict(market.funds or {})
        funds |= {term: value for term, value in self.values.items() if _is_row(term)}
        funds = {key: amounts for key, amounts in funds.items() if amounts is not None}
        return Market(market.symbol, **fields)._with_funds(funds or None, like=market)

    def as_listing(self, market: Market) -> ListMarket:
        """Return a listing that makes this change to ``market``, and states as little else as
        possible, so that it still does after other revisions. Raises InvalidGenesis.
        """
        result = self.applied_to(market)
        rows: dict[Any, Funds] = {key: row for key, row in self.values.items() if _is_row(key)}
        if None in rows.values():  # only a whole table can remove a row
            return ListMarket(result, clear=_REVISABLE_TERMS)
        clear = [name for name in TERMS if name in self.values and self.values[name] is None]
        terms: dict[str, Any] = {name: self.values.get(name) for name in TERMS}
        terms["funds"] = rows or None
        required = {name: getattr(result, name) for name in REQUIRED_TERMS}
        changed = {name: required[name] for name in required if name in self.values}
        with suppress(InvalidGenesis):  # the funds may need the sizes
            return ListMarket(Market(market.symbol, **changed, **terms), clear=clear)
        return ListMarket(Market(market.symbol, **required, **terms), clear=clear)


def listing_of(market: Market, genesis: Genesis) -> ListMarket:
    """Return the listing by which other witnesses agree to a pending market."""
    if not genesis.lists(market.symbol):
        return ListMarket(market, clear=_REVISABLE_TERMS)
    present = genesis.market(market.symbol)
    change, default = MarketChange.between(present, market), Market(market.symbol)
    if any(change.values.get(name) == getattr(default, name) for name in REQUIRED_TERMS):
        # Otherwise the listing would equal one that omits this term.
        return ListMarket(market, clear=_REVISABLE_TERMS)
    return change.as_listing(present)


def describe_term(term: Term) -> str:
    """Return a term's name for a message."""
    if isinstance(term, str):
        return f"`{term}`"
    return "the default funds" if term is None else f"the funds of {short(term)}"


def _is_row(term: Term) -> bool:
    """Return whether a term is a row of the table of funds."""
    return not isinstance(term, str)


def _value(market: Market, term: Term) -> Any:
    if isinstance(term, str):
        return getattr(market, term)
    return None if market.funds is None else market.funds.get(term)
