"""The index of a market's segments finds commands and orders without decoding any of them."""

from reference.authors import buy, sell
from support.old_replicas import counting_block_decodes

from gossipbook.book.export import RESTING


def prefix_of(segments, count):
    steps = segments.prefix(count)
    try:
        while True:
            next(steps)
    except StopIteration as end:
        return end.value


def test_each_packed_command_is_found_in_its_segment(old):
    segments = old.history.segments
    for segment in segments.all:
        for seq in range(segment.start, segment.end):  # the bot has written one command an entry
            assert segments.with_command((old.bot.author, seq, 0)) is segment
    assert segments.with_command((old.bot.author, segments.command_count, 0)) is None


def test_order_is_found_in_the_segment_in_which_it_has_closed(old):
    old.write(old.owner, sell(200, 2))
    for _ in range(2):
        old.trade(4)
        closing = old.write(old.bot, buy(200))
    old.trade(4)
    segments, key = old.history.segments, (old.owner.author, 0, 0)
    with counting_block_decodes() as decode:
        assert segments.with_closing(key) is segments.with_command((closing.author, closing.seq, 0))
        assert segments.with_command(key).fate_of(key) == RESTING
    assert decode.call_count == 0


def test_prefix_has_the_state_after_its_segments_and_leaves_the_original_unchanged(old):
    segments, bot = old.history.segments, old.bot.author
    for count in range(len(segments.all) + 1):
        prefix, end = prefix_of(segments, count), segments.all[count - 1].end if count else 0
        trades = end // 2
        assert prefix.length_of(bot) == prefix.as_past.next_engine().totals.commands == end
        assert prefix.traded[bot] == (trades, trades, 100 * trades, 100 * trades)
    old.check()
