"""Carries the members' names and key successions into the network file of a continuation.

A peer that keeps its store keeps its roster too. But too few of the new witnesses may have one.
"""

from collections.abc import Mapping

from gossipbook.finality.replica.roster import NO_CLAIM, Roster
from gossipbook.genesis import Genesis
from gossipbook.identity import PeerId
from gossipbook.replica.approval_payload import encode_statements
from gossipbook.replica.statements import Claim, Kind, Statement


def with_names(following: Genesis, roster: Roster, founders: Mapping[PeerId, str]) -> Genesis:
    """Return the genesis of a continuation with the roster of the previous network, and with the
    names of that network's ``founders``. The names that ``following`` has itself prevail.
    """
    members = set(following.members or ())
    remaining = {key: name for key, name in founders.items() if key in members}
    if remaining and not following.names:
        following = following._with_names(remaining)
    # A network file names only members, but a successor goes by the name of its retired key.
    statements = roster.held_statements() + [
        Statement(Kind.NAME, key, Claim(0, name.encode()))
        for key, name in sorted(founders.items())
        if key not in following.names and roster.claim(Kind.NAME, key) == NO_CLAIM
    ]
    return following._with_roster(encode_statements(statements)) if statements else following
