"""No limit keeps a seal from being built or fetched, and one author cannot fill the hold-back
queue without limit.
"""

from functools import partial

import pytest
from reference.authors import TestAuthor
from support.lies import ORDER, Club

import gossipbook as gb
from gossipbook.book.order_types import IOC
from gossipbook.book.payload import BUY, Placement
from gossipbook.finality.consensus.messages import Votes
from gossipbook.finality.messages import encode_message
from gossipbook.finality.replica import seal_builder
from gossipbook.gossip.anti_entropy import AllHeads
from gossipbook.gossip.fetching import GetEntries, News
from gossipbook.gossip.forks import ForkProofs, GetIds
from gossipbook.log import author_log
from gossipbook.log.clock import hlc_at
from gossipbook.log.entry import encode_run, sign_entry, signed_header
from gossipbook.log.fork import prove_fork
from gossipbook.log.seal import FINAL
from gossipbook.replica import key_logs
from gossipbook.replica.key_logs import MAX_HELD_BYTES

CHEAT = 4
BID = Placement(0, BUY, price=1, quantity=1, order_type=IOC)
JUNK = b"x" * 64_000


def hlc_in(cluster, seconds):
    return hlc_at(cluster.peers[0].running.local_ms + int(seconds * 1_000))


def publish(club, entries, to=None, per_run=50):
    for first in range(0, len(entries), per_run):
        club.send(CHEAT, News((encode_run(entries[first : first + per_run]),)), to)
        club.run_for(0.02)


def running_club(peers=5, witnesses=4):
    club = Club(peers, witnesses=witnesses)
    club.peers[CHEAT].correct = False
    club.run_for(2)
    return club, TestAuthor(CHEAT + 1, club.genesis)


class TestForkWhileALongRunIsSealed:
    """The run is many times as long as the buffer of void entries."""

    RUN, BUFFER = 200, 16

    @pytest.fixture
    def sealing(self, monkeypatch):
        """Return a club in which witnesses 0 to 2 have voted final for the run, and learn of the
        fork before the votes arrive. Peers 3 and 5 have seen nothing.
        """
        monkeypatch.setattr(author_log, "MAX_WAITING", self.BUFFER)
        club, cheat = running_club(peers=6)
        club.partition({3, 5})
        due = hlc_in(club, 1)
        run = [cheat.write(BID, hlc=due) for _ in range(self.RUN)]
        publish(club, run)
        has_voted = set()

        def withhold_final_votes(index):
            def rewrite(message, recipient):
                if not any(vote.kind == FINAL for vote in message.votes):
                    return message
                has_voted.add(index)
                return None

            return rewrite

        for index in range(3):
            club.lie(index, Votes, withhold_final_votes(index))
        assert club.seconds_until(lambda: len(has_voted) == 3, at_most=5)
        other = cheat.branch(0).write(BID, hlc=due + 1)
        proof = prove_fork(club.genesis.network_id, signed_header(run[0]), signed_header(other))
        club.send(CHEAT, ForkProofs((proof.encode(),)))
        club.run_for(0.1)
        for index in range(3):
            club.lie(index, Votes, lambda message, recipient: message)
        return club, cheat, other

    def sealed_length(self, club, index, cheat):
        return club.peers[index].replica.logs[cheat.author].sealed_length

    @pytest.mark.long
    @pytest.mark.parametrize("restarts", [False, True])
    def test_witnesses_that_accepted_it_commit_it(self, sealing, restarts):
        club, cheat, _ = sealing
        for index in range(3) if restarts else ():
            club.crash(index)
            club.restart(index)
        club.run_for(2)
        club.peers[0].place(ORDER, deadline=10)
        assert self.sealed_length(club, 0, cheat) == self.RUN

    @pytest.mark.long
    def test_peer_that_lacks_it_fetches_it_through_a_flood_of_other_branches(self, sealing):
        club, cheat, other = sealing
        club.peers[0].place(ORDER, deadline=10)
        club.withhold(CHEAT, News)
        club.leave(5)
        club.peers[5].store.entries.append(other)
        club.restart(5)
        club.heal()
        for number in range(150):
            branch = cheat.branch(1)
            junk = [branch.write(BID, hlc=hlc_in(club, 0) + number) for _ in range(self.BUFFER)]
            publish(club, junk, to={5})
        club.run_for(5)
        assert self.sealed_length(club, 5, cheat) == self.RUN
        club.leave(5)
        club.partition({5})
        club.restart(5)
        assert self.sealed_length(club, 5, cheat) == self.RUN, "its store has the whole branch"


