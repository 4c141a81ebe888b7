"""Without witnesses, a process stops signing only for another that is still running."""

import pytest
from reference.authors import GENESIS, START_MS, TestAuthor, at

from gossipbook.replica.replica import Replica
from gossipbook.signing.guard import RECENT_MS, KeyState, SigningGuard

SIGNED_MS = 1_000_000
NOW_MS = SIGNED_MS + 10 * RECENT_MS


@pytest.mark.parametrize(
    ("other_ms", "is_reported", "stops"),
    [
        (NOW_MS - RECENT_MS, False, True),
        (NOW_MS - RECENT_MS - 1, False, False),
        (SIGNED_MS, True, True),
        (SIGNED_MS - 1, True, False),
        (None, True, False),
    ],
)
def test_rival_has_signed_since_our_first_entry_and_runs(other_ms, is_reported, stops):
    author = TestAuthor(1)
    guard = SigningGuard(author.author, Replica(GENESIS), KeyState.CONFIRMED)
    guard.on_persisted(at(SIGNED_MS))
    if other_ms is not None:
        entry = author.further(1).write(hlc=at(other_ms))
        guard.on_own_entries([entry], local_ms=START_MS + NOW_MS)
    if is_reported:
        guard.on_other_process()
    assert (guard.key_state is KeyState.SHARED) == stops
