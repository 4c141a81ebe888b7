"""A backward search of the ledger matches a filter over a plain list, and loads few blocks."""

from fractions import Fraction

import pytest
from hypothesis import given
from hypothesis import strategies as st

import gossipbook as gb
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.order_types import GTC
from gossipbook.book.payload import Placement
from gossipbook.ledger.builder import SegmentBuilder
from gossipbook.ledger.newest import Search
from gossipbook.ledger.query import Snapshot
from gossipbook.ledger.tree import Origin, append

ANN, BEN, CAT = (bytes([number]) * 32 for number in range(3))
OTHERS = [(CAT, CAT)]


def ledger(pairs):
    """Return the snapshot and the blocks of a ledger with a trade of one lot for each pair of
    authors. Each block has three trades, and the last one to three are in no block.
    """
    roots, blocks, segments = (), {}, []
    for first in range(0, len(pairs), 3):
        roots, made = append(roots, segments, sealed_ms=first)
        blocks |= {block.id: block.data for block in made}
        engine = MatchingEngine(gb.Market("TEA"))
        for number, pair in enumerate(pairs[first : first + 3], first):
            for side, author in enumerate(pair):
                engine.apply(
                    (author, number, side),
                    Placement(0, side, price=5, quantity=1, order_type=GTC),
                    number,
                )
        segments = SegmentBuilder(engine, first=first, offset=2 * first).segments(engine.position)
    return Snapshot("TEA", Origin(), 0, 0, roots, segments), blocks


def search(snapshot, blocks, **arguments):
    """Return the result of a search, and the number of blocks that it has requested."""
    running, load_count = Search(snapshot, **arguments), 0
    while (reference := running.advance()) is not None:
        load_count += 1
        running.supply(blocks.get(reference.id))
    return running.result, load_count


def numbers(newest):
    assert all(trade.taker.seq == number for number, trade in newest.trades)
    return [number for number, _ in newest.trades]


authors = st.sampled_from([ANN, BEN, CAT, CAT])


@pytest.mark.long
@given(
    st.lists(st.tuples(authors, authors), max_size=50),
    st.sampled_from([(), (ANN,), (ANN, BEN)]),
    st.integers(1, 30),
    st.lists(st.integers(0, 50), max_size=2),
    st.booleans(),
)
def test_repeated_searches_of_a_growing_ledger_find_the_newest_trades(
    pairs, keys, count, earlier_sizes, knows_volume
):
    newest = None
    for size in [*sorted(earlier_sizes), len(pairs)]:
        made = pairs[:size]
        sides = [author in keys for pair in made for author in pair]
        volume = Fraction(sum(sides)) if keys and knows_volume else None
        newest, _ = search(*ledger(made), count=count, keys=keys, volume=volume, earlier=newest)
        chosen = [number for number, pair in enumerate(made) if not keys or set(pair) & set(keys)]
        assert (numbers(newest), newest.end) == (chosen[-count:], len(made))
        assert [number for number in chosen if number >= newest.first] == numbers(newest)
        assert len(chosen) >= count or newest.first == 0


def test_search_loads_only_the_blocks_of_its_result():
    for size in (30, 300):
        assert search(*ledger(OTHERS * size), count=9)[1] == 2


def test_search_ends_once_the_members_volume_is_accounted_for():
    snapshot, blocks = ledger(OTHERS * 294 + [(ANN, CAT), (ANN, ANN)] + OTHERS * 4)
    newest, load_count = search(snapshot, blocks, count=50, keys=[ANN], volume=Fraction(3))
    assert (numbers(newest), newest.first, load_count) == ([294, 295], 0, 1)
    newest, load_count = search(snapshot, blocks, count=50, keys=[BEN], volume=Fraction(0))
    assert (numbers(newest), newest.first, load_count) == ([], 0, 0)


def test_repeated_search_loads_only_new_blocks():
    pairs = [(ANN, CAT)] + OTHERS * 299
    earlier, load_count = search(*ledger(pairs), count=50, keys=[ANN])
    assert load_count == 99
    newest, load_count = search(*ledger(pairs + OTHERS * 6), count=50, keys=[ANN], earlier=earlier)
    assert (numbers(newest), load_count) == ([0], 1)


def test_search_ends_at_a_gap_and_resumes_there():
    snapshot, blocks = ledger(OTHERS * 21)
    older, _ = snapshot.roots
    kept = {id: data for id, data in blocks.items() if id != older.id}
    earlier, _ = search(snapshot, kept, count=50)
    assert (numbers(earlier), earlier.first) == ([*range(12, 21)], 12)
    newest, load_count = search(snapshot, blocks, count=50, earlier=earlier)
    assert (numbers(newest), newest.first, load_count) == ([*range(21)], 0, 4)


def test_search_never_passes_a_gap_to_reach_an_anchor():
    snapshot, blocks = ledger(OTHERS * 15)
    del blocks[snapshot.roots[0].id]
    anchored = snapshot._replace(anchors=ledger(OTHERS * 9)[0].roots)
    newest, _ = search(anchored, blocks, count=50)
    assert (numbers(newest), newest.first) == ([12, 13, 14], 12)
