"""TCP links: the times of retransmissions, and outages in the simulator and on a memory network."""

import pickle
from itertools import pairwise

import pytest
import trio
import trio.testing
from support.scenario import limit
from support.trio_peers import keypair
from unit.transport.suite import GENESIS, numbered

import gossipbook as gb
from gossipbook.errors import ConnectionLost
from gossipbook.randomness import SeededRandom
from gossipbook.transport.link_model import LinkModel
from gossipbook.transport.retransmission import Retransmission

TCP = gb.Link((0.03, 0.03), tcp=True)
DOWN = gb.Link((0.03, 0.03), loss=1, tcp=True)
"""The timeout of both is 0.3 s."""


@pytest.mark.parametrize(
    ("losses", "delay_ms"), [(0, 0), (1, 300), (2, 600), (3, 1_200), (4, 2_400)]
)
def test_timeout_doubles_after_the_tail_loss_probe(losses, delay_ms):
    assert Retransmission(60_000).delay_us(losses, sent_us=0) == 1_000 * delay_ms


def test_busy_link_repeats_a_message_soon_after_a_round_trip():
    timer = Retransmission(60_000)
    timer.delay_us(0, sent_us=0)
    assert timer.delay_us(1, sent_us=20_000) == 20_000 + 75_000


def test_lossy_link_delivers_everything_once_and_in_order():
    model = LinkModel(gb.Link((0.01, 0.09), loss=0.3, tcp=True), SeededRandom(1))
    sent_us = range(0, 2_000_000_000, 1_000_000)
    arrivals_us = [at_us for now_us in sent_us for at_us in model.arrivals(100, now_us)]
    assert len(arrivals_us) == len(sent_us)
    assert all(earlier <= later for earlier, later in pairwise(arrivals_us))
    late = [
        at_us for at_us, now_us in zip(arrivals_us, sent_us, strict=True) if at_us > now_us + 90_000
    ]
    assert 0.3 < len(late) / len(sent_us) < 0.6  # the lost ones, and those behind them


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"tcp": True, "duplication": 0.1}, "duplication=0.1 with tcp=True"),
        ({"tcp": True, "reordering": 0.1}, "reordering=0.1 with tcp=True"),
        ({"tcp": "yes"}, "tcp='yes'; give True or False"),
    ],
)
def test_settings_that_tcp_cannot_have_are_refused(options, message):
    with pytest.raises(gb.UsageError, match=message):
        gb.Link(**options)


def test_link_survives_pickling_and_printing():
    assert repr(TCP).endswith("bandwidth=None, tcp=True)")
    assert repr(gb.Link()).endswith("bandwidth=None)")
    assert pickle.loads(pickle.dumps(TCP)).tcp


def cut(network, outage, first, second):
    if outage == "loss":
        network.set_link(DOWN)
    elif outage == "partition":
        network.partition([first])
    else:  # only the acknowledgements are lost
        network.partition([second], one_way=True)


OUTAGES = "loss", "partition", "one way"


@pytest.mark.parametrize("outage", OUTAGES)
def test_simulated_outage_holds_an_order_until_its_retransmission(outage):
    config = gb.GossipConfig(compare_us=10**9, peers_us=10**9, ping_us=10**8)
    genesis = gb.Genesis("tcp", [gb.Market("TEA")])
    cluster = gb.sim.Cluster(genesis, peers=2, link=TCP, config=config, track_arrivals=True, seed=1)
    cluster.run_for(3)
    cut(cluster, outage, 0, 1)
    receipt = cluster.submit(0, limit(market="TEA"))
    cluster.run_for(1)
    cluster.heal()
    cluster.set_link(TCP)
    cluster.run_for(2)
    signed, arrived = cluster.arrivals(receipt)
    assert arrived.at_s - signed.at_s == pytest.approx(0.03 + 0.3 + 0.3 + 0.6)
    assert not cluster.counters.messages_lost + cluster.counters.messages_cut


@pytest.mark.parametrize("after_s", [0.01, 0.2])
def test_crashed_sender_retransmits_nothing(after_s):
    genesis = gb.Genesis("tcp", [gb.Market("TEA")])
    cluster = gb.sim.Cluster(genesis, peers=2, link=TCP, track_arrivals=True, seed=1)
    cluster.run_for(3)
    cluster.partition([0])
    receipt = cluster.submit(0, limit(market="TEA"))
    cluster.run_for(after_s)
    cluster.crash(0)
    cluster.run_for(0.1)
    cluster.heal()
    cluster.run_for(3)
    assert len(cluster.arrivals(receipt)) == 1
    assert cluster.counters.messages_cut


def test_order_for_a_sleeper_waits_for_its_retransmission():
    config = gb.GossipConfig(compare_us=10**9, peers_us=10**9, ping_us=10**8)
    genesis = gb.Genesis("tcp", [gb.Market("TEA")])
    cluster = gb.sim.Cluster(genesis, peers=2, link=TCP, config=config, track_arrivals=True, seed=1)
    cluster.run_for(3)
    cluster.sleep(1)
    receipt = cluster.submit(0, limit(market="TEA"))
    cluster.run_for(1)
    cluster.wake(1)
    cluster.run_for(2)
    signed, arrived = cluster.arrivals(receipt)
    assert arrived.at_s - signed.at_s == pytest.approx(0.03 + 0.3 + 0.3 + 0.6)


@pytest.mark.parametrize("outage", OUTAGES)
def test_memory_outage_holds_frames_and_the_close_in_order(outage):
    async def main():
        network = gb.MemoryNetwork(link=TCP)
        async with (
            network.transport("a").open(GENESIS, keypair(1)) as near,
            network.transport("b").open(GENESIS, keypair(2)) as far,
            trio.open_nursery() as nursery,
        ):
            sending = await near.dial(b"b", None)
            receiving = await far.accept()
            cut(network, outage, "a", "b")
            began_s = trio.current_time()
            await sending.send(numbered(3))
            await sending.aclose()

            async def heal():
                await trio.sleep(1)
                network.heal()
                network.set_link(TCP)

            nursery.start_soon(heal)
            assert list(await receiving.receive()) == numbered(3)
            assert trio.current_time() - began_s == pytest.approx(0.03 + 0.3 + 0.3 + 0.6)
            with pytest.raises(ConnectionLost):
                await receiving.receive()

    trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))
