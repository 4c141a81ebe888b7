"""Reads the changelog, for the tables of tests that quote it."""

from pathlib import Path

CHANGELOG = Path(__file__).parents[2] / "CHANGELOG.md"


def is_announced(quote: str) -> bool:
    """Return whether the newest section of the changelog has this text. Line breaks may differ."""
    newest = CHANGELOG.read_text().split("\n## ")[1]
    return bool(quote.split()) and " ".join(quote.split()) in " ".join(newest.split())
