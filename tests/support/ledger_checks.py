"""Compares a simulated peer's ledger, positions, markets and own orders with the replay."""

from collections import Counter
from fractions import Fraction

from reference.replay import Replay

import gossipbook as gb
from gossipbook.genesis import time_at
from gossipbook.ledger.tree import Reference, decode_block
from gossipbook.sim import SimulatedPeer


def missing_blocks(peer: SimulatedPeer) -> list[Reference]:
    """Return the blocks of the peer's latest checkpoint that are not on its disk."""
    extension = peer.replica.checkpoints[-1].extension
    unread = [root for ledger in extension.ledgers for root in ledger.roots] if extension else []
    missing = []
    while unread:
        reference = unread.pop()
        if reference.id in peer.store.blocks:
            unread += decode_block(peer.store.blocks[reference.id].data)[0]
        else:
            missing.append(reference)
    return missing


def check_against_replay(peer: SimulatedPeer, replay: Replay, *, positions: bool = True) -> None:
    """Check a peer that has all the seals of the replay."""
    assert list(peer.genesis.revisions) == replay.listings.revisions, f"{peer}: wrong markets"
    listings = peer.replica.table.pending(peer.membership.quorum)
    assert set(peer.listings) <= set(listings)  # it omits those whose change has been made
    pending = {listing.market: listing.approved_by for listing in listings}
    assert pending == replay.listings.pending(), f"{peer}: wrong pending listings"
    for symbol, naive in replay.items():
        where, trades = f"{peer}, {symbol}", naive.all_trades()[: naive.final_count]
        ledger = peer.ledger(symbol)
        assert (ledger.first, ledger.next) == (naive.ledger_first, len(trades)), f"{where}: extent"
        assert ledger == trades[ledger.first :], f"{where}: wrong ledger"
        if positions:
            _check_positions(peer, symbol, trades)
        book = [
            (order.order_id, order.side, order.price, order.quantity)
            for order in peer.book(symbol).orders
        ]
        assert book == naive.orders(), f"{where}: wrong book"


def _check_positions(peer: SimulatedPeer, symbol: str, trades: list[gb.Trade]) -> None:
    sums: Counter[tuple[bytes, str]] = Counter()
    for trade in trades:
        buyer, seller = trade.taker.author, trade.maker.author
        if trade.taker_side == "sell":
            buyer, seller = seller, buyer
        quantity = Fraction(trade.quantity)
        value = quantity * Fraction(trade.price)
        sums.update({(buyer, "bought"): quantity, (buyer, "spent"): value})
        sums.update({(seller, "sold"): quantity, (seller, "received"): value})
    for author in {*peer.replica.logs, *(author for author, _ in sums)}:
        expected = [sums[author, field] for field in ("bought", "sold", "spent", "received")]
        position = [*map(Fraction, peer.position(symbol, author, final=True))]
        assert position == expected, f"{peer}, {symbol}: wrong position"


def check_own_orders(peer: SimulatedPeer, replay: Replay, *, known_from: int = 0) -> int:
    """Check the outcome of each of the peer's orders, and return their number.

    After state sync a peer may not know why an unfilled order closed, and reports it as cancelled
    without a reason. Orders in entries before ``known_from`` may be unknown.
    """
    now, count = time_at(peer.running.local_ms), 0
    for naive in replay.values():
        for key, expected in naive.all_statuses().items():
            if key[0] != peer.peer_id:
                continue
            status, outcome = peer.order(expected.order_id), (expected.state, expected.reason)
            if status is None:
                assert key[1] < known_from, f"{peer} has no status for {expected}"
                continue
            count += 1
            allowed = [outcome]
            if expected.state in ("cancelled", "rejected"):
                allowed.append(("cancelled", None))
            elif expected.expires is not None and expected.expires <= now:
                allowed = [("cancelled", "expired")]  # the replay waits for the next command
            is_right = (status.state, status.reason) in allowed and status.filled == expected.filled
            assert is_right, f"{peer} reports {status}, expected {expected}"
    return count
