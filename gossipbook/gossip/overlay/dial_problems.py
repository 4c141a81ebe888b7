"""The messages that tell a user why known peers are not linked."""

from collections.abc import Collection

from gossipbook.gossip.framework.interface import FailureCause, shown
from gossipbook.gossip.overlay.address_book import AddressBook
from gossipbook.identity import PeerId

_ADDRESS_PLACEHOLDER = "\0"  # lets problems that differ only in their address be grouped


def dial_problems(
    book: AddressBook, linked: Collection[PeerId], count: int, *, cause: FailureCause | None = None
) -> list[str]:
    """Return messages that explain why known peers are not ``linked``, bootstrap addresses
    first.

    There is one message for each distinct reason. Together, the messages list up to ``count``
    addresses. A last message gives the number of remaining addresses. With ``cause``, return
    only those of the messages that have this cause.
    """
    known = sorted(book, key=lambda known: not known.bootstrap)
    unlinked = [peer for peer in known if peer.peer_id not in linked]
    by_problem: dict[str, list[str]] = {}
    for peer in unlinked[:count]:
        if cause is not None and peer.cause is not cause:
            continue
        where = shown(peer.address)
        problem = peer.problem or f"no answer yet from {where}"
        by_problem.setdefault(problem.replace(where, _ADDRESS_PLACEHOLDER), []).append(where)
    problems = [
        text.replace(_ADDRESS_PLACEHOLDER, ", ".join(addresses))
        for text, addresses in by_problem.items()
    ]
    if cause is None and len(unlinked) > count:
        problems.append(f"{len(unlinked) - count} more addresses are unreachable")
    return problems
