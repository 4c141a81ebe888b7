"""Whether a key may vote: copies of a sole witness's store, and promotions."""

import pytest
import trio
from support.lies import ORDER, Club, trade_at
from support.store_copies import forged_seal, save, start_from
from support.trio_peers import keypair, until
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.finality.consensus.eligibility import Fact, Standing
from gossipbook.finality.consensus.messages import Seals, Votes
from gossipbook.finality.signing.evidence import FileEvidence, FileState
from gossipbook.gossip.anti_entropy import Compare
from gossipbook.gossip.framework.claims import MAX_PAUSES
from gossipbook.peer.final.watch import FolderStore
from gossipbook.services import health

HOST, BOB, CAT = range(3)


def standing(club, index):
    return club.peers[index].running.finality.consensus.eligibility.standing


def prices(club, index):
    return [trade.price for trade in club.peers[index].ledger("TEA")]


@pytest.fixture
def club():
    club = Club(3, witnesses=1)
    club.run_for(2)
    club.peers[BOB].place(trade_at(10))
    return club


def test_old_store_awaits_a_claimed_seal_and_then_recovers(club):
    old = save(club, HOST)
    club.peers[BOB].place(trade_at(11))
    club.run_for(0.5)
    for guest in BOB, CAT:
        club.withhold(guest, Seals)
    start_from(club, HOST, old)
    club.run_for(2.5)
    assert club.peers[HOST].finality.seal < club.peers[BOB].finality.seal
    for guest in BOB, CAT:
        club.lie(guest, Seals, lambda seals, _: seals)
    club.peers[CAT].place(trade_at(12), deadline=25)  # after her recovery wait
    club.run_for(1)
    assert len({peer.replica.sealed.id for peer in club.peers}) == 1
    assert prices(club, HOST) == [10, 11, 12] and club.can_sign(HOST)


@pytest.mark.long
def test_false_claims_of_a_later_seal_pause_her_once_per_key_and_few_times_in_all():
    club = Club(3 + MAX_PAUSES, witnesses=1)
    club.run_for(2)
    paused = []
    for liar in CAT, CAT, *range(CAT + 1, len(club.peers)):
        claim = club.peers[liar].running._anti_entropy.comparison()._replace(seal_number=1_000)
        assert isinstance(claim, Compare)
        club.send(liar, claim, to=[HOST])
        club.run_for(0.2)
        paused.append(standing(club, HOST) is Standing.WAITS)
        club.peers[BOB].place(ORDER, deadline=3.2)
    assert paused == [True, False, *[True] * (MAX_PAUSES - 1), False]


@pytest.mark.long
def test_seal_of_another_copy_ends_her_votes_until_a_restart(club):
    sealed = club.peers[HOST].replica.sealed
    club.send(BOB, forged_seal(club, sealed.number + 1, sealed.id, signer=HOST))
    club.run_for(1)
    club.submit(BOB, ORDER)
    club.run_for(40)
    assert standing(club, HOST) is Standing.ENDED and not club.peers[BOB].finality.complete
    assert "If you keep this one, restart it" in health.problems(club.peers[HOST])["finality"]
    assert "its own `status` has the details" in str(club.peers[BOB].stall)
    with pytest.raises(gb.OwnHeadUnconfirmed, match="another copy of this store"):
        club.submit(HOST, ORDER)
    club.reboot(HOST)
    club.peers[CAT].place(trade_at(12), deadline=10)
    assert prices(club, CAT) == [10, 12]


@pytest.mark.long
def test_former_sole_witness_cannot_make_an_old_promotion_look_new():
    club = Club(4, witnesses=1)
    club.run_for(2)
    club.approve(HOST, gb.Admit(club.peers[BOB].peer_id, witness=True))
    club.run_for(5)
    club.partition({HOST, BOB})
    club.lie(HOST, Compare, lambda compare, _: compare._replace(seal_number=0))
    club.withhold(HOST, Seals, Votes)
    club.lose_store(BOB)
    club.run_for(4)
    club.lie(HOST, Seals, lambda seals, _: seals)
    club.run_for(4)
    assert club.peers[BOB].peer_id in club.peers[BOB].membership.witnesses
    assert club.peers[BOB].running.finality.vote_record.votes_from > 1


KEYS = [keypair(number) for number in range(1, 4)]
IDS = [key.peer_id for key in KEYS]
GENESIS = gb.Genesis("club", [gb.Market("TEA")], IDS, witnesses=IDS[:1])


async def untouched_store(path):
    async with gb.open_peer(GENESIS, KEYS[HOST], store=path, alone=True):
        pass
    return FolderStore(path, FileEvidence(FileState.UNTOUCHED))


@pytest.mark.long
@virtual_time
async def test_original_that_has_signed_still_heeds_two_reports(tmp_path):
    network = gb.MemoryNetwork()

    def open_guest(index):
        transport = network.transport(f"guest-{index}")
        return gb.open_peer(GENESIS, KEYS[index], transport=transport, bootstrap=["server"])

    server = gb.open_peer(GENESIS, KEYS[HOST], transport=network.transport("server"), alone=True)
    store = await untouched_store(tmp_path / "me.db")
    original = gb.open_peer(GENESIS, KEYS[HOST], transport=network.transport(), store=store)
    async with server, open_guest(BOB) as bob, open_guest(CAT), original as laptop:
        await bob.wait_until_caught_up()
        await laptop.submit(ORDER)
        for index in BOB, CAT:
            laptop.join(f"guest-{index}", peer_id=IDS[index])
        await trio.sleep(30)
        obstacles = laptop.running.finality.consensus.eligibility.obstacles()
        assert Fact.REPORTED in [row.fact for row in obstacles]


@virtual_time
async def test_only_guest_follows_the_process_that_linked_first():
    network = gb.MemoryNetwork(
        link=lambda *ends: gb.Link(latency=(0.1, 0.1) if "server" in ends else (0, 0))
    )

    def open_copy(address):
        return gb.open_peer(GENESIS, KEYS[HOST], transport=network.transport(address), alone=True)

    guest = gb.open_peer(
        GENESIS, KEYS[BOB], transport=network.transport("bob"), bootstrap=["server"]
    )
    async with open_copy("server") as server, guest as bob, open_copy("laptop") as laptop:
        await bob.wait_until_caught_up()
        laptop.join("bob")
        await until(laptop.peers, "the second process is linked")
        await trio.sleep(2)
        await bob.place(ORDER)  # which the nearer laptop seals first
        assert bob.replica.sealed.id == server.replica.sealed.id != laptop.replica.sealed.id


@pytest.mark.long
@virtual_time
async def test_recovery_waits_for_the_recorded_seal_beyond_any_timeout(tmp_path):
    pair = GENESIS.changed(members=[IDS[HOST], IDS[BOB]])  # so that the roll call ends
    network = gb.MemoryNetwork()
    store = FolderStore(tmp_path / "me.db", FileEvidence(FileState.COPIED, seal_number=1))
    async with (
        gb.open_peer(pair, KEYS[HOST], transport=network.transport("ann"), store=store) as ann,
        gb.open_peer(pair, KEYS[BOB], transport=network.transport(), bootstrap=["ann"]) as bob,
    ):
        ann.rejoin()
        await trio.sleep(5)
        await bob.submit(ORDER)
        await trio.sleep(60)
        assert ann.can_submit and ann.finality.seal == 0
        assert "lost the record of its votes" in str(bob.stall)
