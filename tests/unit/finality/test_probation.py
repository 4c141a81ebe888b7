"""A member links with one who was admitted after its last sync, and a stranger gains nothing."""

from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial

import pytest
import trio
from support.scenario import GENESIS, limit
from support.trio_peers import PeerTasks, at_address, keypair, raw_connection, until
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.finality.consensus.messages import GetSeals, Seals
from gossipbook.finality.sync.state_sync import GetHandovers, Handovers
from gossipbook.gossip.anti_entropy import AllHeads, Compare
from gossipbook.gossip.fetching import GetEntries, News
from gossipbook.gossip.overlay.peer_exchange import Peers
from gossipbook.gossip.overlay.peering import KeyInUse
from gossipbook.gossip.overlay.pings import Ping, Pong
from gossipbook.log.frontier import Head
from gossipbook.log.seal import FINAL, Vote, pack_votes
from gossipbook.transport.handshake import KeyRefused

pytestmark = virtual_time

ANN, BOB, CAT, DAN, EVE = range(1, 6)
KEYS = {number: keypair(number).peer_id for number in range(1, 6)}
CLUB = GENESIS.changed(
    members=[KEYS[ANN], KEYS[BOB], KEYS[DAN]], witnesses=[KEYS[ANN]], checkpoint_every=16
)


class Club:
    """Ann is the witness. Each start has a new address, so only a named peer is dialled."""

    def __init__(self, nursery):
        self.network = gb.MemoryNetwork(link=gb.Link(latency=(0.02, 0.04)))
        self.addresses = {}
        self._tasks = PeerTasks(nursery)
        self.stores = {number: gb.MemoryStore() for number in KEYS}
        self._start_count = 0

    async def start(self, number, *contacts, **options):
        self._start_count += 1
        address = self.addresses[number] = f"{number} at {self._start_count}"
        dialled = [self.addresses[contact] for contact in contacts]
        options |= {"genesis": CLUB, "store": self.stores[number]}
        opening = at_address(self.network, number, address, *dialled, **options)
        return await self._tasks.begin(str(number), opening)

    async def stop(self, *numbers):
        for number in numbers:
            await self._tasks.close(str(number))

    def connect(self, number, to):
        return raw_connection(self.network, number, dial=self.addresses[to], genesis=CLUB)


@asynccontextmanager
async def club_after_an_admission(*, meanwhile=None):
    """Bob and Dan have gone home, and then Cat was admitted. Now all are stopped."""
    async with trio.open_nursery() as nursery:
        club = Club(nursery)
        ann = await club.start(ANN, alone=True)
        bob, dan = await club.start(BOB, ANN), await club.start(DAN, ANN)
        await bob.place(limit())
        await trio.sleep(2)
        await gb.wait_until_equal([ann, bob, dan])
        club.old_seal = bob.replica.seals[-1]
        await club.stop(BOB, DAN)
        await ann.approve(gb.Admit(KEYS[CAT], witness=False))
        cat = await club.start(CAT, ANN)
        await until(lambda: cat.can_submit, "Cat is admitted")
        if meanwhile is not None:
            await meanwhile(ann, cat)
        await trio.sleep(2)
        club.later_seal = ann.replica.seals[-1]
        await club.stop(ANN, CAT)
        yield club
        nursery.cancel_scope.cancel()


def linked_keys(peer):
    return peer.running.linked_peers


def claim(seal_number):
    return Compare(bytes(32), 0, seal_number, 0, 0, 0, ())


def seals(seal, certificate):
    return Seals(((seal.encode(), pack_votes(certificate)),))


async def make_cat_a_witness(ann, cat):
    await ann.approve(gb.Admit(KEYS[CAT], witness=True), wait=True)
    await cat.place(limit())


async def prune_the_admission(ann, cat):
    admitted = cat.replica.sealed.number
    while cat.replica.checkpoints[0].number <= admitted:
        await ann.submit([limit()] * 16)
        await trio.sleep(5)


