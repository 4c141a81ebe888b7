"""Fetching the handovers before a trusted checkpoint, also from silent and lying members."""

import pytest
from support.handover_chains import ANN, BOB, GUEST, LATE, OLD, Market

from gossipbook.finality.replica.trust_chain import proven
from gossipbook.finality.sync import earlier_handovers, state_sync
from gossipbook.finality.sync.state_sync import GetHandovers, Handovers
from gossipbook.replica.checkpoint import CheckpointCertificate

pytestmark = pytest.mark.long


def answer_as_bob(market, page):
    """Restart Bob, who answers the guest with this page. Return the guest's requests."""

    def answer(_):
        market.call_at(0.01, lambda: market.send(BOB, GUEST, Handovers(b"", tuple(page))))
        return False

    asked = market.intercept(GUEST, GetHandovers, answer)
    market.restart(BOB)
    market.run_for(30)
    assert asked and market.bans(GUEST) == 0 and market.peers[GUEST].caught_up
    return asked


def trusted_of(market):
    known = market.checkpoints(GUEST)
    return known.certificates[known.open_gap.end]


def test_restarted_guest_serves_an_older_member_page_by_page(monkeypatch):
    monkeypatch.setattr(state_sync, "MAX_HANDOVER_BYTES", 700)
    monkeypatch.setattr(earlier_handovers, "MIN_PAGE_BYTES", 200)
    market = Market()
    market.invite(GUEST)
    asked = market.intercept(GUEST, GetHandovers)
    market.run_for(8)
    assert len(asked) > 3 and len(market.handovers(GUEST)) == 4
    for index in ANN, BOB, GUEST:
        market.leave(index)
    market.restart(GUEST)
    market.restart(OLD)
    asked = market.intercept(GUEST, GetHandovers)
    market.run_for(20)
    assert market.peers[OLD].finality.seal == market.peers[GUEST].finality.seal
    assert not asked and market.bans(OLD) == 0


def test_guest_stops_asking_and_is_answered_once_its_inviter_has_filled_its_own_gap():
    market = Market().with_gap()
    market.leave(GUEST)
    market.restart(GUEST)
    market.invite(LATE, by=GUEST)
    market.run_for(30)
    asked = market.intercept(LATE, GetHandovers)
    market.run_for(60)
    assert not asked and market.peers[LATE].caught_up and market.checkpoints(LATE).open_gap
    market.restart(BOB)
    sync = market.peers[BOB].running
    rule, guest = sync._rules[GetHandovers], market.peers[GUEST].peer_id
    sync._rules[GetHandovers] = rule._replace(sender=lambda key: key == guest)
    market.run_for(40)
    assert market.handovers(LATE) == market.handovers(BOB)


@pytest.mark.parametrize("lie", ["unsigned", "elsewhere", "resigned", "trickle", "endless"])
def test_false_chain_is_not_kept_and_an_honest_link_fills_the_gap(lie, monkeypatch):
    market = Market().with_gap()
    trusted, before = trusted_of(market), dict(market.checkpoints(GUEST).certificates)
    away, back = (
        market.forged(1, witness=OLD, signer=ANN),
        market.forged(2, witness=ANN, signer=OLD),
    )
    pages = {
        "unsigned": [market.signed(away, BOB), back, trusted],
        "elsewhere": [away, trusted],
        "resigned": [away, market.signed(trusted, OLD)],
        "trickle": [away],
        "endless": [away, back, trusted],
    }
    with monkeypatch.context() as patch:
        if lie == "endless":
            patch.setattr(earlier_handovers, "MAX_CHAIN_BYTES", len(away.encode()))
        assert len(answer_as_bob(market, pages[lie])) == 1
    assert market.checkpoints(GUEST).certificates == before
    market.intercept(GUEST, GetHandovers)
    market.restart(ANN)
    market.run_for(30)
    assert market.handovers(GUEST) == market.handovers(ANN)


def test_chain_of_stolen_keys_is_not_believed_and_gets_its_keeper_no_ban():
    market = Market().with_gap()
    loop = [market.forged(1, witness=OLD, signer=ANN), market.forged(2, witness=ANN, signer=OLD)]
    answer_as_bob(market, [*loop, trusted_of(market)])
    market.leave(BOB)
    market.leave(GUEST)
    market.restart(GUEST)
    assert market.handovers(GUEST) == loop
    assert market.checkpoints(GUEST).compare_trusted(1, bytes(32)) is False
    answers = market.intercept(GUEST, Handovers)
    market.restart(OLD)
    market.run_for(20)
    assert answers and market.bans(OLD) == 0


