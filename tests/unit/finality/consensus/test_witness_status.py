"""Witness status: every peer reports which witnesses do not vote, and why."""

from datetime import timedelta

import pytest
from support.lies import ORDER, Club
from support.scenario import cluster_of, events_of, limit, trade

import gossipbook as gb
from gossipbook.finality.consensus.messages import Seals, Votes
from gossipbook.finality.consensus.witness_status import WIRE_PROBLEMS, CannotVote
from gossipbook.genesis import EPOCH
from gossipbook.gossip.framework.witness_events import LAST_RESORT, can_recover


def problems(cluster: gb.sim.Cluster, at: int) -> list[str | None]:
    return [
        next(
            witness.problem
            for witness in cluster.peers[at].witnesses
            if witness.peer_id == peer.peer_id
        )
        for peer in cluster.peers[: len(cluster.genesis.witnesses)]
    ]


def lose_stores(cluster: gb.sim.Cluster, *lost: int) -> None:
    for index in lost:
        cluster.crash(index)
    for index in lost:
        cluster.restart(index, store="lost")


@pytest.mark.long
def test_losing_two_of_five_witness_stores_is_reported_as_unrecoverable() -> None:
    cluster = cluster_of(6, witnesses=5, settled_s=3)  # peer 5 is not a witness
    trade(cluster, 10, at=[0, 1, 2, 3, 4, 5])
    cluster.run_for(1)
    lose_stores(cluster, 3, 4)
    cluster.run_for(3)
    trade(cluster, 5, at=[0, 5])
    cluster.run_for(20)
    for index in range(6):
        assert problems(cluster, index) == [None] * 3 + ["lost votes"] * 2, index
        (stalled,) = events_of(cluster, index, gb.FinalityStalled)[-1:]
        assert isinstance(stalled, gb.FinalityStalled) and not stalled.can_recover
        assert LAST_RESORT in str(stalled)
        assert cluster.peers[3].peer_id.hex()[:8] in str(stalled)
        assert (stalled.present, stalled.needed) == (5, 4)


@pytest.mark.long
def test_finality_recovers_after_one_of_five_witnesses_loses_its_store() -> None:
    cluster = cluster_of(5, witnesses=5, settled_s=3)
    trade(cluster, 10, at=[0, 1, 2, 3, 4])
    cluster.run_for(1)
    lose_stores(cluster, 4)
    seen = []
    for _ in range(100):
        cluster.run_for(0.1)
        seen.append(problems(cluster, 0)[4])
    assert seen[-1] is None
    assert can_recover(cluster.peers[0].witnesses, 4)


@pytest.mark.long
def test_offline_witness_is_reported_with_time_of_disconnect() -> None:
    cluster = cluster_of(4, witnesses=4, settled_s=3)
    cluster.leave(2)
    left_at = EPOCH + timedelta(microseconds=cluster.epoch_us + cluster.now_us)
    cluster.run_for(60)
    statuses = cluster.peers[0].witnesses
    (status,) = [witness for witness in statuses if witness.problem]
    assert status.peer_id == cluster.peers[2].peer_id and status.problem == "away"
    assert status.away_since is not None
    assert abs(status.away_since - left_at) < timedelta(seconds=1)
    cluster.crash(0)
    cluster.restart(0)
    cluster.run_for(3)
    (status,) = [witness for witness in cluster.peers[0].witnesses if witness.problem]
    assert status.away_since is None, "not linked since this peer restarted"
    cluster.restart(2)
    cluster.run_for(5)
    assert problems(cluster, 0) == [None] * 4


@pytest.mark.long
def test_full_disk_and_wrong_clock_are_reported_until_fixed() -> None:
    cluster = cluster_of(5, witnesses=5, settled_s=3)
    cluster.set_store_failing(1, True)
    cluster.set_clock_offset(2, 7_200)
    trade(cluster, 3, at=[0])
    cluster.run_for(20)
    for index in range(5):
        assert problems(cluster, index) == [None, "disk", "clock", None, None], index
    (stalled,) = events_of(cluster, 0, gb.FinalityStalled)
    assert isinstance(stalled, gb.FinalityStalled) and stalled.can_recover
    cluster.set_store_failing(1, False)
    cluster.set_clock_offset(2, 0)
    cluster.run_for(10)
    assert problems(cluster, 0) == [None] * 5
    assert events_of(cluster, 0, gb.FinalityResumed)


@pytest.mark.long
def test_stall_is_reported_again_when_it_becomes_unrecoverable() -> None:
    cluster = cluster_of(4, witnesses=4, settled_s=3)
    trade(cluster, 10, at=[0, 1, 2, 3])
    cluster.run_for(1)
    cluster.crash(2)
    cluster.crash(3)
    cluster.submit(0, limit())
    cluster.run_for(30)
    cluster.restart(2, store="lost")
    cluster.restart(3, store="lost")
    cluster.run_for(30)
    stalls = events_of(cluster, 0, gb.FinalityStalled)
    assert [event.can_recover for event in stalls if isinstance(event, gb.FinalityStalled)] == [
        True,
        False,
    ]


@pytest.mark.parametrize("witnesses", [1, 2, 3, 4])
def test_healthy_network_reports_no_witness_problems(witnesses: int) -> None:
    cluster = cluster_of(witnesses, witnesses=witnesses, settled_s=3)
    assert problems(cluster, 0) == [None] * witnesses
    trade(cluster, 10, at=range(witnesses))
    cluster.run_for(1)
    assert problems(cluster, 0) == [None] * witnesses


@pytest.mark.parametrize(("reason", "problem"), [(2, "disk"), (len(WIRE_PROBLEMS), "unknown")])
def test_reported_problem_expires_after_three_ping_intervals(reason: int, problem: str) -> None:
    cluster = cluster_of(2, witnesses=1)
    member = cluster.peers[1].running
    monitor, (link,) = member.finality.consensus.witness_monitor, member.links
    monitor.on_cannot_vote(link, CannotVote(reason))
    for delay_us, expected in (2_999_999, problem), (1, None):
        monitor._outbox.now_us += delay_us
        assert [witness.problem for witness in monitor.witnesses()] == [expected]


def test_witness_that_only_lags_behind_its_first_vote_does_not_report_lost_votes() -> None:
    """With one more lost store, the others would advise ending the network."""
    club = Club(4, witnesses=4)
    club.run_for(2)
    club.peers[0].place(ORDER)
    club.partition({3})
    lagging = club.peers[3].running.finality.consensus
    lagging.eligibility.record.votes_from = lagging.voting.number + 2
    assert problems(club, 3)[3] == "lost votes"
    for _ in range(3):
        club.peers[0].place(ORDER)
    for index in range(3):
        club.withhold(index, Seals, Votes)
    club.heal()
    club.run_for(6)
    assert lagging.eligibility.record.has_lost_votes and problems(club, 0) == [None] * 4
