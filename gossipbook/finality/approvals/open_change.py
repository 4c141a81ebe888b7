"""One market change that a witness has approved, and what later approvals and revisions do to it.

While a change is pending, other witnesses may change the same term, and then it must give way. But
its own witness may also have changed its mind, and then the latest wish must prevail, even if an
earlier one takes effect first.

For example, Ann approves a close at 17:00, and then corrects it to 18:00. The first approval still
gets its quorum. That revision does not overrule her correction, which is renewed. A revision with a
close at 16:00, which she has never approved, would overrule it.

So an open change gives up the terms that its witness later sets differently, and the later change
remembers those values as *superseded*. A revision may bring each of them once without overruling
it. ``own_listings.py`` applies these rules in the order of history.
"""

from dataclasses import dataclass, field

from gossipbook.errors import UsageError
from gossipbook.finality.replica.revisions.market_change import MarketChange, Term
from gossipbook.genesis import Market
from gossipbook.replica.listed_markets import Units


@dataclass(slots=True, eq=False)
class OpenChange:
    """A change that the witness has approved, and that has not been made yet."""

    change: MarketChange
    """The terms that are still to be changed."""
    signed: Market
    """The market in the latest approval of this change."""
    seq: int
    """The position of that approval in the witness's log."""
    base: Market | None
    """The latest revision that ``change`` has been compared with; None for a new symbol."""
    next_revision: int
    """The number of the first revision that it has not been compared with."""
    superseded: list[MarketChange] = field(default_factory=list)
    """The witness's earlier values for the same terms. They may still take effect first."""
    is_outdated: bool = False
    """Whether the market has been revised since the approval."""

    def give_way_to(self, later: OpenChange) -> bool:
        """Give up the terms that a later approval of the same witness sets differently, and return
        whether this change is still open. It is not if ``later`` is its renewal.
        """
        is_renewed = self._is_renewed_by(later)
        self.change, given_up = self.change.split_by(later.change)
        if not (is_renewed or given_up):
            return True
        later.superseded += self.superseded
        if given_up:
            later.superseded.append(given_up)
        return bool(self.change) and not is_renewed

    def _is_renewed_by(self, later: OpenChange) -> bool:
        """Return whether ``later`` approves this change again. A renewal may change more terms: a
        halt also removes an opening time that was set in the meantime.
        """
        if self.change == later.change:
            return True
        if later.base is None or not self.is_outdated or self.change.without(later.change):
            return False
        try:
            return self.change.applied_to(later.base) == later.signed
        except UsageError:
            return False

    def follow(self, revision: Market) -> list[Term]:
        """Drop the terms that the market's next revision has made, and return those in which it
        overrules this change. The witness's own superseded values overrule nothing, once each.
        """
        step = MarketChange.between(self.base or Market(revision.symbol), revision)
        by_others = step
        for own in self.superseded:
            by_others = by_others.without(own)
        still_to_come = [own.without(step) for own in self.superseded]
        self.superseded = [own for own in still_to_come if own]
        self.change = self.change.lacking_in(revision)
        self.base = revision
        self.is_outdated = True
        return self.change.overruled_by(by_others)


def merged(change: MarketChange, market: Market) -> Market:
    """Return the revision that makes a change to ``market``. Raises UsageError if there is none."""
    revision = change.applied_to(market)
    Units.between(market, revision)
    if (refusal := market._why_not_revisable_to(revision)) is not None:
        raise UsageError(refusal)
    return revision
