"""Per-link state: the clock offset estimate, known log lengths, and the bulk transfer allowance."""

from gossipbook.gossip.framework.config import GossipConfig
from gossipbook.gossip.overlay.link import OFFSET_SAMPLES, ClockOffset, Link, RoundTrips
from gossipbook.gossip.overlay.remote_log import remote_log
from gossipbook.identity import PeerId


def test_clock_offset_comes_from_recent_ping_with_shortest_round_trip() -> None:
    clock = ClockOffset()
    assert clock.offset_us is None and clock.round_trip_us == 0
    clock.add(round_trip_us=90_000, offset_us=500)
    clock.add(round_trip_us=20_000, offset_us=300)
    clock.add(round_trip_us=50_000, offset_us=400)
    assert clock.offset_us == 300 and clock.round_trip_us == 20_000
    for _ in range(OFFSET_SAMPLES):
        clock.add(round_trip_us=70_000, offset_us=600)
    assert clock.offset_us == 600 and clock.round_trip_us == 70_000


def test_remote_clock_jump_discards_earlier_offset_samples() -> None:
    clock = ClockOffset()
    for _ in range(5):
        clock.add(round_trip_us=10_000, offset_us=0)
    clock.add(round_trip_us=80_000, offset_us=30_000_000)
    assert clock.offset_us == 30_000_000


def test_offset_samples_are_adjusted_when_local_clock_jumps() -> None:
    clock = ClockOffset()
    clock.shift(5)
    assert clock.offset_us is None
    clock.add(round_trip_us=10_000, offset_us=7_000_000)
    clock.shift(-7_000_000)
    assert clock.offset_us == 0
    clock.add(round_trip_us=20_000, offset_us=100)
    assert clock.offset_us == 0, "the fastest ping still determines the offset"


def test_new_link_has_no_known_log_lengths_or_clock_offset() -> None:
    author = PeerId(b"a" * 32)
    link = Link(1, author, None, dialled=True, config=GossipConfig(), opened_us=5)
    assert link.presumed_length(author) == 0 and link.clock.offset_us is None
    link.logs[author] = remote_log(5, 7)
    assert (link.reported_length(author), link.presumed_length(author)) == (5, 7)


def test_silence_timeout_is_extended_while_bulk_transfer_is_pending() -> None:
    link = Link(1, bytes(32), None, True, 0, GossipConfig())
    allowances_us = [link.transfer_us]
    link.trips.sent(1, 10)
    link.expect_frame(32_768, 20)
    link.trips.sent(2, 30)
    for token in (1, 2):
        link.trips.on_pong(token, 40)
        allowances_us.append(link.transfer_us)
    assert allowances_us == [0, 8_000_000, 0]


def test_pong_counts_once_and_supersedes_only_earlier_pings() -> None:
    trips = RoundTrips()
    for token in (1, 2, 3, 4):
        trips.sent(token, 10 * token)
    assert [trips.on_pong(token, 100) for token in (2, 2, 1, 3, 4)] == [80, None, None, 70, 60]
    assert trips.typical_us == 70 and not trips.is_awaited
