"""A volunteer's calls, without a seat and across the loss of one."""

from contextlib import suppress

import pytest
import trio
from support.club import GENESIS, ORDER, club, place_promptly, seated
from support.guests import final_reply, invite
from support.protocol_driver import key
from support.repetition import distinct, repeated, soak_except
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook import testing
from gossipbook.cli.prompt.listings import approve_listing
from gossipbook.cli.prompt.naming import name_member
from gossipbook.transport.join_frames import Welcome

pytestmark = [virtual_time, pytest.mark.long]

HALT = gb.ListMarket(gb.Market("TEA", closes=gb.HALTED))


def limit(count):
    return gb.ListMarket(gb.Market("TEA", max_open_orders=count))


def terms(peer):
    market = peer.genesis.market("TEA")
    return market.max_open_orders, market.closes


@pytest.mark.long
@pytest.mark.parametrize("seats", soak_except([1, 3], 3))
async def test_volunteer_without_a_seat_hosts_and_each_call_returns_with_its_effect(seats):
    async with club(seats + 1, witnesses=seats) as cluster:
        standby, old, new = cluster.peers[-1], key(20).peer_id, key(21).peer_id
        with trio.fail_after(8):
            await standby.approve(gb.Admit(old, witness=False))
            await standby.approve(gb.Name(old, "fay"))
            await standby.approve(gb.Replace(old, new))
            assert standby.all_names[new] == "fay"
            await standby.approve(gb.Remove(new))
            assert standby.replica.is_closed(new)
            await standby.approve(gb.ListMarket(gb.Market("JAM"), if_absent=True))
            await standby.approve(HALT)
            assert terms(standby) == (None, gb.HALTED) and standby.genesis.lists("JAM")
        assert seated(cluster) == [*range(seats)]


async def test_seats_stay_with_the_witnesses():
    async with club(2) as cluster:
        ann, bob = cluster.peers
        promotion = gb.Admit(bob.peer_id, witness=True)
        for change in promotion, gb.Demote(ann.peer_id):
            with pytest.raises(gb.UsageError, match="is not a witness"):
                await bob.approve(change)


async def test_founder_hosts_from_the_first_line_after_a_restart():
    async with club(2) as cluster:
        await cluster.leave(0)
        await cluster.peers[1].approve(limit(5), wait=True)
        ann = await cluster.restart(0)
        with trio.fail_after(5):
            await ann.approve(limit(6))
        assert terms(ann) == (6, None) and seated(cluster) == [1]


async def test_open_request_is_not_reported_as_undone_and_can_be_repeated():
    async with club(2) as cluster:
        ann, bob = cluster.peers
        guest, member = key(20).peer_id, key(21).peer_id
        await bob.approve(gb.Admit(member, witness=False))
        await bob.approve(gb.Name(bob.peer_id, "amy"))
        ann.running.finality.autopilot.requests.check = None  # so that the requests stay open
        for change, undoing in [
            (gb.Admit(guest, witness=False), gb.Remove(guest)),
            (gb.Remove(member), gb.Admit(member, witness=False)),
            (gb.Name(bob.peer_id, "zed"), gb.Name(bob.peer_id, "amy")),
        ]:
            for _ in range(2):
                with trio.move_on_after(0.5) as timeout:
                    await bob.approve(change)
                assert timeout.cancelled_caught
            with pytest.raises(gb.UsageError):
                await bob.approve(undoing, wait=True)


async def test_ignored_request_names_the_witnesses_and_never_takes_effect():
    async with club(2) as cluster:
        ann, bob = cluster.peers
        requests = ann.running.finality.autopilot.requests
        check, requests.check = requests.check, None
        name = bob.all_names.get(ann.peer_id, ann.peer_id.hex()[:8])
        with trio.fail_after(15), pytest.raises(gb.UsageError, match=f"has failed.*{name}"):
            await bob.approve(HALT)
        requests.check = check
        await cluster.leave(0)
        await place_promptly(bob)
        await trio.sleep(10)
        assert terms(bob) == (None, None)


@pytest.mark.parametrize("delay_ms", repeated(range(0, 400, 80), in_ci=2))
async def test_rival_that_is_told_of_its_failure_does_not_win_later(delay_ms):
    async with club(4, witnesses=3, seed=delay_ms) as cluster:
        made = set()

        async def call(index, after_ms):
            await trio.sleep(after_ms / 1_000)
            try:
                await cluster.peers[index].approve(limit(index), wait=True)
                made.add(index)
            except gb.GossipbookError as error:
                assert "overruled" in str(error)

        await place_promptly(cluster.peers[0])
        async with trio.open_nursery() as nursery:
            nursery.start_soon(call, 3, 100)
            nursery.start_soon(call, 1, delay_ms)
        await trio.sleep(10)
        revisions = cluster.peers[0].genesis.revisions[1:]
        assert made and sorted(market.max_open_orders for market in revisions) == sorted(made)


