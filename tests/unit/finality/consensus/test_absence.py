"""What a sole witness seals after an absence, with which time, and how long it waits."""

from datetime import timedelta
from random import Random

import pytest
import trio
from oracles.judge import judge
from support.absent_host import (
    ABSENCES,
    HOST,
    agree,
    at,
    come_back,
    go_away,
    group,
    order,
    order_apart,
    trades_at,
    until_final,
)
from support.hosted_laptops import crossing, open_laptops
from support.repetition import repeated
from support.scenario import events_of
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.finality.consensus.pace import CLOSED_LOOP_GAP_US
from gossipbook.finality.messages import decode_message
from gossipbook.gossip.anti_entropy import AllHeads, Compare
from gossipbook.sim.adversaries import Backdater

pytestmark = pytest.mark.long

BOB, CAT, DAN = MEMBERS = 1, 2, 3
HALT = gb.ListMarket(gb.Market("TEA", closes=gb.HALTED))
NEAR = gb.Link(latency=(0.01, 0.01))


def sealed(cluster):
    return cluster.peers[HOST].replica.sealed


def is_final(cluster, receipt):
    return cluster.peers[HOST].replica.is_sealed(receipt.command_id.author, receipt.command_id.seq)


def seconds_to_finality(cluster, index):
    began_s, receipt = cluster.now, cluster.submit(index, order("buy", 1))
    while not is_final(cluster, receipt):
        assert cluster.now < began_s + 60
        cluster.run_for(0.02)
    return cluster.now - began_s


def return_alone(cluster, absence="sleep", away_s=15):
    go_away(cluster, absence)
    cluster.partition([HOST])
    cluster.run_for(away_s)
    come_back(cluster, absence)
    cluster.run_for(8)


def withhold(cluster, liar):
    """Let a peer answer pings, but never say what it holds."""

    def may_send(data):
        return not isinstance(decode_message(data, max_size=1 << 24), Compare | AllHeads)

    cluster.peers[liar].outgoing = may_send


# ---------------------------------------------------------------- fetching first


@pytest.mark.parametrize("seed", repeated(range(3), in_ci=1))
def test_running_host_fetches_all_logs_of_a_new_link_before_it_seals(seed):
    cluster = group(6, seed=seed)
    members = range(1, 6)
    cluster.partition([HOST])
    cluster.run_for(20)  # her links time out
    order_apart(cluster, members, Random(seed), count=10)
    cluster.partition([HOST])
    agreed = agree(cluster, members)
    cluster.heal()
    until_final(cluster)
    assert len(agreed) > 50 and trades_at(cluster.peers[HOST], final=True) == agreed


def resume_folder(cluster, members=MEMBERS):
    """Restart the host as a folder does, which signs before any member has answered."""
    cluster._start(cluster.peers[HOST], list(members), alone=True)


def test_order_at_the_hosts_start_awaits_the_members_that_it_is_dialling():
    cluster = group(link=gb.Link(latency=(0.1, 0.1)))
    cluster.submit(BOB, order("sell", expires=timedelta(seconds=10)))
    until_final(cluster)
    go_away(cluster, "stop")
    cluster.submit(CAT, order("buy"))
    cluster.run_for(15)
    agreed = agree(cluster, MEMBERS)
    resume_folder(cluster)
    seconds_to_finality(cluster, HOST)
    until_final(cluster)
    assert agreed and trades_at(cluster.peers[HOST], final=True) == agreed


def test_dials_that_nobody_answers_delay_only_the_first_second():
    cluster = group(link=NEAR)
    go_away(cluster, "stop")
    cluster.partition([HOST])
    resume_folder(cluster)
    assert seconds_to_finality(cluster, HOST) < 1.3
    assert max(seconds_to_finality(cluster, HOST) for _ in range(100)) < 0.15


def test_new_link_without_a_backlog_delays_no_seal():
    cluster = group(link=NEAR)
    for _ in range(5):
        cluster.leave(DAN)
        cluster.restart(DAN)
        withhold(cluster, DAN)
        assert max(seconds_to_finality(cluster, BOB) for _ in range(5)) < 0.15


