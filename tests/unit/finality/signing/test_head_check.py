"""What a member can achieve by lying about another peer's own log."""

import pytest
from reference.authors import TestAuthor
from support.edits import Edit, plant
from support.lies import ORDER, Club, trade_at
from support.own_log import WITNESSED
from support.protocol_driver import Peer, outputs_of, ping

import gossipbook as gb
from gossipbook.finality.signing.length_claims import MAX_COHORTS, LengthClaims
from gossipbook.finality.sync.state_sync import Handovers
from gossipbook.gossip.fetching import News
from gossipbook.gossip.forks import Ids
from gossipbook.gossip.framework.interface import DropLink, Learn, TimerFired
from gossipbook.gossip.overlay.peering import KeyInUse
from gossipbook.gossip.overlay.pings import Ping, Pong
from gossipbook.gossip.overlay.status_flags import StatusFlag, ping_token
from gossipbook.gossip.signing.your_head import YourHead
from gossipbook.log.entry import decode_run, encode_run

LIAR, TRADER = 4, 5


def overstated(message, recipient):
    return YourHead(message.head._replace(length=message.head.length + 5, head_id=b"x" * 32))


def running_club():
    club = Club(6, witnesses=4)
    club.run_for(1)
    for witness in range(4):
        club.reboot(witness)  # without ``alone``
    club.run_for(3)
    club.peers[TRADER].place(ORDER)
    return club


@pytest.mark.long
@pytest.mark.parametrize("lie", [overstated, lambda message, recipient: KeyInUse()])
def test_lies_on_ever_new_links_do_not_stop_witnesses_that_only_vote(lie):
    club = running_club()
    club.lie(LIAR, YourHead, lie)
    club.withhold(LIAR, News)
    for _ in range(6):
        club.reboot(LIAR)
        club.run_for(0.3)
        club.peers[TRADER].place(ORDER, deadline=0.6)


def test_one_link_that_reports_a_second_process_never_blocks_signing():
    club = running_club()
    club.lie(LIAR, YourHead, lambda message, recipient: KeyInUse())
    club.reboot(LIAR)
    assert club.seconds_until(lambda: not all(map(club.can_sign, range(4))), at_most=3) is None


@pytest.mark.long
def test_false_claim_delays_votes_of_restarted_witnesses_by_five_seconds():
    club = running_club()
    club.lie(LIAR, YourHead, overstated)
    club.withhold(LIAR, News)
    for witness in range(4):
        club.reboot(witness)
    club.peers[TRADER].place(ORDER, deadline=8)
    assert not all(map(club.can_sign, range(4))), "the claim still blocks their entries"


@pytest.mark.long
@pytest.mark.parametrize("afterwards", ["stays", "leaves", "relinks"])
def test_false_claim_delays_first_signature_once_by_twenty_seconds(afterwards):
    club = running_club()
    club.lie(LIAR, YourHead, overstated)
    club.withhold(LIAR, News)
    club.reboot(TRADER)
    club.run_for(1)
    if afterwards == "leaves":
        club.crash(LIAR)

    def relink():
        if afterwards == "relinks":
            club.reboot(LIAR)

    waited_s = club.seconds_until(lambda: club.can_sign(TRADER), at_most=25, every_second=relink)
    assert waited_s is not None and waited_s >= 19
    assert (
        club.seconds_until(lambda: not club.can_sign(TRADER), at_most=3, every_second=relink)
        is None
    )
    club.peers[TRADER].place(ORDER, deadline=2)


@pytest.mark.long
def test_claim_that_its_link_denies_ends_at_once_and_cannot_be_renewed():
    club = running_club()
    club.lie(LIAR, YourHead, overstated)
    club.reboot(TRADER)
    assert club.seconds_until(lambda: club.can_sign(TRADER), at_most=3)
    club.withhold(LIAR, News)
    club.reboot(LIAR)
    assert club.seconds_until(lambda: not club.can_sign(TRADER), at_most=3) is None


@pytest.mark.parametrize("is_contradicted", [False, True])
def test_head_that_contradicts_our_log_does_not_confirm_it(is_contradicted):
    host, trader = range(2)
    club = Club(2, witnesses=1)
    club.run_for(3)
    club.peers[trader].place(ORDER)
    club.withhold(host, Ids)  # they would correct the head
    if is_contradicted:
        club.lie(
            host, YourHead, lambda message, to: YourHead(message.head._replace(head_id=b"x" * 32))
        )
    club.reboot(trader)
    waited_s = club.seconds_until(lambda: club.can_sign(trader), at_most=3)
    assert (waited_s is None) == is_contradicted