async def test_overlapping_changes_of_other_terms_all_take_effect():
    async with club(2) as cluster, trio.open_nursery() as nursery:
        ann, bob = cluster.peers
        nursery.start_soon(ann.approve, limit(7))
        await bob.approve(HALT)
        assert terms(bob) == (7, gb.HALTED)


async def test_witness_that_is_demoted_in_a_partition_completes_its_call_once():
    async with club(4, witnesses=3) as cluster:
        ann, _, cat, _ = cluster.peers
        cluster.partition([2])
        async with trio.open_nursery() as nursery:
            nursery.start_soon(lambda: cat.approve(limit(7), wait=True))
            await trio.sleep(30)
            cluster.heal()
        assert terms(cat) == (7, None) and 2 not in seated(cluster)
        await trio.sleep(1)
        await ann.approve(limit(8), wait=True)
        await cluster.leave(1)
        await trio.sleep(15)
        assert terms(ann) == (8, None) and 2 in seated(cluster)


async def test_concurrent_listings_without_a_seat_keep_their_order_and_wait_for_room():
    async with club(2) as cluster:
        bob = cluster.peers[1]
        rounds = [gb.ListMarket(gb.Market(f"R{number}")) for number in range(70)]
        async with trio.open_nursery() as nursery:
            for change in limit(5), limit(6), limit(7), *rounds:
                nursery.start_soon(bob.approve, change)
                await trio.sleep(0.0001)
        assert terms(bob) == (7, None) and len(bob.genesis.markets) == 71


async def test_latest_listing_prevails_after_a_demotion():
    async with club(4, witnesses=3) as cluster:
        await place_promptly(cluster.peers[2])
        cluster.partition([2])
        for count in 5, 6, 5:
            await cluster.peers[2].approve(limit(count))
        await trio.sleep(30)
        cluster.heal()
        await trio.sleep(20)
        assert terms(cluster.peers[0]) == (5, None)


@pytest.mark.parametrize("stops", [False, True])
async def test_listing_that_an_order_overtakes_waits_for_it_but_delays_no_stop(stops, caplog):
    def cash(amount):
        return gb.ListMarket(gb.Market("TEA", funds=gb.Funds(10, amount)))

    async with club(2) as cluster:
        ann, bob = cluster.peers
        await bob.approve(cash(1_000))
        await ann.submit(gb.LimitOrder("TEA", "buy", price=100, quantity=5))
        with trio.move_on_after(20):
            await bob.approve(cash(10))
        assert "overdraw" in caplog.text
        began_s = trio.current_time()
        if stops:
            await cluster.leave(1)
            assert trio.current_time() - began_s < 2
        else:
            await ann.cancel_orders("TEA")
            await trio.sleep(3)
            assert ann.available("TEA").cash == 10


async def test_guests_that_ask_two_inviters_for_one_name_both_get_one():
    async with club(2) as cluster:
        async with trio.open_nursery() as nursery:
            for index, peer in enumerate(cluster.peers):
                nursery.start_soon(final_reply, peer, invite(peer), key(20 + index).peer_id, "fay")
        await trio.sleep(2)
        names = cluster.peers[0].all_names.values()
        assert len({name for name in names if name.startswith("fay")}) == 2


async def test_clean_stop_completes_the_approved_changes():
    async with club(3) as cluster:
        for change in limit(7), HALT:
            await cluster.peers[0].approve(change)
        await cluster.leave(0)
        assert terms(cluster.peers[1]) == (7, gb.HALTED)


async def test_stall_frees_the_prompt_and_a_stop_names_the_open_change(caplog):
    async with club(2) as cluster:
        await cluster.crash(0)
        answer = await approve_listing(cluster.peers[1], HALT)
        assert not answer.fields["done"]
        await cluster.leave(1)
        assert f"before its proposal to {HALT} has taken effect" in caplog.text


async def test_withdrawal_ends_a_cancelled_call():
    async with club(2) as cluster:
        bob = cluster.peers[1]
        cluster.partition([1])
        with trio.move_on_after(1):
            await bob.approve(HALT)
        await bob.withdraw_approvals("TEA")
        cluster.heal()
        await trio.sleep(20)
        assert terms(bob) == (None, None) and bob.finality.complete


