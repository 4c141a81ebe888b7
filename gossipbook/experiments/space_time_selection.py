"""Selects the messages of a space-time diagram: the protocol's own, while something happens.

    omitted | first event ... last event | aftermath | omitted

An event is a fault or the change of a log. Messages are decoded lazily, so that too many are
refused as soon as the limit is passed.

If over 20 messages follow the last event, only those of the next 1.5 s are shown. If there are
still too many, the messages that a gossiper repeats unchanged are omitted.

The upkeep is Ping, Pong, Compare and Peers, and the handshakes YourHead, GetIds and Ids. Beside a
gossiper, every built-in message is upkeep unless it carries or fetches entries. With a followed
entry, the upkeep is that entry's announcements, and the first four kinds while the entry's messages
travel. The announcement of a later entry of the log counts while its receiver lacks the followed
one.
"""

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import islice
from math import inf
from typing import NamedTuple

from gossipbook.errors import UsageError
from gossipbook.experiments.space_time_run import Period, Run
from gossipbook.gossip.routine import ROUTINE_MESSAGES
from gossipbook.sim.control_frames import ControlFrame
from gossipbook.sim.gossiper import EntryRef
from gossipbook.sim.sent_message import SentMessage, content_of

MAX_MESSAGES = 600
"""More arrows cannot be told apart. A flood of one entry among 64 peers has fewer."""
ROUTINE = [kind.__name__ for kind in ROUTINE_MESSAGES]
UPKEEP = [*ROUTINE, "YourHead", "GetIds", "Ids"]
"""The routine, and the handshakes in which a peer checks its own log."""
AFTERMATH_S = 1.5
"""How long messages are shown after the last event. It includes a round of a 1 s timer."""
FEW_MESSAGES = 20
"""So few messages after the last event are no periodic traffic, and are shown however late."""


class Selection(NamedTuple):
    messages: list[SentMessage]
    omitted: tuple[str, ...] = ()
    """Which messages of the selected kinds are left out: "earlier", "repeated" or "later" ones."""


def select(run: Run, period: Period | None, *, entry: EntryRef | None, upkeep: bool) -> Selection:
    """Return the messages to draw. Raises UsageError for too many, or if there is nothing to show.

    ``period`` is the eventful one. If there is one, it is worth a diagram even without messages.
    """
    is_wanted = partial(_is_wanted, run=run, entry=entry, upkeep=upkeep)
    if period is None or upkeep:
        shown, omitted = Selection(_take(filter(is_wanted, run.messages)))
    else:
        shown, omitted = _select_eventful(run, period, is_wanted)
    if shown and entry is not None and upkeep:
        shown += _routine_during(shown, run)
    _check_count(shown, entry=entry, upkeep=upkeep)
    if entry is not None and (upkeep or not run.has_gossipers):
        shown = _with_later_heads(shown, run, entry)
    if not shown and period is None:
        shown = _last_resort(run, entry)
        _check_count(shown, entry=entry, upkeep=upkeep)
    return Selection(shown, omitted)


def carried(messages: Iterable[SentMessage]) -> list[EntryRef]:
    """Return the first two entries that the messages carry, or as many as there are."""
    entries: dict[EntryRef, None] = {}
    for message in messages:
        entries |= dict.fromkeys(message.entries)
        if len(entries) > 1:
            break
    return list(entries)[:2]


# -------------------------------------------------------------------- by time


def _select_eventful(
    run: Run, period: Period, is_wanted: Callable[[SentMessage], bool]
) -> Selection:
    omitted = []
    during = [sent for sent in run.messages if period.start_s <= sent.sent_s <= period.end_s]
    shown = _take(filter(is_wanted, during))
    if len(shown) > MAX_MESSAGES:
        shown = _take(filter(is_wanted, _without_repeats(during, run)))
        omitted.append("repeated")
    if len(shown) > MAX_MESSAGES:
        return Selection(shown)
    if any(is_wanted(sent) for sent in run.messages if sent.sent_s < period.start_s):
        omitted.append("earlier")
    later = _take(sent for sent in run.messages if sent.sent_s > period.end_s and is_wanted(sent))
    until_s = period.end_s + AFTERMATH_S if len(later) > FEW_MESSAGES else inf
    aftermath = [sent for sent in later if sent.sent_s <= until_s][: MAX_MESSAGES - len(shown)]
    if len(aftermath) < len(later):
        omitted.append("later")
    return Selection(shown + aftermath, tuple(omitted))


