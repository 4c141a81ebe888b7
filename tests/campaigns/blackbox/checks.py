"""Checks the library's guarantees by comparing a recorded history with the reference replay.

One exception applies throughout. A peer that lost its store recovers its own log from other peers,
so it may be unaware of an entry that some peer lacked at the time of the loss
(``_may_have_lost_entry``). Without witnesses, it then neither forks nor loses that entry, and a
call that it signs again still acts once.
"""

from collections import Counter
from contextlib import suppress
from itertools import pairwise, product
from math import inf

from campaigns.blackbox.bills import BillChecker
from campaigns.blackbox.closes import check_closes
from campaigns.blackbox.families import FamilyChecker
from campaigns.blackbox.funds_checks import FundsChecker
from campaigns.blackbox.history import Attempt, History, Intent, Sample, require
from campaigns.blackbox.ledger_checks import LedgerChecker
from campaigns.blackbox.readers import book_rows, has_one_good
from campaigns.blackbox.reference import Logged, Reference
from campaigns.blackbox.round_checks import RoundChecker, check_terms, signed_forms
from campaigns.blackbox.settlement import SettlementChecker
from campaigns.blackbox.tap import Tap
from campaigns.blackbox.trader import FAR_FUTURE

import gossipbook as gb
from gossipbook.book.payload import Cancellation, Placement, Replacement, dated, to_instructions
from gossipbook.genesis import ms_at
from gossipbook.log.ids import key_of_log, located
from gossipbook.sim.families import has_families


