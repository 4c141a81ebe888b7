"""Plays a story with a planted bug, until the checker reports it."""

import re

import pytest
from campaigns.blackbox.history import Violation
from campaigns.blackbox.run import Case, check_case

SEEDS = range(20)


def require_violation(case: Case, pattern: str) -> None:
    """Fail unless some seed of the story ends in a violation that matches ``pattern``.

    The seed decides what the programs do. With some seeds they miss the bug, and with some another
    check is the first to notice it. Any edit of the library can change which seeds these are.
    """
    found = []
    for seed in SEEDS:
        try:
            check_case(case._replace(seed=seed))
        except* Violation as errors:
            found += _messages_in(errors)
        if any(re.search(pattern, message) for message in found):
            return
    pytest.fail(f"no seed violates {pattern!r}; the checker found only {found}")


def _messages_in(error: BaseException) -> list[str]:
    if isinstance(error, BaseExceptionGroup):
        return [message for inner in error.exceptions for message in _messages_in(inner)]
    return [str(error)]
