"""The campaign in which the members of a market with the autopilot come and go.

A seed draws a world and a few episodes. To add an episode, write an async function of a ``Story``,
and give it a weight below. Keep a failing seed in ``test_autopilot_stories.py``, or write its plot
down there if it depends on timing.
"""

import random
from collections import Counter
from dataclasses import replace

import trio
from campaigns.autopilot import episodes, nights
from campaigns.autopilot.club import Club
from campaigns.autopilot.hosting import Hosting
from campaigns.autopilot.processor import charging_work
from campaigns.autopilot.story import Story
from campaigns.autopilot.world import draw_world, weighted
from campaigns.blackbox.history import Violation
from campaigns.crash.scratch import scratch
from campaigns.folders.machines import without_sockets

import gossipbook as gb
from gossipbook.testing.cluster import unwrapping_groups
from gossipbook.testing.determinism import run_deterministically

EPISODES = {
    episodes.quits: 5,
    episodes.faults: 6,
    episodes.returns: 3,
    episodes.joins: 2,
    episodes.lost_store: 1,
    episodes.listing: 1,
}
NIGHTS = {nights.night: 1.5, nights.night_with_a_server: 2, nights.loss_while_others_are_away: 1.5}
MAX_NIGHT_SIZE = 6
"""The cost of an evening grows with the cube of the members."""
SHARED_SLEEP_CHANCE = 0.25
"""That episode ends a story, because it leaves few members running."""
LIMIT_S = 13 * nights.NIGHT_S


def play_story(seed, *, size=None):
    """Play the seed's story, with ``size`` first members if that is given. Raises Violation."""
    return play_drawn(seed, size=size, has_hosts=True)


def play_drawn(seed, *, size=None, has_hosts):
    world = replace(draw_world(random.Random(f"world {seed}"), size), has_hosts=has_hosts)
    traits = {
        f"stories of {world.size:2} members": True,
        "stories behind NAT": world.has_nat,
        "stories with skewed clocks": world.max_clock_error_s > 0,
        "stories on a busy machine": world.slowness > 1,
    }
    return play(_drawn_plot, world, seed) + Counter(name for name in traits if traits[name])


def play(plot, world, seed=0):
    """Play ``plot(story)`` in a market that has two volunteers and one trade. Raises Violation."""
    draw, counts = random.Random(seed), Counter()

    async def main():
        async with trio.open_nursery() as nursery:
            club = Club(folder, nursery, draw, world)
            hosting = Hosting(club, random.Random(f"hosting {seed}"), counts)
            story = Story(club, hosting, draw, counts)
            try:
                with unwrapping_groups():
                    await story.play(plot)
            except (Violation, gb.GossipbookError) as error:
                error.add_note("\n".join([str(world), *club.log, story.judge.describe()]))
                raise
            finally:
                for member in club.members:
                    if member.is_running:
                        await club.crash(member)

    with (
        scratch() as folder,
        without_sockets(draw),
        charging_work(world.slowness),
        unwrapping_groups(),
    ):
        assert run_deterministically(main, seed=seed, limit_s=LIMIT_S), "the story never ends"
    return counts


async def _drawn_plot(story):
    draw, world, weights = story.draw, story.club.world, EPISODES
    if world.size <= MAX_NIGHT_SIZE:
        weights = EPISODES | NIGHTS
    # Drawn first, so that a seed keeps its episodes when the product's timing changes.
    drawn = [weighted(draw, weights) for _ in range(draw.randint(2, 4))]
    await story.admit(story.kinds(world.size - 2))
    await (trio.sleep(14) if draw.random() < 0.7 else story.until_change())
    for episode in drawn:
        story.club.note(f"episode: {episode.__name__}")
        await episode(story)
        await story.resume()
        await (trio.sleep(draw.uniform(0, 6)) if draw.random() < 0.6 else story.until_change())
    if world.size <= MAX_NIGHT_SIZE and draw.random() < SHARED_SLEEP_CHANCE:
        story.club.note("episode: shared_sleep")
        await nights.shared_sleep(story)
