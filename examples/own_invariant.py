"""A property test of your own bot and invariants, under generated orders and faults.

    python examples/own_invariant.py            (needs: pip install -e '.[testing]')

pytest runs it too. Hypothesis draws schedules of partitions, crashes, full disks and more, and the
invariants are checked throughout each run. To see a failure and its report, make ``open_lots``
return 0, so that the bot ignores its open orders.
"""

import logging
import os

import trio
from hypothesis import settings

import gossipbook as gb
from gossipbook import testing

GENESIS = gb.Genesis("own invariant", [gb.Market("TEA")])
PRICE, BUDGET = 100, 200
BID = gb.LimitOrder("TEA", "buy", price=PRICE, quantity=1)
spendings = []  # of all runs, to show that the test did some work


async def bot(peer):
    """Bid for one lot at a time, while the budget lasts."""
    await peer.wait_until_caught_up()
    while (open_lots(peer) + 1) * PRICE + peer.position("TEA", final=True).spent <= BUDGET:
        await peer.submit(BID, retry=True)
        await trio.sleep(0.5)
        await peer.wait_until_caught_up()


def open_lots(peer):
    """Return what the bot's bids can still buy, beyond its final trades."""
    return peer.exposure("TEA")["buy"]


def invariants(peer):
    spent = peer.position("TEA").spent
    assert spent <= BUDGET, f"the bot spent {spent}"
    book = peer.book("TEA")
    if book.best_bid and book.best_ask:
        assert book.best_bid.price < book.best_ask.price, f"crossed:\n{book}"


def note_spending(peers):
    spendings.append(peers[0].position("TEA").spent)


@settings(deadline=None, max_examples=10, derandomize=True)
@testing.given_schedules(testing.schedules(GENESIS, peers=3, witnesses=1))
def test_bot_keeps_its_budget(schedule):
    testing.run_programs(schedule, GENESIS, {0: bot}, invariant=invariants, check=note_spending)


if __name__ == "__main__":
    logging.basicConfig(filename=os.devnull)  # a failure's timeline has the warnings
    test_bot_keeps_its_budget()
    print(f"{len(spendings)} runs, in which the bot spent {sum(spendings)}: both invariants held")