def test_page_that_ends_beyond_our_seal_starts_no_state_sync():
    market = Market()
    market.invite(GUEST)
    market.run_for(5)
    page = Handovers(b"", (market.forged(999, witness=ANN, signer=ANN),))
    for sender in ANN, BOB:
        link = market.peers[GUEST].running.link_to(market.peers[sender].peer_id)
        if market.peers[GUEST].running.finality.earlier_handovers._sources[link].gap:
            market.send(sender, GUEST, page)
    market.run_for(1)
    assert 999 not in market.checkpoints(GUEST).certificates


def test_end_of_an_open_gap_keeps_its_votes():
    market = Market().with_gap()
    market.intercept(GUEST, GetHandovers, lambda _: False)
    market.restart(ANN)
    market.run_for(10)
    market.trade(rounds=5)
    assert market.peers[GUEST].replica.checkpoints[0].number > trusted_of(market).number
    assert trusted_of(market).votes


def test_older_release_sees_a_broken_chain_until_the_gap_is_filled():
    def first_proven():
        rows = {row.number: row for row in market.peers[GUEST].store.vouched}
        known = [CheckpointCertificate.first(market.genesis), *sorted(rows.values())]
        return proven(known, market.genesis)[0].number

    market = Market().with_gap()
    assert first_proven() == trusted_of(market).number
    market.restart(BOB)
    market.run_for(30)
    assert first_proven() == 0


def test_gap_without_a_placeholder_is_filled():
    market = Market()
    market.hand_over(ANN, BOB)
    market.trade()
    market.with_gap().leave(GUEST)
    store = market.peers[GUEST].store
    store.vouched = [row for row in store.vouched if row.witnesses]
    market.restart(GUEST)
    market.restart(ANN)
    market.run_for(20)
    assert len(market.handovers(GUEST)) == 6


def test_chain_is_verified_not_at_a_start_but_when_it_is_first_served(monkeypatch):
    market = Market()
    market.leave(ANN)
    with monkeypatch.context() as patch:
        patch.delattr(CheckpointCertificate, "is_certified")
        market.restart(ANN)
    known = market.checkpoints(ANN)
    assert known.verify(known.chain_since(0), until=known.number)
    monkeypatch.delattr(CheckpointCertificate, "is_certified")
    assert known.verify(known.chain_since(0), until=known.number)


def test_stored_handover_with_a_false_signature_is_not_served():
    market = Market()
    last, store = market.handovers(ANN)[-1], market.peers[ANN].store
    market.leave(BOB)
    market.leave(ANN)
    votes = tuple(vote._replace(signature=bytes(64)) for vote in last.votes)
    store.vouched.append(last._replace(votes=votes))
    market.restart(ANN)
    asked = market.intercept(OLD, GetHandovers)
    market.restart(OLD)
    market.run_for(10)
    assert asked and market.bans(OLD) == 0
    assert market.checkpoints(ANN).open_gap.end == last.number


@pytest.mark.parametrize("cause", ["too long", "link lost"])
def test_witness_continues_the_download_from_a_member(cause, monkeypatch):
    monkeypatch.setattr(state_sync, "MAX_HANDOVER_BYTES", 700)
    monkeypatch.setattr(earlier_handovers, "MIN_PAGE_BYTES", 200)
    if cause == "too long":
        monkeypatch.setattr(earlier_handovers, "MAX_CHAIN_BYTES", 700)
    market = Market("majority").with_gap()
    market.intercept(GUEST, GetHandovers, lambda asked: cause == "too long" or asked.number == 0)
    market.restart(BOB)
    market.run_for(20)
    market.leave(BOB)
    assert market.checkpoints(GUEST).open_gap
    asked = market.intercept(GUEST, GetHandovers)
    market.restart(ANN)
    market.run_for(30)
    assert GetHandovers(0) not in asked and not market.checkpoints(GUEST).open_gap
    fetched, served = ([step.number for step in market.handovers(at)] for at in (GUEST, ANN))
    assert fetched == served
