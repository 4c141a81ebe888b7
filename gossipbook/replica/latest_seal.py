"""What the market needs to know of finality: who may write, and how much is final.

A network without witnesses stays at seal 0 for ever, with the members of its genesis. With
witnesses, ``finality/replica/sealed.py`` advances these values at each seal.
"""

from __future__ import annotations

import re
from functools import cached_property
from typing import TYPE_CHECKING, cast

from gossipbook.errors import UsageError
from gossipbook.genesis import Genesis, Market
from gossipbook.identity import PeerId

if TYPE_CHECKING:
    from gossipbook.log.seal import FinalSeal, SealId
    from gossipbook.replica.membership import Membership


class LatestSeal:
    """The number, id and time of the latest seal, and the members after it."""

    def __init__(self, genesis: Genesis) -> None:
        self._genesis = genesis.origin
        self.number = 0
        self.id = cast("SealId", bytes(32))
        self.time_ms = 0
        self.not_before_ms = 0
        """The earliest time that matching assigns to entries sealed from now on. An entry with an
        earlier timestamp is matched as if it had this time.
        """
        self.retained: list[FinalSeal] = []
        """Every seal after the oldest retained checkpoint, with its certificate."""
        self.checkpoint_is_due = False
        """Whether pending entries have to be applied, for a checkpoint, before the next seal."""
        self.listed: tuple[Market, ...] = ()
        """The markets of completed legacy listings
        (``finality/replica/revisions/legacy_listing.py``). If there are any, the network has ended,
        and a continuation replaces it.
        """
        self.members = None if genesis.members is None else frozenset(genesis.members)
        self.sole_witness: PeerId | None = None

    @cached_property
    def membership(self) -> Membership:
        """The members and witnesses as a public value, which has the rules that change them."""
        from gossipbook.replica.membership import Membership  # lazy: only if a program asks

        return Membership.of(self._genesis)


def parse_checkpoint(text: str) -> tuple[int, bytes]:
    """Parse a checkpoint's number and root hash from ``number:root``. Raises UsageError."""
    match = _NUMBER_AND_ROOT.fullmatch(text.strip()) if isinstance(text, str) else None
    if match is None:
        raise UsageError(
            f"invalid checkpoint={text!r:.100}: give the `checkpoint` of another peer, which is "
            "a number, a colon and 64 hex digits"
        )
    number, root = match.groups()
    return int(number), bytes.fromhex(root)


_NUMBER_AND_ROOT = re.compile("([0-9]+):([0-9a-f]{64})")
