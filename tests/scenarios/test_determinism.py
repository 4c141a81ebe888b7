"""The same seed gives identical output in every process, in the simulator and on trio.

Trio's scheduler shuffles tasks. Hypothesis and pytest-trio make it repeatable through two private
names; this test fails if a new version of trio ignores them.
"""

import pytest
from support.programs import run_python

SIMULATED = """
import gossipbook as gb
from support.scenario import cluster_of, trade

cluster = cluster_of(5, seed=11, link=gb.sim.Link(loss=0.2, duplication=0.1, reordering=0.2),
                     verify_delay=(0.0, 0.003), watched=True)
trade(cluster, 30, at=[0, 1, 2, 3])
cluster.partition({0, 1}, one_way=True)
cluster.equivocate(4)
trade(cluster, 20, at=[0, 1, 2, 3])
cluster.submit_nowait(2, gb.MarketOrder("ONE", "buy", quantity=2))
cluster.crash(2)
cluster.heal()
cluster.join()
gb.sim.adversaries.Garbage(cluster, 3).begin()
trade(cluster, 20, at=[0, 1])
cluster.corrupt(0, "ONE")
cluster.restart(2, "stale")
trade(cluster, 20, at=[0, 1])
cluster.run_for(5)
report = cluster.run_until_converged(60)
print(cluster.trace_hash.hex(), report.root.hex(), report.frontier_root.hex(), report.messages)
print([event for peer in cluster.peers for event in peer.events])
"""

ON_TRIO = """
import trio
from trio.testing import MockClock
import gossipbook as gb
from contextlib import AsyncExitStack

trio._core._run._ALLOW_DETERMINISTIC_SCHEDULING = True
trio._core._run._r.seed(7)

async def main():
    genesis = gb.Genesis("canary", [gb.Market("ONE"), gb.Market("TWO")])
    link = gb.Link(latency=(0.005, 0.05), loss=0.2, duplication=0.1, reordering=0.1)
    network = gb.MemoryNetwork(seed=3, link=link)
    keys = [gb.Keypair.from_seed(bytes([index]) * 32) for index in range(4)]
    async with AsyncExitStack() as stack:
        peers = [
            await stack.enter_async_context(
                gb.open_peer(genesis, key, transport=network.transport(str(index)), seed=index,
                             bootstrap=[str(other) for other in range(index)], alone=True)
            )
            for index, key in enumerate(keys)
        ]
        async def trade(index):
            for turn in range(20):
                order = gb.LimitOrder("ONE" if turn % 3 else "TWO", "buy" if index % 2 else "sell",
                                      price=100 + turn % 5, quantity=1 + turn % 7)
                await peers[index].submit(order)
                await trio.sleep(0.01 * (index + 1))
        async with trio.open_nursery() as nursery:
            for index in range(4):
                nursery.start_soon(trade, index)
        network.partition(["0"])
        await trio.sleep(1)
        network.heal()
        await gb.wait_until_equal(peers)
        print(peers[0].root.hex(), peers[0].frontier_root.hex(), network.counters)
        print([peer.statistics() for peer in peers], trio.current_time())

trio.run(main, clock=MockClock(autojump_threshold=0))
"""


@pytest.mark.long
@pytest.mark.parametrize("program", [SIMULATED, ON_TRIO], ids=["simulated", "on trio"])
def test_output_is_identical_across_processes_and_hash_seeds(program: str) -> None:
    first, *others = [
        run_python("-c", program, PYTHONHASHSEED=seed).stdout for seed in ("0", "1", "4242")
    ]
    assert len(first.split()) > 4
    assert others == [first, first]
