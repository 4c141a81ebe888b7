"""When a witness with an empty store votes: first starts, lost stores, and false reports."""

import pytest
from support.lies import ORDER, Club, trade_at
from support.repetition import repeated

import gossipbook as gb
from gossipbook.finality.consensus.messages import Seals
from gossipbook.finality.sync.state_sync import Handovers
from gossipbook.gossip.anti_entropy import Compare
from gossipbook.gossip.overlay.pings import Pong
from gossipbook.replica.stored import NEVER
from gossipbook.services.health import problems

A, B, C, Z = range(4)
QUORUMS = [pytest.param(3, "majority", id="majority"), pytest.param(4, "two-thirds", id="bft")]


def votes_from(club, index):
    return club.peers[index].running.finality.vote_record.votes_from


def claims_later_seals(compare, recipient):
    return compare._replace(seal_number=compare.seal_number + 1_000)


@pytest.mark.long
@pytest.mark.parametrize(("witnesses", "quorum"), QUORUMS)
def test_witness_that_rejoins_does_not_take_the_network_for_new(witnesses, quorum):
    club = Club(witnesses, witnesses=witnesses, quorum=quorum)
    club.crash(C)  # it has never run
    club.run_for(2)
    club.peers[A].place(trade_at(10))
    club.crash(A)
    club.lose_store(*range(Z, witnesses), C, rejoin=False)
    club.lose_store(B)
    club.run_for(30)
    assert votes_from(club, B) == NEVER
    club.submit(B, trade_at(99))
    club.run_for(10)
    assert club.peers[B].finality.seal == 0
    assert "lost the record of its votes" in str(club.peers[B].stall)


def test_new_network_starts_with_a_quorum_whose_operators_rejoin():
    club = Club(4, witnesses=4)
    club.crash(Z)
    club.lose_store(A, B, C, rejoin=False)
    club.run_for(0.1)  # in which each operator gives the command
    club.peers[A].place(ORDER, deadline=4)


@pytest.mark.long
def test_member_with_a_seal_keeps_empty_witnesses_from_taking_the_network_for_new():
    club = Club(
        5, witnesses=4, link=lambda *ends: gb.Link(latency=(0.1, 0.1) if 4 in ends else (0, 0))
    )
    club.run_for(2)
    club.peers[4].place(ORDER)
    for index in (A, B, C, Z):
        club.crash(index)
    club.partition({4})
    club.run_for(10)
    club.heal()
    for index in (B, C, Z):
        club.peers[index].store.roll_back(0)
        club._start(club.peers[index], [other for other in (B, C, Z, 4) if other != index])
    club.run_for(20)
    assert [votes_from(club, index) for index in (B, C, Z)] == [NEVER] * 3


def test_false_seal_number_delays_a_new_network_by_seconds():
    club = Club(5, witnesses=4)
    club.lie(4, Compare, claims_later_seals)
    club.lose_store(A, B, C, Z, rejoin=False)
    club.run_for(3)
    club.peers[A].place(ORDER, deadline=7)


@pytest.mark.parametrize(("witnesses", "quorum"), QUORUMS)
def test_witnesses_that_lost_their_stores_do_not_count_each_others_reports(witnesses, quorum):
    club = Club(witnesses, witnesses=witnesses, quorum=quorum)
    club.run_for(2)
    club.peers[A].place(ORDER)
    club.lose_store(B, C)
    club.run_for(20)
    assert votes_from(club, B) == votes_from(club, C) == NEVER
    club.submit(A, ORDER)
    club.run_for(10)
    stall = club.peers[A].stall
    assert not stall.can_recover and "gossipbook continue" in str(stall)


@pytest.mark.long
@pytest.mark.parametrize("has_third_loss", [False, True])
def test_second_loss_before_the_first_witness_votes_again_needs_a_continuation(has_third_loss):
    """B has found its first safe seal, but the seals before that need the votes of C."""
    club = Club(4, witnesses=4)
    club.run_for(2)
    earlier = club.peers[A].place(ORDER).receipt
    club.lose_store(B)
    while votes_from(club, B) == NEVER:
        club.run_for(0.001)
    club.lose_store(C)
    if has_third_loss:
        club.lose_store(Z)
    waiting = club.submit(A, ORDER)
    club.run_for(20)
    assert club.peers[A].finality.seal + 1 < votes_from(club, B) < votes_from(club, C) == NEVER
    for peer in club.peers:
        assert "Waiting cannot help" in problems(peer)["finality"]

    for peer in club.peers:
        club.leave(peer.index)
    if has_third_loss:
        with pytest.raises(gb.UsageError, match="--accept-loss"):
            club.continue_network(A)
        network = club.continue_network(A, accept_loss=True)
    else:
        network = club.continue_network(A, words=[club.last_word(Z)])
    for peer in club.peers:
        club.restart(peer.index, network=network)
    club.run_for(5)
    later = club.peers[C].place(ORDER, deadline=5).receipt
    resting = [order.order_id for order in club.peers[C].book("TEA").orders]
    assert resting == [earlier.order_id, waiting.order_id, later.order_id]