@pytest.mark.long
@pytest.mark.parametrize(
    ("way", "has_company", "meanwhile"),
    [
        ("Cat dials", False, None),
        ("Cat dials", True, None),
        ("Bob dials", True, None),
        ("Bob dials her key", True, None),
        ("Cat dials", True, make_cat_a_witness),
        ("Cat dials", True, prune_the_admission),
    ],
)
async def test_member_links_with_one_admitted_after_its_last_sync(way, has_company, meanwhile):
    async with club_after_an_admission(meanwhile=meanwhile) as club:
        bob = await club.start(BOB)
        if has_company:
            await club.start(DAN, BOB)
            await bob.wait_until_caught_up()
        cat = await club.start(CAT)
        if way == "Cat dials":
            cat.join(club.addresses[BOB])
        else:
            bob.join(club.addresses[CAT], peer_id=KEYS[CAT] if "key" in way else None)
        await until(lambda: bob.replica.may_write(KEYS[CAT]), "Bob knows Cat", within_s=3)
        link = bob.running.link_to(KEYS[CAT])
        receipt = await bob.submit(limit())
        await trio.sleep(15)
        assert cat.order(receipt.order_id) is not None
        assert bob.running.link_to(KEYS[CAT]) is link


@pytest.mark.long
async def test_member_without_its_store_links_with_a_later_member():
    async with club_after_an_admission() as club:
        club.stores[BOB] = gb.MemoryStore()
        bob = await club.start(BOB)
        await club.start(CAT, BOB)
        await until(lambda: bob.replica.may_write(KEYS[CAT]), "Bob knows Cat", within_s=3)


def forged(seal):
    vote = Vote(seal.number, 0, FINAL, seal.id, KEYS[ANN])
    return seals(seal, [vote.signed_by(keypair(EVE), CLUB.network_id)])


@pytest.mark.long
@pytest.mark.parametrize("proof", ["none", "old", "forged seal", "forged checkpoint", "garbage"])
async def test_stranger_without_a_later_seal_learns_nothing_and_is_not_believed(proof):
    async with club_after_an_admission() as club:
        bob = await club.start(BOB)
        book = bob.running.address_book
        known = book.addresses_by_peer
        checkpoint = bob.running.finality.checkpoints.latest._replace(number=99)
        answers = {
            "none": [],
            "old": [seals(*club.old_seal)],
            "forged seal": [forged(club.later_seal.seal)],
            "forged checkpoint": [Handovers(b"", (checkpoint,))],
            "garbage": [Seals(((b"seal", b"votes"),))],
        }
        async with club.connect(EVE, BOB) as eve:
            lies = [Ping(1, 0), KeyInUse(), Peers(((KEYS[DAN], b"trap"),)), GetSeals(0)]
            await eve.send(claim(1_000), *lies, *answers[proof])
            for _ in range(52):
                await trio.sleep(0.1)
                assert linked_keys(bob) == []
            assert eve.hung_up
        assert eve.received == [GetSeals(999), GetHandovers(0)]
        assert book.addresses_by_peer == known


@pytest.mark.long
async def test_key_without_a_seal_is_told_that_it_is_no_member_for_two_minutes():
    async with club_after_an_admission() as club:
        await club.start(BOB)
        async with club.connect(EVE, BOB) as eve:
            await eve.send(claim(0))
            await until(lambda: eve.hung_up, "Eve is refused", within_s=0.2)
        await trio.sleep(110)
        with pytest.raises(KeyRefused):
            async with club.connect(EVE, BOB):
                pass
        await trio.sleep(20)
        async with club.connect(EVE, BOB) as eve:
            assert not eve.hung_up


@pytest.mark.long
async def test_peers_in_touch_with_their_witness_refuse_strangers_in_the_handshake():
    async with club_after_an_admission() as club:
        await club.start(ANN)
        bob = await club.start(BOB, ANN)
        await bob.wait_until_caught_up()
        with pytest.raises(KeyRefused):
            async with club.connect(EVE, BOB):
                pass


@pytest.mark.long
async def test_sole_witness_refuses_a_stranger_in_the_handshake_once_it_has_shown_no_seal():
    async with club_after_an_admission() as club:
        await club.start(ANN)
        await club.start(EVE, ANN)
        await trio.sleep(0.5)
        with pytest.raises(KeyRefused):
            async with club.connect(EVE, ANN):
                pass


@pytest.mark.long
async def test_idle_and_flooding_strangers_are_bounded_and_keep_no_member_out():
    async with club_after_an_admission() as club, AsyncExitStack() as stack:
        bob = await club.start(BOB)
        strangers = [await stack.enter_async_context(club.connect(n, BOB)) for n in range(10, 30)]
        await strangers[-1].send(*[Ping(1, 0)] * 1_025)
        await trio.sleep(0.2)
        assert [stranger.hung_up for stranger in strangers] == [True] * 4 + [False] * 15 + [True]
        await club.start(CAT, BOB)
        await until(lambda: linked_keys(bob) == [KEYS[CAT]], "Cat is linked", within_s=1)


