"""The documented, simulated figures that `make ratios` compares with a release.

They are in docs/design/performance.md and bench/measurements.md.
A row costs two runs in every comparison, so the list omits rows that take long or resemble another.
"""

import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from gossipbook.experiments.command_line import parser, selected_scenario
from gossipbook.experiments.scenario import Scenario


@dataclass(frozen=True, slots=True)
class Table:
    """The figures of one documented command."""

    command: str
    """The arguments of ``python -m bench run``, as the page quotes them."""
    measures: Sequence[str]
    """The compared measures. For each of them, less must be better."""
    only: Mapping[str, Sequence[object]] = field(default_factory=dict)
    """The values of settings that select the compared rows. By default, all are compared."""
    seeds: int = 1
    """The seeds of the first comparison. A share of rare events means nothing with few."""

    def scenario(self) -> Scenario:
        """Return the command's scenario, with one case for each compared row."""
        options = parser().parse_args(["run", *shlex.split(self.command)])
        whole = selected_scenario(options)
        cases = [
            settings
            for settings in whole.combinations()
            if all(settings[name] in values for name, values in self.only.items())
        ]
        return replace(whole, cases=cases, sweep={}, given=(), notices=())


TABLES = [
    Table("convergence --case size", ["equal_s"], {"peers": [32, 100]}),
    Table("convergence --case loss", ["equal_s"], {"link.loss": [0.4]}),
    Table("convergence --case heal", ["caught_up_s"], {"at.1.s": [4, 6, 8]}),
    Table("convergence --case corruption", ["corruption_detected_s"], {"resting": [100, 1000]}),
    Table(
        "guests",
        ["final_s", "final_p95_s", "order_bytes"],
        {"guests": [12], "shape": ["dial", "listen"]},
    ),
    Table(
        "guestfaults",
        ["final_s", "final_p95_s", "taken_back_0s"],
        {"case": ["3 % loss, TCP", "10 % dropped", "the founder crashes", "uplink of 1 Mbit/s"]},
    ),
    Table(
        "faults --seeds 3",
        ["final_s", "final_p99_s", "taken_back_0s", "order_bytes"],
        {"case": ["3 % loss, TCP", "20 % dropped", "3 crash"]},
    ),
    Table(
        "takenback --set load.orders_per_s=10 --set link.loss=0,0.03,0.1 --set link.tcp=true "
        "--seeds 20",
        ["all_s", "taken_back_0s"],
        seeds=20,
    ),
    Table("survivors", ["all_s"], {"case": ["90 % crash", "90 % crash at rest"]}),
    Table("churn --seeds 2", ["worst_final_s", "slowest_stop_s"], {"case": ["the autopilot"]}),
    Table("manykeys", ["key_bytes"], {"case": ["join, 400 keys", "state sync, 1,000 keys"]}),
    Table("quiet", ["frames_per_s"]),
    Table("narrow", ["final_s"], {"case": ["single orders"]}),
    Table("protocols", ["bytes_per_delivery", "all_s"], {"push": ["default"]}),
    Table(
        "witnesses --set peers=4,10 --set load.orders_per_s=10 --set load.seconds=8",
        ["order_bytes", "checks_per_order", "final_s"],
    ),
    Table("capacity", ["settled_s", "order_bytes"], {"peers": [100], "authors": [8]}),
    Table(
        "relay --set peers=5 --set witnesses=1,2,5",
        ["server_idle_gb", "server_order_kb", "home_idle_gb", "home_order_kb"],
    ),
]
