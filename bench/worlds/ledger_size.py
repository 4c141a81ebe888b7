"""The size per final trade of ``STORE.ledger``, including SQLite's overhead."""

import tempfile
from pathlib import Path
from typing import Any

from bench.worlds import Measures, _venue

SETTINGS = _venue.SETTINGS


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Have a witness finalize the trades, and measure its ledger file."""
    with tempfile.TemporaryDirectory(dir=settings["directory"] or None) as name:
        trades = _venue.fill_store(Path(name), settings, seed)
        return {"trade_bytes": _venue.ledger_bytes(Path(name)) / trades}
