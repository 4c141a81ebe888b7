"""A sole signer certifies only what a replay of the signed logs confirms, and no peer reports a
contradiction of that replay as "healed".
"""

from datetime import UTC, datetime

import pytest
from support.corruptions import DETECTED, ENCODED, INHERITED, REPLACED
from support.lies import Club
from support.scenario import events_of

import gossipbook as gb
from gossipbook.finality.replica.recomputation import Recomputation
from gossipbook.finality.sync.checkpoints import StateVotes
from gossipbook.finality.sync.state_sync import GetHandovers
from gossipbook.gossip.framework.events import CORRUPT_COPY, WRONG_FINAL_TRADES
from gossipbook.randomness import SeededRandom
from gossipbook.services import health
from gossipbook.sim.corruption import corrupt

HOST, GUEST = 0, 1
INTERVAL = 32
FILLER = gb.MarketOrder("TEA", "sell", quantity=1)  # there are no bids
ASKS = [
    gb.LimitOrder("TEA", "sell", price=price, quantity=5, expires=datetime(2100, 1, 1, tzinfo=UTC))
    for price in (20, 20, 20, 21)
]
BUY = gb.LimitOrder("TEA", "buy", price=20, quantity=2)

CORRUPTIONS = {
    **{what: lambda e, what=what: corrupt(e, what, SeededRandom(1)) for what in ("book", "trades")},
    **DETECTED,
    **REPLACED,
    **ENCODED,
    **INHERITED,
}


def traded_club(peers=2, interval=INTERVAL):
    """Return a club with one witness, some asks, and a final trade of 2 lots."""
    club = Club(peers, witnesses=1, checkpoint_every=interval)
    club.run_for(1.5)
    club.peers[GUEST].place([*ASKS, BUY])
    return club


def pass_checkpoint(club):
    club.peers[GUEST].place([FILLER] * INTERVAL)
    club.run_for(0.2)


def spoil(peer, name="trades"):
    CORRUPTIONS[name](peer._current_replica().market("TEA").engine)
    peer.corrupted = True


def spoil_copy(peer):
    """Change the quantity of an order in the bytes of the latest checkpoint, in place."""
    checkpoint, market = peer.replica.checkpoints[-1], peer.replica.market("TEA")
    before, _, after = market.begin.rpartition(b"\x05")
    market.begin = before + b"\x07" + after
    vars(checkpoint)["parts"] = (checkpoint.parts[0], market.begin, *checkpoint.parts[2:])
    peer.corrupted = True


def reports(club, index):
    return [event for event in events_of(club, index, gb.Divergence) if event.status != "claimed"]


def assert_right_checkpoint_is_certified(club, honest=GUEST):
    own = club.peers[honest].replica.checkpoints[-1]
    until_s = club.now + 1.5  # the certificate travels with the next comparison
    while any(
        own.number not in peer.running.finality.checkpoints.certificates for peer in club.peers
    ):
        assert club.step() and club.now < until_s
    assert not reports(club, honest), "its own checkpoints stand"
    for peer in club.peers:
        assert peer.running.finality.checkpoints.certificates[own.number][:3] == own.vouched[:3]
        assert [trade.quantity for trade in peer.ledger("TEA")] == [2]
        assert "unresolved" not in [event.status for event in reports(club, peer.index)]


@pytest.mark.parametrize("name", CORRUPTIONS)
def test_sole_witness_certifies_no_corruption(name):
    club = traded_club()
    spoil(club.peers[HOST], name)
    pass_checkpoint(club)
    assert_right_checkpoint_is_certified(club)


def test_repair_says_whether_final_trades_were_wrong():
    for name, were_wrong in ("trades", True), ("ticket", False):
        club = traded_club()
        spoil(club.peers[HOST], name)
        pass_checkpoint(club)
        (event,) = reports(club, HOST)
        assert event.status == "healed" and "None" not in str(event)
        assert (WRONG_FINAL_TRADES in str(event)) == were_wrong


def test_repair_after_a_comparison_says_that_final_trades_were_wrong():
    club = traded_club()
    spoil(club.peers[GUEST])
    club.run_for(5)
    assert [event.detail for event in reports(club, GUEST)] == [WRONG_FINAL_TRADES]