def test_true_claim_still_counts_after_a_false_one_has_expired():
    lagging, liar, author, holder = range(4)
    club = Club(4, witnesses=2, link=gb.Link(latency=(0.1, 0.1)))
    club.run_for(3)
    club.partition({author, holder})
    club.submit(author, ORDER)
    club.run_for(1)
    club.leave(holder)
    club.heal()
    club.withhold(holder, News)
    club.withhold(liar, News)
    club.lie(
        liar, YourHead, lambda message, to: overstated(message, to) if to == author else message
    )
    club.leave(author)
    club.peers[author].store.roll_back(0)
    club._start(club.peers[author], [lagging, liar], rejoin=True)
    assert club.seconds_until(lambda: club.can_sign(author), at_most=30) >= 20
    club.partition({author, holder}, {author, lagging, liar})
    club._start(club.peers[holder], [author])
    club.run_for(4)
    assert not club.can_sign(author)


def test_further_keys_can_renew_a_claim_only_a_few_times():
    claims = LengthClaims()
    for number in range(MAX_COHORTS):
        assert claims.add(bytes([number]), 7) and claims.length == 7
        claims.expire()
        assert not claims.add(bytes([number]), 7)
    assert not claims.add(b"fresh", 7) and claims.length == 0
    assert claims.add(b"fresh", 7, has_delivered=True)


@pytest.mark.parametrize("witnesses", [0, 1])
def test_claim_of_the_only_link_never_expires(witnesses):
    club = Club(2, witnesses=witnesses)
    club.run_for(1)
    club.lie(0, YourHead, overstated)
    club.reboot(1)
    club.run_for(40)
    with pytest.raises(gb.OwnHeadUnconfirmed, match="holds 5 missing entries"):
        club.submit(1, ORDER)


@pytest.mark.long
def test_false_claim_expires_after_its_author_delivered_our_true_entries_and_left():
    club = running_club()
    club.lie(LIAR, YourHead, overstated)
    club.lie(LIAR, News, lambda news, recipient: news._replace(heads=()))
    club.partition({LIAR, TRADER})
    club.lose_store(TRADER)
    trader = club.peers[TRADER]
    assert club.seconds_until(lambda: trader.replica.head(trader.peer_id).length == 1, at_most=10)
    club.crash(LIAR)
    club.heal()
    assert club.seconds_until(lambda: club.can_sign(TRADER), at_most=30)


def test_claim_that_is_proven_by_its_last_entry_never_expires():
    lagging, author, holder = range(3)
    club = Club(3, witnesses=1)
    club.run_for(1)
    club.partition({lagging})
    for _ in range(40):
        club.submit(author, ORDER)
    club.run_for(1)

    def only_single_entries(news, recipient):
        runs = [decode_run(run, club.genesis.network_id) for run in news.runs]
        return news._replace(runs=tuple(encode_run(run) for run in runs if len(run) == 1))

    club.lie(holder, News, only_single_entries)
    club.lose_store(author)
    club.run_for(3)
    club.crash(holder)
    club.heal()
    assert club.seconds_until(lambda: club.can_sign(author), at_most=60) is None
    club.lie(holder, News, lambda news, recipient: news)
    club.restart(holder)
    assert club.seconds_until(lambda: club.can_sign(author), at_most=10)
    club.submit(author, ORDER)
    assert club.peers[author].replica.head(club.peers[author].peer_id).length == 41


@pytest.mark.long
def test_plain_members_that_report_a_second_process_do_not_stop_votes():
    club = Club(8, witnesses=4)
    club.run_for(2)
    for liar in range(4, 8):
        club.lie(
            liar, YourHead, lambda message, recipient: KeyInUse() if recipient == 0 else message
        )
    club.crash(3)
    club.reboot(0)
    club.peers[1].place(ORDER, deadline=10)
    with pytest.raises(gb.OwnHeadUnconfirmed, match="another process"):
        club.submit(0, ORDER)


@pytest.mark.parametrize("witnesses", [1, 4])
def test_plain_members_that_report_a_second_process_do_not_stop_unasked_entries(witnesses):
    liars = range(witnesses, 2 * witnesses + 1)
    club = Club(liars.stop, witnesses=witnesses)
    club.run_for(2)
    club.peers[0].place(ORDER)
    for liar in liars:
        club.lie(
            liar, YourHead, lambda message, recipient: KeyInUse() if recipient == 0 else message
        )
        club.reboot(liar)
    club.run_for(2)
    assert club.peers[0].running.finality.signing.head_check.may_sign_unasked()


AUTHOR, HOLDER, *LIARS = range(3, 8)
"""Plain members, beside three witnesses."""


