"""A family's one book behaves as a fixed market for each symbol."""

import pickle

import pytest
from support.family_streams import START_MS, FixedMarkets, apply_with_rollbacks, labelled_stream
from support.programs import run_python

from gossipbook.book.events import Trade
from gossipbook.book.export import Export, RestoredCommands, status_of_closed
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.order_types import GTC
from gossipbook.book.payload import BUY, SELL, Cancellation, Placement, Replacement
from gossipbook.book.ranks import base_of, price_at, suffix_at
from gossipbook.book.undone import UndoneCommands
from gossipbook.errors import UsageError
from gossipbook.genesis import SELF_TRADE_POLICIES, Market
from gossipbook.randomness import SeededRandom

SUFFIXES = (b"a", b"aa", b"b", b"~" * 27)
ITEMS = Market("ITEM/*", family=True)
ANN, BOB = b"A" * 32, b"B" * 32


def played(market, seed, count=300):
    stream = labelled_stream(seed, count, lambda _: SUFFIXES)
    engine, fixed = MatchingEngine(market), FixedMarkets(market)
    apply_with_rollbacks(engine, stream, SeededRandom(seed))
    for command in stream:
        fixed.apply(*command)
    return engine, fixed, stream


def order(side, price, label, quantity=1):
    return Placement(0, side, price, quantity, GTC, label=label)


@pytest.mark.parametrize("suffix", [b"!", b"sword", b"~" * 32])
@pytest.mark.parametrize("offset", [1, -1, 2**63 - 1, 1 - 2**63])
def test_rank_has_its_suffix_and_price(suffix, offset):
    rank = base_of(suffix) + offset
    assert (suffix_at(rank), price_at(rank)) == (suffix, abs(offset))
    assert (suffix_at(offset), price_at(offset)) == (b"", abs(offset))


def test_chosen_symbols_and_prices_do_not_collide_in_a_dict():
    modulus = 2**61 - 1
    suffixes = [b"%d" % number for number in range(200)]
    unsalted = [int.from_bytes(suffix.ljust(32, b"\0")) << 130 for suffix in suffixes]
    ranks = [base_of(s) + -base % modulus for s, base in zip(suffixes, unsalted, strict=True)]
    assert len({*map(hash, ranks)}) == len(ranks)


@pytest.mark.parametrize(("seed", "policy"), [*enumerate(SELF_TRADE_POLICIES)])
def test_each_market_reads_as_a_fixed_one_through_rollbacks(seed, policy):
    engine, fixed, stream = played(Market("ITEM/*", self_trade=policy, family=True), seed)
    engine.check()
    now_ms, authors = stream[-1][2] + 2, sorted({key[0] for key, _, _ in stream})
    for suffix, model in fixed.items():
        assert engine.trades(suffix=suffix) == model.trades() != []
        assert engine.trades(2, suffix=suffix) == model.trades(2)
        assert engine.commands(suffix=suffix) == model.commands()
        assert engine.depth(3, now_ms, suffix) == model.depth(3, now_ms)
        books = engine.book(suffix), model.book()
        ours, theirs = [book._without_expired(now_ms) for book in books]
        assert (ours.market, ours.orders, ours.bids) == (theirs.market, theirs.orders, theirs.bids)
        events = engine.emitted_events_in(suffix, 0, engine.position)
        events += [e for e in engine.expiry_events(now_ms) if e.order_id.market == ours.market]
        assert events == model.emitted_events(range(model.position)) + model.expiry_events(now_ms)
        for author in authors:
            assert engine.fills(author, last=3, suffix=suffix) == model.fills(author, last=3)
            assert engine.trades(author=author, suffix=suffix) == model.trades(author=author)
            assert engine.open_keys(author, now_ms, suffix) == model.open_keys(author, now_ms)
            closed = engine.closed_by(author, 5, now_ms, suffix=suffix)
            assert closed == model.closed_by(author, 5, now_ms)
    active = [model.market.symbol for model in fixed.values() if any(model.depth(1, now_ms))]
    assert engine.symbols(now_ms) == sorted(active)


def test_fills_name_their_trade_and_both_references():
    engine = MatchingEngine(ITEMS)
    engine.apply((ANN, 0, 0), order(SELL, 9, b"sword rack 7", 2))
    engine.apply((BOB, 0, 0), order(BUY, 5, b"sword job-17"))
    engine.apply((BOB, 1, 0), Replacement(0, 0, 0, 9, 0, 0, label=b"sword"))
    (trade,), (sold,), (bought,) = engine.trades(), engine.fills(ANN), engine.fills(BOB)
    assert (trade.market, trade.taker_ref, trade.maker_ref) == ("ITEM/sword", "job-17", "rack 7")
    assert sold[-4:] == (trade.id, BOB, "rack 7", "job-17")
    assert bought[-4:] == (trade.id, ANN, "job-17", "rack 7")
    assert trade.fills == (bought, sold)
    assert engine.order((ANN, 0, 0)).ref == engine.book(b"sword").orders[0].ref == "rack 7"


