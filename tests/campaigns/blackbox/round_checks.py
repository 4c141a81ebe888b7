"""Black-box checks of rounds: their terms, their fresh funds, and the cap of a limit order.

The rounds are read from the reference replay: one begins when its market gets funds after none.
"""

from collections import Counter
from itertools import groupby, pairwise

from campaigns.blackbox.history import History, Terms, require
from campaigns.blackbox.reference import Logged, Reference
from campaigns.blackbox.rounds import OWN_CHANGE_ONLY, SYMBOL
from campaigns.blackbox.tap import Tap
from reference.families import close_ms_of, split_label

import gossipbook as gb
from gossipbook.book.payload import Cancellation, Instruction, Placement
from gossipbook.genesis import ms_at

BACKDATING_MS = 2_000


def check_terms(history: History, reference: Reference) -> None:
    """Check that the market has had the terms that its host listed, and no others."""
    rule = OWN_CHANGE_ONLY
    revisions = [market for market in reference.revisions if market.symbol == SYMBOL]
    made = [terms for terms, _ in groupby(map(Terms.of, revisions))][1:]
    require(made == history.terms, rule, f"the terms were {made}, not {history.terms}")
    policies = [policy for policy, _ in groupby(market.self_trade for market in revisions)]
    is_asked_for = policies.count("allow") <= history.policies.count("allow")
    require(is_asked_for, rule, f"the policies were {policies}, after {history.policies}")


class RoundChecker:
    def __init__(
        self, history: History, tap: Tap, reference: Reference, counts: Counter[str]
    ) -> None:
        self._history, self._tap, self._reference, self._counts = history, tap, reference, counts
        self._beginnings = reference.beginnings(SYMBOL)

    def check_all(self) -> None:
        self._check_fresh_funds()
        self._check_orders_stay()

    def _check_fresh_funds(self) -> None:
        """Check that a member owns its funds of the round, plus what it has traded in the round."""
        reference = self._reference
        for sample in self._history.samples:
            state = reference.seals[sample.seal]
            funds, first = state.market(SYMBOL).funds, reference.beginning(SYMBOL, sample.seal)
            retired = reference.retired_before(SYMBOL, sample.seal)
            start = reference.start_of(SYMBOL, first)
            for key, account in sample.accounts.get(SYMBOL, {}).items():
                if key in state.predecessors.values():
                    continue
                keys = reference.keys_of(key, sample.seal)
                rows = [row for row in (*keys, None) if row in funds and row not in retired]
                quantity, cash = funds[rows[0]]
                traded = reference.bill(SYMBOL, keys, start, sample.seal)
                owned = tuple(map(sum, zip(*account, strict=True)))
                require(
                    owned == (quantity + traded.quantity, cash + traded.cash),
                    "each round has fresh funds",
                    f"{key.hex()[:8]} has {account} at seal {sample.seal}, after {traded} with "
                    f"{quantity} and {cash}",
                )
                earlier = reference.bill(SYMBOL, keys, 0, first)
                self._counts["fresh funds after trades"] += any(earlier)

    def _check_orders_stay(self) -> None:
        """Check that a limit order that was signed in an open round trades in no other. Only after
        an early halt may it, until the close that was announced.
        """
        reference, rule = self._reference, "a capped order trades only in its round"
        logged = {each.command_id: each for log in reference.commands.values() for each in log}
        signed = {
            command_id: known
            for command_id, command in logged.items()
            if command_id.market == SYMBOL and (known := self._open_revisions(command))
        }
        for order_id, known in signed.items():
            arrival = reference.seal_covering(logged[order_id].entry)
            is_late = self._round_at(arrival - 1) not in map(self._round_of, known)
            is_open = reference.seals[arrival - 1].market(SYMBOL).funds is not None
            self._counts["orders that reach a later round"] += is_late and is_open
        for trade in reference.trades(SYMBOL):
            seal = reference.seal_covering(logged[trade.command_id].entry)
            time_ms = max(ms_at(trade.time), reference.seals[seal].time_ms - BACKDATING_MS)
            for order_id in signed.keys() & {trade.taker, trade.maker}:
                known = signed[order_id]
                is_allowed = any(
                    self._round_of(number) == self._round_at(seal - 1)
                    or (self._was_halted_early(number) and time_ms < self._closes_ms(number))
                    for number in known
                )
                require(is_allowed, rule, f"{trade} in seal {seal}, signed in revisions {known}")
                self._counts["fills of capped orders"] += 1

    def _open_revisions(self, command: Logged) -> list[int]:
        """Return the revisions in which a limit order can have been signed, if all were open, and
        its author was extending none.
        """
        order = command.instruction
        if not (isinstance(order, Placement) and order.price):
            return []
        known = known_revisions(command, self._tap, self._reference)
        is_open = all(self._closes_ms(number) > command.signed_ms for number in known)
        is_extended = any(follows_extension(command, number, self._reference) for number in known)
        return known if is_open and not is_extended else []

    def _closes_ms(self, revision: int) -> int:
        return self._reference.revisions[revision].closes_ms

    def _was_halted_early(self, revision: int) -> bool:
        """Return whether a revision's round was halted before its close was final."""
        later = self._reference.seals[self._reference.seal_revising(revision) :]
        halt = next(state for state in later if state.market(SYMBOL).closes == gb.HALTED)
        return halt.time_ms - BACKDATING_MS < self._closes_ms(revision)

    def _round_of(self, revision: int) -> int:
        """Return a revision's round, counted from 1. A seal can make several revisions."""
        revisions = [m for m in self._reference.revisions[: revision + 1] if m.symbol == SYMBOL]
        return sum(bool(new.funds and not old.funds) for old, new in pairwise(revisions))

    def _round_at(self, seal: int) -> int:
        return sum(first <= seal for first in self._beginnings)


