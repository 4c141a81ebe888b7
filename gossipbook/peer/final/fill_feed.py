"""Runs ``Peer.final_fills``: loads the blocks of a page, and waits for trades and for our keys.

The feed must know all keys of its member before it passes a trade. A successor that starts with an
empty store sees its predecessor's trades before the seal that connects the two keys. So the feed
waits until this peer has been up to date, or has reached an entry of its own key.

A member can still gain a key that has traded, by a later ``Replace``. So a cursor records the keys
that it has been read for, and is refused if it has passed a trade of a further one.
"""

from collections.abc import Sequence
from copy import deepcopy
from fractions import Fraction

import trio

from gossipbook.errors import UsageError
from gossipbook.identity import PeerId, short
from gossipbook.ledger.feed import FeedReading, FillPage
from gossipbook.ledger.feed_cursor import FeedCursor
from gossipbook.peer.core.view import PeerView
from gossipbook.peer.driver import Driver
from gossipbook.peer.final.billing import Billing
from gossipbook.peer.final.conditions import final_replica, finality_of
from gossipbook.peer.final.ledger_io import LedgerIo
from gossipbook.peer.waiting import Cause, Change
from gossipbook.util.plain import plain


class FillFeed:
    """The feed of one running peer. Its callers keep the cursors, so it has no state."""

    def __init__(self, peer: PeerView, driver: Driver, ledger: LedgerIo, billing: Billing) -> None:
        self._billing = billing
        self._peer = peer
        self._driver = driver
        self._ledger = ledger
        self._finality = finality_of(driver)
        self._replica = self._finality.replica
        self._own_id = driver.protocol.own_id

    async def page(self, given: object, *, limit: int, wait: bool) -> FillPage:
        limit = plain(limit)
        if type(limit) is not int or limit < 1:
            raise UsageError(f"invalid limit={limit!r:.80}: give an integer, 1 or more")
        cursor = FeedCursor.parse(plain(given), self._replica.genesis)
        await trio.lowlevel.checkpoint()
        as_of_us = self._driver.begin_call()

        def knows_end() -> bool:
            symbols = (market.symbol for market in self._replica.genesis.markets)
            return self._billing.knows_end(symbols, as_of_us)

        await self._driver.waits.until(lambda: self._can_judge(cursor), on=Change.FINALITY)
        if not cursor.is_for(self._own_keys):
            raise UsageError(
                f"this cursor belongs to the key {cursor.key_prefix.hex()[:8]}, and this member's "
                f"key is {short(self._own_id)}; keep one cursor for each member"
            )
        while True:
            while gained := cursor.unread_keys(keys := self._own_keys):
                await self._driver.waits.until(knows_end)
                await self._require_no_skipped_fill(cursor, gained)
                cursor.read_for(keys)
            counts, roster_version = self._counts(), self._replica.roster.change_count
            knew_end = knows_end()
            cursor.read_for(keys)
            reading = await self._read(cursor, counts, limit, keys)
            if reading.fills or (knew_end and not (wait or reading.awaited_key)):
                text = cursor.text(self._replica.genesis, self._own_id)
                return FillPage(reading.fills, cursor=text)
            if wait or reading.awaited_key:
                await self._until_changed(counts, roster_version, reading.awaited_key)
            else:
                await self._driver.waits.until(knows_end)

    @property
    def _own_keys(self) -> tuple[PeerId, ...]:
        return self._replica.directory.keys_of(self._own_id)

    def _can_judge(self, cursor: FeedCursor) -> bool:
        """Return whether we know our keys well enough to begin, and whether the cursor is ours."""
        log = self._replica.logs.get(self._own_id)
        if not (self._finality.freshness.has_been_current or (log and log.sealed_length)):
            return False
        return cursor.is_for(self._own_keys) or not cursor.is_for(self._replica.unstated_keys())

    def _counts(self) -> dict[str, int]:
        return final_replica(self._driver).final_trade_counts()

    async def _read(
        self, cursor: FeedCursor, counts: dict[str, int], limit: int, keys: Sequence[PeerId]
    ) -> FeedReading:
        replica, before = self._replica, dict(cursor.numbers)
        seal_number, seal_id = replica.sealed.number, replica.sealed.id  # as of ``counts``
        reading = FeedReading(
            cursor,
            counts,
            lambda symbol: final_replica(self._driver).queries.ledger(symbol),
            keys=keys,
            unresolved=replica.unstated_keys(),
            unconfirmed=self._check_seal_of(cursor, counts),
            limit=limit,
        )
        for reference in reading.blocks():
            reading.supply(await self._ledger.load(reference, is_local=reading.is_comparing))
        if cursor.numbers != before:
            cursor.pass_seal(seal_number, seal_id)
        return reading

    async def _require_no_skipped_fill(self, cursor: FeedCursor, keys: Sequence[PeerId]) -> None:
        """Raise HistoryForgotten unless all fills of these keys lie beyond the cursor. Their totals
        show that without the earlier blocks, which may have been dropped.
        """
        counts = self._counts()
        totals = [self._peer._position_over(symbol, keys, final=True) for symbol in counts]
        if volume := sum(Fraction(total.bought) + Fraction(total.sold) for total in totals):
            later = await self._read(deepcopy(cursor), counts, sum(counts.values()), keys)
            if volume != sum(Fraction(fill.quantity) for fill in later.fills):
                raise cursor.gained_key_error(keys[0])

    def _check_seal_of(self, cursor: FeedCursor, counts: dict[str, int]) -> list[str]:
        """Raise HistoryForgotten if the network has lost the cursor's seal. If this peer cannot
        compare that seal, return the markets whose trades it must compare instead.
        """
        replica, numbers = self._replica, cursor.numbers
        later_count = replica.sealed.number - cursor.seal_number
        if later_count >= len(replica.seals):  # it is pruned
            return [*numbers]
        if later_count >= 0:
            seal, _ = replica.seals[-1 - later_count]
            if seal.id.startswith(cursor.seal_prefix):
                return []
        elif not (replica.has_begun and self._finality.freshness.has_all_seals):  # we may be behind
            return [symbol for symbol in numbers if counts.get(symbol, 0) > numbers[symbol]]
        raise cursor.lost_seal_error()

    async def _until_changed(
        self, counts: dict[str, int], roster_version: int, awaited_key: PeerId | None
    ) -> None:
        """Wait for a final trade, or for news of a key."""
        waits, roster = self._driver.waits, self._replica.roster

        def has_changed() -> bool:
            return roster.change_count != roster_version or self._counts() != counts

        if awaited_key is None:
            await waits.until(has_changed, on=Change.FINALITY, is_call=False)
            return
        cause = Cause(
            "final_fills",
            f"final_fills is waiting: the key {short(awaited_key)} is retired, but no successor is "
            f"known; the witnesses approve Replace or Remove of {awaited_key.hex()} to state "
            "whether it has one",
        )
        with waits.explaining(lambda: cause):
            await waits.until(has_changed, on=Change.FINALITY)
