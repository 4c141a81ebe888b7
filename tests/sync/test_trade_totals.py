"""Certified trade totals in a network that has not been upgraded from release 0.3. All peers must
agree on the totals of pruned trades, despite Byzantine or outdated peers.

``tests/consensus/test_activation.py`` covers the upgrade seal, after which checkpoints hold the
totals.
"""

from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from support.message_examples import SEALED, SUMS, SUMS_DIGEST, WITNESSES
from support.repetition import repeated
from support.scenario import limit, trade

import gossipbook as gb
from gossipbook.consensus.activation import Activation
from gossipbook.gossip.interface import Input, Received
from gossipbook.market_data import Aggregate, Candles, Position, Positions
from gossipbook.peer.peer import _final_part as final_part
from gossipbook.protocol.messages import decode_message, encode_message
from gossipbook.replica.trade_sums import TradeSums
from gossipbook.sync import trade_totals
from gossipbook.sync.trade_totals import SumsPart, SumVote, SumVotes

GENESIS = gb.Genesis("sums", [gb.Market("ONE"), gb.Market("TWO")], checkpoint_every=20)
SECOND = timedelta(seconds=1)
BEGAN = datetime(2026, 1, 1, tzinfo=UTC)


@pytest.fixture(autouse=True)
def never_upgraded(monkeypatch: pytest.MonkeyPatch) -> None:
    """Prevent the network's protocol upgrade, as a linked peer that runs release 0.3 would."""
    monkeypatch.setattr(Activation, "_evaluate_readiness", lambda _: False)


def restart_without_totals(cluster: gb.sim.Cluster, *indexes: int) -> None:
    """Restart peers on stores like those of the first release, which persisted no totals."""
    for index in indexes:
        cluster.leave(index)
    for index in indexes:
        store = cluster.peers[index].store
        if store.checkpoint is not None:
            store.checkpoint = replace(store.checkpoint, beside=b"")
        cluster.restart(index)


def positions(peer: gb.sim.SimulatedPeer) -> list[object]:
    authors = sorted(peer.replica.logs)
    return [peer.position(market, author) for market in ("ONE", "TWO") for author in authors]


def traded(cluster: gb.sim.Cluster, index: int) -> Counter[object]:
    """Return the quantities that each author bought and sold, from all of a peer's updates."""
    sums: Counter[object] = Counter()
    for update in cluster.peers[index].updates:
        for sign, events in ((-1, update.undone), (1, update.events)):
            for event in events:
                for fill in event.fills if isinstance(event, gb.Trade) else ():
                    sums[update.market, fill.order_id.author, fill.side] += sign * fill.quantity
    return sums


def wait_until_agreed(cluster: gb.sim.Cluster, within_s: float = 30) -> None:
    until_s = cluster.now + within_s
    while not all(peer.replica.pruned_history.is_certified for peer in cluster.correct_peers):
        assert cluster.now < until_s, "some peer has no certified totals"
        cluster.run_for(0.1)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
def test_positions_survive_pruning_downtime_and_store_loss(seed: int) -> None:
    cluster = gb.sim.Cluster(GENESIS, peers=5, seed=seed, witnesses=4, watched=True)
    cluster.run_for(0.5)
    trade(cluster, 60, at=[0, 1, 2], seed=seed)
    cluster.leave(3)
    trade(cluster, 80, at=[0, 1, 2], seed=seed + 1)
    cluster.restart(3)
    cluster.crash(2)
    cluster.restart(2, "lost")
    cluster.run_until_converged(30)
    wait_until_agreed(cluster)
    newcomer = cluster.join()
    cluster.run_until_converged(30)
    wait_until_agreed(cluster, within_s=5)
    known = traded(cluster, 0)
    for peer in cluster.peers:
        assert peer.replica.checkpoints[0].number > 0, "nothing was pruned"
        assert peer.position_since("ONE") == datetime(1970, 1, 1, tzinfo=UTC), newcomer
        for (market, author, side), quantity in known.items():
            position = peer.position(market, author)
            assert quantity == (position.bought if side == "buy" else position.sold)


@pytest.mark.parametrize("seed", repeated(range(30)))
def test_aggregates_stay_correct_at_peer_that_missed_pruned_trades(seed: int) -> None:
    cluster = gb.sim.Cluster(GENESIS, peers=5, seed=seed, witnesses=4, watched=True)
    cluster.run_for(0.5)
    trade(cluster, 60, at=[0, 1, 2, 4], seed=seed)
    cluster.partition([4])
    trade(cluster, 120, at=[0, 1, 2], seed=seed + 1)
    trade(cluster, 10, at=[4], seed=seed + 1)
    cluster.heal()
    cluster.run_until_converged(30)
    wait_until_agreed(cluster)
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


