"""Peers that synced to a checkpoint without trade totals obtain them at activation.

``tests/unit/finality/consensus/test_activation.py`` covers how the witnesses agree on the totals.
"""

from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any
from unittest.mock import patch

import pytest
from support.geneses import with_witness_terms
from support.lies import Club
from support.message_examples import SEAL, SEALED, SUMS
from support.repetition import repeated
from support.scenario import trade

import gossipbook as gb
from gossipbook.finality.consensus.activation import Activation
from gossipbook.finality.sync import totals_download
from gossipbook.gossip.overlay.pings import Pong
from gossipbook.log.seal import UpgradeSeal
from gossipbook.market_data import Aggregate, Candles, Position, Positions
from gossipbook.peer.subscriptions import final_part
from gossipbook.replica.trade_sums import TradeTotals

GENESIS = with_witness_terms(
    gb.Genesis("sums", [gb.Market("ONE"), gb.Market("TWO")]), checkpoint_every=20
)
SECOND = timedelta(seconds=1)


@pytest.fixture(autouse=True)
def activate(request: pytest.FixtureRequest) -> Callable[[gb.sim.Cluster], None]:
    """Prevent activation until the returned function is called, which also waits for it."""
    outdated = ExitStack()
    for rule in ("is_required", "is_due"):
        outdated.enter_context(patch.object(Activation, rule, False))
    request.addfinalizer(outdated.close)

    def run(cluster: gb.sim.Cluster) -> None:
        outdated.close()
        until_s = cluster.now + 30
        while not all(peer.replica.is_upgraded for peer in cluster.correct_peers):
            assert cluster.now < until_s, "some peer has not activated"
            cluster.run_for(0.1)

    return run


def positions(peer: gb.sim.SimulatedPeer) -> list[object]:
    authors = sorted(peer.replica.logs)
    return [peer.position(market, author) for market in ("ONE", "TWO") for author in authors]


def traded(cluster: gb.sim.Cluster, index: int) -> Counter[object]:
    """Return the quantities that each author bought and sold, from all of a peer's updates."""
    totals: Counter[object] = Counter()
    for update in cluster.peers[index].updates:
        for sign, events in ((-1, update.undone), (1, update.events)):
            for event in events:
                for fill in event.fills if isinstance(event, gb.Trade) else ():
                    totals[update.market, fill.order_id.author, fill.side] += sign * fill.quantity
    return totals


@pytest.mark.long
@pytest.mark.parametrize("seed", repeated(range(3), in_ci=1))
def test_positions_survive_pruning_downtime_and_store_loss(seed: int, activate) -> None:
    cluster = gb.sim.Cluster(GENESIS, peers=5, seed=seed, witnesses=4, watched=True)
    cluster.run_for(0.5)
    trade(cluster, 60, at=[0, 1, 2], seed=seed)
    cluster.leave(3)
    trade(cluster, 80, at=[0, 1, 2], seed=seed + 1)
    cluster.restart(3)
    cluster.crash(2)
    cluster.restart(2, "lost")
    cluster.run_until_converged(30)
    activate(cluster)
    newcomer = cluster.join()
    cluster.run_until_converged(30)
    known = traded(cluster, 0)
    for peer in cluster.peers:
        assert peer.replica.checkpoints[0].number > 0, "nothing was pruned"
        assert peer.position_since("ONE") == datetime(1970, 1, 1, tzinfo=UTC), newcomer
        for (market, author, side), quantity in known.items():
            position = peer.position(market, author)
            assert quantity == (position.bought if side == "buy" else position.sold)


@pytest.mark.long
@pytest.mark.parametrize("seed", repeated(range(30), in_ci=1))
def test_aggregates_stay_correct_at_peer_that_missed_pruned_trades(seed: int, activate) -> None:
    cluster = gb.sim.Cluster(GENESIS, peers=5, seed=seed, witnesses=4, watched=True)
    cluster.run_for(0.5)
    trade(cluster, 60, at=[0, 1, 2, 4], seed=seed)
    cluster.partition([4])
    trade(cluster, 120, at=[0, 1, 2], seed=seed + 1)
    trade(cluster, 10, at=[4], seed=seed + 1)
    cluster.heal()
    cluster.run_until_converged(30)
    activate(cluster)
    cluster.run_for(2)
    assert any(update.forgotten for update in cluster.peers[4].updates), "peer 4 missed no trades"
    for market in ("ONE", "TWO"):
        first = cluster.peers[0]
        candles = recorded_rows(
            Candles(SECOND), [update for update in first.updates if update.market == market]
        )
        for peer in cluster.peers:
            updates = [update for update in peer.updates if update.market == market]
            final = [part for part in map(final_part, updates) if part]
            live, sealed, fresh = Positions(), Positions(), Positions()
            rows = recorded_rows(live, updates)
            recorded_rows(sealed, final)
            recorded_rows(fresh, [peer.history(market)])
            for author in peer.replica.logs:
                expected = peer.position(market, author)
                assert live[author] == fresh[author] == rows.get(author, Position()) == expected
                assert sealed[author] == peer.position(market, author, final=True)
            late = recorded_rows(Candles(SECOND), [peer.history(market)])
            assert late.items() <= candles.items(), "a candle lacks some trades"
            assert len(late) < len(candles), "nothing was pruned"


