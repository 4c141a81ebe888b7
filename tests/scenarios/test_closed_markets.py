"""A market without commands keeps its engine at a checkpoint, and is not read for each cut. That
changes nothing but the cost.
"""

from collections import Counter

import pytest
from support.corruptions import DETECTED, ENCODED, INHERITED, REPLACED
from support.lies import Club
from support.scenario import events_of

import gossipbook as gb
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.payload import BUY, SELL
from gossipbook.finality.replica.seal_cuts import SealCuts
from gossipbook.genesis import time_at
from gossipbook.log.entry import NO_OP_APPROVAL
from gossipbook.replica.market import MarketReplica

HOST, GUEST, OTHER = range(3)
FUNDS = gb.Funds(50, 5_000)


def order(symbol, side, price, quantity=1):
    return gb.LimitOrder(symbol, side, price=price, quantity=quantity)


def after(club, seconds):
    return time_at((club.epoch_us + club.now_us) // 1_000 + 1_000 * seconds)


def list_market(club, symbol, clear=(), **terms):
    club.approve(HOST, gb.ListMarket(gb.Market(symbol, **terms), clear=clear))
    club.run_for(0.2)


def play_round(club, symbol, *, seconds, **terms):
    """List a market with a trade and four asks, which closes after ``seconds``."""
    closes = after(club, seconds)
    list_market(club, symbol, funds=FUNDS, closes=closes, **terms)
    club.peers[GUEST].place([order(symbol, "sell", price, 5) for price in (20, 20, 20, 21)])
    club.peers[HOST].place(order(symbol, "buy", 20, 2))


def force_checkpoints(club, count=1):
    for _ in range(count):
        cap = len(club.peers[HOST].genesis.revisions)
        list_market(club, "TEA", funds=gb.Funds(cap, cap))


def new_club(peers=2, **options):
    club = Club(peers, witnesses=1, **options)
    club.run_for(1.5)
    return club


def play_term():
    """Play rounds between all that wakes a kept market. Return what the peers had at each step."""
    club, seen = new_club(3, checkpoint_every=24), []

    def look():
        force_checkpoints(club, 2)
        for peer in club.correct_peers:
            symbols = [market.symbol for market in peer.genesis.markets]
            seen.append([checkpoint.parts for checkpoint in peer.replica.checkpoints])
            seen.append((peer.replica.cuts.kept(), peer.root, peer.orders(closed=True)))
            seen.append([(peer.history(symbol), peer.available(symbol)) for symbol in symbols])
            seen.append(list(peer.updates))

    play_round(club, "MUG-1", seconds=2)
    play_round(club, "MUG-2", seconds=600)
    list_market(club, "EMPTY", closes=after(club, 1))
    look()
    club.run_for(6)  # orders expire in a kept engine
    look()
    club.peers[GUEST].place([order("MUG-1", "buy", 1), order("MUG-2", "buy", 1)])
    look()
    club.partition([OTHER], [HOST, GUEST])
    club.submit(OTHER, order("MUG-2", "buy", 21))  # tentative during checkpoints
    look()
    club.heal()
    list_market(club, "MUG-1", clear="closes", tick_size="0.5")
    club.run_for(3)
    look()
    club.crash(GUEST)
    club.restart_with_new_key(GUEST)
    club.run_for(3)
    look()
    club.reboot(HOST)
    club.run_for(3)
    look()
    club.run_until_converged()
    return seen, club.trace_hash


def count_calls(monkeypatch, owner, name):
    counts, original = Counter(), getattr(owner, name)

    def counted(target, *arguments, **options):
        counts[getattr(target, "market", target).symbol] += 1
        return original(target, *arguments, **options)

    monkeypatch.setattr(owner, name, counted)
    return counts


@pytest.mark.long
def test_checkpoints_cuts_and_updates_equal_those_of_rebuilding_every_market(monkeypatch):
    replaced = count_calls(monkeypatch, MatchingEngine, "rotate")
    seen, trace_hash = play_term()
    replaced_count, retain = replaced.total(), SealCuts._retain_seal

    def retain_all(cuts):
        cuts._unread.update(range(len(cuts._markets)))
        retain(cuts)

    monkeypatch.setattr(MatchingEngine, "renew", lambda engine, begin: None)
    monkeypatch.setattr(SealCuts, "_retain_seal", retain_all)
    replaced.clear()
    assert play_term() == (seen, trace_hash)
    assert replaced.total() > 2 * replaced_count


def add_to(table, amount=1):
    key = min(table)
    table[key] += amount


CORRUPTIONS = {
    **DETECTED,
    **REPLACED,
    **ENCODED,
    **INHERITED,
    "cash": lambda engine: add_to(engine._balances._available[BUY]),
    "lots": lambda engine: add_to(engine._balances._available[SELL], -1),
    "open orders": lambda engine: engine._open_counts.clear(),
    "next ticket": lambda engine: setattr(engine, "_next_ticket", 99),
}


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "corrupted"),
    [*[(name, HOST) for name in CORRUPTIONS], ("count", GUEST), ("ticket", GUEST), ("cash", GUEST)],
)
def test_next_checkpoint_exposes_corruption_of_a_kept_engine(name, corrupted, monkeypatch):
    monkeypatch.setattr(MatchingEngine, "scrub", lambda engine, count: None)
    club = new_club()
    club._submit(HOST, (), NO_OP_APPROVAL)
    club.run_for(0.2)
    play_round(club, "MUG", seconds=600, max_open_orders=4)
    force_checkpoints(club)
    peer, intact = club.peers[corrupted], club.peers[1 - corrupted]
    engine = peer.replica.market("MUG").engine
    force_checkpoints(club)
    assert peer.replica.market("MUG").engine is engine
    CORRUPTIONS[name](engine)
    peer.corrupted = True
    force_checkpoints(club)
    club.run_for(3)  # for the comparison of cuts
    healed, right = peer.replica.market("MUG").engine, intact.replica.market("MUG").engine
    assert healed is not engine
    healed.check()
    assert (healed.snapshot(), healed.digest()) == (right.snapshot(), right.digest())
    assert peer.replica.checkpoints[-1].parts == intact.replica.checkpoints[-1].parts
    assert "healed" not in [event.status for event in events_of(club, intact.index, gb.Divergence)]


