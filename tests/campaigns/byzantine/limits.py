"""The product's limits, read from its ``MAX_`` constants, so that a new limit is tested at once."""

import pkgutil
from importlib import import_module

PACKAGES = (
    *("book", "ledger", "log", "replica"),
    *("gossip", "gossip.framework", "gossip.overlay", "gossip.signing"),
    *(f"finality.{name}" for name in ("replica", "overlay", "signing", "approvals")),
    *(f"finality.{name}" for name in ("sync", "consensus")),
)
LARGEST_COUNT = 2_048
"""Exceeding a higher limit on a number of items takes too long for a simulated run."""


def _limits():
    """Yield the name and value of each limit, except for durations and lengths of texts."""
    for package in PACKAGES:
        path = import_module(f"gossipbook.{package}").__path__
        for module in pkgutil.iter_modules(path, f"gossipbook.{package}."):
            for name, value in vars(import_module(module.name)).items():
                if name.startswith("MAX_") and not name.endswith(("_US", "_MS", "_SHOWN")):
                    yield name, value


_LIMITS = set(_limits())

COUNTS = sorted(
    {value for name, value in _LIMITS if "BYTES" not in name and value <= LARGEST_COUNT}
)
"""The limits on numbers of items: entries, authors, votes and so on."""

SIZES_BYTES = sorted({value for name, value in _LIMITS if "BYTES" in name})
"""The limits on sizes."""
