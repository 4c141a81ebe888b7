"""A sole witness throttles a flood only while it delays others, and never below the stated rate."""

import logging
from functools import partial
from itertools import pairwise
from types import SimpleNamespace

import pytest
import trio
from support.lies import Club
from support.repetition import distinct, repeated
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.finality.signing import fair_share
from gossipbook.finality.signing.fair_share import REGAIN_US, THROTTLED, Throttle
from gossipbook.gossip.fetching import GetEntries
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.framework.outbox import Outbox
from gossipbook.gossip.overlay.pings import Ping
from gossipbook.gossip.overlay.status_flags import StatusFlag, ping_token
from gossipbook.storage.restoring import new_replica

HOST, BOT, GUEST = range(3)
FLOOR = 1_000
BATCH = [gb.LimitOrder("TEA", "buy", price=10**12, quantity=10**12, time_in_force="ioc")] * 20
GUEST_BYTES_PER_S = 4_000


@pytest.fixture(autouse=True)
def low_floor(monkeypatch):
    """Scale the rule down, so that a flood takes few orders."""
    monkeypatch.setattr(fair_share, "MIN_BYTES_PER_S", FLOOR)
    monkeypatch.setattr(fair_share, "MIN_BYTES_PER_S", FLOOR)


class Flood(Club):
    """The bot submits a batch whenever its last call has returned, up to 25 times a second."""

    def __init__(self, peers=3, *, witnesses=1, bot=BOT, slow=GUEST, **options):
        def link(_, receiver):
            return gb.Link(
                (0.002, 0.002), bandwidth=GUEST_BYTES_PER_S if receiver == slow else None
            )

        super().__init__(peers, witnesses=witnesses, link=link, **options)
        self.bot, self.call = self.peers[bot], None
        self.run_for(5)

    def flood(self, seconds):
        """Return the bytes that the bot has signed per second."""
        before = self.bot.replica.head(self.bot.peer_id).length
        for _ in range(25 * seconds):
            if self.call is None or self.call.done:
                self.call = self.submit_nowait(self.bot.index, BATCH)
            self.run_for(0.04)
        return self.bot.replica.logs[self.bot.peer_id].size_from(before) / seconds

    def reports(self, index=HOST):
        return [event for event in self.peers[index].events if isinstance(event, gb.FloodDetected)]


STAR = {"dialable": [HOST], "advertise": False, "checkpoint_every": 1 << 20}


@pytest.mark.long
@pytest.mark.parametrize("bot", distinct([BOT, HOST], in_ci=1))
def test_flood_is_throttled_until_the_slow_guest_keeps_up(bot):
    club = Flood(bot=bot, **STAR)
    assert club.flood(1) > 2 * GUEST_BYTES_PER_S
    club.flood(35)
    assert 0.9 * FLOOR <= club.flood(6) < GUEST_BYTES_PER_S
    assert club.reports() == [gb.FloodDetected(club.bot.peer_id, throttled=True)]
    assert not club.reports(GUEST)
    receipt = club.submit(GUEST, gb.LimitOrder("TEA", "buy", price=1, quantity=1))
    club.flood(1)
    assert club.peers[GUEST].is_final(receipt)


@pytest.mark.long
def test_heavy_author_is_left_alone_while_nobody_is_delayed():
    club = Flood(slow=None, **STAR)
    unthrottled = club.flood(1)
    assert club.flood(7) > 0.99 * unthrottled and not club.reports()


@pytest.mark.long
def test_setting_of_the_host_turns_it_off():
    club = Flood(config=gb.GossipConfig(fair_share_delay_us=0), **STAR)
    club.flood(6)
    assert club.flood(2) > 2 * GUEST_BYTES_PER_S and not club.reports()


@pytest.mark.long
@pytest.mark.release
def test_each_of_several_witnesses_names_the_member_and_none_throttles_it():
    club = Flood(4, witnesses=2, bot=2, slow=3, checkpoint_every=1 << 20)
    club.flood(10)
    for witness in 0, 1:
        assert club.reports(witness) == [gb.FloodDetected(club.bot.peer_id, throttled=False)]
    assert club.flood(2) > 2 * GUEST_BYTES_PER_S


@pytest.mark.long
@pytest.mark.parametrize("has_kept_up", [True, False])
def test_member_that_falls_behind_the_seals_is_delayed_despite_prompt_pongs(has_kept_up):
    club = Flood(slow=None, config=gb.GossipConfig(push_entries=0), **STAR)  # so all is fetched
    if not has_kept_up:  # a member that returns
        club.leave(GUEST)
        club.flood(2)
        club.restart(GUEST)
    club.withhold(GUEST, GetEntries)
    club.flood(5)
    assert bool(club.reports()) == has_kept_up


