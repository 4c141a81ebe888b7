"""The allowance follows the size of the largest frame that may be in transit."""

import pytest

from gossipbook.gossip.overlay.allowance import Allowance


@pytest.mark.parametrize(
    ("size_bytes", "seconds"), [(8_192, 0), (12_288, 3), (32_768, 8), (262_144, 8)]
)
def test_large_frame_gets_its_time_on_the_slowest_line_up_to_a_bound(size_bytes, seconds):
    allowance = Allowance()
    allowance.expect(size_bytes, now_us=10, confirmed_us=0)
    assert allowance.time_us(confirmed_us=10) == seconds * 1_000_000
    assert allowance.time_us(confirmed_us=11) == 0


@pytest.mark.parametrize(("confirmed_us", "seconds"), [(10, 8), (11, 3)])
def test_earlier_frame_counts_until_it_is_confirmed(confirmed_us, seconds):
    allowance = Allowance()
    allowance.expect(32_768, now_us=10, confirmed_us=0)
    allowance.expect(12_288, now_us=20, confirmed_us=confirmed_us)
    assert allowance.time_us(confirmed_us=confirmed_us) == seconds * 1_000_000


def test_small_frames_do_not_prolong_an_allowance():
    allowance = Allowance()
    allowance.expect(32_768, now_us=10, confirmed_us=0)
    allowance.expect(100, now_us=20, confirmed_us=0)
    assert allowance.time_us(confirmed_us=15) == 0