@pytest.mark.long
@pytest.mark.parametrize("commands_before", [0, 15, 29])
@pytest.mark.parametrize("intervals_before", [0, 2])
def test_corruption_is_found_at_any_time_of_any_interval(intervals_before, commands_before):
    club = traded_club()
    for _ in range(1 + intervals_before):
        pass_checkpoint(club)
    if commands_before:
        club.peers[GUEST].place([FILLER] * commands_before)
    spoil(club.peers[HOST], "ticket")
    pass_checkpoint(club)
    pass_checkpoint(club)
    assert_right_checkpoint_is_certified(club)


def test_corruption_is_not_inherited_by_further_uncertified_checkpoints():
    club = traded_club()
    host = club.peers[HOST]
    host.running.finality.checkpoints.after_step = lambda: None
    spoil(host, "ticket")
    for _ in range(3):
        club.peers[GUEST].place([FILLER] * INTERVAL)
    del host.running.finality.checkpoints.after_step
    club.run_for(2)
    assert_right_checkpoint_is_certified(club)


def test_corrupt_copy_of_the_previous_checkpoint_is_neither_used_nor_stored():
    club = traded_club()
    pass_checkpoint(club)
    spoil_copy(club.peers[HOST])
    pass_checkpoint(club)
    club.run_for(1)
    club.reboot(HOST)
    club.run_for(3)
    assert_right_checkpoint_is_certified(club)


def test_nothing_is_certified_without_an_intact_copy_until_the_advised_restart():
    club = traded_club()
    host = club.peers[HOST]
    spoil(host, "ticket")  # its repair leaves only one checkpoint
    pass_checkpoint(club)
    club.run_for(1)
    spoil_copy(host)
    pass_checkpoint(club)
    assert club.peers[GUEST].running.finality.checkpoints.unsigned_count == 1
    assert reports(club, HOST)[-1].detail == CORRUPT_COPY
    club.reboot(HOST)
    host.events.clear()
    club.run_for(3)
    assert_right_checkpoint_is_certified(club)


def test_comparison_does_not_replace_a_book_by_the_replay_of_a_corrupt_copy():
    club = traded_club()
    pass_checkpoint(club)
    guest, book = club.peers[GUEST], club.peers[GUEST].book("TEA")
    spoil_copy(guest)
    spoil(club.peers[HOST], "book")
    club.run_for(5)
    assert {event.status for event in reports(club, GUEST)} == {"unresolved"}
    assert guest.book("TEA") == book


def test_corruption_of_the_replay_itself_changes_nothing():
    club = traded_club()
    pass_checkpoint(club)
    second = club.peers[HOST].running.finality.checkpoints.recheck._replay._second
    CORRUPTIONS["ticket"](second.market("TEA").engine)
    pass_checkpoint(club)
    assert_right_checkpoint_is_certified(club)
    assert not reports(club, HOST)


def test_replay_keeps_no_history():
    club = traded_club()
    for _ in range(3):
        club.peers[GUEST].place([ASKS[0], BUY])
        pass_checkpoint(club)
    second = club.peers[HOST].running.finality.checkpoints.recheck._replay._second
    assert len(second.checkpoints) == 1 and not (second.seals or second.unwritten)
    assert not second.history("TEA")._retired


@pytest.mark.parametrize("corrupted", [HOST, 2])
def test_neither_side_of_a_handover_certifies_corruption(corrupted):
    """The successor signs his first checkpoint before he has the certificate of the handover."""
    club = traded_club(3)
    host, _, successor = club.peers
    club.withhold(HOST, StateVotes)
    spoil(club.peers[corrupted], "ticket")
    club.approve(HOST, gb.Replace(host.peer_id, successor.peer_id))
    club.run_for(0.3)
    pass_checkpoint(club)
    guest = club.peers[GUEST]
    assert guest.membership.witnesses == (successor.peer_id,)
    for signer, own in zip((host, successor), guest.replica.checkpoints[-2:], strict=True):
        assert signer.running.finality.checkpoints.certificates[own.number][:3] == own.vouched[:3]
    assert not reports(club, GUEST)


