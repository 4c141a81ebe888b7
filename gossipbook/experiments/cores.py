"""The number of cores that this process may use, under a batch scheduler or in a container."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from math import ceil
from pathlib import Path

MEMBERSHIPS = Path("/proc/self/cgroup")
CGROUPS = Path("/sys/fs/cgroup")


def usable_cores() -> int:
    """Return the cores in the CPU affinity mask, or the lowest cgroup quota if that is less."""
    if hasattr(os, "sched_getaffinity"):
        cores = len(os.sched_getaffinity(0))
    else:
        cores = os.cpu_count() or 1
    for group in _cgroups():
        with suppress(OSError, ValueError):  # the group has no quota
            quota_us, period_us = map(int, _quota_and_period(group))
            if quota_us > 0:
                cores = min(cores, ceil(quota_us / period_us))
    return cores


def _cgroups() -> Iterator[Path]:
    """Yield the folders of the process's CPU cgroup and of its ancestors. Linux only."""
    try:
        lines = MEMBERSHIPS.read_text().splitlines()
    except OSError:
        return
    for line in lines:
        _, controllers, name = line.split(":", 2)
        if not controllers or "cpu" in controllers.split(","):  # version 2 names no controller
            group = Path(name.lstrip("/"))
            for folder in (group, *group.parents):
                yield CGROUPS / controllers / folder


def _quota_and_period(group: Path) -> list[str]:
    if (group / "cpu.max").exists():  # version 2
        return (group / "cpu.max").read_text().split()
    return [(group / name).read_text() for name in ("cpu.cfs_quota_us", "cpu.cfs_period_us")]
