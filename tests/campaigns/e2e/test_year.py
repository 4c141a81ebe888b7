"""Short soak tests: an upgrade, incidents that need an operator, and failing links."""

from functools import partial
from pathlib import Path

import pytest
import trio
from campaigns.e2e.conditions import Condition
from campaigns.e2e.machines import TODAY
from campaigns.e2e.year import RELEASED, run_year

INCIDENTS = ("key_lost", "market_listed", "two_disks_lost", "handed_over", "laptop_lost")
FAILING_LINKS = ("flapping", "partitioned", "blackholed", "unreachable")

pytestmark = pytest.mark.long


@pytest.mark.soak
@pytest.mark.skipif(not (TODAY / ".git").exists(), reason="the first release is in git's history")
def test_printed_advice_resolves_each_incident_without_losing_orders(tmp_path: Path) -> None:
    trio.run(partial(run_year, tmp_path, INCIDENTS, RELEASED, seed=1))


@pytest.mark.soak
def test_network_without_witnesses_loses_nothing_under_link_and_process_faults(
    tmp_path: Path,
) -> None:
    options = {
        "default": Condition(delay_s=(0.001, 0.01)),
        "has_witnesses": False,
        "orders_per_s": 20.0,
    }
    trio.run(partial(run_year, tmp_path, FAILING_LINKS, None, seed=1, **options))