@pytest.mark.parametrize("seed", range(3))
def test_first_member_without_a_backlog_delays_the_lone_host_only_by_its_answer(seed):
    cluster = group(2, seed=seed, link=gb.Link(latency=(0.002, 0.002)))
    seconds_to_finality(cluster, HOST)
    cluster.leave(BOB)
    go_away(cluster, "stop")
    resume_folder(cluster, members=[BOB])
    cluster.run_for(5)
    seconds_to_finality(cluster, HOST)
    cluster.restart(BOB)
    assert max(seconds_to_finality(cluster, HOST) for _ in range(10)) < 0.1
    assert sealed(cluster).time_ms > at(cluster.now - 0.1).timestamp() * 1_000


@pytest.mark.parametrize("absence", repeated(ABSENCES, in_ci=1))
def test_member_that_trades_without_pause_does_not_prolong_the_wait(absence):
    cluster = group(link=NEAR)

    def trade():
        cluster.submit_nowait(CAT, order("sell", 90))
        cluster.call_at(0.02, trade)

    go_away(cluster, absence)
    cluster.submit(BOB, order("buy"))
    cluster.run_for(11)
    trade()
    cluster.run_for(1)
    come_back(cluster, absence)
    assert seconds_to_finality(cluster, BOB) < 3  # a sleep is confirmed after 2 s
    cluster.run_for(0.5)
    assert sealed(cluster).time_ms > at(cluster.now - 0.5).timestamp() * 1_000


def test_link_that_never_delivers_delays_the_return_only_until_it_times_out():
    cluster = group(link=NEAR)
    withhold(cluster, DAN)
    go_away(cluster, "stop")
    cluster.run_for(5)
    come_back(cluster, "stop")
    cluster.run_for(0.5)
    assert 4 < seconds_to_finality(cluster, BOB) < 7
    assert seconds_to_finality(cluster, BOB) < 0.15


def redial(cluster, liar, every_s):
    def again():
        cluster.crash(liar)
        cluster.restart(liar)
        withhold(cluster, liar)
        cluster.call_at(every_s, again)

    again()


@pytest.mark.release
def test_liar_that_backdates_and_redials_gets_three_seconds_and_a_twentieth_of_the_time():
    cluster = group(link=NEAR)
    backdater = Backdater(cluster, DAN, commands=1)
    backdater.peer.correct = False

    def backdate():
        backdater.act()
        cluster.call_at(0.2, backdate)

    redial(cluster, DAN, 2)
    backdate()
    waits_s, end_s = [], cluster.now + 30
    while cluster.now < end_s:
        waits_s.append(seconds_to_finality(cluster, BOB))
    assert 1 < max(waits_s) < 3.3
    assert sum(wait_s for wait_s in waits_s if wait_s > 0.4) < 3.3 + 30 / 20


def test_links_that_keep_coming_delay_the_return_by_thirty_seconds_at_most():
    cluster = group(link=NEAR, is_open=True)

    def visit():
        withhold(cluster, cluster.join())
        cluster.call_at(4, visit)

    go_away(cluster, "sleep")
    cluster.run_for(1)
    visit()
    cluster.run_for(2)
    come_back(cluster, "sleep")
    assert 10 < seconds_to_finality(cluster, BOB) < 30.5


# ---------------------------------------------------------------- time


@pytest.mark.parametrize("absence", ["sleep", "pause"])
def test_lone_host_finalizes_no_expiry_and_keeps_the_time_until_a_member_has_delivered(absence):
    cluster = group()
    quote = cluster.submit(BOB, order("buy", expires=timedelta(seconds=5)))
    until_final(cluster)
    number, time_ms = sealed(cluster).number, sealed(cluster).time_ms
    go_away(cluster, absence)
    cluster.partition([HOST])
    cluster.submit(CAT, order("sell"))
    cluster.run_for(15)
    come_back(cluster, absence)
    cluster.run_for(20)
    assert sealed(cluster).number == number
    cluster.approve(HOST, gb.ListMarket(gb.Market("JAM")))
    cluster.run_for(0.1)
    assert (sealed(cluster).number, sealed(cluster).time_ms) == (number + 1, time_ms)
    cluster.heal()
    until_final(cluster)
    status = cluster.peers[HOST].order(quote.order_id)
    assert (status.state, status.final) == ("filled", True)
    judge(cluster)


def test_expiry_becomes_final_once_a_member_without_a_backlog_has_linked():
    cluster = group()
    quote = cluster.submit(BOB, order("buy", expires=timedelta(seconds=5)))
    until_final(cluster)
    return_alone(cluster)
    assert not cluster.peers[HOST].order(quote.order_id).final
    cluster.heal()
    cluster.run_for(15)
    assert cluster.peers[HOST].order(quote.order_id).final