def test_root_and_snapshot_do_not_depend_on_rollbacks_or_checkpoints():
    engine, _, stream = played(ITEMS, 5)
    straight = MatchingEngine(ITEMS)
    for command in stream:
        straight.apply(*command)
    earlier = engine.book()
    assert engine.digest() == straight.digest() and earlier == straight.book()
    orders, (snapshot, successor) = earlier.orders, engine.rotate()
    assert snapshot == straight.snapshot()
    decoded = MatchingEngine(ITEMS, begin=snapshot)
    assert successor.book().orders == decoded.book().orders == orders
    assert successor.digest() == decoded.digest() and decoded.renew(snapshot) == snapshot
    assert [record.command.ref for record in decoded.commands()] == [o.ref for o in orders]
    assert any(resting.ref for resting in orders)


def test_earlier_book_computes_its_root_from_its_own_copy():
    engine, _, _ = played(ITEMS, 6, 60)
    book, root = engine.book(), engine.digest().root
    engine.apply((ANN, 999, 0), order(BUY, 1, b"new"), START_MS + 60)
    assert book.root == root and pickle.loads(pickle.dumps(book)) == book
    with pytest.raises(UsageError, match="so it has no prices"):
        str(book)


@pytest.mark.long
def test_root_and_snapshot_do_not_depend_on_the_salt():
    program = (
        "from gossipbook.book.matching import *\n"
        "engine = MatchingEngine(Market('*', family=True))\n"
        "for n in range(50):\n"
        "    order = Placement(0, 0, 1 + n % 3, 1, 0, label=b'%d' % (n % 9))\n"
        "    engine.apply((b'A' * 32, n, 0), order)\n"
        "print(engine.digest().root, engine.snapshot())"
    )
    first, second = [run_python("-c", program, PYTHONHASHSEED=seed).stdout for seed in "12"]
    assert first == second != ""


def test_book_of_one_market_ignores_the_others():
    engine = MatchingEngine(ITEMS)
    engine.apply((ANN, 0, 0), order(SELL, 9, b"sword"))
    book, root = engine.book(b"sword"), engine.digest().root
    engine.apply((BOB, 0, 0), order(BUY, 9, b"swords"))
    assert engine.book(b"sword") == book and engine.digest().root != root


@pytest.mark.parametrize("label", [b"", b" job", b"x" * 28])
def test_order_for_no_market_of_the_family_is_rejected(label):
    engine = MatchingEngine(ITEMS)
    engine.apply((ANN, 0, 0), order(BUY, 5, label))
    (event,) = engine.events(0)
    assert (event.command_id.market, event.reason) == ("ITEM/*", "market-closed")


@pytest.mark.parametrize("command", [Cancellation(0, 0, 0), Replacement(0, 0, 0, 9, 0, 0)])
def test_change_under_another_symbol_does_not_reach_the_order(command):
    engine = MatchingEngine(ITEMS)
    engine.apply((ANN, 0, 0), order(BUY, 5, b"nail"))
    engine.apply((BOB, 0, 0), order(SELL, 9, b"sword"))
    engine.apply((ANN, 1, 0), command._replace(label=b"sword"))
    assert [event.reason for event in engine.events(2)] == ["unknown-order"]


def test_removal_cancels_orders_in_every_market():
    engine, _, stream = played(ITEMS, 7)
    resting = [o.order_id for o in engine.book().orders if o.order_id.author == ANN]
    assert len({order_id.market for order_id in resting}) > 1
    for key, cancel in engine.closing(ANN):
        engine.apply(key, cancel, stream[-1][2])
    assert engine.resting(ANN) == []


def test_fixed_market_ignores_suffixes():
    engine = MatchingEngine(Market("GOLD"))
    engine.apply((ANN, 0, 0), order(BUY, 5, b"nail"))
    engine.apply((BOB, 0, 0), order(SELL, 5, b"sword x"))
    (trade,) = engine.trades()
    assert (trade.market, trade.maker.market, trade.taker_ref) == ("GOLD", "GOLD", "x")


def test_fork_that_changes_only_a_reference_changes_the_trade():
    def play(engine, ref):
        engine.apply((ANN, 0, 0), order(SELL, 5, b"sword " + ref))
        engine.apply((BOB, 0, 0), order(BUY, 5, b"sword"))

    play(engine := MatchingEngine(ITEMS), b"old")
    undone = UndoneCommands(engine, 0)
    engine.rewind(0)
    play(engine, b"new")
    changes = undone.changed_events({}, {}, None)
    refs = [[e.maker_ref for e in events if isinstance(e, Trade)] for events in changes]
    assert refs == [["old"], ["new"]]


def test_exported_runs_and_closed_orders_keep_their_labels():
    engine, _, _ = played(ITEMS, 8)
    export = Export(engine, engine.position)
    while (start := export.position) < engine.position:
        run = export.next_run(command_count=7, record_count=99)
        part = RestoredCommands(ITEMS, [run], start=start, is_timed=True)
        positions = range(start, export.position)
        assert part.emitted_events(range(len(positions))) == engine.emitted_events(positions)
    keys = [key for key in export.placed_keys if engine.order(key).state != "open"]
    for key, closed in zip(keys, export.closed_orders(keys), strict=True):
        assert status_of_closed(ITEMS, key, closed) == engine.order(key)