def _without_repeats(messages: list[SentMessage], run: Run) -> Iterator[SentMessage]:
    """Skip a gossiper's message if an equal one has had the same fate, between the same peers,
    since the last outage or partition of either has ended.
    """
    seen: set[tuple[int, int, bytes, bool]] = set()
    returns = [(outage.end_s, outage.peer) for outage in run.outages]
    returns += [(split.end_s, peer) for split in run.splits for peer in split.partition.members]
    returns.sort()
    for sent in messages:
        while returns and returns[0][0] <= sent.sent_s:
            _, peer = returns.pop(0)
            seen = {key for key in seen if peer not in key[:2]}
        key = sent.sender, sent.receiver, sent.data, sent.lost
        if key not in seen:
            yield sent
        if isinstance(sent.data, ControlFrame):
            seen.add(key)


def _routine_during(shown: list[SentMessage], run: Run) -> list[SentMessage]:
    times_s = [at_s for sent in shown for at_s in (sent.sent_s, *sent.arrives_s) if at_s < inf]
    start_s, end_s = min(times_s), max(times_s)
    during = (sent for sent in run.messages if start_s <= sent.sent_s <= end_s)
    return _take(sent for sent in during if sent.kind in ROUTINE)


# -------------------------------------------------------------------- by content


def _is_wanted(message: SentMessage, *, run: Run, entry: EntryRef | None, upkeep: bool) -> bool:
    if not upkeep and _is_upkeep(message, run):
        return False
    return entry is None or _concerns(message, entry)


def _is_upkeep(message: SentMessage, run: Run) -> bool:
    """Beside a gossiper, all built-in messages are upkeep unless they carry or fetch entries."""
    kind = message.kind
    if not run.has_gossipers:
        return kind in UPKEEP
    if kind == "News":
        return not message.entries
    return kind != "GetEntries" and not isinstance(message.data, ControlFrame)


def _concerns(message: SentMessage, entry: EntryRef) -> bool:
    """Return whether a message carries, names or announces an entry."""
    content = content_of(message)
    if entry in content.entries or any(span.has(entry) for span in content.named):
        return True
    return message.kind == "News" and entry in content.heads


def _implies(message: SentMessage, entry: EntryRef) -> bool:
    """Return whether a message has a head of the entry's log that includes the entry."""
    heads = content_of(message).heads
    return any(head.author == entry.author and head.seq >= entry.seq for head in heads)


def _with_later_heads(shown: list[SentMessage], run: Run, entry: EntryRef) -> list[SentMessage]:
    """Add the messages that imply the entry to a peer that lacks it, as far as there is room."""
    heads = (
        sent
        for sent in run.messages
        if _implies(sent, entry)
        and not _concerns(sent, entry)
        and not run.has(sent.receiver, entry, sent.sent_s)
    )
    return [*shown, *islice(heads, MAX_MESSAGES - len(shown))]


def _last_resort(run: Run, entry: EntryRef | None) -> list[SentMessage]:
    """Return handshakes and the like, for a run that has nothing else. Raises UsageError."""
    messages = run.messages
    if entry is None:
        if shown := _take(sent for sent in messages if sent.kind not in ROUTINE):
            return shown
        raise UsageError(
            f"all {len(messages):,} messages are upkeep ({', '.join(ROUTINE)}); submit an order "
            "while you collect them, or draw them with upkeep=True"
        )
    if shown := _take(sent for sent in messages if _implies(sent, entry)):
        return shown[:MAX_MESSAGES]
    entries = carried(messages)
    remedy = f"follow one that they carry, such as {entries[0]}" if entries else "omit entry"
    raise UsageError(f"none of the {len(messages):,} messages concerns {entry}; {remedy}")


# -------------------------------------------------------------------- the limit


def _take(messages: Iterable[SentMessage]) -> list[SentMessage]:
    """Return the messages, but stop at the first that is too many."""
    return list(islice(messages, MAX_MESSAGES + 1))


def _check_count(shown: list[SentMessage], *, entry: EntryRef | None, upkeep: bool) -> None:
    if len(shown) <= MAX_MESSAGES:
        return
    remedies = []
    if upkeep and any(message.kind in UPKEEP for message in shown):
        remedies.append("omit upkeep=True")
    if entry is None and len(entries := carried(shown)) > 1:
        remedies.append(f"follow one entry: entry=gb.sim.{entries[0]}")
    times_s = sorted(message.sent_s for message in shown)
    if times_s[MAX_MESSAGES] > times_s[0]:
        end_s = times_s[MAX_MESSAGES]
        remedies.append(f"take a shorter time: [m for m in messages if m.sent_s < {end_s}]")
    peer = shown[0].sender
    remedies.append(f"take one peer: [m for m in messages if {peer} in (m.sender, m.receiver)]")
    raise UsageError(
        f"these messages are too many for a diagram, which shows at most {MAX_MESSAGES}; "
        "choose fewer:" + "".join(f"\n  {remedy}" for remedy in remedies)
    )