def test_position_is_unknown_while_trade_totals_are_missing() -> None:
    cluster = gb.sim.Cluster(GENESIS, peers=4, witnesses=4)
    cluster.run_for(0.5)
    trade(cluster, 80, at=[0, 1, 2, 3])
    for peer in cluster.peers:
        peer.outgoing = is_not_sum_vote
    newcomer = cluster.peers[cluster.join()]
    cluster.run_for(3)
    assert not newcomer.caught_up, "it waits up to five seconds for the totals"
    cluster.run_for(4)
    assert newcomer.caught_up
    with pytest.raises(gb.PositionUnknown, match="wait_until_caught_up"):
        newcomer.position("ONE")
    with pytest.raises(gb.PositionUnknown):
        newcomer.position_since("ONE")


def test_trade_totals_are_reset_if_only_one_witness_signs_them() -> None:
    cluster = gb.sim.Cluster(GENESIS, peers=4, witnesses=4, watched=True)
    cluster.run_for(0.5)
    trade(cluster, 80, at=[0, 1, 2, 3])
    cluster.run_until_converged(30)
    cluster.peers[3].outgoing = is_not_sum_vote
    restart_without_totals(cluster, 1, 2)
    cluster.run_for(15)
    assert not cluster.peers[1].replica.pruned_history.is_certified, (
        "one signature must not suffice"
    )
    wait_until_agreed(cluster, within_s=60)
    assert cluster.peers[1].position_since("ONE") > cluster.peers[0].position_since("ONE")


def is_not_sum_vote(data: bytes) -> bool:
    return not isinstance(decode_message(data, max_size=1 << 20), SumVotes)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
def test_peers_agree_on_start_of_trade_totals_after_staggered_update(
    seed: int,
) -> None:
    """The peers' software is updated in two groups. The first group is a quorum, and keeps trading.
    The second group is partitioned from the first until it is updated too.
    """
    cluster = gb.sim.Cluster(GENESIS, peers=6, witnesses=4, seed=seed)
    trade(cluster, 90, at=range(6), seed=seed)
    late = [seed, 4]
    quorum = [index for index in range(6) if index not in late]
    cluster.partition(late)
    restart_without_totals(cluster, *quorum)
    cluster.run_for(2)
    trade(cluster, 90, at=quorum, seed=seed)
    restart_without_totals(cluster, *late)
    cluster.heal()
    cluster.run_until_converged(30)
    wait_until_agreed(cluster)
    before = {peer.index: positions(peer) for peer in cluster.peers}
    assert len({peer.position_since("ONE") for peer in cluster.peers}) == 1
    assert all(theirs == before[0] for theirs in before.values())
    assert cluster.peers[0].position_since("ONE") > BEGAN + timedelta(seconds=1)
    bid = cluster.submit(0, limit("buy", 200, 7))
    cluster.run_until_converged(30)
    cluster.submit(1, gb.MarketOrder("ONE", "sell", quantity=7))
    trade(cluster, 45, at=range(6))
    cluster.run_until_converged(30)
    after = {peer.index: positions(peer) for peer in cluster.peers}
    assert all(theirs == after[0] for theirs in after.values()) and after != before, bid


def test_sole_witness_resumes_trade_totals_after_software_update() -> None:
    cluster = gb.sim.Cluster(GENESIS, peers=1, witnesses=1)
    trade(cluster, 80, at=[0])
    restart_without_totals(cluster, 0)
    cluster.run_for(1)
    first = cluster.peers[0].position("ONE")
    cluster.submit(0, [gb.CancelOrder(order.order_id) for order in cluster.peers[0].orders("ONE")])
    cluster.submit(0, [limit("buy", 200, 7), gb.MarketOrder("ONE", "sell", quantity=7)])
    assert cluster.peers[0].position("ONE").bought == first.bought + 7


