"""Black-box bills: a program that asks for them during rounds, and their checks against the
reference replay.
"""

import random
from collections import Counter
from contextlib import suppress
from itertools import product
from math import inf

import trio
from campaigns.blackbox.history import Bill, History, require
from campaigns.blackbox.reference import Reference
from campaigns.blackbox.rounds import SYMBOL
from campaigns.blackbox.scenes import PATIENCE_S
from campaigns.blackbox.tap import Tap

import gossipbook as gb

EXCLUDED = gb.NotAMember, gb.IdentityForked
MISHAPS = (*gb.RETRYABLE_ERRORS, *EXCLUDED, gb.WriteUndecided, gb.HistoryForgotten)


async def biller(peer: gb.Peer, history: History, tap: Tap) -> None:
    """Ask for bills at once after a start, at each close, and in between."""
    seal_at_start = max([seal.number for seal in tap.seals.values()], default=1) - 1  # final
    while True:
        member = random.choice((None, random.choice(history.keys)))
        start = random.choice((None, random.choice(history.starts)))
        with trio.move_on_after(4), suppress(*MISHAPS):
            await _record_bill(peer, history, start, member, seal_at_start)
        with trio.move_on_after(random.choice((0.5, 1, 4))), suppress(*MISHAPS):
            await peer.wait_until_closed(SYMBOL)
            history.starts.append((await peer.ledger(SYMBOL, max(history.starts))).next)
        await trio.sleep(0.4)


async def _record_bill(
    peer: gb.Peer, history: History, start: int | None, member: gb.PeerId | None, seal_at_start: int
) -> None:
    began_s, first_seal = trio.current_time(), peer.finality.seal
    try:
        position = await peer.bill(SYMBOL, start, member=member)
    except gb.UsageError as error:
        members = peer.membership.members
        is_stranger = members is not None and (member or peer.peer_id) not in members
        if is_stranger and "unknown member" in str(error):
            return
        raise
    # Only a sole witness is never behind.
    sole, *others = {*peer.genesis.origin.witnesses, *peer.membership.witnesses}
    is_informed = not others and (member is None or sole in (peer.peer_id, *peer.peers()))
    seals = range(first_seal, peer.finality.seal + 1)
    floor = seal_at_start if is_informed else 0
    key = member or peer.peer_id
    history.bills.append(Bill(peer.peer_id, key, start or 0, position, began_s, seals, floor))


class BillChecker:
    def __init__(
        self, history: History, tap: Tap, reference: Reference, counts: Counter[str]
    ) -> None:
        self._history, self._tap, self._reference, self._counts = history, tap, reference, counts

    async def check_all(self, peers: list[gb.Peer]) -> None:
        for bill in self._history.bills:
            self._check_earlier(bill)
        for peer in peers:
            with suppress(*(EXCLUDED if peer.peer_id in self._reference.ended else ())):
                await self._check_at(peer)

    def _check_earlier(self, bill: Bill) -> None:
        """Check that a bill was true at a seal that was late enough."""
        reference, last = self._reference, len(self._reference.seals) - 1
        first = max(bill.seals[0], bill.floor, self._seal_of_own_trades(bill))
        seals = range(min(first, last), min(max(first, bill.seals[-1]), last) + 1)
        keys = [reference.keys_of(bill.member, seal) for seal in seals]
        true = [reference.bill(SYMBOL, k, bill.start, s) for k, s in zip(keys, seals, strict=True)]
        require(bill.position in true, "a bill is never short", f"{bill}, not {true} in {seals}")
        self._counts["bills during rounds"] += 1
        self._counts["bills that waited for seals"] += len(bill.seals) > 1

    def _seal_of_own_trades(self, bill: Bill) -> int:
        """Return the seal of the last trade that the caller had caused before the call."""
        reference, tap = self._reference, self._tap
        if tap.wiped_s(bill.caller, after_s=0) < inf or bill.caller != bill.member:
            return 0
        causes = {trade.command_id for trade in reference.trades(SYMBOL)}
        entries = [
            command.entry
            for command in reference.commands[bill.caller]
            if command.command_id in causes and tap.signed_s[command.entry.id] < bill.began_s
        ]
        return reference.seal_covering(entries[-1]) if entries else 0

    async def _check_at(self, peer: gb.Peer) -> None:
        """Check the bill of each key that has traded or replaced another, from each round on."""
        reference, rule = self._reference, "every bill equals the ledger"
        starts = {reference.start_of(SYMBOL, seal) for seal in reference.beginnings(SYMBOL)}
        members = sorted({*reference.predecessors, *filter(self._has_traded, self._history.keys)})
        for key, start in product(members, (None, *sorted(starts))):
            keys, shown = reference.keys_of(key), None
            with trio.move_on_after(PATIENCE_S):
                shown = await peer.bill(SYMBOL, start, member=key)
            expected = reference.bill(SYMBOL, keys, start or 0)
            require(shown == expected, rule, f"{peer!r} has {shown} from {start}, not {expected}")
            self._counts["bills at the end"] += 1
            latest = reference.bill(SYMBOL, keys[:1], start or 0)
            self._counts["bills over several keys"] += expected != latest

    def _has_traded(self, key: gb.PeerId) -> bool:
        return bool(self._reference.fills(SYMBOL, key))