def recorded_rows(aggregate: Aggregate[Any], updates: Iterable[gb.Update]) -> dict[Any, Any]:
    """Feed the updates to the aggregate. Upsert each changed row into a table, and return that
    table.
    """
    rows: dict[Any, Any] = {}
    for update in updates:
        changes = aggregate.feed(update) or {}
        rows.update(changes if isinstance(changes, dict) else {row.ms: row for row in changes})
    return rows


@pytest.mark.long
def test_trade_totals_are_downloaded_in_parts_over_lossy_links(
    monkeypatch: pytest.MonkeyPatch, activate
) -> None:
    monkeypatch.setattr(totals_download, "PART_BYTES", 100)
    cluster = gb.sim.Cluster(GENESIS, peers=4, witnesses=4, link=gb.Link(loss=0.3), seed=0)
    cluster.run_for(0.5)
    trade(cluster, 120, at=[0, 1, 2, 3])
    cluster.run_until_converged(60)
    for peer in cluster.peers:
        assert peer.replica.checkpoints[0].number > 0, "the newcomer could replay every trade"
    cluster.join()
    cluster.run_until_converged(60)
    activate(cluster)
    assert positions(cluster.peers[4]) == positions(cluster.peers[0])
    assert cluster.peers[4].statistics().gossip.received_count["SumsPart"] > 1


def test_download_starts_over_only_for_other_trade_totals() -> None:
    club = Club(2, witnesses=1)
    club.run_for(1)
    requested: list[bytes] = []
    club.lie(1, totals_download.GetSums, lambda request, _: requested.append(request.digest))
    first, second = b"a" * 32, b"b" * 32
    for digest in (first, first, second):
        seal = UpgradeSeal.of(SEAL, club.genesis.network_id, 0, digest, level=1)
        assert not club.peers[1].running.finality.totals_download.obtain(seal)
        club.send(0, totals_download.GetSums(0, bytes(32), 0))  # any input arms the timer
        club.run_for(0.1)
    assert requested == [first, second]


def test_lost_request_is_repeated_before_its_idle_link_is_given_up() -> None:
    club = Club(3, witnesses=1)
    club.run_for(30)
    sources: list[int] = []
    club.lie(1, totals_download.GetSums, lambda _, recipient: sources.append(recipient))
    seal = UpgradeSeal.of(SEAL, club.genesis.network_id, 0, b"a" * 32, level=1)
    club.peers[1].running.finality.totals_download.obtain(seal)
    club.send(0, totals_download.GetSums(0, bytes(32), 0))  # any input arms the timer
    club.run_for(0.9)
    assert len(sources) > 1 and len(set(sources)) == 1


@pytest.mark.parametrize(("sources", "timeout_s"), [(1, 10), (2, 1)])
def test_withheld_large_part_gets_its_allowance_only_from_a_sole_source(
    monkeypatch: pytest.MonkeyPatch, sources: int, timeout_s: int
) -> None:
    monkeypatch.setattr(totals_download, "most_bytes", lambda *_: totals_download.PART_BYTES)
    club = Club(1 + sources, witnesses=1)
    club.run_for(1)
    club.withhold(1, totals_download.GetSums)
    component = club.peers[1].running.finality.totals_download
    component.obtain(UpgradeSeal.of(SEAL, club.genesis.network_id, 0, b"a" * 32, level=1))
    club.send(0, totals_download.GetSums(0, bytes(32), 0))  # any input arms the timer
    club.run_for(0.1)
    source = dict(club.links_of(1))[component._download.link]
    club.withhold(source, Pong)  # a pong would prove that no part is in transit
    began_us = component._download.progress_us
    seconds = club.seconds_until(lambda: component._download.progress_us > began_us, at_most=15)
    assert seconds == pytest.approx(timeout_s, abs=0.5)


# ---------------------------------------------------------------- validation


def test_encoding_of_trade_totals_is_lossless_and_canonical() -> None:
    totals = TradeTotals.decode(SUMS, SEALED)
    backwards = replace(totals, markets=(dict(reversed(totals.markets[0].items())),))
    assert backwards.encode() == SUMS
    assert totals.adds_up_to([(500, 3_200_000)]) and not totals.adds_up_to([(500, 3_200_001)])


@pytest.mark.parametrize("malformed", [b"", b"\0", SUMS[:-1], SUMS + b"\0"])
def test_decode_rejects_malformed_trade_totals(malformed: bytes) -> None:
    with pytest.raises(gb.EncodingError):
        TradeTotals.decode(malformed, SEALED)
