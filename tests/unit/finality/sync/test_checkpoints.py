"""Which checkpoint certificates a peer keeps, and which of them it serves."""

import pytest
from support.lies import ORDER, Club
from support.trio_peers import keypair

import gossipbook as gb
from gossipbook.finality.consensus.messages import Seals
from gossipbook.finality.overlay.access import REMOVAL_GRACE_US
from gossipbook.finality.sync.checkpoints import StateVotes
from gossipbook.finality.sync.state_sync import GetChunk, Handovers
from gossipbook.gossip.anti_entropy import Compare

INTERVAL = [ORDER] * 8


def club_with_checkpoints():
    """Return a witness with six checkpoints, and a member that has not started."""
    club = Club(2, witnesses=1, checkpoint_every=len(INTERVAL))
    club.run_for(2)
    club.crash(1)
    for _ in range(6):
        club.peers[0].place(INTERVAL)
    club.run_for(1)
    return club, club.peers[0]


def test_votes_are_dropped_at_the_next_certificate_after_their_checkpoint_is_pruned():
    _, witness = club_with_checkpoints()
    stored = {certificate.number: certificate for certificate in witness.store.vouched}
    *_, pruned, oldest, latest = stored
    assert witness.store.checkpoint.number == oldest
    assert [number for number in stored if stored[number].votes] == [pruned, oldest, latest]


@pytest.mark.parametrize("falls_back", [False, True])
def test_newcomer_is_sent_only_the_certificate_of_the_latest_intact_checkpoint(falls_back):
    club, witness = club_with_checkpoints()
    oldest, latest = witness.replica.checkpoints
    club.crash(0)
    if falls_back:
        witness.store.seals.clear()
    witness.store.vouched.sort(key=lambda certificate: -certificate.number)  # any order is valid
    club.restart(0)
    sent = []
    club.lie(0, Handovers, lambda message, _: sent.append(message) or message)
    club.restart(1, store="lost")
    club.run_for(3)
    expected = oldest if falls_back else latest
    assert [certificate.number for certificate in sent[0].certificates] == [0, expected.number]
    assert club.peers[1].replica.checkpoints[0].number == expected.number


def test_request_for_a_pruned_chunk_is_answered_with_a_checkpoint_that_is_then_retained():
    club = Club(2, witnesses=1, checkpoint_every=len(INTERVAL))
    club.run_for(2)
    witness, offers = club.peers[0], []
    club.withhold(1, Compare)  # its seal number would release the checkpoint
    club.lie(0, Handovers, lambda message, _: offers.append(message.certificates[-1].number))
    for _ in range(4):
        witness.place(INTERVAL)
    club.run_for(0.5)
    club.send(1, GetChunk(1, 0))
    club.run_for(0.5)
    assert offers == [4]
    club.crash(1)
    for _ in range(3):
        witness.place(INTERVAL * 16)
    club.run_for(1)
    assert witness.replica.checkpoints[0].number == 4
    club.run_for(60)
    assert witness.replica.checkpoints[0].number > 4


def test_certificate_that_arrives_before_its_seal_also_covers_earlier_checkpoints():
    club = Club(2, witnesses=1, checkpoint_every=len(INTERVAL))
    club.run_for(2)
    witness, member = club.peers
    club.withhold(0, StateVotes)
    witness.place(INTERVAL)
    club.run_for(0.5)
    delayed = []
    club.lie(0, Seals, lambda message, _: delayed.append(message))
    witness.place(INTERVAL)
    club.run_for(0.5)
    checkpoints = member.running.finality.checkpoints
    checkpoints.add_certified([witness.running.finality.checkpoints.certificates[2]])
    assert checkpoints.number == 0
    club.send(0, delayed[0])
    club.run_for(0.5)
    assert checkpoints.number == 2


def test_forged_vote_beside_a_valid_one_is_refused():
    club = Club(3, witnesses=2, checkpoint_every=len(INTERVAL))
    club.run_for(2)
    witness, _, member = club.peers
    for index in (0, 1):
        club.lie(index, StateVotes, lambda votes, to: None if to == member.index else votes)
    witness.place(INTERVAL)
    club.run_for(0.5)
    valid, other = witness.running.finality.checkpoints.certificates[1].votes
    club.send(0, StateVotes((valid, other._replace(signature=bytes(64)))), {member.index})
    club.run_for(0.2)
    assert member.running.finality.checkpoints.number == 0
    lost = [event for event in member.events if isinstance(event, gb.PeerDown)]
    assert "checkpoint vote with an invalid signature" in lost[-1].reason


@pytest.mark.trio
@pytest.mark.parametrize("kind", ["memory", "sqlite"])
async def test_store_has_the_certificate_of_the_checkpoint_at_which_it_begins(kind, tmp_path):
    key = keypair(1)
    genesis = gb.Genesis(
        "one",
        [gb.Market("TEA")],
        [key.peer_id],
        witnesses=[key.peer_id],
        checkpoint_every=len(INTERVAL),
    )
    store = gb.MemoryStore() if kind == "memory" else gb.SqliteStore(tmp_path / "store")
    async with gb.open_peer(genesis, key, store=store, alone=True) as peer:
        for _ in range(4):
            await peer.place(INTERVAL)
    async with store.open(genesis, key.peer_id) as opened:
        certificates = {certificate.number: certificate for certificate in opened.stored.vouched}
        begin = opened.stored.checkpoint.number
    assert 0 < begin < max(certificates)
    assert certificates[begin].is_certified(genesis, [key.peer_id])


def test_link_to_a_removed_witness_is_kept_only_until_its_last_checkpoint_is_certified():
    club = Club(2, witnesses=2)
    club.run_for(1)
    staying, removed = club.peers
    withholds = True
    club.lie(1, StateVotes, lambda message, _: None if withholds else message)
    for witness in range(2):
        club.approve(witness, gb.Remove(removed.peer_id))
    club.run_for(REMOVAL_GRACE_US / 1e6 + 1)
    checkpoints = staying.running.finality.checkpoints
    assert checkpoints.unsigned_count == len(staying.links()) == 1
    withholds = False
    assert club.seconds_until(lambda: checkpoints.unsigned_count == 0, at_most=30) is not None
    assert not staying.links()
