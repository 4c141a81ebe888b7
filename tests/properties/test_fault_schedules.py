"""Many fault schedules: whatever happened, the correct peers end up equal and right. With
witnesses, as in most, all peers have the same seals, and soon everything is final.

Right means: equal to the slow twin that reads the merged log once, with every receipt in it. Each
shard also shows that its faults bit; a fault that does nothing proves nothing.
"""

from collections import Counter

import pytest
from support.repetition import repeated
from support.schedules import check_shape, play_and_check, play_drawn, what_bit, without_effect

from gossipbook.sim.strategies import Schedule, make_genesis

SHARDS = 6
SCHEDULES_PER_SHARD = 100

GENESIS = make_genesis(2)


@pytest.mark.long
@pytest.mark.parametrize(
    ("witnesses", "shard"),
    repeated(
        [(count, shard) for shard in range(SHARDS) for count in ((4,) if shard % 10 else (0, 4))]
    ),
)
def test_any_fault_schedule_ends_in_equal_and_right_books(witnesses: int, shard: int) -> None:
    bites: Counter[str] = Counter()

    def play(schedule: Schedule, cluster_seed: int) -> None:
        check_shape(schedule)
        run = play_and_check(schedule, GENESIS, cluster_seed, witnesses=witnesses)
        bites.update(what_bit(run))

    play_drawn(play, draws=shard, count=SCHEDULES_PER_SHARD)
    assert bites["schedules"] >= SCHEDULES_PER_SHARD
    assert (bites["seals"] > 0) == (witnesses > 0)
    assert without_effect(bites) == [], f"did not bite, of {bites}"
