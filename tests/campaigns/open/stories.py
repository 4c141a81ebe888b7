"""The stories of an open network's known faults, which ``known_faults.py`` lists."""

import trio
from campaigns.open import episodes
from campaigns.open.campaign import play
from campaigns.open.network import Ending
from campaigns.open.world import LARGE, World


def recent_regular_returns_without_store_or_contact(seed=5):
    """The newcomer has dialled its lasting links itself, so nobody awaits it. Nine of the first 20
    seeds fail.
    """

    async def loss_after_a_short_stay(network):
        newcomer = await episodes.join(network, is_dialable=True)
        await trio.sleep(20)
        await network.judge.check(network.regulars)
        await network.stop(newcomer, Ending.GOODBYE)
        newcomer.disk.wipe()
        await trio.sleep(90)
        await network.start(newcomer, contacts=[], rejoin=True)

    play([loss_after_a_short_stay], World(size=LARGE), seed)
