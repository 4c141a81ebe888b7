"""A peer catches up in about the time that its line needs, however many keys have written."""

from itertools import count

import pytest
from support.lies import Club

import gossipbook as gb
from bench.worlds.many_keys import SETTINGS, measure_join
from gossipbook.gossip.anti_entropy import AllHeads, Compare
from gossipbook.log.entry import NO_ENTRY
from gossipbook.log.frontier import Head

pytestmark = pytest.mark.long


def join(config=None, **settings):
    measures = measure_join({**SETTINGS, "limit_s": 30, **settings}, 1, config)
    assert measures["missing_entries"] == 0
    return measures


@pytest.mark.parametrize("settings", [{}, {"held": 1}, {"witness": True}], ids=str)
def test_heads_do_not_crowd_out_entries(settings):
    # The history has about 0.25 MB, which takes 8 s.
    assert join(keys=400, orders=5, **settings)["joined_s"] < 13


def test_heads_do_not_crowd_out_a_checkpoint():
    # The checkpoint takes 7 s, and each copy of the heads would take 2.5 s.
    assert join(keys=1_000, witness=True, pruned=True)["joined_s"] < 9


def test_peer_awaits_the_logs_beyond_its_limit_and_gets_each_head_about_twice():
    whole = join(keys=1_200, bytes_per_s=1_000_000)
    paged = join(gb.GossipConfig(unknown_authors_limit=128), keys=1_200, bytes_per_s=1_000_000)
    # A second head has 80 bytes, and the requests add up to as many. Without pages, it is 340.
    assert paged["key_bytes"] < whole["key_bytes"] + 240


def test_peer_awaits_the_logs_beyond_its_limit_that_a_whole_frontier_has_named():
    config = gb.GossipConfig(unknown_authors_limit=16)
    assert join(config, keys=60, bytes_per_s=1_000_000)["joined_s"] < 5


@pytest.mark.parametrize("content", ["invented logs", "empty logs", "nothing"])
def test_liar_with_endless_pages_delays_catching_up_only_by_its_patience(content):
    config = gb.GossipConfig(unknown_authors_limit=4)
    club = Club(3, witnesses=0, config=config, link=gb.Link(latency=(0.01, 0.01), tcp=True))
    honest, liar, newcomer = club.peers
    club.crash(newcomer.index)
    club.run_for(2)
    numbers = count()

    def invent(message, recipient):
        if recipient != newcomer.index:
            return message
        if content == "nothing":
            return AllHeads((), end=(1 + next(numbers)).to_bytes(32, "big"))
        heads = tuple(Head(next(numbers).to_bytes(32, "big"), 1, b"h" * 32) for _ in range(8))
        if (
            content == "empty logs"
        ):  # they fill the limit, so that no page leaves anything to deliver
            heads = (*[Head(head.author, 0, NO_ENTRY) for head in heads[:4]], *heads[4:])
            club.send(liar.index, AllHeads(heads), to=[recipient])
            return AllHeads((), end=heads[4].author)  # which withdraws them
        return AllHeads(heads)

    club.lie(liar.index, Compare, lambda compare, _: compare._replace(frontier_root=b"z" * 32))
    club.lie(liar.index, AllHeads, invent)
    club._start(newcomer, [honest.index, liar.index])
    newcomer.replica.may_write = lambda author: True  # as in an open network
    assert club.seconds_until(lambda: newcomer.caught_up, at_most=8) == pytest.approx(5, abs=1)