def test_first_seal_after_an_absence_passes_no_close():
    cluster = group(closes=at(10))
    go_away(cluster, "sleep")
    cluster.submit(BOB, order("buy"))
    cluster.submit(CAT, order("sell"))
    return_alone(cluster)
    assert seconds_to_finality(cluster, HOST) < 0.1
    cluster.heal()
    until_final(cluster)
    assert len(trades_at(cluster.peers[HOST], final=True)) == 1
    judge(cluster)


def test_short_pause_counts_as_time():
    cluster = group(closes=at(6))
    cluster.submit(BOB, order("buy"))
    until_final(cluster)
    return_alone(cluster, "pause", away_s=5)
    assert sealed(cluster).not_before_ms >= at(6).timestamp() * 1_000


@pytest.mark.parametrize("is_open", [False, True])
def test_absence_of_a_host_without_members_counts_as_time(is_open):
    cluster = group(1, is_open=is_open, closes=at(6))
    cluster.submit(HOST, order("buy"))
    until_final(cluster)
    return_alone(cluster)
    assert sealed(cluster).not_before_ms >= at(6).timestamp() * 1_000


@virtual_time
async def test_loop_of_orders_at_a_lone_host_lets_a_virtual_clock_advance(tmp_path):
    async with open_laptops(tmp_path) as club:
        await club.found()
        await club.join(club.bob, listen=False)
        await club.stop(club.bob, club.ann)
        await trio.sleep(60)
        ann = await club.start(club.ann)
        await ann.place(crossing(1))
        began_s = trio.current_time()
        for _ in range(20):
            await ann.place(crossing(1))
        assert trio.current_time() - began_s > 19 * CLOSED_LOOP_GAP_US / 1e6


def test_lone_halt_ends_its_orders_at_the_cost_of_two_seconds():
    cluster = group()
    quote = cluster.submit(BOB, order("buy"))
    until_final(cluster)
    time_ms = sealed(cluster).time_ms
    return_alone(cluster)
    cluster.approve(HOST, HALT)
    cluster.run_for(10)
    status = cluster.peers[HOST].order(quote.order_id)
    assert (status.state, status.final) == ("cancelled", True)
    assert sealed(cluster).time_ms == time_ms + 2_000
    cluster.heal()
    cluster.run_until_converged()
    judge(cluster)


# ---------------------------------------------------------------- lone orders


@pytest.mark.parametrize("has_slept", [False, True])
def test_lone_order_of_the_host_keeps_its_place_in_a_patient_market(has_slept):
    cluster = group(patient=True)
    cluster.submit(BOB, order("sell"))
    until_final(cluster)
    cluster.partition([HOST])
    earlier = cluster.submit(CAT, order("buy"))
    cluster.run_for(20)
    if has_slept:
        return_alone(cluster)
    later = cluster.submit(HOST, order("buy"))
    cluster.run_for(30)
    assert not is_final(cluster, later) and cluster.peers[HOST].stall is None
    cluster.heal()
    until_final(cluster)
    states = [cluster.peers[HOST].order(receipt.order_id).state for receipt in (earlier, later)]
    assert states == ["filled", "open"]
    assert not any(events_of(cluster, index, gb.FinalityStalled) for index in range(4))
    judge(cluster)


def test_approval_takes_the_lone_orders_before_it_along():
    cluster = group(patient=True)
    return_alone(cluster)
    before = cluster.submit(HOST, order("buy"))
    cluster.approve(HOST, gb.ListMarket(gb.Market("JAM")))
    cluster.run_for(1)
    after = cluster.submit(HOST, order("buy"))
    cluster.run_for(10)
    assert cluster.peers[HOST].genesis.lists("JAM")
    assert is_final(cluster, before) and not is_final(cluster, after)


def test_order_is_sealed_although_the_last_member_leaves_just_after_it():
    cluster = group(2, patient=True, link=gb.Link(latency=(0.02, 0.02)))
    receipt = cluster.submit(HOST, order("buy"))
    cluster.crash(BOB)
    cluster.run_for(1)
    assert is_final(cluster, receipt)


def test_host_without_members_seals_its_orders_in_a_patient_market():
    assert seconds_to_finality(group(1, patient=True), HOST) < 0.1
