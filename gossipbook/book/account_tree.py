"""The Merkle tree of a market's accounts: each author's position and available funds.

A leaf hashes the very values that queries and risk checks read, so that corruption of one changes
the market's root. Matching does no work for the tree: a refresh finds the authors that may have
changed in the history. A scrub adds others in rotation, since no command may ever touch theirs.

An author without trades that has the market's default funds has no leaf. The default itself is the
leaf of the zero key, which nobody can sign for.
"""

from collections.abc import Iterable
from operator import itemgetter
from typing import Protocol

from gossipbook.book.accounts import NOTHING, AuthorTotals
from gossipbook.book.digest import account_digest
from gossipbook.book.outcomes import History
from gossipbook.identity import PeerId
from gossipbook.util.merkle import MerkleTree

_EVERYBODY_ELSE = PeerId(bytes(32))
_NO_FUNDS = (0, 0)

_author_of = itemgetter(0)


class AccountSource(Protocol):
    """The accounts of one market, in ticks and lots."""

    def account_holders(self) -> set[PeerId]:
        """Return at least the authors that have traded, or whose funds are not the default."""

    def account_of(self, author: PeerId) -> tuple[AuthorTotals, tuple[int, int]]:
        """Return an author's trade totals, and its available cash and lots."""


class AccountTree:
    """The tree, and what has changed since it was last refreshed. ``default_funds`` are (cash,
    lots), or None in a market without funds.
    """

    def __init__(self, history: History, default_funds: tuple[int, int] | None) -> None:
        self._history = history
        self._default_funds = default_funds
        self._tree: MerkleTree | None = None  # until the first refresh
        self._digested = history.initial_count  # the tree reflects the commands up to here
        self._stale: set[PeerId] = set()
        self._unscrubbed: list[PeerId] = []  # the rest of this pass

    def root(self, source: AccountSource) -> bytes:
        """Hash the accounts that have changed, and return the root."""
        if self._tree is None:
            self._tree = MerkleTree(32)
            self._stale = {_EVERYBODY_ELSE, *source.account_holders()}
        else:
            self._mark_commands(self._digested, len(self._history))
        self._digested = len(self._history)
        for author in self._stale:  # the shape of the tree does not depend on the order
            if (digest := self._digest_of(author, source)) is None:
                self._tree.delete(author)
            else:
                self._tree.set(author, digest)
        self._stale.clear()
        return self._tree.root()

    def _digest_of(self, author: PeerId, source: AccountSource) -> bytes | None:
        default = self._default_funds
        if author == _EVERYBODY_ELSE and default is not None:
            return account_digest(NOTHING, default)
        traded, funds = source.account_of(author)
        if traded == NOTHING and funds == (default or _NO_FUNDS):
            return None
        return account_digest(traded, funds)

    def roll_back(self, position: int) -> None:
        """Prepare for the removal of the commands at ``position`` and later."""
        if position < self._digested:
            self._mark_commands(position, self._digested)
            self._digested = position

    def scrub(self, source: AccountSource, count: int) -> None:
        """Mark up to ``count`` accounts for rehashing, in round-robin order."""
        if self._tree is None:
            return
        if not self._unscrubbed:
            hashed = [PeerId(author) for author, _ in self._tree.items()]
            self._unscrubbed = sorted(source.account_holders().union(hashed))
        self._stale.update(self._unscrubbed[-count:])
        del self._unscrubbed[-count:]

    def pass_to(self, successor: AccountTree, traders: Iterable[PeerId]) -> None:
        """Pass the tree on to the market's next engine. ``traders`` have traded in this one, so a
        checkpoint resets their totals.
        """
        if self._tree is None:
            return
        self._mark_commands(self._digested, len(self._history))
        successor._tree, successor._unscrubbed = self._tree, self._unscrubbed
        successor._stale = self._stale.union(traders)
        self._tree, self._unscrubbed = None, []

    def _mark_commands(self, start: int, end: int) -> None:
        """Mark the accounts that the commands in ``range(start, end)`` may have changed."""
        history = self._history
        first, stop = history.first_record(start), history.first_record(end)
        if first < stop or self._default_funds is not None:
            self._stale.update(map(_author_of, history.command_keys[start:end]))
            self._stale.update(map(_author_of, history.keys[first:stop]))