@pytest.mark.long
async def test_stranger_with_a_later_seal_reads_no_entry_and_is_dropped():
    async with club_after_an_admission() as club:
        bob = await club.start(BOB)
        await club.start(DAN, BOB)
        await bob.wait_until_caught_up()
        async with club.connect(EVE, BOB) as eve:
            await eve.send(claim(club.later_seal.seal.number), seals(*club.later_seal))
            await until(lambda: KEYS[EVE] in linked_keys(bob), "the proof counts", within_s=1)
            for counter in range(24):
                if not eve.hung_up:
                    await eve.send(GetEntries(((KEYS[BOB], 0, 1),)), Ping(counter, 0))
                await trio.sleep(0.5)
            assert eve.hung_up and bob.can_submit
        assert not any(news.runs for news in eve.received_of(News))


async def prove_and_repeat(club, number, *messages, seconds):
    """Show Bob the later seal with a stranger's key, and keep sending. Return all that he sent."""
    async with club.connect(number, BOB) as eve:
        await eve.send(claim(club.later_seal.seal.number), seals(*club.later_seal))
        for counter in range(1, 2 * seconds):
            await trio.sleep(0.5)
            if not eve.hung_up:
                await eve.send(Ping(counter, 0), *messages)
        return eve.received


@pytest.mark.long
async def test_stranger_with_a_later_seal_is_told_no_seal_head_or_address():
    async with club_after_an_admission() as club:
        bob = await club.start(BOB)
        await club.start(DAN, BOB)
        await bob.wait_until_caught_up()
        questions = claim(0), GetSeals(0), GetHandovers(0), AllHeads(()), Peers(())
        kinds = {*map(type, await prove_and_repeat(club, EVE, *questions, seconds=5))}
        assert Pong in kinds
        assert not kinds & {Seals, Handovers, AllHeads, News, Peers}


@pytest.mark.long
async def test_claims_of_strangers_with_a_later_seal_delay_no_member():
    async with club_after_an_admission() as club, trio.open_nursery() as nursery:
        bob = await club.start(BOB)
        heads = AllHeads((Head(KEYS[DAN], 99, b"x" * 32, None),))

        async def lie_with_ever_new_keys():
            for number in range(10, 30):
                nursery.start_soon(partial(prove_and_repeat, club, number, heads, seconds=4))
                await trio.sleep(2)

        nursery.start_soon(lie_with_ever_new_keys)
        await trio.sleep(1)
        await club.start(DAN, BOB)
        await until(lambda: bob.running.freshness.is_caught_up, "Bob catches up", within_s=3)
        for _ in range(40):
            await trio.sleep(0.25)
            assert bob.running.freshness.is_caught_up
        assert len(linked_keys(bob)) > 1
        nursery.cancel_scope.cancel()


@pytest.mark.long
async def test_link_to_a_stranger_with_a_later_seal_keeps_nobody_caught_up():
    async with club_after_an_admission() as club, trio.open_nursery() as nursery:
        bob = await club.start(BOB)
        await club.start(DAN, BOB)
        await bob.wait_until_caught_up()
        nothing_new = claim(club.old_seal.seal.number), AllHeads(())
        nursery.start_soon(partial(prove_and_repeat, club, EVE, *nothing_new, seconds=8))
        await trio.sleep(1)
        await club.stop(DAN)
        await trio.sleep(3)
        assert linked_keys(bob) == [KEYS[EVE]]
        assert not bob.running.freshness.is_caught_up


@pytest.mark.long
async def test_key_that_delivers_its_admission_and_its_removal_is_dropped():
    async def remove_cat(ann, cat):
        await ann.approve(gb.Remove(KEYS[CAT]), wait=True)

    async with club_after_an_admission(meanwhile=remove_cat) as club:
        bob = await club.start(BOB)
        await club.start(CAT, BOB)
        await until(lambda: bob.replica.is_closed(KEYS[CAT]), "Bob knows it", within_s=3)
        await until(lambda: not linked_keys(bob), "Cat is dropped", within_s=10)
