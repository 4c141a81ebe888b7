"""A removed member gets an error instead of waiting, and false refusals do not stop a member."""

from functools import partial

import pytest
import trio
from support.repetition import repeated
from support.scenario import GENESIS, limit
from support.trio_peers import at_address, keypair, raw_connection, until
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook import testing
from gossipbook.gossip.framework.interface import NotAdmitted

pytestmark = virtual_time

KEYS = [keypair(number).peer_id for number in range(1, 6)]


def club(size, witnesses=1):
    return GENESIS.changed(members=KEYS[:size], witnesses=KEYS[:witnesses])


def open_club(size, witnesses=1):
    link = gb.Link(latency=(0.01, 0.03))
    return testing.open_cluster(club(size, witnesses), size, witnesses=witnesses, link=link)


def refuse(listener, member):
    """Make a peer refuse a member's dials, as a liar or a lagging peer would, and not dial it."""
    listener._driver.endpoint.admits = lambda key, dialled: key != member.peer_id


@pytest.mark.parametrize("change", [gb.Remove, partial(gb.Replace, new=KEYS[4])])
async def test_linked_member_commits_its_removal_and_knows_it_after_a_restart(change):
    async with open_club(2) as cluster:
        witness, member = cluster.peers
        cluster.partition({1})  # so briefly that the link survives, but the pushes are lost
        await witness.approve(change(member.peer_id))
        await until(lambda: witness.replica.is_closed(member.peer_id), "the removal is final")
        cluster.heal()
        await trio.sleep(1)
        assert witness.running._peering.member_links() == [], "its word no longer counts"
        await trio.sleep(2)
        assert witness.peers() == []
        for _ in range(2):
            with trio.fail_after(1):
                with pytest.raises(gb.NotAMember, match="have removed the key"):
                    await member.place(limit())
                with pytest.raises(gb.NotAMember, match="have removed the key"):
                    await member.wait_until_caught_up()
            await cluster.crash(1)
            member = await cluster.restart(1)


@pytest.mark.parametrize("store", ["kept", "lost"])
async def test_member_that_was_offline_infers_its_removal_also_after_a_restart(store):
    async with open_club(2) as cluster:
        witness, member = cluster.peers
        cluster.partition({1})
        await witness.approve(gb.Remove(member.peer_id))
        await trio.sleep(10)
        cluster.heal()
        with trio.fail_after(20), pytest.raises(gb.NotAMember, match="outcome is unknown"):
            await member.place(limit(), client_id=1)
        with pytest.raises(gb.NotAMember, match=r"^other peers keep refusing"):
            await member.submit(limit(), client_id=2)
        assert [len(await member.receipts(client_id)) for client_id in (1, 2)] == [1, 0]

        await cluster.crash(1)
        member = await cluster.restart(1, store)
        wait_until_equal = partial(gb.wait_until_equal, cluster.peers)
        for call in (member.wait_until_caught_up, member.cancel_orders, wait_until_equal):
            with trio.fail_after(30), pytest.raises(gb.NotAMember, match="probably been removed"):
                await call()


async def test_brief_inbound_links_do_not_erase_refusals():
    network = gb.MemoryNetwork()
    at = partial(at_address, network, genesis=club(3))
    async with at(1, "witness") as witness, at(2, "member") as member:
        refuse(witness, member)
        member.join("witness")
        for _ in range(8):
            async with raw_connection(network, 3, dial="member", genesis=club(3)):
                await trio.sleep(0.001)
            await trio.sleep(5)
        assert "keep refusing" in member.submit_obstacle


async def test_peer_that_is_catching_up_does_not_link_to_a_removed_key():
    async with open_club(2) as cluster:
        await cluster.peers[0].approve(gb.Remove(cluster.peers[1].peer_id))
        await trio.sleep(3)
        await cluster.crash(0)
        witness = await cluster.restart(0)
        await trio.sleep(3)
        assert witness.peers() == []


@pytest.mark.long
async def test_refusals_need_enough_witnesses_and_time_and_end_with_any_link():
    async with open_club(5, witnesses=4) as cluster:
        member = cluster.peers[4]
        refuse(cluster.peers[0], member)
        refuse(cluster.peers[1], member)
        for reached, seconds, can_submit in [
            ((), 10, True),
            ((0,), 20, True),
            ((0, 1), 9, True),
            ((0, 1), 10, False),
            ((0, 1, 2), 40, True),
            ((), 10, True),
        ]:
            cluster.partition({4, *reached})
            await trio.sleep(seconds)
            assert member.can_submit == can_submit, (reached, seconds)


async def test_sole_witness_is_not_stopped_by_refusals():
    at = partial(at_address, gb.MemoryNetwork(), genesis=club(2))
    async with at(1, "witness", "liar", alone=True) as witness:
        await trio.sleep(0.1)
        async with at(2, "liar") as liar:
            refuse(liar, witness)
            await trio.sleep(30)
            assert witness.peers() == [] and witness.can_submit


