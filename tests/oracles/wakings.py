"""Checks that no correct peer dates an entry or a proposal before the end of its latest sleep."""

import re
from collections.abc import Iterable, Iterator

from gossipbook.sim import Cluster
from gossipbook.sim.wakings import Waking

TIE_MS = 500
"""The most by which a peer moves its clock for one other peer."""

_CLOCK_SETTING = re.compile(r"cluster\.set_clock_offset\(\d+, (.+)\)")


def check_wakings(cluster: Cluster) -> None:
    for peer in cluster.correct_peers:
        if peer._sleep.wakings:
            early = [*early_dates(peer._sleep.wakings, TIE_MS + _slowest_clock_ms(cluster))]
            assert not early, f"{peer} {early[0]}"


def early_dates(wakings: Iterable[Waking], allowed_ms: float) -> Iterator[str]:
    """Describe each date that precedes its waking by more than ``allowed_ms``."""
    for waking in wakings:
        for subject, date_ms in waking.dates_ms.items():
            if date_ms < waking.at_ms - allowed_ms:
                yield (
                    f"dated {subject} {waking.at_ms - date_ms} ms before it woke from a sleep of "
                    f"{waking.slept_us // 1_000} ms"
                )


def _slowest_clock_ms(cluster: Cluster) -> float:
    """Return the most by which the run has set a clock back. Other peers may have followed it."""
    settings_ms = [1_000 * float(text) for text in _CLOCK_SETTING.findall(cluster.transcript())]
    return -min(0, *settings_ms, *[peer.clock_offset_us / 1_000 for peer in cluster.peers])
