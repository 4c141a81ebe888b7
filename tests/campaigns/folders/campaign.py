"""The campaign that walks the life of real member folders. Keep a failing story in
``test_stories.py``.
"""

import random
from collections import Counter
from dataclasses import replace
from functools import cache

import trio
from campaigns.crash.scratch import scratch
from campaigns.folders.judge import Judge, Violation
from campaigns.folders.machines import without_sockets
from campaigns.folders.market import Market
from campaigns.folders.steps import BY_PATH, WARY, Story, draw_story, short_stories
from campaigns.folders.users import Users, give_addresses

from gossipbook.testing.determinism import run_deterministically

LIMIT_S = 2_000.0
PAUSES_S = (1.5, 1.5, 4, 4, 25)
"""The time after a step. The longest outlasts a recovery's wait for absent members."""
QUIET_SHARE = 0.25
"""The stories without orders until after their last step. Their copies do not fall behind."""

_short_stories = cache(short_stories)


def play_random_story(seed, *, replay=None):
    """Play the seed's story, or the story ``replay``."""
    return play(Story.parse(replay) if replay else _draw(seed))


def play_short_story(seed):
    """Play one of the stories of up to three steps. Consecutive seeds go through them all."""
    stories = _short_stories()
    return play(stories[seed % len(stories)])


def play_story_of_files(seed):
    """Play the seed's story with members who restart as `gossipbook peer` does."""
    story = _draw(seed)
    return play(replace(story, steps=(BY_PATH, *story.steps)))


def _draw(seed):
    """In half of the stories, the users say `rejoin` only as the manual advises."""
    story = draw_story(seed)
    return replace(story, steps=(WARY, *story.steps)) if seed % 2 else story


def play(story):
    """Play a story, and return how often each exception applied. Raises Violation."""
    draw, judge, failures = random.Random(story.seed), Judge(), []

    async def main():
        async with trio.open_nursery() as nursery:
            market = Market(story, folder, nursery, judge, draw)
            try:
                await _live(market)
            except Violation as violation:
                violation.add_note("\n".join([f"--replay '{story}'", *market.log]))
                failures.append(violation)
            for process in market.running:
                await process.crash()

    with scratch() as folder, without_sockets(draw), judge.watching():
        assert run_deterministically(main, seed=story.seed, limit_s=LIMIT_S), f"{story} never ends"
    if failures:
        raise failures[0]
    return judge.counts + Counter(steps=len(story.steps))


async def _live(market):
    await market.begin()
    is_quiet = market.draw.random() < QUIET_SHARE
    for step in market.story.steps:
        await market.play(step)
        await market.trade(1, is_quiet=is_quiet)
        give_addresses(market)
        await market.trade(market.draw.choice(PAUSES_S), is_quiet=is_quiet)
        market.save_stores()
    if is_quiet:
        await market.trade(4)
    await market.judge.check_end(await Users(market).resume())
