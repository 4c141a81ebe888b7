"""What an approval is meant to bring about, and whether the replicated state shows it.

A caller that waits for a change cannot just watch the entry that it has signed. A renewal may make
the change with other bytes, or the other witnesses may make it without that entry. And a later
change may undo it before the waiting task looks.

For example, Ann waits for her halt of TEA. Her peer then receives two revisions at once: the halt,
and a reopening. TEA is open, but her call must return, because the halt has happened.

So a caller waits for a *goal*. That of a listing is reached once each term that it changes has had
the wanted value in some revision since the signing. Any other goal is reached when the present
members, roster, symbols or protocol level show it.

``OwnApprovals.outcome`` decides whether a goal that has not been reached can still be.
"""

from contextlib import suppress
from dataclasses import dataclass
from typing import Any, TypeAlias

from gossipbook.errors import UsageError
from gossipbook.finality.replica.closes import is_halted_for_good
from gossipbook.finality.replica.replica import SealedReplica
from gossipbook.finality.replica.revisions.market_change import MarketChange, Term
from gossipbook.finality.replica.roster import NO_CLAIM
from gossipbook.genesis import Genesis, Market
from gossipbook.genesis.market import REQUIRED_TERMS
from gossipbook.replica.approval_payload import (
    Payload,
    SignedListing,
    Statements,
    Withdrawal,
    decode_change,
    encode_change,
)
from gossipbook.replica.listing import ListMarket
from gossipbook.replica.member_changes import Admit, Demote, MemberChange, Name, Remove, Replace
from gossipbook.replica.statements import Kind, Statement


@dataclass(frozen=True, slots=True)
class ListingGoal:
    """The change that a listing makes. A renewal makes the same change with another market."""

    signed: Market
    change: MarketChange
    first_revision: int
    """The number of revisions when the listing was signed."""

    @staticmethod
    def of(market: Market, genesis: Genesis) -> ListingGoal:
        if genesis.lists(market.symbol):
            change = MarketChange.between(genesis.market(market.symbol), market)
        else:
            required: dict[Term, Any] = {name: getattr(market, name) for name in REQUIRED_TERMS}
            optional = MarketChange.between(Market(market.symbol), market).values
            change = MarketChange({**required, **optional})
        return ListingGoal(market, change, len(genesis.revisions))

    @property
    def symbol(self) -> str:
        return self.signed.symbol

    def remaining(self, genesis: Genesis) -> MarketChange:
        """Return the terms that no revision has had since. A later one may have changed the others
        again before the waiting task could look.
        """
        change = self.change
        for revision in genesis.revisions[self.first_revision :]:
            if revision.symbol == self.symbol:
                change = change.lacking_in(revision)
        return change


@dataclass(frozen=True, slots=True)
class SymbolGoal:
    """That a symbol is listed, with any terms."""

    symbol: str


Goal: TypeAlias = ListingGoal | SymbolGoal | MemberChange | Statement


def goal_of(payload: Payload | None, genesis: Genesis) -> Goal:
    """Return the goal of an approval that is about to be signed for a caller."""
    if isinstance(payload, SignedListing):
        return ListingGoal.of(payload.market, genesis)
    if isinstance(payload, Statements):
        return payload.rows[0]
    assert isinstance(payload, MemberChange)
    return payload


def may_be_requested(payload: Payload | None) -> bool:
    """Return whether a volunteer needs no seat for an approval
    (``finality/autopilot/requests.py``). It needs one to change the seats, and to repeat the
    roster.
    """
    match payload:
        case Admit(_, as_witness):
            return not as_witness
        case Statements([statement]):
            return statement.kind is statement.kind.proposed
    return isinstance(payload, Remove | Replace | SignedListing | Withdrawal)


def is_in_effect(change: MemberChange | Name | ListMarket, replica: SealedReplica) -> bool:
    """Return whether a change is in effect now, whoever has approved it."""
    genesis = replica.genesis
    if isinstance(change, ListMarket):
        with suppress(UsageError):
            return change.applied_to(genesis) in genesis.markets
        return False
    if isinstance(change, Name):
        return replica.roster.claim(Kind.NAME, change.key).value == change.name.encode()
    if isinstance(change, Admit):  # its role may be left to the network
        change = decode_change(encode_change(change, genesis))
    return is_reached(change, replica)


def is_permanent(change: MemberChange | Name | ListMarket, replica: SealedReplica) -> bool:
    """Return whether a change is in effect, and no later seal can undo it. Even a peer that is
    behind may rely on that.
    """
    match change:
        case ListMarket(if_absent=True):
            return is_in_effect(change, replica)
        case ListMarket(Market(symbol)) if is_halted_for_good(symbol, replica):
            return is_in_effect(change, replica)
        case Remove(old) | Replace(old):
            return replica.is_retired(old) and is_in_effect(change, replica)
    return False


def has_missed(
    change: object, goal: Goal, replica: SealedReplica, called_ms: int, is_restarted: bool
) -> bool:
    """Return whether a listing has reached its goal only because that was derived from an outdated
    revision: the market had changed before ``called_ms``, and has not been as wanted since.

    A state sync hides the times of revisions. At a peer that ``is_restarted``, they are taken to
    precede the call.
    """
    if not (isinstance(change, ListMarket) and isinstance(goal, ListingGoal)):
        return False
    revisions = replica.genesis.revisions
    hidden_ms = 0 if is_restarted else called_ms
    for number in reversed(range(goal.first_revision, len(revisions))):
        if revisions[number].symbol != goal.symbol:
            continue
        if _has_stated_terms(revisions[number], change):
            return False
        if replica.sealed.revised_ms.get(number, hidden_ms) < called_ms:
            return True
    return False


def _has_stated_terms(revision: Market, change: ListMarket) -> bool:
    try:
        wanted = change.market.amending(revision, clear=change.clear)
    except UsageError:
        return False
    return all(
        term in change.market._omitted for term in MarketChange.between(revision, wanted).values
    )


def is_reached(goal: Goal, replica: SealedReplica) -> bool:
    """Return whether a goal has been reached at this replica."""
    witnesses = replica.sealed.membership.witnesses
    match goal:
        case ListingGoal():
            return not goal.remaining(replica.genesis)
        case SymbolGoal(symbol):
            return replica.genesis.lists(symbol)
        case Statement(kind, key, claim):
            held = replica.roster.claim(kind, key)
            return held != NO_CLAIM and held.value == claim.value
        case Admit(key, as_witness):
            is_member = replica.may_write(key) and not replica.is_closed(key)
            return is_member and (key in witnesses or not as_witness)
        case Demote(key):
            return key not in witnesses
        case Remove(key):
            return replica.is_closed(key) or not replica.may_write(key)
        case Replace(old, new):
            successor = replica.roster.claim(Kind.SUCCESSOR, old)
            if successor == NO_CLAIM:  # state sync has skipped the seal
                is_replaced = replica.is_retired(old) and replica.may_write(new)
            else:
                is_replaced = successor.value == new
            return is_replaced and not replica.has_endowment(old)
