"""A peer reports that it is caught up only once it has the others' entries, despite message loss,
delay and false claims.
"""

from contextlib import AsyncExitStack

import pytest
import trio
from support.repetition import release_except, repeated
from support.scenario import cluster_of, events_of, limit, trade
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.sim.adversaries import Claimer, FarFuture, Withholder

CHANGES = (gb.CaughtUp, gb.FellBehind)
HEAVY_LOSS = 0.3
"""The loss with which a join can take over 20 s, as ``docs/limits.md`` says. It must still end."""


def changes(cluster: gb.sim.Cluster, index: int) -> list[str]:
    return [type(event).__name__ for event in cluster.peers[index].events if type(event) in CHANGES]


def trade_until_caught_up(cluster: gb.sim.Cluster, newcomer: int, within_s: float) -> float:
    """Submit 100 orders a second until the new peer has caught up, and return the seconds taken."""
    started_s = cluster.now
    while not cluster.peers[newcomer].caught_up:
        assert cluster.now - started_s < within_s, "the new peer did not catch up"
        cluster.submit(int(cluster.now * 100) % 3, limit())
        cluster.run_for(0.01)
    return cluster.now - started_s


@pytest.mark.long
@pytest.mark.parametrize(
    ("seed", "loss"),
    [
        *repeated([(seed, loss) for seed in range(4) for loss in (0, 0.1)], in_ci=1),
        *repeated([(seed, HEAVY_LOSS) for seed in range(8)], in_ci=1),
    ],
)
def test_caught_up_peer_has_all_entries_that_existed_when_it_joined(seed, loss, witnesses) -> None:
    link = gb.sim.Link(latency=(0.005, 0.05), loss=loss)
    cluster = cluster_of(3, seed=seed, link=link, witnesses=min(witnesses, 3))
    for _ in range(10):
        cluster.submit(0, [limit()] * 50)
        trade(cluster, 20, at=[0, 1, 2], seed=seed)
    cluster.run_until_converged(60)
    held = cluster.peers[0].entry_count
    newcomer = cluster.join()
    assert not cluster.peers[newcomer].caught_up
    trade_until_caught_up(cluster, newcomer, within_s=40 if loss == HEAVY_LOSS else 20)
    assert cluster.peers[newcomer].entry_count >= held
    assert changes(cluster, newcomer) == ["CaughtUp"]
    if loss == 0:
        for _ in range(500):
            cluster.submit(0, limit())
            cluster.run_for(0.01)
        assert changes(cluster, newcomer) == ["CaughtUp"], "it stays caught up under load"


def test_lone_peer_is_caught_up_at_once_and_partitioned_peer_falls_behind() -> None:
    assert cluster_of(1).peers[0].caught_up
    cluster = cluster_of(3, settled_s=2)
    assert [peer.caught_up for peer in cluster.peers] == [True] * 3
    cluster.partition({0})
    cluster.run_for(10)
    assert [peer.caught_up for peer in cluster.peers] == [False, True, True]
    (behind,) = events_of(cluster, 0, gb.FellBehind)
    assert behind.reason == "no link is left"
    cluster.heal()
    cluster.run_for(5)
    assert cluster.peers[0].caught_up


@pytest.mark.long
@pytest.mark.release
def test_peer_reports_falling_behind_while_it_fetches_a_backlog() -> None:
    """The link carries 20 kB a second, and the other side has written 200 kB."""
    slow = gb.sim.Link(latency=(0.01, 0.02), bandwidth=20_000)
    cluster = cluster_of(4, settled_s=3, link=slow)
    cluster.partition({0, 1})
    cluster.run_for(10)
    for _ in range(400):
        cluster.submit(2, [limit()] * 60)
        cluster.run_for(0.05)
    assert cluster.peers[0].caught_up, "the backlog is not visible across the partition"
    cluster.heal()
    for _ in range(600):
        cluster.run_for(0.1)
        if not cluster.peers[0].caught_up:
            break
    assert changes(cluster, 0)[-1] == "FellBehind"
    assert cluster.peers[0].entry_count < 400
    while not cluster.peers[0].caught_up:
        cluster.run_for(0.1)
    assert cluster.peers[0].entry_count == 400


@pytest.mark.long
@pytest.mark.parametrize(
    "adversary", release_except([Claimer, Withholder, FarFuture], Withholder, FarFuture)
)
def test_byzantine_peer_cannot_prevent_catching_up(adversary: type) -> None:
    cluster = cluster_of(4, seed=2)
    trade(cluster, 60, at=[0, 1, 2])
    adversary(cluster, 3).begin()
    cluster.run_for(5)
    newcomer = cluster.join()
    assert trade_until_caught_up(cluster, newcomer, within_s=10) < 7
    assert cluster.peers[newcomer].entry_count >= 60
    cluster.run_for(60)
    transitions = changes(cluster, newcomer)
    assert transitions.count("FellBehind") <= 1, "at most one false claim per link is accepted"
    assert cluster.peers[newcomer].caught_up