async def test_prompt_names_a_member_for_everybody_without_a_seat(tmp_path):
    async with club(2) as cluster:
        guest = key(20).peer_id
        answer = await name_member(cluster.peers[1], str(tmp_path / "me.db"), guest, "fay")
        assert answer.fields["done"] and cluster.peers[0].all_names[guest] == "fay"


@pytest.mark.parametrize("lost_key", distinct([False, True], in_ci=1))
@pytest.mark.parametrize("arrival_s", [0, 31], ids=["before", "after"])
async def test_invitation_survives_the_demotion_of_its_inviter(lost_key, arrival_s):
    async def arrive():
        await trio.sleep(arrival_s)
        assert isinstance(await final_reply(cat, invitation, new, "fay"), Welcome)

    async with club(4, witnesses=3) as cluster:
        (ann, _, cat, _), old, new = cluster.peers, key(20).peer_id, key(21).peer_id
        await final_reply(cat, invite(cat), old, "fay" if lost_key else "eve")
        await trio.sleep(1)
        invitation = invite(cat, name="fay", lost_key=lost_key)
        cluster.partition([2])
        with trio.fail_after(60):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(arrive)
                await trio.sleep(30)
                cluster.heal()
        await trio.sleep(1)
        assert ann.all_names[new] == "fay" and new in ann.membership.members
        assert ann.replica.is_closed(old) == lost_key and 2 not in seated(cluster)


@pytest.mark.parametrize("hosts", [[0, 1, 2], [3]], ids=["with a seat", "without"])
@pytest.mark.parametrize("successors", [(None, 21), (21, 22), (22, 21)], ids=str)
async def test_replacement_beside_a_rival_succeeds_only_if_its_key_is_admitted(hosts, successors):
    old, made = key(20).peer_id, set()

    async def call(peer, number):
        if number is None:
            await peer.approve(gb.Remove(old))
            return
        with suppress(gb.GossipbookError):
            await peer.approve(gb.Replace(old, key(number).peer_id), wait=True)
            made.add(key(number).peer_id)

    async with club(4, witnesses=3) as cluster:
        ann = cluster.peers[0]
        founders = set(ann.membership.members)
        await ann.approve(gb.Admit(old, witness=False), wait=True)
        await trio.sleep(1)
        async with trio.open_nursery() as nursery:
            cluster.partition([0], [1], [2], [3])
            for peer in cluster.peers:  # the seal after these orders has both rivals
                await peer.submit(ORDER)
            await trio.sleep(0.2)
            for number in successors:
                for index in hosts:
                    nursery.start_soon(call, cluster.peers[index], number)
                await trio.sleep(0.001)
            await trio.sleep(0.1)
            cluster.heal()
        await trio.sleep(5)
        assert set(ann.membership.members) - founders == made
        if hosts != seated(cluster):
            assert set(ann.keys_of(old)) == {old, *made}


@pytest.mark.parametrize("is_removal", [True, False], ids=["removal", "replacement"])
async def test_replacement_beside_a_rival_says_whether_its_key_has_the_funds(is_removal):
    old, other, new = sorted(key(number).peer_id for number in (20, 21, 22))
    rival = gb.Remove(old) if is_removal else gb.Replace(old, other)
    genesis = GENESIS.changed(markets=[gb.Market("TEA", funds=gb.Funds(quantity=5, cash=500))])

    async def replace(peer):
        verdict = "only in part.*has its funds.*`admit KEY" if is_removal else "has failed"
        with pytest.raises(gb.GossipbookError, match=verdict):
            await peer.approve(gb.Replace(old, new), wait=True)

    async with testing.open_cluster(genesis, 3, witnesses=3, autopilot=True) as cluster:
        ann = cluster.peers[0]
        await trio.sleep(10)
        await ann.approve(gb.Admit(old, witness=False), wait=True)
        await trio.sleep(1)
        async with trio.open_nursery() as nursery:
            cluster.partition([0], [1], [2])
            for peer in cluster.peers:  # the seal after these orders has both rivals
                await peer.submit(ORDER)
            await trio.sleep(0.2)
            for peer in cluster.peers:
                await peer.approve(rival)
                nursery.start_soon(replace, peer)
            await trio.sleep(0.1)
            cluster.heal()
        assert new not in ann.membership.members
        await ann.approve(gb.Admit(new, witness=False), wait=True)
        assert ann.replica.has_endowment(new) == is_removal
