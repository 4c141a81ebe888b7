"""The work for a revision does not grow with the earlier ones, and a continuation drops those."""

from collections import Counter

import pytest
from support.scenario import limit
from support.trio_peers import keypair

import gossipbook as gb
from bench.worlds import growth
from gossipbook.finality.replica import checkpointer
from gossipbook.genesis import market as market_module
from gossipbook.replica.checkpoint import Checkpoint
from gossipbook.replica.listed_markets import Units
from gossipbook.sim import Cluster, peer_key

HALT = gb.ListMarket(gb.Market("TEA", closes=gb.HALTED))
REOPEN = gb.ListMarket(gb.Market("TEA"), clear="closes")


@pytest.fixture
def calls(monkeypatch):
    """Count the calls that validate a key, convert or encode a revision, or store a checkpoint."""
    counts = Counter()

    def count(owner, name):
        function = getattr(owner, name)

        def counted(*args):
            counts[name] += 1
            return function(*args)

        monkeypatch.setattr(owner, name, counted)

    count(market_module, "_is_valid_key")
    count(gb.Market, "fields")
    count(Units, "between")
    count(Checkpoint, "encode")
    return counts


@pytest.mark.long
def test_work_for_a_revision_is_independent_of_the_earlier_ones(calls):
    ratios = growth.ratios(growth.revisions, 9, calls.total)
    assert ratios["revisions"] < 11 and ratios["latest_revision"] < 1.1
    assert ratios["revised_store"] < 4 and ratios["revised_file"] < 2


@pytest.mark.long
def test_large_checkpoints_of_revisions_are_stored_in_batches(monkeypatch):
    monkeypatch.setattr(checkpointer, "STORED_BYTES_PER_INTERVAL", 1)
    cluster, starts = Cluster(gb.Genesis("club", [gb.Market("TEA")]), peers=1, witnesses=1), set()
    (peer,) = cluster.peers
    for change in (HALT, REOPEN) * 18:
        cluster.approve(0, change)
        cluster.run_for(0.5)
        starts.add(peer.replica.checkpoints[0].number)
        assert len(peer.replica.checkpoints) <= 24
    assert len(starts) == 3  # the genesis, and after 24 and 32 revisions
    cluster.crash(0)
    cluster.restart(0)
    assert len(peer.genesis.later_revisions) == 36


def test_revisions_that_share_rows_are_read_as_they_were_written(tmp_path):
    first, second = keypair(1).peer_id, keypair(2).peer_id
    rows = {first: gb.Funds(5, 500)}
    revisions = [
        gb.Market("TEA", funds=rows),
        gb.Market("TEA", funds=rows, closes=gb.HALTED),
        gb.Market("TEA", funds=rows | {second: gb.Funds(5, 500)}),
        gb.Market("TEA", "0.1", funds={first: gb.Funds(5, 50), second: gb.Funds(5, 50)}),
        gb.Market("TEA", "0.01", funds={first: gb.Funds(5, 50)}),
        gb.Market("TEA", "0.01"),
    ]
    gb.Genesis("club", [gb.Market("TEA")]).with_revisions(revisions).save(tmp_path / "network")
    loaded = gb.Genesis.load(tmp_path / "network").later_revisions
    decoded = market_module.decode_revisions(market.fields() for market in revisions)
    for markets in (loaded, decoded):
        assert [*markets] == revisions
        assert [market.fields() for market in markets] == [market.fields() for market in revisions]


def test_continuation_drops_old_revisions_and_makes_a_witness_a_plain_member():
    funds = {peer_key(index): gb.Funds(5, 500) for index in range(2)}
    cluster = Cluster(gb.Genesis("club", [gb.Market("TEA", funds=funds)]), peers=2, witnesses=2)
    kept, former = cluster.peers
    for change in (HALT, REOPEN):
        cluster.propose(change)
    cluster.run_until_converged()
    kept.place(limit("sell", 10, 2, market="TEA"))
    former.place(limit("buy", 10, 1, market="TEA"))
    cluster.run_for(1)  # the other witness may still lack the last vote
    ledger, markets = former.ledger("TEA"), cluster.genesis.markets
    for index in range(2):
        cluster.leave(index)
    terms = cluster.genesis.changed(witnesses=[kept.peer_id])
    network = cluster.continue_network(0, terms, words=[cluster.last_word(1)])
    for index in range(2):
        cluster.restart(index, network=network)
    cluster.run_for(5)
    assert (former.genesis.revisions, former.membership.witnesses) == (markets, (kept.peer_id,))
    assert (former.ledger("TEA"), former.available("TEA")) == (ledger, (6, 490))
    assert former.place(limit("buy", 10, 1, market="TEA")).state == "filled"
