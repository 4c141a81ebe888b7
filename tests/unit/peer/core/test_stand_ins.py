"""Test networks give the funds of a genesis, and of proposed listings, to their own peers."""

import pytest
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook import testing
from gossipbook.sim import Cluster, peer_key
from gossipbook.testing import Begin, End, KeyLoss, MarketListing, RunFor

REAL = sorted(gb.Keypair.from_seed(bytes([number]) * 32).peer_id for number in range(3))
ONE, TWO, THREE = gb.Funds(1), gb.Funds(2), gb.Funds(3)


def genesis_with(funds, members=REAL):
    return gb.Genesis("club", [gb.Market("X", "0.5", funds=funds)], members, witnesses=REAL[2:])


NETWORKS = {
    "for all": (genesis_with(ONE), [ONE, ONE, ONE]),
    "by peer": (genesis_with({peer_key(1): TWO, None: ONE}), [ONE, TWO, ONE]),
    "by member": (genesis_with(dict(zip(REAL, (ONE, TWO, THREE), strict=True))), [THREE, ONE, TWO]),
    "open": (genesis_with({peer_key(2): THREE}, None), [gb.Funds(), gb.Funds(), THREE]),
}


@pytest.mark.parametrize("name", NETWORKS)
def test_simulated_peers_receive_the_funds_defined_in_the_genesis(name):
    genesis, expected = NETWORKS[name]
    cluster = Cluster(genesis, peers=3, witnesses=1)
    assert [peer.available("X") for peer in cluster.peers] == expected
    cluster.run_for(1)
    offer = gb.LimitOrder("X", "sell", price=1, quantity=expected[2].quantity)
    assert cluster.peers[2].place(offer).state == "open"


@virtual_time
@pytest.mark.parametrize("name", NETWORKS)
async def test_real_peers_receive_the_funds_defined_in_the_genesis(name):
    genesis, expected = NETWORKS[name]
    async with gb.open_peers(genesis, 3) as peers:
        assert [peer.available("X") for peer in peers] == expected


def club(keys, *, named=True):
    """Return a genesis in which the three keys have one, two and three lots."""
    market = gb.Market("X", funds=dict(zip(keys, (ONE, TWO, THREE), strict=True)))
    members = dict(zip("cab", keys, strict=True)) if named else keys
    return gb.Genesis("club", [market], members, witnesses=keys)


async def simulated(genesis, count):
    return Cluster(genesis, peers=count).peers


async def opened(genesis, count):
    async with gb.open_peers(genesis, count) as peers:
        return peers


async def clustered(genesis, count):
    async with testing.open_cluster(genesis, count) as cluster:
        return cluster.peers


@virtual_time
@pytest.mark.parametrize("count", [1, 3])
@pytest.mark.parametrize("start", [simulated, opened, clustered])
async def test_network_of_named_members_does_not_depend_on_their_keys(start, count, caplog):
    other_keys = [gb.Keypair.from_seed(bytes([number]) * 32).peer_id for number in (7, 8, 9)]
    network_ids = set()
    for keys in (REAL, REAL[::-1], other_keys):
        peers = await start(club(keys), count)
        assert [peer.available("X") for peer in peers] == [ONE, TWO, THREE][:count]
        network_ids.add(peers[0].genesis.network_id)
    assert len(network_ids) == 1
    assert "a seed reproduces" not in caplog.text


@virtual_time
@pytest.mark.parametrize(
    ("genesis", "cause"),
    [
        (club(REAL, named=False), "keys without names have different funds"),
        (genesis_with(dict.fromkeys(REAL, ONE), None), "keys that no test peer replaces"),
        (genesis_with(dict.fromkeys(REAL, ONE)), None),
        (NETWORKS["by peer"][0], None),
    ],
)
async def test_dependence_on_the_keys_of_the_genesis_is_reported(genesis, cause, caplog):
    async with testing.open_cluster(genesis, 2) as cluster:
        await opened(genesis, 2)
    for text in (str(cluster.timeline), caplog.text):
        assert cause in text if cause else "a seed reproduces" not in text


def test_peer_key_refuses_anything_but_an_index():
    with pytest.raises(gb.UsageError, match="index of a peer"):
        peer_key(-1)


@pytest.mark.long
def test_printed_schedule_reproduces_its_market_listings():
    steps = Begin(KeyLoss(2)), End(0), RunFor(2000)
    steps += (
        Begin(MarketListing(gb.Market("X", funds={peer_key(2): THREE}, closes=gb.HALTED))),
        Begin(MarketListing(gb.Market("X"), clear="closes")),
    )
    schedule = testing.Schedule(3, gb.Link(), (0.001, 0.001), (0.0, 0.0), steps)
    names = {}
    exec(testing.recipe.source_of({"schedule": schedule}), names)

    def check(peers):
        assert [peer.available("X") for peer in peers] == [ONE, ONE, THREE]
        assert [market.closes for market in peers[0].genesis.revisions] == [None, gb.HALTED, None]

    testing.run_programs(names["schedule"], genesis_with(ONE), {}, check=check, grace=0)


def test_cluster_transcript_reproduces_market_revisions():
    cluster = Cluster(genesis_with({peer_key(1): TWO}), peers=2)
    cluster.run_for(1)
    cluster.propose(gb.ListMarket(gb.Market("X", funds={peer_key(0): ONE}, closes=gb.HALTED)))
    cluster.run_until_converged()
    names = {}
    exec(cluster.transcript(), names)
    again = names["cluster"]
    assert again.genesis.revisions == cluster.genesis.revisions
    assert [peer.available("X") for peer in again.peers] == [ONE, TWO]


def test_market_reopens_even_if_a_peer_missed_its_halt():
    cluster = Cluster(genesis_with(ONE), peers=3)
    cluster.run_for(1)
    cluster.partition({2})
    cluster.propose(gb.ListMarket(gb.Market("X", closes=gb.HALTED)))
    cluster.propose(gb.ListMarket(gb.Market("X"), clear="closes"))
    cluster.run_for(2)
    assert [market.closes for market in cluster.genesis.revisions] == [None, gb.HALTED, None]


def test_convergence_error_explains_why_a_listing_is_pending():
    cluster = Cluster(genesis_with(TWO), peers=1)
    cluster.peers[0].place(gb.LimitOrder("X", "sell", price=1, quantity=2))
    cluster.propose(gb.ListMarket(gb.Market("X", funds=ONE)))
    with pytest.raises(gb.NotConverged, match=r"yet to list X; .* would overdraw"):
        cluster.run_until_converged(1)
