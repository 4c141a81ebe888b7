"""Selects the messages of a space-time diagram, and turns them into arrows. Nothing is drawn here.

All that is known of a run are the given messages. A peer has an entry once a message has brought it
there, or once the peer has sent it. An author has all of its own.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from math import inf
from typing import NamedTuple

from gossipbook.errors import UsageError
from gossipbook.protocol.routine import ROUTINE_MESSAGES
from gossipbook.sim.control_frames import ControlFrame
from gossipbook.sim.gossiper import EntryRef
from gossipbook.sim.message_content import ANNOUNCEMENT, Content
from gossipbook.sim.sent_message import SentMessage, content_of

MAX_MESSAGES = 600
"""More arrows cannot be told apart. A flood of one entry among 64 peers has fewer."""
UPKEEP = [kind.__name__ for kind in ROUTINE_MESSAGES]


class Arrow(NamedTuple):
    """One arrival of a message, or its loss."""

    kind: str
    """The name in the legend: a role of ``News``, a gossiper's kind in quotes, or another kind."""
    sender: int
    receiver: int
    sent_s: float
    arrives_s: float | None
    has_entries: bool
    is_duplicate: bool
    is_held: bool = False
    """Whether an outage holds it on a TCP link, so that its arrival is unknown."""


class Chart(NamedTuple):
    """All that a diagram shows."""

    peers: list[int]
    arrows: list[Arrow]
    counts: Counter[str]
    """The number of messages of each kind."""
    entry: EntryRef | None
    """The entry that is followed, or the only one that the messages carry."""
    informed_s: dict[int, float]
    """The time from which each peer has that entry."""


class _Message(NamedTuple):
    sent: SentMessage
    content: Content


def chart_of(sent: Sequence[SentMessage], *, entry: EntryRef | None, upkeep: bool) -> Chart:
    """Return the chart of these messages. Raises UsageError if it is empty or too full."""
    messages = [_Message(message, content_of(message)) for message in sent]
    holdings = _Holdings(messages)
    shown = _select(messages, holdings, entry=entry, upkeep=upkeep)
    _check_count(shown, entry=entry, upkeep=upkeep)
    arrows = [arrow for message in shown for arrow in _arrows(message, holdings, entry)]
    peers = sorted({peer for message in sent for peer in (message.sender, message.receiver)})
    counts = Counter(_kind(message, entry) for message in shown)
    if entry is None and len(carried := _carried(shown)) == 1:
        (entry,) = carried
    times_s = {} if entry is None else {peer: holdings.since_s(peer, entry) for peer in peers}
    informed_s = {peer: at_s for peer, at_s in times_s.items() if at_s < inf}
    return Chart(peers, arrows, counts, entry, informed_s)


class _Holdings:
    """When each peer got each entry, and by which message."""

    def __init__(self, messages: Iterable[_Message]) -> None:
        self._first: dict[tuple[int, EntryRef], tuple[float, SentMessage]] = {}
        for sent, content in messages:
            for entry in content.entries:
                self._add(sent.sender, entry, sent.sent_s, sent)
                self._add(sent.receiver, entry, min(sent.arrives_s, default=inf), sent)

    def _add(self, peer: int, entry: EntryRef, at_s: float, message: SentMessage) -> None:
        first = self._first.get((peer, entry))
        if first is None or at_s < first[0]:
            self._first[peer, entry] = at_s, message

    def since_s(self, peer: int, entry: EntryRef) -> float:
        """Return the time from which a peer has an entry: infinite if it never gets it."""
        if peer == entry.author:
            return -inf
        first = self._first.get((peer, entry))
        return inf if first is None else first[0]

    def is_first(self, message: SentMessage, entry: EntryRef) -> bool:
        """Return whether this message, which carries the entry, brings it to its receiver."""
        receiver = message.receiver
        return receiver != entry.author and self._first[receiver, entry][1] is message


