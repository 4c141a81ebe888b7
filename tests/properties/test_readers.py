"""A reader that takes back what is undone and adds what is new has the book, and is told each final
event once, whatever goes wrong. Orders whose time is over end once, too. A reader of the web stream
that follows its four rules knows what the peer knows."""

from __future__ import annotations

from collections import Counter

import pytest
from support.readers import FinalOrders, Readers
from support.repetition import repeated
from support.schedules import play_drawn
from support.web_readers import WebReaders

from gossipbook.genesis import Genesis
from gossipbook.sim.strategies import Schedule, ScheduleRun, make_genesis

SCHEDULES_PER_SHARD = 6


def genesis(checkpoint_every: int) -> Genesis:
    """As short a stretch as a genesis allows, or none that ends."""
    schedules = make_genesis(2)
    return Genesis(schedules.name, schedules.markets, checkpoint_every=checkpoint_every)


@pytest.mark.long
@pytest.mark.parametrize("shard", repeated(range(7), first=1))
@pytest.mark.parametrize(
    ("witnesses", "checkpoint_every"), [(0, 16_384), (4, 16_384), (4, 40)], ids=str
)
def test_readers_have_the_book_under_any_fault_schedule(
    witnesses: int, checkpoint_every: int, shard: int
) -> None:
    ends, resumed, web = 0, 0, Counter[str]()

    def play(schedule: Schedule, cluster_seed: int) -> None:
        nonlocal ends, resumed
        run = ScheduleRun(schedule, genesis(checkpoint_every), cluster_seed, witnesses=witnesses)
        readers, web_readers = Readers(run.cluster, shard), WebReaders(run.cluster, shard)
        run.cluster.on_step(readers)
        run.cluster.on_step(web_readers)
        run.play_steps()
        run.end_faults()
        run.cluster.run_for(8)
        ends, resumed = ends + readers.ends, resumed + readers.resumed
        web.update(web_readers.seen)

    play_drawn(play, draws=shard, count=SCHEDULES_PER_SHARD, min_peers=4)
    assert ends, "no order ended in a quiet market"
    assert resumed or not witnesses, "no reader went on"
    assert web["changes"] and web["busted"] and bool(web["final"]) == bool(witnesses), web


@pytest.mark.long
@pytest.mark.parametrize("shard", repeated(range(8), first=2))
def test_what_is_shown_as_final_stands_under_any_fault_schedule(shard: int) -> None:
    ended = 0

    def play(schedule: Schedule, cluster_seed: int) -> None:
        nonlocal ended
        run = ScheduleRun(schedule, genesis(16_384), cluster_seed, witnesses=4)
        orders = FinalOrders(shard)
        run.cluster.on_step(orders)
        run.play_steps()
        run.end_faults()
        run.cluster.run_for(8)
        ended += orders.ended

    play_drawn(play, draws=shard, count=SCHEDULES_PER_SHARD, min_peers=4)
    assert ended, "no order ended for good"