@pytest.mark.parametrize(("refused_s", "warning_count"), [(5, 0), (120, 1)])
async def test_sole_witness_is_warned_once_of_lasting_refusals(caplog, refused_s, warning_count):
    at = partial(at_address, gb.MemoryNetwork(), genesis=club(2))
    async with at(1, "witness", "member", alone=True) as witness:
        async with at(2, "member"):
            await until(witness.peers, "both are linked")
        async with at(2, "member") as member:
            refuse(member, witness)
            await until(lambda: witness._driver.dialer.refusals, "she is refused", within_s=60)
            await trio.sleep(refused_s)
            await witness.place(limit())
    assert caplog.text.count("at member keeps refusing this sole witness") == warning_count


@pytest.mark.long
async def test_guest_that_comes_and_goes_does_not_suppress_her_warning(caplog):
    at = partial(at_address, gb.MemoryNetwork(), genesis=club(3))
    async with at(1, "witness", "member", alone=True) as witness:
        async with at(2, "member"):
            await until(witness.peers, "both are linked")
        async with at(2, "member") as member:
            member._driver.endpoint.admits = lambda key, dialled: False
            await until(lambda: witness._driver.dialer.refusals, "she is refused", within_s=60)
            for _ in range(6):
                async with at(3, None, "witness"):
                    await trio.sleep(10.5)
    assert "at member keeps refusing this sole witness" in caplog.text


async def test_inbound_link_erases_its_own_refusal_of_a_sole_witness(caplog):
    at = partial(at_address, gb.MemoryNetwork(), genesis=club(2))
    async with at(1, "witness", alone=True) as witness:
        for _ in range(2):
            async with at(2, "member", "witness"):
                await trio.sleep(15)
                assert [link.dialled for link in witness.running.links] == [False]
            await trio.sleep(1)
            witness._driver.give(NotAdmitted(b"member"))
    assert "keeps refusing" not in caplog.text


@pytest.mark.long
async def test_refused_key_keeps_waiting_for_its_admission():
    at = partial(at_address, gb.MemoryNetwork(), genesis=club(1))
    async with (
        at(1, "witness") as witness,
        at(2, "guest", "witness") as guest,
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(guest.wait_until_caught_up)
        await trio.sleep(30)
        assert "approved its admission" in guest.submit_obstacle
        await witness.approve(gb.Admit(guest.peer_id, witness=False))
        await until(lambda: guest.can_submit, "the guest is admitted", within_s=60)


@pytest.mark.long
@pytest.mark.parametrize("founder_count", repeated([2, 3], in_ci=1))
async def test_refusals_of_one_plain_member_end_no_wait(founder_count):
    """The guest knows no address of the witness."""
    genesis = club(founder_count)
    at = partial(at_address, gb.MemoryNetwork(), genesis=genesis)
    async with at(3, "guest", "contact") as guest, trio.open_nursery() as nursery:
        async with at(2, "contact"), at(1, None, "contact", alone=True) as witness:
            if not genesis.is_member(guest.peer_id):
                await witness.approve(gb.Admit(guest.peer_id, witness=False))
            witness._driver.endpoint.admits = lambda key, dialled: key != guest.peer_id
            await until(lambda: guest.can_submit, "the guest is admitted", within_s=60)
            await guest.place(limit())
        async with at(2, "contact") as member:
            refuse(member, guest)
            nursery.start_soon(partial(guest.place, limit(), client_id=1, retry=True))
            await trio.sleep(100)
            assert guest.peers() == [] and guest._driver.dialer.refusals
            assert not guest.running.own.guard.is_excluded()
            nursery.cancel_scope.cancel()


@pytest.mark.long
async def test_refusals_of_all_contacts_count_if_they_are_two():
    at = partial(at_address, gb.MemoryNetwork(), genesis=club(4))
    async with at(4, "guest", "one", "two") as guest:
        async with at(2, "one"), at(3, "two"):
            await until(lambda: len(guest.peers()) == 2, "both are linked")
        async with at(2, "one") as one, at(3, "two") as two:
            refuse(one, guest)
            refuse(two, guest)
            with trio.fail_after(100), pytest.raises(gb.NotAMember, match="probably been removed"):
                await guest.place(limit(), client_id=1, retry=True)


@pytest.mark.long
async def test_sole_witness_with_a_lost_store_is_named_as_a_cause_and_rejoin_ends_it():
    at = partial(at_address, gb.MemoryNetwork(), genesis=club(1))
    async with at(2, "guest", "witness") as guest:
        async with at(1, "witness", alone=True) as witness:
            await witness.approve(gb.Admit(guest.peer_id, witness=False))
            await until(lambda: guest.can_submit, "the guest is admitted", within_s=60)
        async with at(1, "witness", alone=True):  # which vouches for the empty store
            with trio.fail_after(100), pytest.raises(gb.NotAMember, match="without --alone"):
                await guest.place(limit(), client_id=1)
        async with at(1, "witness", rejoin=True):
            await until(guest.peers, "the witness accepts the guest", within_s=60)
            with trio.fail_after(60):
                await guest.place(limit(), client_id=1, retry=True)
