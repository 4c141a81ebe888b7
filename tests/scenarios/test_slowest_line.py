"""On a line of 4 kB/s, large transfers close no link, and nothing is fetched twice."""

import pytest
from support.geneses import with_witness_terms
from support.repetition import distinct
from support.scenario import events_of, limit

import gossipbook as gb
from gossipbook.finality.messages import decode_message
from gossipbook.gossip.fetching import GetEntries
from gossipbook.log.seal import pack_votes
from gossipbook.sim import Cluster

pytestmark = pytest.mark.long

BATCH = [limit("buy", 1_000 + step) for step in range(256)]
SINGLE = [limit()]


def pair(witnesses):
    genesis = with_witness_terms(gb.Genesis("lab", [gb.Market("ONE")]), checkpoint_every=1_000_000)
    cluster = Cluster(genesis, peers=2, witnesses=witnesses, seed=1)
    cluster.run_for(3)
    return cluster


def throttle(cluster, bytes_per_s):
    cluster.set_link(gb.Link(latency=(0.05, 0.08), bandwidth=bytes_per_s))


def check_transfer(cluster, begin, *, bytes_per_s):
    """Call ``begin``, and check that the second peer then gets all that the first has, at nearly
    the speed of the line, over one link, and with few other bytes.
    """
    sender, receiver = cluster.peers
    sizes_bytes = []
    cluster.on_message(lambda sent: sent.sender == 0 and sizes_bytes.append(len(sent.data)))
    earlier = events_of(cluster, 1, gb.PeerDown)
    begin()
    began_s = cluster.now
    cluster.run_for(1)
    while holdings(receiver) != holdings(sender):
        assert cluster.now < began_s + 60
        cluster.run_for(0.25)
    took_s = cluster.now - began_s
    cluster.run_for(3)

    statistics = receiver.statistics().gossip
    seals = sender.replica.seals if sender.genesis.witnesses else ()
    seal_bytes = sum(len(seal.encode()) + len(pack_votes(votes)) for seal, votes in seals)
    needed_bytes = statistics.novel_bytes + seal_bytes
    assert events_of(cluster, 1, gb.PeerDown) == earlier
    assert statistics.duplicate_entries == 0
    assert sum(sizes_bytes) < 1.3 * needed_bytes
    assert took_s < 1.3 * needed_bytes / bytes_per_s + 1


def holdings(peer):
    return peer.entry_count, peer.replica.sealed.number


def check_return(cluster):
    cluster.run_for(3)
    throttle(cluster, 4_000)
    check_transfer(cluster, lambda: cluster.restart(1), bytes_per_s=4_000)


@pytest.mark.parametrize("witnesses", distinct([0, 1], in_ci=1))
@pytest.mark.parametrize(
    ("known", "orders", "count"),
    [(0, BATCH, 14), (1, BATCH, 14), (0, SINGLE, 400)],
    ids=["batches", "batches after a single order", "single orders"],
)
def test_returning_peer_fetches_its_missing_entries_once(witnesses, known, orders, count):
    cluster = pair(witnesses)
    for _ in range(known):
        cluster.submit(0, SINGLE)
        cluster.run_for(1)
    cluster.leave(1)
    for _ in range(count):
        cluster.submit(0, orders)
    check_return(cluster)


def test_returning_peer_fetches_a_backlog_of_seals_once():
    cluster = pair(witnesses=1)
    cluster.leave(1)
    for _ in range(100):
        cluster.peers[0].place(SINGLE)
    assert cluster.peers[0].finality.seal == 100
    check_return(cluster)


@pytest.mark.parametrize("witnesses", distinct([0, 1], in_ci=1))
@pytest.mark.parametrize(("bytes_per_s", "quiet_s"), [(4_000, 1), (4_000, 25), (16_000, 1)])
def test_burst_of_pushes_closes_no_link(witnesses, bytes_per_s, quiet_s):
    cluster = pair(witnesses)
    throttle(cluster, bytes_per_s)
    cluster.run_for(quiet_s)  # after 10 s, both peers are idle

    def burst():
        for _ in range(30):
            cluster.submit(0, BATCH)

    check_transfer(cluster, burst, bytes_per_s=bytes_per_s)


def test_source_that_dies_is_not_given_the_allowance_of_its_response():
    cluster = gb.sim.Cluster(gb.Genesis("shop", [gb.Market("TEA")]), peers=4, witnesses=0, seed=1)
    cluster.run_for(3)
    cluster.crash(3)
    for price in range(1, 41):
        cluster.submit(0, gb.LimitOrder("TEA", "buy", price=price, quantity=1))
    cluster.run_for(2)
    asked_s = []

    def stop_first_source(message):
        if message.sender == 3 and not asked_s:
            decoded = decode_message(message.data, max_size=len(message.data))
            if type(decoded) is GetEntries and sum(count for *_, count in decoded.ranges) > 4:
                asked_s.append(cluster.now)
                cluster.call_at(0, lambda: cluster.sleep(message.receiver))

    cluster.on_message(stop_first_source)
    cluster.restart(3)
    while cluster.peers[3].entry_count < 40:
        cluster.run_for(0.05)
    assert cluster.now - asked_s[0] < 4