@pytest.mark.long
def test_stream_of_ever_earlier_forks_is_not_forwarded_proof_by_proof():
    club, cheat = running_club()
    hlc, entries = hlc_in(club, 0), []
    for seq in range(10**6, 10**6 - 600, -3):
        signing = partial(sign_entry, cheat.keypair, network_id=cheat.network_id, seq=seq)
        entries += [signing(prev=b"p" * 32, hlc=hlc + offset, payload=b"") for offset in (0, 1)]
    for entry in entries:
        club.send(CHEAT, News((encode_run([entry]),)))
        club.run_for(0.0001)
    club.peers[0].place(ORDER, deadline=1)
    assert not any(peer.running.statistics.throttled_requests for peer in club.peers[:4])
    assert all(
        peer.running.statistics.received_count.get("ForkProofs", 0) < 20 for peer in club.peers[:4]
    )


def test_votes_pass_while_a_link_has_exhausted_its_requests():
    club, _ = running_club()
    for peer in club.peers:
        for link in peer.running.links:
            link.requests.take(10_000, peer.running.now_us)
    club.peers[0].place(ORDER, deadline=0.5)


def test_more_authors_than_fit_a_seal_are_sealed_whatever_they_depend_on(monkeypatch):
    monkeypatch.setattr(seal_builder, "MAX_LOGS", 8)
    cluster = gb.sim.Cluster(gb.Genesis("open", [gb.Market("TEA")]), peers=5, witnesses=4, seed=1)
    cluster.run_for(2)
    *others, last = sorted(
        (TestAuthor(number, cluster.genesis) for number in range(1, 21)), key=lambda a: a.author
    )
    hlc = hlc_in(cluster, 0)
    entries = [author.write(BID, hlc=hlc, dependencies=((last.author, 1),)) for author in others]
    entries.append(last.write(BID, hlc=hlc + 1))
    news = encode_message(News(tuple(encode_run([entry]) for entry in entries)))
    for link, _ in cluster.links_of(CHEAT):
        cluster.send_raw(CHEAT, link, news)
    cluster.run_for(0.1)
    cluster.peers[0].place(ORDER, deadline=3)
    assert all(log.sealed_length == 1 for log in cluster.peers[0].replica.logs.values())
    assert max(len(final.seal.logs) for final in cluster.peers[0].replica.seals) == 8


@pytest.mark.long
@pytest.mark.parametrize("reason", ["future-dated", "missing dependency", "forked far ahead"])
def test_peers_hold_back_a_bounded_amount_of_one_author(reason):
    club, cheat = running_club(witnesses=0 if reason == "forked far ahead" else 4)
    if reason == "forked far ahead":
        headers = [cheat.write(BID, hlc=hlc_in(club, n)).changed(seq=10**6) for n in range(2)]
        proof = prove_fork(club.genesis.network_id, *map(signed_header, headers))
        club.peers[0].replica.add_proof(proof, local_ms=0)
        club.partition({0, CHEAT})
        cheat = cheat.branch(0)
    dependencies = ((club.peers[1].peer_id, 10**9),) if reason == "missing dependency" else ()
    hlc = hlc_in(club, 0 if dependencies else 10**6)
    publish(
        club,
        [cheat.write(hlc=hlc, payload=JUNK, dependencies=dependencies) for _ in range(80)],
        {0},
        1,
    )
    stored = sum(entry.size_bytes for entry in club.peers[0].store.entries)
    assert MAX_HELD_BYTES <= stored < MAX_HELD_BYTES + 2 * len(JUNK)
    assert club.peers[0].running.caught_up


def test_peer_takes_sealed_entries_beyond_the_limit_although_its_clock_holds_them_back(monkeypatch):
    monkeypatch.setattr(key_logs, "MAX_HELD_BYTES", 500)
    club, _ = running_club()
    club.set_clock_offset(4, -3_600)
    club.partition({4})
    club.run_for(10)
    club.crash(3)
    club.crash(2)
    for _ in range(20):
        club.submit(0, ORDER)
    club.restart(2)
    club.peers[0].place(ORDER)
    club.heal()
    assert club.seconds_until(lambda: club.peers[4].finality.seal > 0, at_most=15)
    assert club.peers[4].replica.logs[club.peers[0].peer_id].sealed_length >= 20