def _select(
    messages: list[_Message], holdings: _Holdings, *, entry: EntryRef | None, upkeep: bool
) -> list[_Message]:
    if not messages:
        raise UsageError(
            "there are no messages to draw; call cluster.on_message(messages.append), and then run "
            "the cluster"
        )
    routine = [message for message in messages if message.sent.kind in UPKEEP and upkeep]
    if entry is None:
        shown = [message for message in messages if message.sent.kind not in UPKEEP] + routine
        if not shown:
            raise UsageError(
                f"all {len(messages):,} messages are upkeep ({', '.join(UPKEEP)}); submit an order "
                "while you collect them, or draw them with upkeep=True"
            )
        return shown
    shown = [message for message in messages if _concerns(message, entry, holdings)]
    if not shown:
        carried = _carried(messages)
        remedy = f"follow one that they carry, such as {carried[0]}" if carried else "omit entry"
        raise UsageError(f"none of the {len(messages):,} messages concerns {entry}; {remedy}")
    times_s = [at_s for sent, _ in shown for at_s in (sent.sent_s, *sent.arrives_s) if at_s < inf]
    start_s, end_s = min(times_s), max(times_s)
    return shown + [message for message in routine if start_s <= message.sent.sent_s <= end_s]


def _concerns(message: _Message, entry: EntryRef, holdings: _Holdings) -> bool:
    """Return whether a message carries, names or announces an entry."""
    sent, content = message
    if entry in content.entries or any(span.has(entry) for span in content.named):
        return True
    if sent.kind == "News" and entry in content.heads:
        return True
    # Every later head of the log implies the entry. That matters only to a peer that lacks it.
    is_implied = any(
        head.author == entry.author and head.seq >= entry.seq for head in content.heads
    )
    return is_implied and holdings.since_s(sent.receiver, entry) > sent.sent_s


def _check_count(shown: list[_Message], *, entry: EntryRef | None, upkeep: bool) -> None:
    if len(shown) <= MAX_MESSAGES:
        return
    remedies = []
    if upkeep and any(message.sent.kind in UPKEEP for message in shown):
        remedies.append("omit upkeep=True")
    if entry is None and len(carried := _carried(shown)) > 1:
        remedies.append(f"follow one entry: entry=gb.sim.{carried[0]}")
    times_s = sorted(message.sent.sent_s for message in shown)
    if times_s[MAX_MESSAGES] > times_s[0]:
        end_s = times_s[MAX_MESSAGES]
        remedies.append(f"take a shorter time: [m for m in messages if m.sent_s < {end_s}]")
    peer = shown[0].sent.sender
    remedies.append(f"take one peer: [m for m in messages if {peer} in (m.sender, m.receiver)]")
    raise UsageError(
        f"{len(shown):,} messages are too many for a diagram, which shows at most {MAX_MESSAGES}; "
        "choose fewer:" + "".join(f"\n  {remedy}" for remedy in remedies)
    )


def _carried(messages: Iterable[_Message]) -> list[EntryRef]:
    return list(dict.fromkeys(entry for message in messages for entry in message.content.entries))


def _arrows(message: _Message, holdings: _Holdings, followed: EntryRef | None) -> list[Arrow]:
    sent, content = message
    entries = [entry for entry in content.entries if followed in (None, entry)]
    kind = _kind(message, followed)
    lost = Arrow(kind, sent.sender, sent.receiver, sent.sent_s, None, bool(entries), False)
    if sent.lost:
        return [lost]
    if inf in sent.arrives_s:
        return [lost._replace(is_held=True)]
    is_needless = bool(entries) and not any(holdings.is_first(sent, entry) for entry in entries)
    first_s, *again_s = sorted(sent.arrives_s)
    copies = [lost._replace(arrives_s=at_s, is_duplicate=True) for at_s in again_s]
    return [lost._replace(arrives_s=first_s, is_duplicate=is_needless), *copies]


def _kind(message: _Message, followed: EntryRef | None) -> str:
    sent, content = message
    if followed is not None and content.entries and followed not in content.entries:
        return ANNOUNCEMENT  # its head travels with other entries
    if isinstance(sent.data, ControlFrame):
        return f'"{sent.data.kind}"'
    return content.role or sent.kind or "malformed"
