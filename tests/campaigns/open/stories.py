"""The stories of an open network's known faults, which ``known_faults.py`` lists."""

import trio
from campaigns.open import episodes
from campaigns.open.campaign import play
from campaigns.open.network import Ending
from campaigns.open.world import LARGE, World


def recent_regular_returns_without_store_or_contact():
    """The newcomer has dialled its lasting links itself, so nobody awaits it. Whether somebody
    dials it all the same is about as likely as not, so the story is played many times.
    """

    async def loss_after_a_short_stay(network):
        newcomer = await episodes.join(network, is_dialable=True)
        await trio.sleep(20)
        await network.judge.check(network.regulars)
        await network.stop(newcomer, Ending.GOODBYE)
        newcomer.disk.wipe()
        await trio.sleep(90)
        await network.start(newcomer, contacts=[], rejoin=True)

    for seed in range(5, 25):
        play([loss_after_a_short_stay], World(size=LARGE), seed)