def club_whose_author_lost_an_entry(*lies):
    """Restart the author without an entry that only the holder has, who is offline. Each lie
    rewrites what one liar reports to the author.
    """
    club = Club(8, witnesses=3)
    club.run_for(3)
    club.partition({AUTHOR, HOLDER})
    club.submit(AUTHOR, ORDER)
    club.run_for(1)
    club.leave(HOLDER)
    club.heal()
    for liar, lie in zip(LIARS, lies, strict=False):
        club.lie(liar, YourHead, lambda head, to, lie=lie: lie(head, to) if to == AUTHOR else head)
    club.leave(AUTHOR)
    club.peers[AUTHOR].store.roll_back(0)
    club._start(club.peers[AUTHOR], [0, 1, 2, *LIARS], rejoin=True)
    return club


def check_author_waits_for_slow_holder(club, seconds):
    """Link the holder to the author. It claims the lost entry, and delivers it ``seconds`` late."""
    club.withhold(HOLDER, News)
    club.partition({AUTHOR, HOLDER}, {AUTHOR, 0, 1, 2, *LIARS})
    club._start(club.peers[HOLDER], [AUTHOR])
    club.run_for(0.5)
    assert club.seconds_until(lambda: club.can_sign(AUTHOR), at_most=seconds) is None
    club.lie(HOLDER, News, lambda news, recipient: news)
    # The entry is progress, so a false claim that is still open gets its time again.
    assert club.seconds_until(lambda: club.can_sign(AUTHOR), at_most=25)
    assert club.peers[AUTHOR].replica.head(club.peers[AUTHOR].peer_id).length == 1


@pytest.mark.long
def test_reports_of_a_second_process_do_not_use_up_the_time_of_a_true_claim():
    club = club_whose_author_lost_an_entry(*[lambda head, recipient: KeyInUse()] * 3)
    assert club.seconds_until(lambda: club.can_sign(AUTHOR), at_most=25) is None
    check_author_waits_for_slow_holder(club, 18)  # the holder's answer ends the dispute


@pytest.mark.long
def test_withdrawn_claim_does_not_use_up_the_time_of_a_much_later_one():
    club = club_whose_author_lost_an_entry(overstated)
    club.withhold(LIARS[0], News)
    club.run_for(2)
    club.lie(LIARS[0], News, lambda news, recipient: news)  # it now admits what it holds
    assert club.seconds_until(lambda: club.can_sign(AUTHOR), at_most=5) is not None
    club.run_for(25)
    check_author_waits_for_slow_holder(club, 3)  # of 5 s, which leaves time for the next request


@pytest.mark.long
def test_time_of_a_claim_does_not_run_during_reports_of_a_second_process():
    club = club_whose_author_lost_an_entry(overstated)
    club.withhold(LIARS[0], News)
    club.run_for(2)
    for liar in LIARS:
        club.lie(liar, YourHead, lambda head, to: KeyInUse() if to == AUTHOR else head)
        club.reboot(liar)
    assert club.seconds_until(lambda: club.can_sign(AUTHOR), at_most=25) is None
    check_author_waits_for_slow_holder(club, 18)


@pytest.mark.long
def test_new_address_lets_claims_delay_votes_for_another_five_seconds():
    club = running_club()
    club.lie(LIAR, YourHead, overstated)
    club.withhold(LIAR, News)
    club.reboot(0)
    witness = club.peers[0].running

    def may_vote():
        return not witness.finality.consensus.eligibility.obstacles()

    assert club.seconds_until(may_vote, at_most=8) >= 4
    club._driver.give(club.peers[0], Learn(b"elsewhere", None))
    assert club.seconds_until(may_vote, at_most=8) >= 4


