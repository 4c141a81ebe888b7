"""The phi accrual failure detector: suspicion grows with silence, relative to the link's mean
interval between arrivals.
"""

from hypothesis import given
from hypothesis import strategies as st

from gossipbook.framework.config import GossipConfig
from gossipbook.gossip.link import FailureDetector


def test_phi_is_proportional_to_silence_over_mean_arrival_interval() -> None:
    detector = FailureDetector(0, expected_interval_us=1_000_000)
    assert detector.phi_milli(0) == 0
    assert detector.phi_milli(1_000_000) == 434  # e^-1 is 10^-0.434
    assert detector.phi_milli(10_000_000) == 4_340


@given(
    st.lists(st.integers(0, 5_000_000), max_size=50), st.integers(0, 10**8), st.integers(0, 10**8)
)
def test_phi_grows_with_silence(gaps: list[int], first_us: int, second_us: int) -> None:
    detector = FailureDetector(0, expected_interval_us=500_000)
    now_us = 0
    for gap_us in gaps:
        now_us += gap_us
        detector.record_arrival(now_us, quantum_us=250_000)
    earlier_us, later_us = sorted((first_us, second_us))
    assert detector.phi_milli(now_us + earlier_us) <= detector.phi_milli(now_us + later_us)


def test_arrival_resets_phi_to_zero() -> None:
    detector = FailureDetector(0, expected_interval_us=500_000)
    assert detector.phi_milli(5_000_000) > 4_000
    detector.record_arrival(5_000_000, quantum_us=250_000)
    assert detector.phi_milli(5_000_000) == 0


def test_burst_counts_as_one_arrival() -> None:
    burst, single = (FailureDetector(0, expected_interval_us=500_000) for _ in range(2))
    for second in range(1, 30):
        single.record_arrival(second * 1_000_000, quantum_us=250_000)
        for step in range(100):
            burst.record_arrival(second * 1_000_000 + step, quantum_us=250_000)
    assert burst.phi_milli(40_000_000) == single.phi_milli(40_000_000)


def test_phi_grows_more_slowly_on_link_with_long_intervals() -> None:
    fast, slow = (FailureDetector(0, expected_interval_us=500_000) for _ in range(2))
    for step in range(1, 100):
        fast.record_arrival(step * 500_000, quantum_us=250_000)
        slow.record_arrival(step * 2_000_000, quantum_us=250_000)
    fast_us, slow_us = 99 * 500_000 + 5_000_000, 99 * 2_000_000 + 5_000_000
    assert fast.phi_milli(fast_us) > 3 * slow.phi_milli(slow_us)


def test_default_threshold_detects_dead_peer_within_five_seconds() -> None:
    config = GossipConfig()
    detector = FailureDetector(0, expected_interval_us=config.ping_us // 2)
    for step in range(1, 200):
        detector.record_arrival(step * 500_000, quantum_us=config.ping_us // 4)
    last_us = 199 * 500_000
    assert detector.phi_milli(last_us + 3_300_000) < config.phi_threshold_milli
    assert detector.phi_milli(last_us + 3_600_000) > config.phi_threshold_milli
