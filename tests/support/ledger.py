"""A subscriber's copy of the markets' history, built from updates alone.

``Ledger`` validates every update: undoing an unknown event or repeating a known one is an error.
After all updates, the copy has exactly the peer's events. Updates do not give an event's position
among the remaining ones, so the copy is a mapping.
"""

from collections.abc import Iterable

import gossipbook as gb
from gossipbook.book.events import Event, Identity


class Ledger:
    """The events of each market, as reconstructed from a stream of updates."""

    def __init__(self) -> None:
        self.events: dict[str, dict[Identity, Event]] = {}
        self.update_count = 0
        self.busted_count = 0

    def apply(self, update: gb.Update) -> None:
        """Apply the next update. The first update of each market is a snapshot of its history."""
        known = self.events.get(update.market)
        if known is None:
            assert (update.position, update.undone) == (0, ()), "the snapshot comes first"
            known = self.events[update.market] = {}
        for event in update.undone:
            assert known.pop(event.identity, None) == event, f"{event} was undone but never emitted"
            self.busted_count += isinstance(event, gb.Trade)
        for event in update.events:
            assert event.identity not in known, f"{event} was emitted twice"
            known[event.identity] = event
        self.update_count += 1

    def check(self, peer: gb.Peer, markets: Iterable[str]) -> None:
        """Assert that the copy equals the peer's own query results."""
        for market in markets:
            held = list(self.events[market].values())
            trades = [event for event in held if isinstance(event, gb.Trade)]
            by_identity = {trade.identity: trade for trade in peer.trades(market)}
            assert {trade.identity: trade for trade in trades} == by_identity
            outcomes = {record.command_id: record.outcome for record in peer.commands(market)}
            first_of: dict[gb.CommandId, Event] = {}
            for event in held:
                if not isinstance(event, gb.Trade):
                    first_of.setdefault(event.command_id, event)
            assert first_of == outcomes
            assert held_events(peer, market) == self.events[market]


def held_events(peer: gb.Peer, market: str) -> dict[Identity, Event]:
    """Return all of a peer's events in a market, by identity."""
    (snapshot,) = [update for update in peer.replica.queries.snapshot() if update.market == market]
    return {event.identity: event for event in snapshot.events}
