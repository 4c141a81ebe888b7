"""The campaign that plays the life of an open network, with no witness or one.

A seed draws a world and its episodes, and the judge checks the regulars after each. Every life has
visitors, replaces all its first regulars, and then has a partition. Without a witness, it also has
an accident in which one key signs on both sides of a gap. It ends with many keys, an absence of
weeks, or shifted addresses. To add an episode, write an async function of a ``Network``, and give
it a weight below. Keep a failing seed in ``test_open_lives.py``.
"""

import random
from collections import Counter
from dataclasses import replace

import trio
from campaigns.autopilot.world import weighted
from campaigns.open import episodes
from campaigns.open.network import Network
from campaigns.open.world import LARGE, draw_world
from support.tiny_windows import with_tiny_windows

from gossipbook.testing.cluster import unwrapping_groups
from gossipbook.testing.determinism import run_deterministically
from gossipbook.testing.timeline import Timeline

EPISODES = {
    episodes.lost_store: 3,
    episodes.sleep: 2,
    episodes.restart: 2,
    episodes.move: 2,
    episodes.visitors: 1,
    episodes.replacement: 1,
    episodes.partition: 1,
}
ACCIDENTS = (episodes.absent_holder, episodes.absent_holder, episodes.twins)
MANY_KEYS_SHARE = 0.2
LIMIT_S = 7 * episodes.WEEK_S
"""Ends a life whose shielded tasks outlast the limit of its network."""


def play_life(seed, *, size=None):
    """Play the seed's life, with ``size`` regulars if that is given. Raises Violation."""
    draw = random.Random(f"life {seed}")
    world = draw_world(draw, size)
    counts = play(_with_accident(seed, draw_plot(draw, world), world), world, seed)
    counts[f"lives of {world.size} regulars"] += 1
    return counts + Counter({"lives with a witness": int(world.has_witness)})


@with_tiny_windows
def play_tiny(seed, *, size=None):
    draw = random.Random(f"life {seed}")
    world = replace(draw_world(draw, size), has_witness=False)
    return play(_with_accident(seed, draw_plot(draw, world), world), world, seed)


def draw_plot(draw, world):
    plot = draw.choice([[episodes.turnover], [episodes.replacement] * world.size])
    plot += [episodes.visitors, *(weighted(draw, EPISODES) for _ in range(3))]
    draw.shuffle(plot)
    plot += [episodes.partition, weighted(draw, EPISODES)]
    if draw.random() < MANY_KEYS_SHARE:
        plot.append(episodes.many_keys)  # last, since it makes every later join expensive
    elif world.size < LARGE and draw.random() < 0.5:  # with enough links, nobody waits for weeks
        plot.append(episodes.weeks_apart)
    else:
        plot += [episodes.shift, weighted(draw, EPISODES)]
    return plot


def _with_accident(seed, plot, world):
    """Add an accident to a life without a witness, after its partition."""
    if world.has_witness:
        return plot
    accident = random.Random(f"accident {seed}").choice(ACCIDENTS)
    end = len(plot) - plot[::-1].index(episodes.partition)
    return [*plot[:end], accident, *plot[end:]]


def play(plot, world, seed=0):
    """Found a network, play the episodes of ``plot``, and return counts. Raises Violation."""
    timeline, counts = Timeline(), Counter()

    async def main():
        async with trio.open_nursery() as nursery:
            network = Network(world, nursery, timeline, random.Random(seed))
            try:
                with network.time_limit:
                    await _play_episodes(network, [episodes.founding, *plot])
                assert not network.time_limit.cancelled_caught, "the life never ends"
            finally:
                for machine in network.machines:
                    if machine.is_up:
                        machine.kill()
            counts.update(network.counts)

    try:
        with unwrapping_groups():
            assert run_deterministically(main, seed=seed, limit_s=LIMIT_S), "the life never ends"
    except Exception as error:
        error.add_note(f"{world}\n{timeline}")
        raise
    return counts + Counter(f"episodes of {episode.__name__}" for episode in plot)


async def _play_episodes(network, plot):
    for episode in plot:
        network.timeline.add(f"episode: {episode.__name__}")
        await episode(network)
        await network.judge.check(network.regulars)
        if network.world.has_names:
            await network.judge.check_names(network.regulars)
