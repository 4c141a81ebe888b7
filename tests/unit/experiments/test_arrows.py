"""Which messages a space-time diagram shows, and which of them are duplicates."""

import re
from math import inf

import pytest
from support.messages import KEYS, SOME_ID, control, message, news, run

import gossipbook as gb
from gossipbook.experiments.arrows import Chart, chart_of
from gossipbook.experiments.space_time_selection import MAX_MESSAGES
from gossipbook.finality.messages import encode_message
from gossipbook.gossip.anti_entropy import AllHeads
from gossipbook.gossip.fetching import GetEntries
from gossipbook.log.frontier import Head
from gossipbook.sim import EntryRef, SentMessage

FIRST, SECOND = EntryRef(0, 0), EntryRef(0, 1)
PUSH, NEXT, BOTH = news(run(0, 0)), news(run(0, 1)), news(run(0, 0, count=2))
PING = b"\x81\x08"


def chart(*sent: SentMessage, entry: EntryRef | None = None, upkeep: bool = False) -> Chart:
    return chart_of(sent, entry=entry, upkeep=upkeep)


def duplicates(drawn: Chart) -> list[bool]:
    return [arrow.is_duplicate for arrow in drawn.arrows]


def test_only_the_earliest_arrival_of_an_entry_is_no_duplicate() -> None:
    drawn = chart(
        message(PUSH, 0, 1, 1, 5),  # overtaken
        message(PUSH, 0, 2, 1, 2),
        message(PUSH, 0, 3, 1),  # lost
        message(PUSH, 2, 1, 2, 3),
        message(PUSH, 0, 1, 2, 3),  # at the same time
        message(PUSH, 1, 0, 3, 4),  # back to the author
    )
    assert duplicates(drawn) == [True, False, False, False, True, True]
    assert drawn.entry == FIRST
    assert drawn.holdings == {0: [(-inf, inf)], 1: [(3, inf)], 2: [(2, inf)], 3: []}


def test_peer_that_has_sent_an_entry_has_it() -> None:
    drawn = chart(message(PUSH, 1, 2, 1, 2), message(PUSH, 2, 1, 2, 3), message(PUSH, 2, 0, 2, 3))
    assert duplicates(drawn) == [False, True, True]


def test_second_arrival_of_any_message_is_a_duplicate() -> None:
    drawn = chart(message(control("x"), 0, 1, 1, 3, 2), message(control("x"), 0, 1, 4, 5))
    assert [arrow.arrives_s for arrow in drawn.arrows] == [2, 3, 5]
    assert (duplicates(drawn), drawn.counts) == ([False, True, False], {'"x"': 2})


def test_batch_is_a_duplicate_only_for_the_entries_that_its_receiver_has() -> None:
    sent = message(PUSH, 0, 1, 1, 2), message(BOTH, 0, 1, 2, 3)
    assert (duplicates(chart(*sent)), chart(*sent).entry) == ([False, False], None)
    assert duplicates(chart(*sent, entry=FIRST)) == [False, True]
    assert duplicates(chart(*sent, entry=SECOND)) == [False]


def test_following_keeps_what_carries_names_or_announces_the_entry() -> None:
    def request(first: int, count: int) -> bytes:
        return encode_message(GetEntries(((KEYS[0].peer_id, first, count),)))

    kept = {
        '"digest"': control("digest", (7, (FIRST, SECOND))),
        "GetEntries": request(0, 2),
        "announcement": news(run(1, 0), heads={0: 2}),
        "response": news(run(0, 0, count=2), reply=True),
    }
    others = [PUSH, control("x", FIRST), control("x", (0, 1)), request(0, 1), request(2, 1)]
    others += [news(heads={0: 1, 1: 2}), control("x", EntryRef(1, 1)), PING]
    drawn = chart(*map(message, [*others, *kept.values()]), entry=SECOND)
    assert [arrow.kind for arrow in drawn.arrows] == [*kept]


def test_later_head_announces_an_entry_only_to_a_peer_that_lacks_it() -> None:
    all_heads = encode_message(AllHeads((Head(KEYS[0].peer_id, 1, SOME_ID),)))
    frames = news(heads={0: 1}), news(heads={0: 5}), all_heads
    later = [message(frame, 0, receiver, 3, 4) for receiver in (1, 2) for frame in frames]
    drawn = chart(message(PUSH, 0, 1, 1, 2), *later, entry=FIRST)
    assert [arrow.receiver for arrow in drawn.arrows] == [1, 1, 2, 2, 2]


def test_upkeep_is_hidden_unless_asked_for_but_its_peers_have_lines() -> None:
    sent = message(PUSH, 0, 1, 1, 2), message(PING, 7, 1, 1.5, 3), message(PING, 0, 1, 2.5, 3)
    assert (chart(*sent).counts, chart(*sent).peers) == ({"push": 1}, [0, 1, 7])
    assert chart(*sent, upkeep=True).counts == {"push": 1, "Ping": 2}
    assert chart(*sent, upkeep=True, entry=FIRST).counts == {"push": 1, "Ping": 1}


def test_nothing_to_draw_says_why() -> None:
    with pytest.raises(gb.UsageError, match=r"no messages.*on_message"):
        chart()
    with pytest.raises(gb.UsageError, match=r"are upkeep.*upkeep=True"):
        chart(message(PING))
    with pytest.raises(gb.UsageError, match=r"concerns .*seq=1.*such as .*seq=0"):
        chart(message(PUSH), entry=SECOND)


def test_too_many_messages_get_remedies_that_work() -> None:
    sent = [message(control("x"), 2, 3, at_s) for at_s in range(2, MAX_MESSAGES + 1)]
    sent = [message(PUSH, 0, 1, 0), message(NEXT, 0, 1, 1), *sent]
    with pytest.raises(gb.UsageError, match="messages are too many") as raised:
        chart(*sent)
    assert "entry=gb.sim.EntryRef(author=0, seq=0)" in str(raised.value)
    choices = [eval(code, {"messages": sent}) for code in re.findall(r"\[.*]", str(raised.value))]
    assert [len(chart(*fewer).arrows) for fewer in choices] == [MAX_MESSAGES, 2]