def test_witness_that_has_recovered_reports_to_the_next_one():
    club = Club(4, witnesses=4)
    club.run_for(2)
    for index in (B, C):
        club.peers[A].place(ORDER)
        club.lose_store(index)
        club.run_for(5)
    club.crash(Z)
    club.peers[A].place(ORDER, deadline=5)


@pytest.mark.parametrize("seed", repeated(range(6), in_ci=2))
def test_two_of_three_unanimous_witnesses_regain_complete_votes(seed):
    club = Club(3, witnesses=3, seed=seed)
    club.run_for(2)
    club.peers[A].place(ORDER)
    club.lose_store(B, C)
    club.run_for(10)
    assert max(votes_from(club, B), votes_from(club, C)) <= club.peers[A].finality.seal + 1


def test_votes_of_a_witness_refute_its_false_seal_number():
    club = Club(4, witnesses=4)
    club.run_for(2)
    club.peers[A].place(ORDER)
    club.lie(Z, Compare, claims_later_seals)
    club.lose_store(B)
    club.run_for(3)
    club.peers[A].place(ORDER)
    club.run_for(3)
    club.crash(C)
    club.peers[A].place(ORDER, deadline=5)


@pytest.mark.long
def test_stall_names_the_remedy_for_a_witness_that_first_starts_late():
    club = Club(4, witnesses=4)
    club.crash(Z)
    club.run_for(2)
    club.peers[A].place(ORDER)
    club.crash(C)
    club.lose_store(Z, rejoin=False)
    club.submit(A, ORDER)
    club.run_for(10)
    assert "--alone" in str(club.peers[A].stall)
    club.leave(Z)
    club._start(club.peers[Z], [A], alone=True)
    club.peers[A].place(ORDER, deadline=10)


@pytest.mark.parametrize("lie", [claims_later_seals, lambda compare, recipient: None])
def test_unbacked_claim_of_a_member_delays_the_sole_witness_once(lie):
    club = Club(3, witnesses=1)
    club.run_for(2)
    club.peers[B].place(ORDER)
    club.lie(C, Compare, lie)
    club.withhold(C, Seals)
    club.lose_store(A)
    club.submit(B, ORDER)
    club.run_for(19)
    assert votes_from(club, A) == NEVER and club.peers[B].stall.can_recover
    club.peers[B].place(ORDER, deadline=5)


def test_claim_late_in_the_recovery_wait_gets_its_whole_time():
    """A true claim may come that late, from a member that has only just linked."""
    club = Club(3, witnesses=1)
    club.run_for(2)
    club.peers[B].place(ORDER)
    club.withhold(C, Seals)
    club.lose_store(A, rejoin=True)
    club.submit(B, ORDER)
    club.run_for(15)
    club.lie(C, Compare, claims_later_seals)
    club.run_for(19)
    assert votes_from(club, A) == NEVER
    club.peers[B].place(ORDER, deadline=5)


def test_member_that_links_earlier_does_not_use_up_the_time_of_a_true_claim():
    club = Club(4, witnesses=1)
    club.run_for(2)
    club.crash(Z)
    club.partition({B})
    club.peers[C].place(trade_at(10))
    club.run_for(1)  # until C has stored the seal
    club.crash(C)
    club.crash(A)
    club.heal()
    club.withhold(C, Seals)
    club.lose_store(A, rejoin=True)
    club.submit(B, trade_at(99))
    club.run_for(6)
    club.restart(Z)  # until its first report, it may have a later seal
    club.run_for(12)
    club.restart(C)
    club.run_for(12)
    assert club.peers[C].finality.seal > 0 and votes_from(club, A) == NEVER
    club.lie(C, Seals, lambda seals, recipient: seals)
    club.peers[B].place(ORDER, deadline=10)
    assert [trade.price for trade in club.peers[A].ledger("TEA")] == [10, 99]


@pytest.mark.long
def test_report_of_a_stranger_does_not_let_the_sole_witness_vote():
    club = Club(3, witnesses=1, members=2, dialable=[A])
    club.run_for(2)
    club.peers[B].place(ORDER)
    club.withhold(B, Seals)
    club.lose_store(A, C)
    club.run_for(40)
    assert len(club.links_of(A)) == 2 and club.can_sign(A)
    assert votes_from(club, A) == NEVER


@pytest.mark.long
def test_sole_witness_that_rejoins_waits_for_the_members_that_are_not_linked():
    club = Club(3, witnesses=1)
    club.run_for(2)
    club.peers[B].place(trade_at(10))
    club.partition({B})
    club.lose_store(A, C, rejoin=True)
    club.reboot(C, accept_loss=True)  # or it would wait for A
    club.run_for(5)  # C waits for B, too
    club.submit(C, trade_at(99))
    club.run_for(10)
    club.heal()
    club.run_for(20)
    assert [trade.price for trade in club.peers[A].ledger("TEA")][:1] == [10]


