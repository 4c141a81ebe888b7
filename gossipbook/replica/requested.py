"""Lets the ``change`` of an ``ApprovalRequested`` say which request it answers.

A request is identified by its change, and the number of a seal at which it was pending. That number
is no field of the change, so it takes no part in comparisons. Copies and pickles keep it. The same
holds for the number of market revisions at that time, which tells what a listing was to change.
"""

from dataclasses import replace
from typing import Any, SupportsIndex, cast


class Requestable:
    """The base of the dataclasses that a witness can be asked to approve."""

    __slots__ = ("_requested_at", "_revision_count")

    def __reduce_ex__(self, protocol: SupportsIndex) -> str | tuple[Any, ...]:
        if (number := requested_at(self)) is None:
            return super().__reduce_ex__(protocol)
        return as_requested, (as_requested(self, None), number, revision_count_of(self))


def as_requested[Change: Requestable](
    change: Change, seal_number: int | None, revision_count: int | None = None
) -> Change:
    """Return an equal change that answers the request which was pending at this seal."""
    answer: Change = replace(cast(Any, change))
    object.__setattr__(answer, "_requested_at", seal_number)
    object.__setattr__(answer, "_revision_count", revision_count)
    return answer


def requested_at(change: object) -> int | None:
    """Return the seal number of the request that a change answers; None for a new proposal."""
    return getattr(change, "_requested_at", None)


def revision_count_of(answer: object) -> int | None:
    """Return the number of market revisions at the time of a request; None if it is unknown."""
    return getattr(answer, "_revision_count", None)
