"""Compares a peer with the reference model, which replays its history once, without rollback."""

from collections import Counter
from decimal import MAX_PREC, localcontext

from reference.matching import NaiveMarket
from reference.replay import Replay, replay_of

import gossipbook as gb
from gossipbook.finality.replica.replica import checkpoints_of
from gossipbook.genesis import time_at
from gossipbook.ledger.tree import Reference, decode_block
from gossipbook.peer.core.view import PeerView
from gossipbook.replica.listing import Listing
from gossipbook.sim import Cluster, SimulatedPeer
from gossipbook.sim.runner import NEVER_MS

CLOCK_STEP_MS = 1_000
"""The largest step back of a clock after which expired orders stay expired."""


class Replays:
    """The replays of a cluster's peers. Peers with the same history share one."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._by_history: dict[object, Replay] = {}

    def of(self, peer: SimulatedPeer) -> Replay:
        replica, now_ms = peer.replica, peer.running.local_ms
        early = frozenset(
            entry.id
            for author, log in replica.logs.items()
            for entry in log.between(replica.delivery.applied_length(author), log.length)
            if entry.effective_hlc >> 16 > now_ms
        )
        history = peer.frontier_root, replica.sealed.id, early
        if history not in self._by_history:
            self._by_history[history] = replay_of(
                peer, until_ms=now_ms + NEVER_MS, others=self._cluster.peers, without=early
            )
        return self._by_history[history]


def check_markets(peer: PeerView, replay: Replay) -> None:
    assert list(peer.genesis.revisions) == replay.listings.revisions, f"{peer}: wrong markets"
    table, has_witnesses = peer.replica.table, peer.replica.has_witnesses
    listings = table.pending(peer.membership.quorum) if has_witnesses else []
    shown = {*listings, *_with_unsealed_approvals(peer, listings)}
    # A peer omits those whose change has been made.
    assert set(peer.listings) <= shown, f"{peer}: shows a listing without its approvals"
    pending = {listing.market: listing.approved_by for listing in listings}
    assert pending == replay.listings.pending(), f"{peer}: wrong pending listings"
    assert set(peer.membership.witnesses) == replay.members.witnesses, f"{peer}: wrong witnesses"
    if has_witnesses:
        assert table.level == max(1, replay.listings.level), f"{peer}: wrong level"


def _with_unsealed_approvals(peer: PeerView, sealed: list[Listing]) -> list[Listing]:
    """Return the listings that the peer's unsealed approvals make, since it shows those at once."""
    if peer.running.finality is None:
        return []
    by_market = {listing.market: listing for listing in sealed}
    listings = []
    for market in [
        signed.market for signed in peer.running.finality.own_approvals.unsealed_listings()
    ]:
        unapproved = Listing(market, (), peer.membership.quorum)
        _, approved_by, missing = by_market.get(market, unapproved)
        if peer.peer_id not in approved_by:
            listings.append(Listing(market, (*approved_by, peer.peer_id), max(0, missing - 1)))
    return listings


def check_books(peer: PeerView, replay: Replay) -> None:
    """Check the resting orders, the Merkle roots, the trades, and the kind of each outcome."""
    for symbol, naive in replay.items():
        book, where = peer._replicated_book(symbol), f"{peer}, {symbol}"
        orders = [
            (order.order_id, order.side, order.price, order.quantity) for order in book.orders
        ]
        assert orders == naive.orders(), f"{where}: wrong book"
        assert book.root == naive.root(), f"{where}: wrong root"
        refs = [naive.refs[order.order_id[1:]] for order in book.orders]
        assert [order.ref for order in book.orders] == refs, f"{where}: wrong references"
        assert _retains(peer, peer.trades(symbol), naive.all_trades()), f"{where}: wrong trades"
        kinds = [(record.command_id, type(record.outcome)) for record in peer.commands(symbol)]
        expected = [(outcome.command_id, type(outcome)) for outcome, *_ in naive.events]
        assert _retains(peer, kinds, expected), f"{where}: wrong commands"
        for inner, trades in _by_symbol(naive, naive.all_trades()).items():
            assert _retains(peer, peer.trades(inner), trades), f"{peer}, {inner}: wrong trades"


def _by_symbol(naive: NaiveMarket, trades: list[gb.Trade]) -> dict[str, list[gb.Trade]]:
    """Return the trades of each market of a family that a command has named."""
    grouped = {symbol: [] for symbol in naive.symbols.values()}
    for trade in trades if grouped else ():
        grouped[trade.market].append(trade)
    return grouped


def check_outcomes(peer: PeerView, replay: Replay) -> None:
    for symbol, naive in replay.items():
        outcomes = [record.outcome for record in peer.commands(symbol)]
        expected = [outcome for outcome, *_ in naive.events]
        assert _retains(peer, outcomes, expected), f"{peer}, {symbol}: wrong outcomes"


def _retains(peer: PeerView, actual: list, expected: list) -> bool:
    """Return whether the lists are equal, except for old items that a checkpoint has pruned."""
    may_prune = checkpoints_of(peer.replica)[-1].number > 0
    return actual == (expected[len(expected) - len(actual) :] if may_prune else expected)