class Line:
    """Peers that dial only their contacts. Ann has ``ORDER_COUNT`` orders, and a narrow line."""

    ORDER_COUNT = 400

    def __init__(self, stack: AsyncExitStack) -> None:
        self._stack = stack
        self.network = gb.MemoryNetwork(link=self._link)
        self._genesis = gb.Genesis("line", [gb.Market("TEA")])
        self._count = 0

    @staticmethod
    def _link(sender: object, receiver: object) -> gb.Link:
        is_narrow = "ann" in f"{sender}{receiver}"
        return gb.Link(latency=0.01, bandwidth=10_000 if is_narrow else None)

    async def open(self, name: str, *contacts: str, **options: object) -> gb.Peer:
        self._count += 1
        key = gb.Keypair.from_seed(bytes([self._count]) * 32)
        transport = self.network.transport(name)
        opening = gb.open_peer(
            self._genesis, key, transport=transport, bootstrap=contacts, seed=1, **options
        )
        return await self._stack.enter_async_context(opening)

    async def open_ann(self) -> gb.Peer:
        ann = await self.open("ann")
        for _ in range(self.ORDER_COUNT):
            await ann.submit(gb.LimitOrder("TEA", "buy", price=1, quantity=1))
        return ann


@pytest.mark.long
@virtual_time
@pytest.mark.parametrize(
    "contacts",
    [
        {"cat": ["bob"]},
        {"cat": ["bob", "dan"], "dan": ["bob", "cat"], "eve": ["bob", "cat", "dan"]},
        {"cat": ["bob"], "dan": ["cat"], "eve": ["dan"]},
    ],
    ids=["one", "mesh", "chain"],
)
async def test_newcomers_wait_for_a_contact_that_is_still_fetching(contacts) -> None:
    async with AsyncExitStack() as stack:
        line = Line(stack)
        await line.open_ann()
        pairs = [[name, other] for name in contacts for other in contacts[name]]
        line.network.partition(["ann", "bob"], *pairs)
        bob = await line.open("bob", "ann")
        await trio.sleep(0.5)
        newcomers = [await line.open(name, *contacts[name]) for name in contacts]
        counts, times_s = [], {}

        async def wait(peer: gb.Peer) -> None:
            await peer.wait_until_caught_up()
            counts.append(len(peer.book("TEA").orders))
            times_s[peer] = trio.current_time()

        async with trio.open_nursery() as nursery:
            for peer in (bob, *newcomers):
                nursery.start_soon(wait, peer)
        assert set(counts) == {Line.ORDER_COUNT}
        assert max(times_s.values()) - times_s[bob] < 1.5, "they do not hold each other"


@pytest.mark.long
@virtual_time
async def test_peer_falls_behind_while_its_only_link_is_fetching() -> None:
    async with AsyncExitStack() as stack:
        line = Line(stack)
        await line.open_ann()
        line.network.partition(["ann", "bob"], ["bob", "cat"])
        bob, cat = await line.open("bob"), await line.open("cat", "bob")
        await cat.wait_until_caught_up()
        bob.join("ann")
        with trio.fail_after(4):
            while cat.caught_up:
                await trio.sleep(0.05)
        assert bob.entry_count < Line.ORDER_COUNT
        await cat.wait_until_caught_up()
        assert len(cat.book("TEA").orders) == Line.ORDER_COUNT


@pytest.mark.long
@virtual_time
async def test_source_does_not_wait_for_the_peers_that_fetch_from_it() -> None:
    """Bob and Cat fetch from Ann and from each other, and Ann has just returned."""
    async with AsyncExitStack() as stack:
        line = Line(stack)
        ann = await line.open_ann()
        bob, cat = await line.open("bob"), await line.open("cat", "bob")
        await trio.sleep(1)
        ann.join("bob")
        ann.join("cat")
        await trio.sleep(0.01)
        assert not ann.caught_up
        with trio.fail_after(1.5):
            await ann.wait_until_caught_up()
        assert bob.entry_count < Line.ORDER_COUNT > cat.entry_count


@pytest.mark.long
def test_peers_that_restart_together_in_a_busy_market_do_not_hold_each_other() -> None:
    cluster = cluster_of(6, link=gb.sim.Link(latency=(0.005, 0.05)), settled_s=2)
    returning = [3, 4, 5]
    for index in returning:
        cluster.crash(index)
    trade(cluster, 100, at=[0, 1, 2])
    for index in returning:
        cluster.restart(index)
    assert sum(trade_until_caught_up(cluster, index, within_s=3) for index in returning) < 3
