"""A watch that looks rarely still finds each close, once its round's trades are final."""

from datetime import UTC, datetime, timedelta

import pytest

import gossipbook as gb
from gossipbook.finality.replica.closes import CloseWatch

START = datetime(2026, 1, 1, tzinfo=UTC)


def at(seconds):
    return START + timedelta(seconds=seconds)


def at_ms(seconds):
    return int(at(seconds).timestamp() * 1_000)


class Host:
    """A sole witness, with a watch on a market that closes at 10 s."""

    def __init__(self):
        genesis = gb.Genesis("rounds", [gb.Market("TEA", closes=at(10))])
        self.cluster = gb.sim.Cluster(genesis, peers=1, witnesses=1, seed=1)
        self.cluster.run_for(1)
        self.watch = CloseWatch(self.cluster.peers[0].replica, "TEA")

    def list_at(self, seconds, clear=(), **terms):
        self.cluster.run_for(seconds - self.cluster.now)
        self.cluster.approve(0, gb.ListMarket(gb.Market("TEA", **terms), clear=clear))
        self.cluster.run_for(0.2)

    def has_closed_after_seal_at(self, seconds):
        self.cluster.run_for(seconds - self.cluster.now)
        self.cluster.peers[0].place(gb.MarketOrder("TEA", "buy", quantity=1))
        return self.watch.has_closed()


def test_round_of_a_halt_ends_two_seconds_after_its_seal_if_the_market_has_reopened():
    host = Host()
    host.list_at(3, closes=gb.HALTED)
    host.list_at(3.5, closes=at(60))
    assert not host.has_closed_after_seal_at(4.9)
    assert host.watch.awaited_ms == pytest.approx(at_ms(3), abs=100)
    assert host.has_closed_after_seal_at(5.2)


@pytest.mark.parametrize(("listed_s", "has_closed"), [(10.1, False), (11.8, False), (12.1, True)])
@pytest.mark.parametrize("closes", [at(60), None], ids=["postponed", "cleared"])
def test_close_that_moves_before_it_is_final_is_overtime(closes, listed_s, has_closed):
    host = Host()
    host.list_at(listed_s, closes=closes, clear=() if closes else "closes")
    assert host.has_closed_after_seal_at(20) == has_closed


def test_close_before_a_halt_counts_at_its_own_time():
    host = Host()
    host.list_at(11, closes=gb.HALTED)
    host.list_at(11.5, closes=at(60))
    assert host.has_closed_after_seal_at(12.2)


@pytest.mark.parametrize(("opens_s", "has_closed"), [(10, True), (9.999, False)])
def test_later_opening_keeps_late_orders_out_at_once(opens_s, has_closed):
    host = Host()
    host.list_at(10.1, opens=at(opens_s), closes=at(60))
    assert host.has_closed_after_seal_at(10.5) == has_closed


@pytest.mark.parametrize(("since_s", "has_closed"), [(10, True), (10.001, False)])
def test_rounds_that_ended_before_a_time_can_be_skipped(since_s, has_closed):
    host = Host()
    host.list_at(12.5, closes=at(60))
    host.watch.skip_ends_before(at_ms(since_s))
    assert host.has_closed_after_seal_at(15) == has_closed


def test_halt_whose_time_is_hidden_ends_its_round_no_sooner_than_the_next_look():
    host = Host()
    host.list_at(3, closes=gb.HALTED)
    host.list_at(3.5, closes=at(60))
    host.cluster.peers[0].replica.sealed.revised_ms.clear()  # as by a state sync
    assert not host.has_closed_after_seal_at(20)
    assert host.has_closed_after_seal_at(22.1)
    host.watch.skip_ends_before(at_ms(2))
    assert not host.watch.has_closed(), "it may have ended before"