@pytest.mark.long
@pytest.mark.parametrize(
    ("index", "pause_s", "period_s"),
    repeated(
        [(GUEST, 2.8, 3), (HOST, 0.9, 1), (GUEST, 1, 2), (GUEST, 20, 21), (HOST, 0.6, 2)], in_ci=1
    ),
)
def test_pause_of_a_bystander_throttles_nobody(index, pause_s, period_s):
    club = Flood(slow=None, **STAR)
    club.flood(2)
    for _ in range(max(12 // period_s, 1)):
        club.sleep(index, stops_clock=False)
        club.call_at(pause_s, partial(club.wake, index))
        club.flood(period_s)
    assert not club.reports()


@pytest.mark.long
@pytest.mark.parametrize("pause_s", repeated([0.8, 0.95, 3], in_ci=1))
def test_bystander_that_computes_between_its_orders_throttles_nobody(pause_s):
    club = Flood(slow=None, **STAR)

    def compute():
        club.sleep(GUEST, stops_clock=False)
        club.call_at(pause_s, order)

    def order():
        club.wake(GUEST)
        club.submit(GUEST, gb.LimitOrder("TEA", "buy", price=1, quantity=1))
        club.call_at(0.05, compute)

    compute()
    club.flood(15)
    assert not club.reports()


@pytest.mark.long
def test_host_that_computes_does_not_take_an_authors_distance_for_a_queue():
    club = Flood(slow=None, **STAR)
    club.set_link(gb.Link((0.15, 0.15)))
    club.run_for(10)
    club.flood(3)
    for start_s in (0.1505 * number for number in range(20)):
        club.call_at(start_s, partial(club.sleep, HOST, stops_clock=False))
        club.call_at(start_s + 0.15, partial(club.wake, HOST))
    club.flood(5)
    assert not club.reports()


@pytest.mark.long
def test_first_request_slows_an_author_without_a_backlog():
    club = Flood(slow=None, **STAR)
    unthrottled = club.flood(3)
    link = club.peers[HOST].running.link_to(club.bot.peer_id)
    link.must_slow_down = True  # until her next judgement
    club.peers[HOST].running._peering.pings.send(link)
    club.flood(1)
    assert 0.2 * unthrottled < club.flood(3) < 0.6 * unthrottled


@pytest.mark.long
@pytest.mark.release
def test_spike_on_a_bystanders_line_slows_a_steady_author_only_until_it_has_climbed_back():
    club = Flood(slow=None, **STAR)
    unthrottled = club.flood(12)
    club.set_link(lambda *ends: gb.Link((0.5, 0.5) if GUEST in ends else (0.002, 0.002)))
    club.flood(3)
    club.set_link(gb.Link((0.002, 0.002)))
    club.flood(3 + round(unthrottled / FLOOR))
    assert club.reports() and club.flood(3) > 0.99 * unthrottled


@pytest.mark.long
@pytest.mark.release
def test_bystanders_new_route_becomes_its_usual_one():
    club = Flood(slow=None, **STAR)
    unthrottled = club.flood(12)
    club.set_link(lambda *ends: gb.Link((0.6, 0.6) if GUEST in ends else (0.002, 0.002)))
    club.flood(8 + round(unthrottled / FLOOR))
    assert club.flood(3) > 0.99 * unthrottled


def with_flag(ping, _):
    return ping._replace(token=ping.token | ping_token(StatusFlag.SLOW_DOWN, 0))


@pytest.mark.long
@pytest.mark.parametrize(("asker", "is_heeded"), [(HOST, True), (GUEST, False)])
def test_only_the_sole_witness_can_throttle_and_only_to_the_floor(asker, is_heeded):
    club = Flood(slow=None, checkpoint_every=1 << 20)
    club.lie(asker, Ping, with_flag)
    unthrottled = club.flood(1)
    club.flood(7)
    assert club.flood(5) == pytest.approx(FLOOR if is_heeded else unthrottled, rel=0.15)


@pytest.mark.long
def test_throttle_is_suspended_and_keeps_no_debt_while_the_author_is_cut_off():
    club = Flood(**STAR)
    club.flood(8)
    club.partition({BOT})
    club.flood(7)
    assert club.flood(2) > 2 * GUEST_BYTES_PER_S
    assert club.bot.running.finality.backpressure._throttle.excess_bytes == 0


@pytest.mark.long
def test_backlog_of_a_returning_member_is_no_flood():
    club = Flood(**STAR)
    club.partition({BOT})
    club.flood(3)
    club.run_for(6)
    club.heal()
    club.run_for(15)
    assert club.peers[GUEST].entry_count == club.bot.entry_count and not club.reports()


# ---------------------------------------------------------------- the author's rate


class Author:
    """A throttle whose author always has an entry ready, and is flagged above a capacity."""

    def __init__(self):
        self.outbox = Outbox(bytes)
        witness = gb.Keypair.generate().peer_id
        replica = new_replica(gb.Genesis("fair", [gb.Market("TEA")], witnesses=[witness]))
        context = Context(
            own_id=b"", replica=replica, config=gb.GossipConfig(), outbox=self.outbox, random=None
        )
        self.throttle = Throttle(context, peering=None, flood_watch=SimpleNamespace())

    def write_for_a_second(self, at_most=100_000):
        size_bytes = 0
        for _ in range(50):
            self.outbox.now_us += 20_000
            limit_bytes = size_bytes + at_most // 50
            while size_bytes < limit_bytes and not self.throttle.excess_bytes:
                self.throttle.charge(200)
                size_bytes += 200
        return size_bytes

    def flagged_seconds(self, seconds, *, capacity):
        flagged = []
        for second in range(seconds):
            if (rate := self.write_for_a_second()) > capacity:
                self.throttle.slow_down(rate)
                flagged.append(second)
        return flagged


def test_attempts_to_regain_the_rate_become_rarer():
    flagged = Author().flagged_seconds(600, capacity=5_000)
    gaps = [later - earlier for earlier, later in pairwise(flagged)]
    gaps = [gap for gap in gaps if gap >= REGAIN_US / 1e6]  # an attempt has several flags
    assert 3 <= len(gaps) <= 5
    assert all(later >= 1.5 * earlier for earlier, later in pairwise(gaps))


@pytest.mark.parametrize(("second_flag_s", "last_rate"), [(3, 10_000), (5, 3_333), (12, 10_000)])
def test_only_a_flag_late_in_a_spell_cuts_the_rate(second_flag_s, last_rate):
    author = Author()
    for seconds in second_flag_s, 15:
        author.throttle.slow_down(10_000)
        rates = [author.write_for_a_second(10_000) for _ in range(seconds)]
    assert rates[:2] == pytest.approx([1.5 * FLOOR, 2.5 * FLOOR], abs=400)
    assert rates[-1] == pytest.approx(last_rate, abs=200)


def test_debt_does_not_grow_while_the_rate_climbs():
    author = Author()
    author.throttle.slow_down(10 * FLOOR)
    author.throttle.charge(10 * FLOOR)
    debt_bytes = author.throttle.excess_bytes
    author.outbox.now_us += 3_000_000
    assert author.throttle.excess_bytes == debt_bytes - 3 * FLOOR
    author.throttle.charge(FLOOR)
    assert author.throttle.excess_bytes == debt_bytes - 2 * FLOOR


def test_throttle_ends_once_the_author_has_paused():
    author = Author()
    author.flagged_seconds(200, capacity=5_000)
    assert author.throttle.is_in_effect
    author.outbox.now_us += REGAIN_US + 1_000_000
    assert not author.throttle.is_in_effect
    assert author.write_for_a_second() == 100_000


# ---------------------------------------------------------------- real peers


@pytest.mark.long
@virtual_time
async def test_host_and_throttled_peer_each_log_the_beginning_and_the_end(caplog):
    caplog.set_level(logging.INFO, "gossipbook.peer")

    def link(_, receiver):
        is_slow = receiver == "peer-2"
        return gb.Link((0.002, 0.002), bandwidth=GUEST_BYTES_PER_S if is_slow else None)

    genesis = gb.Genesis("class", [gb.Market("TEA")])
    async with gb.open_peers(genesis, 3, witnesses=1, link=link) as (host, bot, guest):
        await trio.sleep(3)
        with trio.move_on_after(10):
            while True:
                await bot.submit(BATCH)
                await trio.sleep(0.04)
        assert "no longer" not in caplog.text
        await trio.sleep(130)
    warnings = [record.message for record in caplog.records if record.levelno == logging.WARNING]
    event = gb.FloodDetected(bot.peer_id, throttled=True)
    assert warnings.count(THROTTLED) == 1
    assert warnings.count(f"{event}. Delayed: {guest.peer_id.hex()[:8]}") == 1
    assert caplog.text.count("is no longer throttled") == 1
    assert caplog.text.count(f"{bot.peer_id.hex()[:8]} no longer delay other members") == 1
    watch = host.running.finality.flood_watch
    for count, end in (0, "short of CPU time"), (3, ": x, x, x"), (4, ": x, x, x and 1 more"):
        watch.delayed = [guest.peer_id] * count
        assert watch.describe(event, lambda _: "x").endswith(end)
