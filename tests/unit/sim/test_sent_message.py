"""What a ``SentMessage`` says: its line of text, its entries and its value."""

import copy
import dataclasses
import pickle
from typing import Any

import pytest
from support.messages import KEYS, control, message, news, run
from support.scenario import GENESIS, limit

import gossipbook as gb
from gossipbook.finality.messages import encode_message
from gossipbook.gossip.anti_entropy import AllHeads
from gossipbook.gossip.fetching import GetEntries, News
from gossipbook.log.entry import NO_ENTRY
from gossipbook.log.frontier import Head
from gossipbook.sim import EntryRef, SentMessage
from gossipbook.util.encoding import encode

LINK = gb.Link(latency=(0.01, 0.01))
FIRST = "EntryRef(author=0, seq=0)"


def text(data: bytes) -> str:
    return str(message(data)).removeprefix("1.000 s  0 -> 1  ").removesuffix("; lost")


def watched(**options: Any) -> tuple[gb.sim.Cluster, list[SentMessage]]:
    cluster = gb.sim.Cluster(GENESIS, peers=2, link=LINK, **options)
    cluster.run_for(2)
    sent: list[SentMessage] = []
    cluster.on_message(sent.append)
    return cluster, sent


@pytest.mark.parametrize(
    ("arrives_s", "fate"),
    [((), "lost"), ((2.5,), "arrives at 2.500 s"), ((2.5, 3), "arrives at 2.500 and 3.000 s")],
)
def test_line_has_time_peers_kind_and_fate(arrives_s: tuple[float, ...], fate: str) -> None:
    sent = SentMessage(3, 12, 2.25, arrives_s, control("tick"))
    assert str(sent) == f"2.250 s  3 -> 12  Control tick; {fate}"


def test_push_announcement_and_response_print_differently() -> None:
    assert text(news(run(0, 0))) == f"News push {FIRST}"
    assert text(news(run(0, 0), reply=True)) == f"News response {FIRST}"
    assert text(news(heads={0: 1})) == f"News announcement {FIRST}"
    both = news(run(1, 4), heads={0: 1})
    assert text(both) == f"News push EntryRef(author=1, seq=4) with heads {FIRST}"
    assert message(both).entries == (EntryRef(1, 4),)


def test_several_runs_list_every_entry_and_print_as_ranges() -> None:
    frame = news(run(2, 5, count=3), run(0, 0), run(2, 9), run(1, 0), run(3, 0))
    assert message(frame).entries == ((2, 5), (2, 6), (2, 7), (0, 0), (2, 9), (1, 0), (3, 0))
    listed = f"EntryRef(author=2, seq=5..7), {FIRST}, EntryRef(author=2, seq=9)"
    assert text(frame) == f"News push {listed} and 2 more"


def test_request_and_heads_name_entries_but_carry_none() -> None:
    request = encode_message(GetEntries(((KEYS[1].peer_id, 3, 2),)))
    assert text(request) == "GetEntries EntryRef(author=1, seq=3..4)"
    heads = Head(KEYS[0].peer_id, 1, b"x" * 32), Head(KEYS[1].peer_id, 0, NO_ENTRY, 0)
    assert text(encode_message(AllHeads(heads))) == f"AllHeads {FIRST}"
    assert (message(request).entries, message(request).value) == ((), None)


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        (0, "0"),
        ("a\nb", r"'a\nb'"),
        ((EntryRef(0, 0), (1.5, None)), f"[{FIRST}, [1.5, None]]"),
        (tuple(range(100)), "[0, 1, 2 and 97 more]"),
        (1 << 20_000, f"0x1{'0' * 37}..."),
    ],
    ids=["zero", "text", "nested", "long", "bit set"],
)
def test_value_is_whole_for_programs_and_short_for_people(value: object, expected: str) -> None:
    frame = control("x", value)
    assert (message(frame).value, message(frame).entries) == (value, ())
    assert text(frame) == f"Control x {expected}"


def test_malformed_frame_prints_and_has_no_entries() -> None:
    good = news(run(0, 0))
    frames = [b"", b"\xff", encode([99]), encode([0]), encode_message(News((b"junk",))), good[:-1]]
    for frame in frames:
        assert text(frame).endswith(f"malformed, {len(frame)} bytes")
        assert (message(frame).entries, message(frame).value) == ((), None)
    for place in range(len(good)):
        for byte in (b"\x00", b"\x5f", b"\xff"):
            assert "\n" not in text(good[:place] + byte + good[place + 1 :])


def test_default_protocol_names_pushed_and_fetched_entries() -> None:
    cluster, sent = watched()
    cluster.partition({0})
    cluster.submit(1, limit())
    cluster.run_for(0.01)
    cluster.heal()
    cluster.run_until_converged()
    push, response = [item for item in sent if item.entries]
    assert str(push) == "2.000 s  1 -> 0  News push EntryRef(author=1, seq=0); lost"
    assert "1 -> 0  News response EntryRef(author=1, seq=0); arrives" in str(response)
    assert type(push.data) is bytes  # a peer decodes nothing else, if a program replays it
    assert push.entries == response.entries == (EntryRef(1, 0),)


def test_message_keeps_its_fields_and_equality_and_survives_copies() -> None:
    sent = message(news(run(2, 7)))
    by_hand = SentMessage(0, 1, 1.0, (), bytes(sent.data))
    assert (sent, hash(sent), repr(sent)) == (by_hand, hash(by_hand), repr(by_hand))
    assert dataclasses.astuple(sent) == (0, 1, 1.0, (), bytes(sent.data))
    copies = pickle.loads(pickle.dumps(sent)), copy.deepcopy(sent), copy.copy(sent)
    assert [item.entries for item in copies] == [((2, 7),)] * 3
    ((author, seq),) = by_hand.entries  # no cluster names its author
    assert author < 0 and seq == 7


def test_reading_messages_does_not_change_the_run() -> None:
    (quiet, _), (read, _) = watched(), watched()
    read.on_message(str)
    for cluster in (quiet, read):
        cluster.submit(0, limit())
        cluster.run_for(1)
    assert read.trace_hash == quiet.trace_hash