@pytest.mark.long
@pytest.mark.parametrize("witnesses", [0, 4])
def test_backlog_of_many_times_the_limit_converges_after_a_partition(witnesses, monkeypatch):
    """Two authors alternate, so each backlog depends on the other. Their clocks are ahead."""
    monkeypatch.setattr(key_logs, "MAX_HELD_BYTES", 1_000)
    club, _ = running_club(peers=6, witnesses=witnesses)
    club.partition({4, 5})
    for author in (4, 5):
        club.set_clock_offset(author, 10)
    club.run_for(8)
    for _ in range(40):
        for author in (4, 5):
            club.submit(author, ORDER)
            club.run_for(0.03)
    for author in (4, 5):
        club.set_clock_offset(author, 0)
    club.heal()
    club.run_until_converged(deadline=60)
    assert club.peers[0].replica.delivery.held_back_count > 0
    assert [peer.replica.entry_count for peer in club.peers] == [80] * 6


def test_entries_that_depend_on_each_other_block_only_their_own_logs():
    club, cheat = running_club(peers=6)
    club.peers[CHEAT + 1].correct = False
    accomplice, hlc = TestAuthor(6, club.genesis), hlc_in(club, 0)
    publish(club, [cheat.write(BID, hlc=hlc, dependencies=((accomplice.author, 1),))], to={0})
    publish(club, [accomplice.write(BID, hlc=hlc, dependencies=((cheat.author, 1),))], to={0})
    club.peers[0].place(ORDER, deadline=1)
    assert club.peers[0].replica.delivery.held_count == 2


def test_refused_logs_leave_a_link_room_for_an_honest_one(monkeypatch):
    """Peer 1 holds more logs that peer 0 refuses than it may announce. All sort before its own."""
    monkeypatch.setattr(key_logs, "MAX_HOLDING_LOGS", 2)
    genesis = gb.Genesis("open", [gb.Market("TEA")])
    config = gb.GossipConfig(unknown_authors_limit=8)
    cluster = gb.sim.Cluster(genesis, peers=2, witnesses=0, seed=1, config=config)
    cluster.run_for(3)
    for index, peer in enumerate(cluster.peers):
        keys = [TestAuthor(number, genesis) for number in range(10, 30)]
        logs = [key.further(256 * (2 * index + log)) for key in keys for log in range(2)]
        entries = [log.write(hlc=hlc_in(cluster, 10**6)) for log in logs]
        peer.replica.add(entries, local_ms=peer.running.local_ms)
    cluster.run_for(20)
    cluster.partition({0})
    cluster.submit(1, ORDER)
    cluster.run_for(1)
    cluster.heal()
    cluster.run_for(30)
    assert len(cluster.peers[0].book("TEA").orders) == 1


class TestLogWithoutRoom:
    """Peer 0 has no room for the cheat's key. The others hold a log that is due in a minute."""

    @pytest.fixture
    def refusing(self, monkeypatch):
        def refuse(*, room_after_s):
            monkeypatch.setattr(key_logs, "MAX_HOLDING_LOGS", 1)
            club, cheat = running_club(witnesses=0)
            club.partition({0, CHEAT})
            filler = cheat.further(1).write(BID, hlc=hlc_in(club, room_after_s))
            publish(club, [filler], to={0})
            club.partition({0})
            refused = cheat.further(2)
            publish(club, [refused.write(hlc=hlc_in(club, 60), payload=JUNK)])
            club.crash(CHEAT)
            club.heal()
            club.run_for(20)
            assert club.peers[0].replica.head(refused.author).length == 0
            return club, refused

        return refuse

    def test_is_not_fetched_again_until_it_is_due(self, refusing):
        club, refused = refusing(room_after_s=600)
        statistics, replica = club.peers[0].running.statistics, club.peers[0].replica
        assert statistics.novel_bytes > len(JUNK), "it has been fetched"
        before = statistics.novel_bytes
        club.run_for(30)
        assert statistics.novel_bytes == before
        assert club.seconds_until(lambda: replica.head(refused.author).length, at_most=30)

    def test_is_fetched_once_there_is_room(self, refusing):
        club, refused = refusing(room_after_s=30)
        head = partial(club.peers[0].replica.head, refused.author)
        assert club.seconds_until(lambda: head().length, at_most=25)

    def test_is_fetched_from_a_link_whose_branch_is_due(self, refusing):
        club, refused = refusing(room_after_s=600)
        for kind in (News, AllHeads):
            club.lie(CHEAT, kind, lambda message, recipient: message if recipient == 0 else None)
        club.withhold(CHEAT, GetEntries, GetIds, ForkProofs)  # so only peer 0 can find the fork
        club.restart(CHEAT, store="lost")
        due = refused.branch(0).write(BID, hlc=hlc_in(club, 0))
        club.peers[CHEAT].replica.add([due], local_ms=club.peers[0].running.local_ms)
        head = partial(club.peers[0].replica.head, refused.author)
        assert club.seconds_until(lambda: head().forked_at == 0, at_most=20)