@pytest.mark.parametrize(("delay_ms", "grace_ms"), [(100, 1_000), (300, 1_800), (1_500, 6_000)])
def test_grace_period_without_a_pong_follows_the_delay_of_the_first_claim(delay_ms, grace_ms):
    peer = Peer(b"contact", alone=False, genesis=WITNESSED)
    peer.link(1, 2, b"contact", dialled=True)
    peer.now_us += delay_ms * 1_000
    peer.receive(1, YourHead(peer.protocol.replica.head(peer.protocol.own_id)))
    for _ in range(grace_ms // 100):
        assert not peer.protocol.own.guard.is_confirmed
        peer.now_us += 100_000
        peer.receive(1, ping())
        peer.handle(TimerFired())
    assert peer.protocol.own.guard.is_confirmed


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("can_be_dialled", [True, False])
def test_guest_with_a_lost_store_waits_for_the_member_that_holds_its_order(can_be_dialled, seed):
    host, guest, holder = range(3)

    def link(sender, receiver):
        return gb.Link(latency=(0.1, 0.1) if holder in (sender, receiver) else (0.005, 0.005))

    dialable = None if can_be_dialled else [host, guest]
    club = Club(3, witnesses=1, members=1, link=link, dialable=dialable, seed=seed)
    for index in (guest, holder):
        club.approve(host, gb.Admit(club.peers[index].peer_id, witness=False))
    club.run_for(12)
    club.leave(host)
    club.submit(guest, ORDER)
    club.run_for(1)
    club.crash(guest)
    club.run_for(5)
    club.restart(host)
    club.run_for(0.1)
    club.peers[guest].store.roll_back(0)
    club._start(club.peers[guest], [host], rejoin=True)
    club.submit_nowait(guest, trade_at(20))
    log_of_guest = club.peers[guest].replica.logs
    club.seconds_until(lambda: club.peers[guest].peer_id in log_of_guest, at_most=2)
    club.run_for(3.1)  # the grace period restarts with the recovered entry
    head = club.peers[host].replica.head(club.peers[guest].peer_id)
    assert head.forked_at is None, "the guest has forked its log"
    assert head.length == 2


@pytest.mark.long
def test_guest_that_does_not_wait_for_the_member_forks_its_log(monkeypatch):
    bug = [
        Edit("HeadCheck._awaits_members", ..., "return False"),
        Edit("HeadCheck._is_dialling", "looks_unused or ", ""),
    ]
    plant(bug, monkeypatch)
    with pytest.raises(AssertionError, match="the guest has forked its log"):
        test_guest_with_a_lost_store_waits_for_the_member_that_holds_its_order(True, seed=0)


def test_submit_that_waits_for_the_clock_does_not_blame_an_earlier_write():
    cluster = gb.sim.Cluster(gb.Genesis("club", [gb.Market("TEA")]), peers=2)
    order = gb.LimitOrder("TEA", "buy", price=1, quantity=1)
    cluster.set_store_failing(1, True)
    cluster.set_clock_offset(1, 1)
    with pytest.raises(gb.WriteRolledBack):
        cluster.submit(1, order)
    cluster.run_for(0.2)
    cluster.set_store_failing(1, False)
    cluster.set_clock_offset(1, 0)
    with pytest.raises(gb.ClockError):
        cluster.submit(1, order)


def asking_peer():
    """Return an unconfirmed peer with two silent links, and the answer that confirms its log."""
    peer = Peer(alone=False, genesis=WITNESSED)
    peer.link(1, 2, b"two", dialled=True)
    peer.link(2, 3, b"three", dialled=True)
    return peer, YourHead(peer.protocol.replica.head(peer.protocol.own_id))


def test_reason_to_wait_follows_the_answers():
    peer, confirmation = asking_peer()
    assert "is linked but has not answered yet" in str(peer.protocol.submit_obstacle())
    peer.receive(1, confirmation)
    peer.receive(2, KeyInUse())
    assert "another process uses this key" in str(peer.protocol.submit_obstacle())
    peer.receive(2, overstated(confirmation, None))
    assert "holds 5 missing entries of our log" in str(peer.protocol.submit_obstacle())


def test_answer_that_lists_a_log_of_another_key_ends_the_link():
    peer, confirmation = asking_peer()
    foreign = confirmation.head._replace(author=TestAuthor(9).further(1).author)
    assert outputs_of(peer.receive(1, YourHead(confirmation.head, (foreign,))), DropLink)


def test_only_its_timer_ends_the_grace_period_of_a_silent_link():
    peer, confirmation = asking_peer()
    peer.receive(1, confirmation)
    peer.now_us += 1_000_000
    assert peer.protocol.submit_obstacle() is not None
    peer.handle(TimerFired())
    assert peer.protocol.submit_obstacle() is None


def test_remedy_prefers_missing_entries_to_a_full_peer_to_the_addresses():
    peer, confirmation = asking_peer()
    assert str(peer.protocol.submit_obstacle()).endswith("or join a running peer")
    peer.receive(1, Ping(ping_token(StatusFlag.FULL, 1), 0))
    assert str(peer.protocol.submit_obstacle()).endswith("This peer keeps trying")
    peer.receive(2, overstated(confirmation, None))
    assert str(peer.protocol.submit_obstacle()).endswith("Wait until they are fetched")


def test_linked_peer_in_its_grace_period_blames_no_address():
    club = Club(2, witnesses=1)
    club.run_for(1)
    club.withhold(0, Pong)  # without a clock sample, the grace period runs in full
    club.reboot(1)
    club.run_for(0.5)
    assert club.peers[1].submit_obstacle.endswith("may yet report more. Wait a few seconds")


@pytest.mark.parametrize("absent", [0, 1])
def test_linked_peer_without_the_first_state_of_a_continuation_says_so(absent):
    club = Club(2 + absent, witnesses=1)
    club.run_for(1)
    for peer in club.peers[1:]:
        club.leave(peer.index)
    club.peers[0].place(ORDER)
    club.leave(0)
    network = club.continue_network(0)
    club.withhold(0, Handovers)
    for index in range(2):
        club.restart(index, network=network)
    club.run_for(3)
    assert "has yet to fetch the first state" in club.peers[1].submit_obstacle