class Checker:
    def __init__(
        self, history: History, tap: Tap, peers: list[gb.Peer], counts: Counter[str]
    ) -> None:
        self._counts = counts
        self._history = history
        self._tap = tap
        self._peers = peers
        self.reference = Reference(tap, peers[0], {sample.seal for sample in history.samples})

    async def check_all(self, listings: list[gb.Market] | None) -> None:
        """Check all guarantees. ``listings`` are the run's market changes, if they are known."""
        self._check_markets(listings)
        families = FamilyChecker(self._history, self._peers, self.reference, self._counts)
        if has_families(self.reference.genesis):
            families.check_all()
        if self._history.terms:
            check_terms(self._history, self.reference)
            RoundChecker(self._history, self._tap, self.reference, self._counts).check_all()
        FundsChecker(self._history, self._peers, self.reference).check_all()
        self._check_end_state()
        self._check_forks()
        for intent in self._history.intents:
            self._check_intent(intent)
        if self.reference.genesis.witnesses:
            self._check_cancels()
            check_closes(self._history, self.reference, self._counts)
            self._check_deliveries()
            self._check_polls()
            self._check_samples()
            self._check_exposures()
            self._check_retention()
            await LedgerChecker(self._history, self._tap, self._peers, self.reference).check_all()
            await families.check_feeds()
            await SettlementChecker(
                self._history, self._tap, self._peers, self.reference
            ).check_all()
        if self._history.terms:  # last, since a bill may sign
            checker = BillChecker(self._history, self._tap, self.reference, self._counts)
            await checker.check_all(self._peers)

    # ---------------------------------------------------------------- final state

    def _check_end_state(self) -> None:
        for peer in self._peers:
            for market, naive in self.reference.markets.items():
                rows = book_rows(peer._replicated_book(market))
                require(rows == naive.orders(), "books equal the replay", f"{peer!r} in {market}")
                for author in list(self.reference.commands) if has_one_good(naive.market) else ():
                    shown = peer.position(market, author)
                    summed = self.reference.member_position(market, peer.keys_of(author))
                    require(
                        shown == summed,
                        "positions equal the sum of fills",
                        f"{peer!r} shows {shown} in {market}, not {summed}",
                    )

    def _check_markets(self, listings: list[gb.Market] | None) -> None:
        proposed = (*self.reference.genesis.markets, *(listings or ()))
        # Some changes of terms have no effect.
        if listings is None or any(market.has_terms for market in proposed):
            proposed = self.reference.revisions
        for revisions in (
            self.reference.revisions,
            *[peer.genesis.revisions for peer in self._peers],
        ):
            require(revisions == proposed, "each listing takes effect once", f"{revisions}")
        for sample in self._history.samples:
            require(
                sample.markets == self.reference.seals[sample.seal].markets,
                "markets equal the replay at each seal",
                f"{sample.markets} at {sample.time_s:.3f} s",
            )

    def _check_retention(self) -> None:
        """Check that cursors and client ids stay valid in a run with too few commands for
        pruning."""
        if not self.reference.is_short:
            return
        errors = [
            str(attempt.error)
            for intent in self._history.intents
            for attempt in intent.attempts
            if isinstance(attempt.error, gb.HistoryForgotten | gb.ClientIdTooOld)
            and not self._is_overtaken(intent, attempt)
        ]
        gaps = [
            f"peer {index} missed {delivery.gap} in {market}"
            for (index, market), deliveries in self._history.deliveries.items()
            for delivery in deliveries
            if delivery.gap is not None
        ]
        losses = [*self._history.prunings, *errors, *gaps]
        require(not losses, "cursors and client ids survive listings", "; ".join(losses[:3]))

    def _is_overtaken(self, intent: Intent, attempt: Attempt) -> bool:
        """Return whether a call was rightly refused: as far as its peer could know, its client id
        was unused, and a higher one had been submitted.
        """
        return (
            isinstance(attempt.error, gb.ClientIdTooOld)
            and "is unused" in str(attempt.error)
            and not any(self._must_know(it, attempt.began_s) for it in self._logged(intent))
            and any(
                later.author == intent.author and later.created_s <= attempt.ended_s
                for later in self._history.intents[intent.client_id :]
            )
        )

    def _check_forks(self) -> None:
        for key in map(key_of_log, self.reference.forked):
            require(self.reference.genesis.witnesses, "no accident forks a log", key.hex())
            was_wiped = self._tap.wiped_s(key, after_s=0) < inf
            require(was_wiped, "only a lost store forks a log", key.hex())
        for peer, key in product(self._peers, self._tap.owners):
            is_right = peer.replica.is_closed(key) == (key in self.reference.ended)
            require(is_right, "a member's key survives its fork", f"{key.hex()} at {peer!r}")

    # ---------------------------------------------------------------- orders

    def _check_intent(self, intent: Intent) -> None:
        logged = self._logged(intent)
        self._check_acts_once(intent, logged)
        for attempt in intent.attempts:
            if attempt.outcome == "stored":
                self._check_acknowledged(intent, attempt, logged)
        for command in logged:
            self._check_receipts(intent, command)
            is_refused = all(attempt.outcome == "not placed" for attempt in intent.attempts)
            require(not is_refused, '"not placed" is true', f"{intent} is at {command.command_id}")
            for denied_s in intent.denied_s:
                require(
                    not self._must_know(command, denied_s),
                    "receipts knows every submitted call",
                    f"no receipt for {command.command_id} at {denied_s:.3f} s",
                )

    def _check_acts_once(self, intent: Intent, logged: list[Logged]) -> None:
        """Check that a call is signed again only in another log, by a peer that may have lost it,
        and is then rejected. A second cancel finds its order closed.
        """
        rule, detail = "a retry acts once", f"{intent.command} is at {logged}"
        require(len({command.entry.author for command in logged}) == len(logged), rule, detail)
        for earlier, later in pairwise(logged):
            signed_s = self._tap.signed_s[later.entry.id]
            require(self._may_have_lost_entry(earlier, signed_s), rule, detail)
        acting = [command for command in logged if command.command_id not in self.reference.repeats]
        require(len(acting) <= 1 or isinstance(intent.command, gb.CancelOrder), rule, detail)
        require(len(logged) <= 1 or not self.reference.genesis.witnesses, rule, detail)
        self._counts["calls signed again"] += max(0, len(logged) - 1)

    def _check_receipts(self, intent: Intent, command: Logged) -> None:
        """Check that lookups and retries of a command keep yielding its receipt, even after market
        changes. Authors that have lost their store are exempt.
        """
        rule, signed_s = "a call keeps its receipt", self._tap.signed_s[command.entry.id]
        if self._tap.wiped_s(intent.author, after_s=0) < inf:
            return
        for receipt in intent.looked_up:
            require(receipt.command_id == command.command_id, rule, f"{intent} has {receipt}")
        for attempt in intent.attempts:
            is_unlisted = isinstance(attempt.error, gb.UnknownMarket | gb.InvalidCommand)
            require(not is_unlisted or attempt.ended_s <= signed_s, rule, f"{attempt.error}")
        peers = [peer for peer in self._peers if peer.peer_id == intent.author]
        for peer, attempt in product(peers, intent.attempts):
            if attempt.receipt is not None and self.reference.genesis.witnesses:
                order = peer.order(attempt.receipt.order_id)
                is_expired = order is not None and order.reason == "expired"  # until the next seal
                require(peer.is_final(attempt.receipt) or is_expired, rule, f"{attempt.receipt}")

    def _logged(self, intent: Intent) -> list[Logged]:
        commands = self.reference.commands[intent.author]
        if intent.client_id is not None:
            return [command for command in commands if command.client_id == intent.client_id]
        return [
            command
            for command in commands
            if isinstance(command.instruction, Placement) and not command.client_id
            if self._is_call_without_id(intent, command)
        ]

    def _is_call_without_id(self, intent: Intent, command: Logged) -> bool:
        """An order whose expiry was capped belongs to the last call that can have signed it."""
        if command.instruction.expires_ms >= ms_at(FAR_FUTURE):
            return command.instruction.expires_ms == ms_at(intent.command.expires)
        calls = [
            call
            for call in self._history.intents
            if (call.author, call.client_id) == (intent.author, None)
            and call.created_s <= self._tap.signed_s[command.entry.id]
            and self._is_signed_form(call, command)
        ]
        return bool(calls) and calls[-1] is intent

    def _is_signed_form(self, intent: Intent, command: Logged) -> bool:
        """Return whether a command is the submitted one, with the cap of its market's close."""
        origin, revisions = self.reference.genesis, self.reference.revisions
        genesis = origin.with_revisions(
            revisions[len(origin.markets) : command.instruction.market + 1]
        )
        with suppress(gb.InvalidCommand, gb.UnknownMarket):
            wanted = to_instructions(intent.command, genesis, intent.author)
            (wanted,) = dated(wanted, command.signed_ms)
            return command.instruction in signed_forms(wanted, command, self._tap, self.reference)
        return False

    def _check_acknowledged(self, intent: Intent, attempt: Attempt, logged: list[Logged]) -> None:
        rule, receipt = "every acknowledged order is accounted for", attempt.receipt
        named = [command for command in logged if command.command_id == receipt.command_id]
        if not named:
            is_excused = self._may_be_lost(intent.author, attempt) or self._is_void(attempt)
            is_excused &= attempt.result is None
            require(is_excused, rule, f"{intent.command} got {receipt}, and is at {logged}")
            return
        (command,) = named
        require(self._is_signed_form(intent, command), rule, f"{intent.command} became {command}")
        if (result := attempt.result) is not None:
            order_id = receipt.order_id
            fills = self.reference.fills(order_id.market, intent.author)
            fills = [fill for fill in fills if fill.order_id == order_id]
            is_true = set(result.fills) <= set(fills) and result.filled <= sum(
                fill.quantity for fill in fills
            )
            require(is_true, "a final result never changes", f"{result}, but its fills are {fills}")

    def _may_be_lost(self, author: gb.PeerId, attempt: Attempt) -> bool:
        """Return whether a submitted entry may be missing from the final logs: its author's log was
        closed, or its only copy was lost.
        """
        if author in self.reference.ended:
            return True
        holders = self._tap.holders(attempt.receipt.entry_id, before_s=inf, at_s=inf)
        was_wiped = self._tap.wiped_s(author, after_s=attempt.ended_s) < inf
        return was_wiped and not any(holders[peer.peer_id] for peer in self._peers)

    def _is_void(self, attempt: Attempt) -> bool:
        """Return whether a fork has voided a submitted entry, and its author was told. It need not
        be if its store was overwritten since.
        """
        command_id = attempt.receipt.command_id
        log, _ = located(command_id.author, command_id.seq)
        was_wiped = self._tap.wiped_s(command_id.author, after_s=attempt.ended_s) < inf
        is_told = command_id in self._history.voided or was_wiped
        return is_told and (log in self.reference.forked or self._has_rival(command_id))

    def _has_rival(self, command_id: gb.CommandId) -> bool:
        """Return whether another entry has a command's number. A pruned one leaves no proof."""
        commands = self.reference.commands[command_id.author]
        return any(command.command_id.seq == command_id.seq for command in commands)

    def _must_know(self, command: Logged, time_s: float) -> bool:
        """Return whether a command's author must have it at ``time_s``, provided that the author
        has passed the double-sign check.
        """
        signed_s = self._tap.signed_s[command.entry.id]
        return signed_s < time_s and not self._may_have_lost_entry(command, time_s)

    def _may_have_lost_entry(self, command: Logged, time_s: float) -> bool:
        entry = command.entry
        wiped_s = self._tap.wiped_s(entry.key, after_s=self._tap.signed_s[entry.id])
        holders = self._tap.holders(entry.id, before_s=wiped_s, at_s=time_s)
        del holders[entry.key]
        return wiped_s <= time_s and not all(holders.values())

    def _check_cancels(self) -> None:
        """Check that ``cancel_orders`` leaves none of the caller's orders resting, as of the seal
        that finalizes the last entry signed before the call returned.
        """
        for call in self._history.cancels:
            if call.author in self.reference.ended:
                continue  # closing a key cancels its orders
            if self._tap.wiped_s(call.author, after_s=call.ended_s) < inf:
                continue  # the cancels may have been lost with the store
            signed = [
                command
                for command in self.reference.commands[call.author]
                if self._tap.signed_s[command.entry.id] <= call.ended_s
            ]
            if signed:
                seal = max(call.seal, self.reference.seal_covering(signed[-1].entry))
                resting = self.reference.resting_after(seal) - self.reference.seals[seal].expired
                resting -= self._cancelled_too_late(signed, after_seal=call.seal)
                left = [
                    command.command_id
                    for command in signed
                    if command.command_id in resting
                    and command.client_id <= call.last_client_id
                    and call.market in (None, *self._symbols_of(command))
                    and self._must_know(command, call.ended_s)
                ]
                require(not left, "cancel_orders leaves nothing", f"{left} at {call.ended_s:.3f} s")

    def _symbols_of(self, command: Logged) -> tuple[str, str]:
        """Return the symbol of a command's market, and the listed one."""
        return command.command_id.market, self.reference.listed(command.command_id.market)

    def _cancelled_too_late(self, signed: list[Logged], *, after_seal: int) -> set[gb.OrderId]:
        """Return the targets of the cancels that a patient market's close rejected after a seal."""
        reference, targets = self.reference, set()
        for command_id, cancel, _, entry in signed:
            if (
                not isinstance(cancel, Cancellation)
                or not reference.revisions[cancel.market].patient
            ):
                continue
            seal = reference.seal_covering(entry)
            closes_ms = reference.seals[seal - 1].market(command_id.market).closes_ms
            if seal > after_seal and 0 < closes_ms <= entry.time_ms:
                targets.add(command_id._replace(seq=cancel.target_seq, index=cancel.target_index))
        return targets

    # ---------------------------------------------------------------- readers

    def _check_deliveries(self) -> None:
        rule = "each final trade reaches a subscriber once"
        indices = sorted({index for index, _ in self._history.deliveries})
        for index, market in product(indices, self.reference.markets):
            cursor, deliveries = 0, self._history.deliveries.get((index, market), ())
            for delivery in deliveries:
                expected = self.reference.trades(market, cursor, delivery.cursor)
                if delivery.gap is not None:
                    expected = expected[len(expected) - len(delivery.trades) :]
                require(
                    delivery.trades == expected,
                    rule,
                    f"peer {index} got {[trade.id for trade in delivery.trades]} in {market} from "
                    f"{cursor} to {delivery.cursor}, not {[trade.id for trade in expected]}",
                )
                require(
                    not self.reference.trades(market, delivery.cursor, cursor),
                    rule,
                    f"peer {index}: the cursor of {market} fell from {cursor} to {delivery.cursor}",
                )
                cursor = delivery.cursor
            author = self._peers[index].peer_id
            polls = [poll for poll in self._history.polls[::-1] if poll.author == author]
            polls = [poll for poll in polls if poll.market == market]
            newest = polls[1].until if len(polls) > 1 else 0  # the last may coincide with the check
            missed = self.reference.trades(market, cursor, newest)
            require(not missed, rule, f"peer {index} never got {missed}")

    def _check_polls(self) -> None:
        for poll in self._history.polls:
            expected = self.reference.fills(poll.market, poll.author, poll.since, poll.until)
            require(poll.fills == expected, "fills(since=) is complete", f"{poll}, not {expected}")

    def _check_samples(self) -> None:
        for sample in self._history.samples:
            state, when = self.reference.seals[sample.seal], f"at {sample.time_s:.3f} s"
            require(sample.books == state.books, "books equal the replay", when)
            for market, shown in sample.positions.items():
                summed = self.reference.member_position(
                    market, sample.keys, state.command_counts[market]
                )
                require(shown == summed, "positions equal the sum of fills", f"{shown} {when}")
            for command in self.reference.commands[sample.author] if sample.caught_up else ():
                if command.command_id in sample.known_orders:
                    continue
                seal = max(sample.seal, self.reference.seal_covering(command.entry))
                require(
                    command.command_id not in self.reference.resting_after(seal)
                    or not self._must_know(command, sample.time_s),
                    "orders is complete once caught_up",
                    f"{command.command_id} is missing {when}",
                )

    def _check_exposures(self) -> None:
        """Check that each exposure covered what the calls before it went on to fill, wherever they
        waited. So a program that orders only what its limit leaves stays within that limit.
        """
        called_s = self._call_times_s()
        for sample in self._history.samples:
            called = [
                command
                for command in self.reference.commands[sample.author]
                if called_s[command.command_id] < sample.time_s
            ]
            is_complete = not any(
                self._may_have_lost_entry(command, sample.time_s) for command in called
            )
            for market, exposure in sample.exposures.items() if is_complete else ():
                fills = self._later_fills(sample, market, called)
                for side, shown in exposure.items():
                    filled = sum(fill.quantity for fill in fills if fill.side == side)
                    detail = f"{exposure} in {market} at {sample.time_s:.3f} s, but then {fills}"
                    require(filled <= shown, "exposure covers all later fills", detail)

    def _call_times_s(self) -> dict[gb.CommandId, float]:
        """Return when each command was submitted: when the attempt that signed it began, or else
        when it was signed.
        """
        times_s = {
            command.command_id: self._tap.signed_s[command.entry.id]
            for commands in self.reference.commands.values()
            for command in commands
        }
        for intent in self._history.intents:
            for command in self._logged(intent):
                signed_s = times_s[command.command_id]
                starts_s = [call.began_s for call in intent.attempts if call.began_s <= signed_s]
                times_s[command.command_id] = max(starts_s, default=signed_s)
        return times_s

    def _later_fills(self, sample: Sample, market: str, called: list[Logged]) -> list[gb.Fill]:
        """Return the fills of the ``called`` orders after the sample's seal, without the orders
        that got a new quantity after the sample.
        """
        called_ids = {command.command_id for command in called}
        order_ids = set(called_ids)
        for command_id, command, *_ in self.reference.commands[sample.author]:
            is_later = command_id not in called_ids
            if is_later and isinstance(command, Replacement) and command.quantity:
                target = {"seq": command.target_seq, "index": command.target_index}
                order_ids.discard(command_id._replace(**target))
        since = self.reference.seals[sample.seal].command_counts[self.reference.listed(market)]
        fills = self.reference.fills(market, sample.author, since)
        return [fill for fill in fills if fill.order_id in order_ids]