def check_ledger(peer: SimulatedPeer, replay: Replay) -> None:
    for symbol, naive in replay.items():
        where, trades = f"{peer}, {symbol}", naive.all_trades()[: naive.final_count]
        ledger = peer.ledger(symbol)
        assert (ledger.first, ledger.next) == (naive.ledger_first, len(trades)), f"{where}: extent"
        assert ledger == trades[ledger.first :], f"{where}: wrong ledger"


def missing_blocks(peer: SimulatedPeer) -> list[Reference]:
    """Return the blocks of the peer's latest checkpoint that are not on its disk."""
    extension = checkpoints_of(peer.replica)[-1].extension
    unread = [root for ledger in extension.ledgers for root in ledger.roots] if extension else []
    missing = []
    while unread:
        reference = unread.pop()
        if reference.id in peer.store.blocks:
            unread += decode_block(peer.store.blocks[reference.id].data)[0]
        else:
            missing.append(reference)
    return missing


def check_positions(peer: PeerView, replay: Replay) -> None:
    for symbol, naive in replay.items():
        trades = naive.all_trades()
        if naive.market.every or not naive.market.family:  # different items have no sum
            _check_positions(peer, symbol, trades, final=False)
            if peer.genesis.witnesses:
                _check_positions(peer, symbol, trades[: naive.final_count], final=True)
        if not peer.genesis.witnesses:
            for inner, own_trades in _by_symbol(naive, trades).items():
                _check_positions(peer, inner, own_trades, final=False)
        _check_slot_accounts(peer, naive)


def _check_slot_accounts(peer: PeerView, naive: NaiveMarket) -> None:
    engine = peer.replica.market(naive.market.symbol).engine
    for slot, rows in naive.slot_totals().items():
        for author, totals in rows.items():
            actual = engine.totals_in(slot, author), engine.available(author, 0, slot)
            expected = totals, naive.available(author, slot=slot)
            assert actual == expected, f"{peer}, {slot}: wrong account"


def _check_positions(peer: PeerView, symbol: str, trades: list[gb.Trade], *, final: bool) -> None:
    sums: Counter[tuple[bytes, str]] = Counter()
    with localcontext(prec=MAX_PREC):
        for trade in trades:
            buyer, seller = trade.taker.author, trade.maker.author
            if trade.taker_side == "sell":
                buyer, seller = seller, buyer
            value = trade.quantity * trade.price
            sums.update({(buyer, "bought"): trade.quantity, (buyer, "spent"): value})
            sums.update({(seller, "sold"): trade.quantity, (seller, "received"): value})
    for author in {peer.peer_id, *peer.replica.authors(), *(author for author, _ in sums)}:
        expected = [
            sum(sums[key, field] for key in peer.keys_of(author))
            for field in ("bought", "sold", "spent", "received")
        ]
        position = [*peer.position(symbol, author, final=final)]
        assert position == expected, f"{peer}, {symbol}: wrong position"


def record_clocks(cluster: Cluster) -> None:
    """Keep each peer's highest clock reading since a large step back. Use it with ``on_step``."""
    for peer in cluster.peers:
        if peer.alive:
            peer.highest_ms = _highest_ms(peer)


def _highest_ms(peer: SimulatedPeer) -> int:
    now_ms, earlier_ms = peer.running.local_ms, getattr(peer, "highest_ms", 0)
    return earlier_ms if now_ms < earlier_ms <= now_ms + CLOCK_STEP_MS else now_ms


def check_own_orders(peer: SimulatedPeer, replay: Replay, *, known_from: int = 0) -> None:
    """Check the outcome of each of the peer's orders.

    After state sync a peer may not know why an unfilled order closed, and reports it as cancelled
    without a reason. Orders in entries before ``known_from`` may be unknown.
    """
    now = time_at(max(peer.running.local_ms, peer.replica.sealed.time_ms))
    highest = time_at(_highest_ms(peer))
    for naive in replay.values():
        for key, expected in naive.all_statuses().items():
            if key[0] != peer.peer_id:
                continue
            status, outcome = peer.order(expected.order_id), (expected.state, expected.reason)
            if status is None:
                assert key[1] < known_from, f"{peer} has no status for {expected}"
                continue
            allowed = [outcome]
            if expected.state in ("cancelled", "rejected"):
                allowed.append(("cancelled", None))
            elif expected.state == "open" and expected.expires and expected.expires <= now:
                allowed = [("cancelled", "expired")]  # the replay waits for the next command
            elif expected.state == "open" and expected.expires and expected.expires <= highest:
                allowed.append(("cancelled", "expired"))  # a small correction revives no order
            is_right = (status.state, status.reason) in allowed and status.filled == expected.filled
            is_right = is_right or _is_filled_after_final_expiry(peer, status, expected)
            is_right = is_right and (status.order_id, status.ref) == (
                expected.order_id,
                expected.ref,
            )
            assert is_right, f"{peer} reports {status}, expected {expected}"


def _is_filled_after_final_expiry(peer: SimulatedPeer, status, expected) -> bool:
    """Return whether the statuses differ only by tentative trades with an order that has finally
    expired. A backdated command makes those, and its own seal busts them.
    """
    if not (status.final and (status.state, status.reason) == ("cancelled", "expired")):
        return False
    trades = peer.trades(status.order_id.market)
    doomed = [trade for trade in trades if trade.maker == status.order_id and not trade.final]
    return (
        bool(doomed) and status.filled + sum(trade.quantity for trade in doomed) == expected.filled
    )