def test_scrubber_exposes_corruption_of_a_kept_engine_while_another_market_trades():
    club = new_club()
    play_round(club, "MUG", seconds=600)
    force_checkpoints(club, 2)
    club.run_for(1)
    assert club.corrupt(GUEST, "MUG")
    for _ in range(10):
        club.peers[HOST].place(order("TEA", "buy", 1))
        club.run_for(0.4)
    events = events_of(club, GUEST, gb.Divergence)
    assert [event.market for event in events if event.status == "healed"] == ["MUG"]


def test_checkpoints_share_no_bytes_that_one_fault_could_corrupt():
    club = new_club()
    play_round(club, "MUG", seconds=600)
    force_checkpoints(club, 2)
    *_, earlier, later = [kept.market_parts[-1] for kept in club.peers[HOST].replica.checkpoints]
    assert earlier == later and earlier is not later


def test_orders_visit_no_closed_market(monkeypatch):
    monkeypatch.setattr(MatchingEngine, "scrub", lambda engine, count: None)
    monkeypatch.setattr(SealCuts, "_on_scrubbed", lambda cuts, market: None)
    club = new_club(checkpoint_every=400)
    play_round(club, "MUG", seconds=1)
    list_market(club, "EMPTY", closes=after(club, 1))
    club.run_for(5)
    for count in (150, 150, 1):  # into the last quarter, in which orders are encoded ahead
        club.peers[GUEST].place([order("TEA", "buy", 1)] * count)
        club.run_for(1)
    names = "expire_orders", "as_sealed", "encode_ahead"
    visits = [count_calls(monkeypatch, MarketReplica, name) for name in names]
    for _ in range(3):
        club.peers[GUEST].place(order("TEA", "buy", 1))
        club.run_for(1)
    assert {symbol for counts in visits for symbol in counts} == {"TEA"}
