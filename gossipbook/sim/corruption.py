"""Memory fault injection: corrupts the state of one market's matching engine.

It modifies the engine's private state directly, bypassing the code that tracks changes.
"""

from collections.abc import Sequence
from operator import ne

from gossipbook.book.level import Key
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.payload import BUY, SELL
from gossipbook.identity import short
from gossipbook.randomness import SeededRandom
from gossipbook.sim.simulated_peer import SimulatedPeer


def corrupt(engine: MatchingEngine, what: str, random: SeededRandom, suffix: bytes = b"") -> str:
    """Corrupt one quantity in a matching engine. Return a description of the change, or "" if there
    is nothing to change. A ``suffix`` limits the choice to one market of a family.

    "book" changes the remaining quantity of a resting order. The change goes undetected until the
    order's price level is modified or checked in the background. "trades" changes the quantity of a
    past trade, and adjusts the sums over all trades to match.
    """
    assert what in ("book", "trades"), f'corrupt "book" or "trades", not {what!r}'
    return (_corrupt_book if what == "book" else _corrupt_trades)(engine, random, suffix)


def _corrupt_book(engine: MatchingEngine, random: SeededRandom, suffix: bytes) -> str:
    resting = [order for side in (BUY, SELL) for order in engine._book.orders(side)]
    if suffix:
        resting = [order for order in resting if engine.suffix_of(order.key) == suffix]
    if not resting:
        return ""
    order = random.choice(resting)
    remaining = order.remaining + random.between(1, 9)
    if order.remaining > 1 and random.chance(32_768):
        remaining = random.between(1, order.remaining - 1)
    text = (
        f"order {_format_key(order.key)} at {order.price} ticks: "
        f"remaining {order.remaining} became {remaining}"
    )
    order.level.resize(order, remaining - order.remaining)
    engine._view = None
    return text


def _corrupt_trades(engine: MatchingEngine, random: SeededRandom, suffix: bytes) -> str:
    history = engine._history
    trades = [record for record, code in enumerate(history.codes) if code > 0]
    if suffix:
        trades = [record for record in trades if engine.suffix_of(history.keys[record]) == suffix]
    if not trades:
        return ""
    record = random.choice(trades)
    before = history.lots[record]
    change = random.between(1, 9)
    totals = history.totals()
    history.lots[record] += change
    history._summed = totals._replace(
        lots=totals.lots + change, notional=totals.notional + change * history.codes[record]
    )
    engine.roll_back(0)
    engine._other_changes += 1
    maker = _format_key(history.keys[record])
    return f"trade with maker {maker}: {before} lots became {before + change}"


def _format_key(key: Key) -> str:
    author, seq, index = key
    return f"{short(author)}/{seq}/{index}"


def unrepaired(peers: Sequence[SimulatedPeer], *, awaits_comparison: bool) -> list[str]:
    """Describe each corrupted market that still differs at a peer with the same entries. With
    ``awaits_comparison``, a market also counts while no other peer has those entries.

    Its cached root hides the corruption, until the peers compare their state of 2 s earlier.
    Byzantine peers count too: they have signed false data, but their memory is intact.
    """
    lines = []
    for peer in (peer for peer in peers if peer.alive and peer.corrupted):
        others = [other for other in peers if other.alive and other is not peer]
        alike = [other for other in others if _version(other) == _version(peer)]
        for symbol in (market.symbol for market in peer.genesis.markets):
            is_unchecked = awaits_comparison and others and not alike
            if is_unchecked or any(_differs(peer, other, symbol) for other in alike):
                lines.append(f"peer {peer.index} has not repaired its corrupt memory in {symbol}")
    return lines


def _version(peer: SimulatedPeer) -> object:
    return peer.frontier_root, peer.replica.sealed.id


def _differs(peer: SimulatedPeer, other: SimulatedPeer, symbol: str) -> bool:
    if peer._replicated_book(symbol).orders != other._replicated_book(symbol).orders:
        return True
    newest_first = reversed(peer.trades(symbol)), reversed(other.trades(symbol))
    return any(map(ne, *newest_first))  # they may have pruned different numbers of trades