def test_trade_totals_are_downloaded_in_parts_over_lossy_links(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(trade_totals, "PART_BYTES", 100)
    cluster = gb.sim.Cluster(GENESIS, peers=4, witnesses=4, link=gb.Link(loss=0.3), seed=6)
    cluster.run_for(0.5)
    trade(cluster, 120, at=[0, 1, 2, 3])
    cluster.join()
    cluster.run_until_converged(60)
    wait_until_agreed(cluster)
    assert positions(cluster.peers[4]) == positions(cluster.peers[0])
    assert cluster.peers[4].statistics().gossip.received_count["SumsPart"] > 1


class HoldingCluster(gb.sim.Cluster):
    """A cluster that withholds from peer 4 the messages for which ``holds`` returns True."""

    def __init__(self, peers: int, seed: int) -> None:
        self.holds: Callable[[object], bool] = lambda message: False
        self.held: list[Received] = []
        super().__init__(GENESIS, peers=peers, witnesses=4, seed=seed)
        self.run_for(0.5)
        trade(self, 60, at=range(4))

    def _give(self, peer: gb.sim.SimulatedPeer, event: Input) -> None:
        if (
            peer.index == 4
            and isinstance(event, Received)
            and self.holds(decode_message(event.data, max_size=len(event.data)))
        ):
            self.held.append(event)
        else:
            super()._give(peer, event)


@pytest.mark.long
@pytest.mark.parametrize("seed", [1, 2])
def test_trade_totals_are_requested_again_if_pruned_during_download(
    seed: int,
) -> None:
    cluster = HoldingCluster(4, seed)
    cluster.holds = lambda message: isinstance(message, SumsPart)
    trade(cluster, 60, at=range(4))
    cluster.run_for(2)  # until every peer has pruned, so that the newcomer lacks the totals
    newcomer = cluster.peers[cluster.join()]
    while not cluster.held:
        assert cluster.now < 30, "the newcomer fetches no trade totals"
        trade(cluster, 1, at=[0])
    latest = newcomer.replica.checkpoints[-1].number
    while newcomer.replica.checkpoints[0].number <= latest:
        assert cluster.now < 60, "the newcomer does not prune"
        trade(cluster, 1, at=[0])
    cluster.holds = lambda message: False
    for part in cluster.held:
        cluster._give(newcomer, part)
    wait_until_agreed(cluster)
    cluster.run_until_converged(30)
    assert positions(newcomer) == positions(cluster.peers[0])


def test_missing_votes_on_trade_totals_are_requested_until_they_arrive() -> None:
    """The peer must obtain the votes in order to pass them on. A new peer may join at any time, and
    may be linked to this peer only.
    """
    cluster = HoldingCluster(8, seed=0)
    unblocked: set[int] = set()
    cluster.holds = lambda message: (
        isinstance(message, SumVotes) and cluster._last_sender not in unblocked
    )
    trade(cluster, 40, at=range(8))
    cluster.run_for(15)
    unblocked.add(0)
    newcomer = cluster.peers[cluster.join()]
    cluster.partition(range(8), {4, newcomer.index})
    cluster.run_for(3)
    assert (
        newcomer.replica.checkpoints[0].number > 0 and newcomer.replica.pruned_history.is_certified
    )
    assert positions(newcomer) == positions(cluster.peers[0])


# ---------------------------------------------------------------- validation


def vote(witness: int, since: int = 0, digest: bytes = SUMS_DIGEST) -> SumVote:
    author = WITNESSES[witness]
    return SumVote(1, since, digest, author.author).signed_by(author.keypair, SEALED.network_id)


def test_trade_totals_vote_is_invalid_if_any_signed_field_is_changed() -> None:
    valid = vote(0)
    assert valid.is_good(SEALED.network_id)
    assert not valid.is_good(bytes(32))
    for changed in (
        valid._replace(number=2),
        valid._replace(since=1),
        valid._replace(digest=bytes(32)),
        valid._replace(witness=WITNESSES[1].author),
    ):
        assert not changed.is_good(SEALED.network_id)


def test_trade_totals_vote_is_rejected_if_it_starts_after_its_checkpoint() -> None:
    frame = encode_message(SumVotes((vote(0, since=2),)))
    with pytest.raises(gb.ProtocolViolation, match="later"):
        decode_message(frame, max_size=1 << 20)


def test_encoding_of_trade_totals_is_lossless_and_canonical() -> None:
    sums = TradeSums.decode(SUMS, SEALED)
    backwards = replace(sums, markets=(dict(reversed(sums.markets[0].items())),))
    assert backwards.encode() == SUMS
    assert sums.adds_up_to([(500, 3_200_000)]) and not sums.adds_up_to([(500, 3_200_001)])


@pytest.mark.parametrize("malformed", [b"", b"\0", SUMS[:-1], SUMS + b"\0"])
def test_decode_rejects_malformed_trade_totals(malformed: bytes) -> None:
    with pytest.raises(gb.EncodingError):
        TradeSums.decode(malformed, SEALED)