@pytest.mark.long
@pytest.mark.parametrize("then", ["waits", "restarts", "hands over"])
def test_long_interval_is_replayed_in_slices(then, monkeypatch):
    club, slices, step = traded_club(3, interval=5_000), [], Recomputation.step
    monkeypatch.setattr(Recomputation, "step", lambda *call: (slices.append(call), step(*call)))
    host = club.peers[HOST]
    for _ in range(19):
        club.peers[GUEST].place([FILLER] * 256)
    slices.clear()
    spoil(host, "ticket")
    if then == "hands over":
        club.submit_nowait(HOST, FILLER)
        club.approve(HOST, gb.Replace(host.peer_id, club.peers[2].peer_id))
    else:
        club.submit_nowait(GUEST, [FILLER] * 256)
    while not slices:
        club.run_for(0.001)
    assert host.running.finality.checkpoints.recheck.is_running == (then != "hands over")
    if then == "restarts":
        club.crash(HOST)
        club.restart(HOST)
    club.run_for(1.5)
    assert_right_checkpoint_is_certified(club)


def test_guest_that_repairs_itself_fetches_nothing_and_blames_nobody():
    """The certificate is complete with the first vote that differs."""
    club = traded_club()
    guest = club.peers[GUEST]
    spoil(guest, "ticket")
    requests = []
    club.lie(GUEST, GetHandovers, lambda request, _: requests.append(request))
    pass_checkpoint(club)
    club.run_for(2)
    assert [event.status for event in reports(club, GUEST)] == ["healed"]
    assert not requests
    assert "ledger" not in health.warnings(guest)
    assert_right_checkpoint_is_certified(club, honest=HOST)


def test_guest_that_is_outvoted_repairs_its_earlier_checkpoint_too():
    club = traded_club()
    club.withhold(HOST, StateVotes)
    spoil(club.peers[GUEST], "ticket")
    pass_checkpoint(club)
    pass_checkpoint(club)
    *_, latest = club.peers[HOST].running.finality.checkpoints.certificates.values()
    club.send(HOST, StateVotes(latest.votes))
    club.run_for(0.2)
    assert [event.status for event in reports(club, GUEST)] == ["healed"]


@pytest.mark.parametrize("is_certificate_first", [False, True])
@pytest.mark.parametrize("is_right", [False, True])
def test_only_a_certificate_that_contradicts_the_replay_is_unresolved(
    is_right, is_certificate_first
):
    club = traded_club()
    host, guest = club.peers
    host.running.finality.checkpoints.recheck.confirms = lambda *_, **__: (
        True
    )  # as in 0.6, or as a liar
    spoil(*((guest, "ticket") if is_right else (host, "trades")))
    if is_certificate_first:
        guest.running.finality.checkpoints.after_step = lambda: None
        club.withhold(HOST, StateVotes)
    pass_checkpoint(club)
    if is_certificate_first:
        guest.running.finality.checkpoints.add_certified(
            host.running.finality.checkpoints.certificates.values()
        )
        del guest.running.finality.checkpoints.after_step
    club.run_for(8)
    (event,) = reports(club, GUEST)
    assert guest.statistics().divergences[event.status] == 1
    assert guest.replica.checkpoints[-1].vouched == host.replica.checkpoints[-1].vouched
    if is_right:
        assert event.status == "healed"
    else:
        assert [trade.quantity for trade in guest.ledger("TEA")] != [2]
        assert event.status == "unresolved" and "may change final trades" in str(event)
        assert health.warnings(guest)["ledger"] == str(event)


@pytest.mark.long
@pytest.mark.parametrize("is_changed", [False, True])
def test_final_trade_that_changes_in_skipped_history_is_unresolved(is_changed):
    club = traded_club()
    host, guest = club.peers
    club.partition({GUEST})
    host.running.finality.checkpoints.recheck.confirms = lambda *_, **__: True
    if is_changed:
        spoil(host)
    for _ in range(4):
        host.place([BUY, *[FILLER] * INTERVAL])
    club.run_for(10)
    club.heal()
    club.run_for(10)
    assert guest.replica.checkpoints[-1].vouched == host.replica.checkpoints[-1].vouched
    assert [event.status for event in reports(club, GUEST)] == ["unresolved"] * is_changed
    assert all("changed the final trade 0 of TEA" in str(event) for event in reports(club, GUEST))
    assert ("ledger" in health.warnings(guest)) == is_changed


def test_replay_keeps_no_history_between_intervals(monkeypatch):
    kept, begin_interval = [], Recomputation.begin_interval

    def count_and_begin(replay):
        kept.append(len(replay._second.checkpoints))
        begin_interval(replay)

    monkeypatch.setattr(Recomputation, "begin_interval", count_and_begin)
    club = traded_club()
    for _ in range(4):
        pass_checkpoint(club)
    assert len(kept) >= 4 and set(kept) == {1}
