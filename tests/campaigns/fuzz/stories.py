"""Stories of known faults (``campaigns/known_faults.py``)."""

from campaigns.fuzz.scenarios import MAIN, ONE_ORDER, entries_step, opening, step
from campaigns.fuzz.script import ATTACKERS, Kind, Pace, play


def fork_is_proven_while_a_vote_awaits_its_write():
    """A witness proposes an entry of its own, whose write is held back. Its key then proves to be
    forked, so the write queue drops that entry, and releases the vote.
    """
    witnesses = Kind.MEMBERS_ONLY | Kind.ALONE | Kind.LINKED
    thief = Kind.ATTACKER | Kind.STOLEN_KEY
    stolen_log = len(ATTACKERS)  # it follows those of the attackers' own keys
    play(
        opening(witnesses | thief, Pace.ALL & ~Pace.WRITES)
        + step("submit", *ONE_ORDER)
        + entries_step(stolen_log, MAIN)
    )
