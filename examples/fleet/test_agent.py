"""The agent's property test: crashes, partitions and full disks cost no job, and add none.

    pytest examples/fleet                       (needs: pip install -e '.[testing]')

To see a failure, swap the two lines in the loop of ``start_jobs``.
"""

import sqlite3
from collections import Counter
from contextlib import closing

import trio
from agent import GENESIS, Agent
from hypothesis import settings

from gossipbook import testing

CORES = 4


@settings(deadline=None, max_examples=20, derandomize=True)
@testing.given_schedules(testing.schedules(GENESIS, peers=3, witnesses=1))
def test_each_final_trade_starts_one_job(schedule):
    jobs = {}  # like the database, these outlive a crash of the agent

    async def start_job(trade_id, side, slot, cores, other_ref):
        await trio.sleep(0.1)  # the request is on its way
        jobs.setdefault((trade_id, side), (slot, cores))
        await trio.sleep(0.1)  # and so is the answer

    async def check(peers):
        await agent.record_fills(peers[1], wait=False)  # the run may have ended at any line
        await agent.start_jobs()
        trades = await peers[0].ledger("CPU/*", member=peers[1].peer_id)
        assert jobs == {(trade.id, "sell"): (trade.market, trade.quantity) for trade in trades}
        sold = Counter()
        for slot, cores in jobs.values():
            sold[slot] += cores
        assert max(sold.values(), default=0) <= CORES

    with closing(sqlite3.connect(":memory:")) as database:
        agent = Agent("sell", CORES, "rack-1", database, start_job)
        testing.run_programs(schedule, GENESIS, {1: agent.run}, check=check)