@pytest.mark.long
def test_no_claim_expires_while_a_later_checkpoint_is_certified():
    """The stale member C is chosen as the source, and B's later checkpoint cannot be fetched."""
    club = Club(3, witnesses=1, checkpoint_every=16)
    club.run_for(2)
    for _ in range(3):
        club.peers[A].place([ORDER] * 16)
    club.run_for(1)
    club.partition({C})
    while club.peers[B].replica.checkpoints[0].number <= club.peers[C].finality.seal + 2:
        club.peers[A].place(trade_at(10) * 32)
    for _ in range(4):  # until A's entries are pruned, so that B cannot prove its claim
        club.peers[B].place(trade_at(10) * 32)
        club.run_for(0.5)
    club.lie(B, Handovers, lambda message, recipient: message._replace(contents=b""))
    club.crash(A)
    club.peers[A].store.roll_back(0)
    club.partition({A, C}, {B})
    club._start(club.peers[A], [C, B], rejoin=True)
    club.run_for(0.5)
    club.partition({A, C}, {A, B})
    club.run_for(60)
    assert club.peers[A].finality.seal == club.peers[C].finality.seal
    assert votes_from(club, A) == NEVER and not club.can_sign(A)


class TestSoleFounder:
    """The network file lists only A, which admits B. Only A can be dialled. C is a stranger."""

    @pytest.fixture
    def club(self):
        club = Club(3, witnesses=1, members=1, dialable=[A], checkpoint_every=16)
        club.run_for(1)
        club.approve(A, gb.Admit(club.peers[B].peer_id, witness=False))
        assert club.seconds_until(lambda: club.can_sign(B), at_most=20)
        club.peers[A].place(trade_at(10))
        return club

    @pytest.mark.parametrize("more_trades", [0, 40], ids=["from logs", "from a checkpoint"])
    def test_she_recovers_from_a_member_that_dials_her(self, club, more_trades):
        for _ in range(more_trades):
            club.peers[A].place(trade_at(10))
        club.run_for(1)
        club.lose_store(A)
        assert club.seconds_until(lambda: club.can_sign(A), at_most=25)
        club.peers[A].place(trade_at(11), deadline=1)
        club.run_for(2)
        for index in (A, B):
            prices = [trade.price for trade in club.peers[index].ledger("TEA")]
            assert prices == [10] * (1 + more_trades) + [11]
        assert [other for _, other in club.links_of(A)] == [B]

    def test_stranger_confirms_neither_her_log_nor_her_votes(self, club):
        club.crash(B)
        club.lose_store(A, C)
        club.run_for(60)
        assert [other for _, other in club.links_of(A)] == [C]
        assert votes_from(club, A) == NEVER and not club.peers[A].running.caught_up
        with pytest.raises(gb.OwnHeadUnconfirmed, match="not known to be a member"):
            club.submit(A, ORDER)

    def test_intact_store_refuses_strangers_despite_rejoin(self, club):
        club.crash(B)
        club.reboot(A, rejoin=True)
        club.lose_store(C)
        assert club.seconds_until(lambda: club.links_of(A), at_most=10) is None


@pytest.mark.long
def test_promoted_witness_does_not_judge_its_admission_by_the_corrected_clock():
    new, liar = 3, 4
    club = Club(5, witnesses=3)
    club.run_for(3)
    club.peers[0].place(ORDER)
    for index in range(3):
        club.approve(index, gb.Admit(club.peers[new].peer_id, witness=True))
    club.run_for(12)
    club.partition({new, liar})
    club.lie(liar, Pong, lambda pong, _: Pong(pong.token | 8192 << 44, pong.wall_us - 55 * 10**6))
    club.withhold(liar, Seals)
    club.lose_store(new)
    club.run_for(3)
    assert club.peers[new].running.clock.correction_us < -50 * 10**6
    club.lie(liar, Seals, lambda seals, _: seals)
    club.run_for(3)
    assert club.peers[new].peer_id in club.peers[new].membership.witnesses
    assert club.peers[new].running.finality.vote_record.votes_from == NEVER


@pytest.mark.long
@pytest.mark.parametrize("seed", repeated(range(1, 7), in_ci=2))
def test_recovered_witness_that_leaves_is_not_reported_to_lack_votes(seed):
    club = Club(3, witnesses=2, seed=seed, link=gb.Link(latency=(0.1, 0.13)))
    club.run_for(3)
    club.peers[C].place(ORDER)
    club.run_for(2)
    club.lose_store(A)
    club.run_for(30)
    club.leave(A)
    club.submit(C, ORDER)
    club.run_for(30)
    assert {witness.problem for witness in club.peers[B].stall.witnesses} <= {None, "", "away"}
