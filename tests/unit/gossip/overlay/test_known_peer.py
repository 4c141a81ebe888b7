"""The backoff that unproven addresses share."""

from gossipbook.gossip.framework.config import GossipConfig
from gossipbook.gossip.overlay.known_peer import DialThrottle

SECOND_US = 1_000_000


def test_failing_probes_do_not_postpone_the_next_dial():
    throttle = DialThrottle(GossipConfig())
    for _ in range(100):
        throttle.record_failure(0)
    for second in (100, 125, 150):
        throttle.record_failure(second * SECOND_US)
    assert throttle.not_before_us == 160 * SECOND_US