def known_revisions(command: Logged, tap: Tap, reference: Reference) -> list[int]:
    """Return the revisions of a command's market that can have been its author's latest when it
    signed: from that of the call, to the last one that it knew when the entry was stored.
    """
    first = command.instruction.market
    end = max(first + 1, tap.revision_counts.get(command.entry.id, len(reference.revisions)))
    return [
        number
        for number, market in enumerate(reference.revisions[first:end], first)
        if market.symbol == reference.revisions[first].symbol
    ]


def signed_forms(
    wanted: Instruction, command: Logged, tap: Tap, reference: Reference
) -> list[Instruction]:
    """Return the forms in which a dated command can have been signed in the place of another."""
    if reference.revisions[command.instruction.market].patient:
        return [wanted]
    known, revisions = known_revisions(command, tap, reference), reference.revisions
    closes_ms = [revisions[number].closes_ms for number in known]
    caps_ms = [close_ms if close_ms > command.signed_ms else 0 for close_ms in closes_ms]
    if any(follows_extension(command, number, reference) for number in known):
        caps_ms.append(0)
    listed = revisions[known[0]]
    if listed.every:
        wanted = with_cap(wanted, close_ms_of(listed, split_label(wanted.label)[0]))
    earlier = [m for m in revisions[: known[-1] + 1] if m.symbol == listed.symbol]
    if any(market.closes == gb.HALTED for market in earlier):  # the call may have waited
        caps_ms += [close_ms for close_ms in closes_ms if close_ms > ms_at(gb.HALTED)]
    return [with_cap(wanted, cap_ms) for cap_ms in caps_ms]


def follows_extension(command: Logged, revision: int, reference: Reference) -> bool:
    """Return whether a command's author had approved longer hours than those of a revision, before
    it knew of a later revision.
    """
    market, own = reference.revisions[revision], command.entry
    return any(
        not 0 < listing.market.closes_ms <= market.closes_ms
        for entry, listing in reference.listings
        if (entry.author, listing.market.symbol) == (own.author, market.symbol)
        and listing.market.closes != reference.revisions[listing.base or 0].closes
        and entry.seq < own.seq
        and (listing.base or 0) <= revision
    )


def with_cap(wanted: Instruction, cap_ms: int) -> Instruction:
    """Return a dated command as it must be signed with this cap; 0 is none."""
    if isinstance(wanted, Cancellation) or not cap_ms:
        return wanted
    is_limit_order = isinstance(wanted, Placement) and wanted.price > 0
    if not (is_limit_order or wanted.expires_ms):
        return wanted
    return wanted._replace(expires_ms=min(wanted.expires_ms or cap_ms, cap_ms))
