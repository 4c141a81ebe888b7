"""Short years: old and new versions side by side, mishaps that need people, links that fail."""

from functools import partial
from pathlib import Path

import pytest
import trio
from e2e.conditions import Way
from e2e.machines import TODAY
from e2e.year import RELEASED, live

MISHAPS = ("key_lost", "market_listed", "two_disks_lost")
FAILING_LINKS = ("brief", "parted", "swallowed", "not_dialled")

pytestmark = pytest.mark.long


@pytest.mark.skipif(not (TODAY / ".git").exists(), reason="the first release is in git's history")
def test_printed_advice_mends_each_mishap_and_nothing_acknowledged_is_lost(tmp_path: Path) -> None:
    trio.run(partial(live, tmp_path, MISHAPS, RELEASED, seed=1))


def test_nothing_is_lost_without_witnesses_while_links_fail_and_processes_die(
    tmp_path: Path,
) -> None:
    weather = {"usual": Way(delay_s=(0.001, 0.01)), "has_witnesses": False, "orders_per_s": 20.0}
    trio.run(partial(live, tmp_path, FAILING_LINKS, None, seed=1, **weather))
