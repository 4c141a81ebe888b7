"""The CPU quotas of Linux's control groups, which Python's count of the cores ignores.

A quota can be set at any level of the tree: a container's is at its root, and systemd's
CPUQuota is at a service.
"""

from collections.abc import Iterator
from contextlib import suppress
from math import ceil
from pathlib import Path

MEMBERSHIPS = Path("/proc/self/cgroup")
CGROUPS = Path("/sys/fs/cgroup")


def cpu_quotas() -> Iterator[int]:
    """Yield each quota that limits this process, rounded up to whole cores."""
    for group in _cgroups():
        with suppress(OSError, ValueError):  # the group has no quota
            quota_us, period_us = map(int, _quota_and_period(group))
            if quota_us > 0:
                yield ceil(quota_us / period_us)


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
