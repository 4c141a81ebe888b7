"""gossipbook without witnesses beside HashiCorp's Serf, on real sockets, a process for each node.

Both run at once, in a new network namespace that has only a loopback device, and in a process
namespace that ends with the run. ``_serf_stories.py`` is the program in there. A run also prints
all its measures side by side, because they are too many for the columns of a table.
"""

import json
import os
import shutil
import subprocess
import sys
import tempfile
from importlib.util import find_spec
from math import inf
from pathlib import Path
from statistics import median
from typing import Any

import gossipbook as gb
from bench.worlds import Measures, Unsupported

SETTINGS: dict[str, Any] = {
    "story": "load",
    "nodes": 30,  # of each system
    "join_s": 30.0,  # the starts are spread over Serf's longest timer, its full exchange
    "settle_s": 15.0,  # before a story, so that gossipbook's links rest
    "idle_s": 30.0,  # a whole period of every timer
    "slow_events": 15,  # at one a second
    "fast_events": 100,  # at 20 a second
    "drain_s": 3.0,  # how long costs are counted after the last event of a series
    "fault_s": 60.0,  # the duration of the partition, or from the failure until costs are counted
    "limit_s": 90.0,  # the longest wait for events that some node still lacks
}

STORIES = "load", "failure", "partition"
MEASURES = (
    *("idle_bytes", "idle_packets", "idle_cpu_ms", "resident_mb"),
    *("slow_s", "slow_bytes", "slow_packets", "slow_cpu_ms"),
    *("fast_s", "fast_bytes", "fast_packets", "fast_cpu_ms"),
    *("first_s", "during_s", "merged_s"),
)
RATIOS = "slow_bytes", "slow_packets", "slow_cpu_ms"
NODES = range(4, 251)
"""Two nodes survive a failure, and two are in each half. A node's address has one byte for it."""
PACKAGES = {"serf": "serf", "ip": "iproute2", "nft": "nftables", "unshare": "util-linux"}
"""The Debian package of each program."""
UNSHARE = "unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"
PROBE = "table ip probe { chain leaving { type nat hook postrouting priority 100; }; }"


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Play one story on both systems. Serf's measures have the prefix ``serf_``."""
    if settings["story"] not in STORIES:
        raise gb.UsageError(f"story = {settings['story']!r}; use one of {', '.join(STORIES)}")
    if settings["nodes"] not in NODES:
        raise gb.UsageError(f"nodes = {settings['nodes']}; give {NODES[0]} to {NODES[-1]}")
    if min(settings["slow_events"], settings["fast_events"]) < 1:
        raise gb.UsageError("a series has no events; give 1 or more slow_events and fast_events")
    if reason := why_unavailable():
        raise Unsupported(reason)
    ours, serfs = _play_in_namespace({name: settings[name] for name in SETTINGS}, seed)
    _print_side_by_side(f"{settings['story']}, seed {seed}", ours, serfs)
    measures: Measures = {}
    for name in MEASURES:
        measures |= {name: ours.get(name), f"serf_{name}": serfs.get(name)}
    for name in RATIOS:
        measures[f"{name}_times"] = _ratio(ours[name], serfs[name]) if name in ours else None
    return measures


def why_unavailable() -> str | None:
    """Return why this machine cannot run the comparison, with the remedy; None if it can."""
    if sys.platform != "linux":
        return "this scenario needs network namespaces; run it on Linux"
    environment = _environment()
    missing = [name for name in PACKAGES if not shutil.which(name, path=environment["PATH"])]
    if missing:
        packages = " ".join(PACKAGES[name] for name in missing)
        return (
            f"this scenario needs {', '.join(missing)}; on Debian, run apt-get install {packages}"
        )
    if find_spec("msgpack") is None:
        return "this scenario needs msgpack; run pip install --group bench"
    probe = subprocess.run([*UNSHARE, "nft", PROBE], env=environment, capture_output=True)
    if probe.returncode:
        cause = probe.stderr.decode(errors="replace").strip()
        return f"this scenario needs namespaces with NAT ({cause}); run it as root"
    return None


def _play_in_namespace(settings: dict[str, Any], seed: int) -> list[Measures]:
    """Return gossipbook's measures and Serf's."""
    with tempfile.TemporaryDirectory() as folder:
        outside = os.readlink("/proc/self/ns/net")
        request = {"settings": settings, "seed": seed, "folder": folder, "outside": outside}
        program = sys.executable, "-m", "bench.worlds._serf_stories", json.dumps(request)
        output = subprocess.check_output(
            [*UNSHARE, *program],
            cwd=Path(__file__).resolve().parents[2],
            env=_environment(),
            stdin=subprocess.DEVNULL,
        )
    results: list[Measures] = json.loads(output)
    return results


def _environment() -> dict[str, str]:
    return {**os.environ, "PATH": os.environ.get("PATH", "") + ":/usr/sbin:/sbin"}


def _print_side_by_side(title: str, ours: Measures, serfs: Measures) -> None:
    rows = [(title, "gossipbook", "Serf", "ratio")]
    for name in ours:
        label = f"{name}, median / worst" if isinstance(ours[name], list) else name
        ratio = _ratio(ours[name], serfs[name])
        cells = _format(ours[name]), _format(serfs[name]), "-" if ratio is None else f"{ratio:.3g}"
        rows.append((label, *cells))
    for row in rows:
        print("{:<26}{:>30}{:>30}{:>10}".format(*row), file=sys.stderr)


def _ratio(ours: float | list[float], serfs: float | list[float]) -> float | None:
    """Return the ratio of two values or medians. A cost less the idle rate can be 0 or less."""
    first, second = (median(value) if isinstance(value, list) else value for value in (ours, serfs))
    return first / second if 0 < first < inf and 0 < second < inf else None


def _format(value: float | list[float]) -> str:
    if isinstance(value, list):
        censored = f" ({value.count(inf)} of {len(value)})" if inf in value else ""
        return f"{_format(median(value))} / {_format(max(value))}{censored}"
    if value == inf:
        return "never"
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"
