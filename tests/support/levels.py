"""Lets a new network begin at protocol level 1, like one that release 0.5 has founded."""

from unittest.mock import patch


def starting_at_level_1(package="gossipbook"):
    """Return a context in which witnesses consent to level 2 only after their operators."""
    return patch(f"{package}.consensus.level_consent.FOUNDING_SEALS", 0)
