"""The push strategy that study.py compares with the default."""

from gossipbook.randomness import SeededRandom


def flood(sender: int, author: int, candidates: list[int], random: SeededRandom) -> list[int]:
    """Push to every linked peer that may lack the entry."""
    return candidates
