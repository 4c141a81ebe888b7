"""The events and status values of a network with witnesses, and the union of all events.

A peer without witnesses emits only those of ``events.py``, and does not import this module.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import NamedTuple

from gossipbook.genesis import HALTED, Genesis, Market
from gossipbook.gossip.framework.events import (
    CaughtUp,
    ClockSkew,
    CommandsVoided,
    DescribedEvent,
    DialRefused,
    Divergence,
    FellBehind,
    ForkProven,
    LogsOverlap,
    PeerDown,
    PeerUp,
    describe_offset,
)
from gossipbook.gossip.interface import Absence, StallCause, WitnessProblem
from gossipbook.identity import PeerId, short
from gossipbook.replica.listing import ListMarket
from gossipbook.replica.market import Update
from gossipbook.replica.member_changes import MemberChange, Name

_NAMED_MARKETS = 4  # for each kind of change, so that the text fits into two lines


_PROBLEMS: dict[WitnessProblem, str] = {
    "lost votes": "has lost the record of its votes: its store is empty or an old copy",
    "disk": "cannot write its votes: its disk is full or failing",
    "clock": "has a clock that is too far from the other peers' to be corrected",
    "unconfirmed": "waits for another peer to confirm its log",
    "last word": "has given its last word, and never votes again",
    "new store": "has a new store, and does not vote until enough others are linked to it",
    "unknown": "cannot vote; its own `status` has the details",
}

_ABSENCES: dict[Absence | None, str] = {
    "unreachable": "is online, but not reachable from here",
    "indirect": "is online; this peer is not a witness, and needs no link to it",
    "unknown": "is not linked to this peer, which is not a witness and cannot tell if it is online",
}


@dataclass(frozen=True, slots=True)
class WitnessStatus:
    """The status of a witness, as seen by one peer. ``problem`` is None if the witness votes, and
    otherwise the reason why it does not:

    - "away": it has had no link to this peer since ``away_since`` or, if that is None, since this
      peer was opened.
    - "lost votes": it started from an empty store or an old copy, and must not vote until two more
      seals are final.
    - "disk": it cannot write to its store.
    - "clock": its clock offset is too large to be corrected.
    - "unconfirmed": no other peer has confirmed its log yet.
    - "last word": it has signed its last word, a final vote state (``gossipbook last-word``).
    - "new store": its store is new, and too few witnesses have confirmed that nothing is final yet.
    - "unknown": it runs a later version, which reports a new reason.

    ``absence`` is the known state of a witness that is neither linked nor this peer:

    - "offline": there is no sign of it. It is stopped, or partitioned from all peers that this one
      reaches.
    - "unreachable": a recent signature proves that it is online, but no link to it can be
      established.
    - "indirect": it is online, and this peer is not a witness, so it needs no link to it.
    - "unknown": this peer is not a witness, and could not detect it in an idle market.

    ``lacks_quorum``: the witness is this peer or a linked one, and is itself linked to too few
    witnesses.
    """

    peer_id: PeerId
    problem: WitnessProblem | None = None
    away_since: datetime | None = None
    absence: Absence | None = None
    lacks_quorum: bool = False

    @property
    def is_online(self) -> bool | None:
        """Whether the witness is running, linked or not; None if that is unknown."""
        if self.absence is None:
            return self.problem != "away"
        return None if self.absence == "unknown" else self.absence != "offline"

    @property
    def problem_in_words(self) -> str:
        """The status as a sentence without its subject, such as "is away since 12:03 UTC"."""
        if self.problem is None:
            return "votes"
        if self.problem != "away":
            return _PROBLEMS[self.problem]
        if self.absence in _ABSENCES:
            return _ABSENCES[self.absence]
        if self.away_since is None:
            return "is away, and has not been linked since this peer was started"
        return f"is away since {self.away_since:%Y-%m-%d %H:%M:%S} UTC"

    def __str__(self) -> str:
        return f"{short(self.peer_id)} {self.problem_in_words}"


def is_merely_unlinked(witness: WitnessStatus) -> bool:
    """Return whether a witness has the status "away" only because this peer needs no link to it.
    That is possible only if this peer is not a witness.
    """
    return witness.problem == "away" and witness.absence in ("indirect", "unknown")


def can_recover(witnesses: Iterable[WitnessStatus], needed: int) -> bool:
    """Return whether a quorum would exist if all offline witnesses returned, and all disks and
    clocks were repaired (``finality/consensus/vote_recovery.py``).

    A witness that has signed its last word does not count. One that has lost its votes needs a
    quorum of the others, unless the quorum is all witnesses: then it votes again by itself.
    """
    witnesses = list(witnesses)
    needs_all = len(witnesses) == needed
    lasting_problems = ("last word",) if needs_all else ("lost votes", "last word")
    return sum(witness.problem not in lasting_problems for witness in witnesses) >= needed


LAST_RESORT = (
    "Waiting cannot help: too few witnesses still have the record of their votes. Stop the "
    "witnesses that have that record, and run `gossipbook last-word STORE --key KEY` at each. Then "
    "run `gossipbook continue STORE --word ...` at one of them: see docs/operations/recovery.md"
)

LATE_FIRST_START = (
    "A witness that first started after the others also seems to have lost its votes. Only if its "
    "key has never run with another store, restart it once with --alone (alone=True). For a "
    "guest's folder, run `gossipbook peer` with its three files"
)

_IF_SEALS_ARE_LOST = (
    "Only if no member has those seals any more, continue the network without them: see "
    "docs/operations/recovery.md"
)

AWAIT_RECOVERY = (
    "Start the other members: a witness that has lost its store votes again once it has fetched "
    "their seals. If they all run, it may await the command `rejoin`, or a member that a router "
    "keeps from it: run `health` there, and follow its advice. "
    f"{_IF_SEALS_ARE_LOST}"
)

LONE_SUCCESSOR = "A successor who is the only member left restarts, and follows its advice"


_CAUSES: dict[StallCause, str] = {
    "no links": "this peer has no link to any other",
    "behind": "there are later seals, which this peer has not fetched yet",
    "faults": "too few witnesses are able to vote",
    "offline": "too few witnesses are online",
    "unreachable": "witnesses that are online cannot reach each other",
    "slow": "the links are slow",
    "unknown": "no witness reports a fault, but their votes do not arrive here",
}

_REMEDIES: dict[StallCause, str] = {
    "no links": "Check this machine's connection, start the other peers, or join a running peer "
    "(`join HOST:PORT`)",
    "behind": "Wait; if the stall lasts, `peers` shows whether the links are too slow for the "
    f"order flow. Start the members that were last online. {_IF_SEALS_ARE_LOST}",
    "faults": "Repair the faults on those witnesses' machines, as "
    "docs/operations/troubleshooting.md describes",
    "offline": "Start the witnesses that are offline; if they run, check their connections, and "
    "`join` one of their peers",
    "unreachable": "Open a TCP port at each witness (--listen, --advertise), or have them all join "
    "a peer that relays. A relay needs an open port, and must run without --no-relay",
    "slow": "Wait, stop other traffic on the line, or choose witnesses with faster connections",
    "unknown": "Run `health` at each witness: they may be unable to reach each other, or be "
    "overloaded",
}

_TIME_GAP_REMEDY = (
    "Run `health` at each witness, and check its disk, its load and its clock (NTP): either a "
    "witness is slow, or the clocks differ"
)


class TimeGap(NamedTuple):
    """A date that is too far from this peer's time for a vote."""

    proposer: PeerId | None
    """The witness whose proposal had that date; None for the oldest entry that awaits a seal."""
    lead_ms: int

    def tell(self, name_of: Callable[[PeerId], str]) -> str:
        gap = f"{describe_offset(1_000 * self.lead_ms)} this peer's time"
        if self.proposer is None:
            return f"the orders that wait are dated {gap}"
        return f"a proposal of {name_of(self.proposer)} arrived with a date {gap}"


@dataclass(frozen=True, slots=True)
class FinalityStalled(DescribedEvent):
    """Nothing has become final for several seconds, although a seal is needed. Trading continues.

    - ``present``: the number of witnesses that are linked, or are this peer.
    - ``needed``: the size of a quorum.
    - ``witnesses``: whether each witness votes, and if not, why.
    - ``cause``: this peer has "no links", or is "behind" other peers; too many witnesses have
      "faults", or are "offline"; they are online, but "unreachable" for each other; the links are
      "slow", with ``round_trip_s``; or "unknown".

    ``str()`` gives the cause and its remedy. The event is emitted again for each new cause that
    persists, and with ``can_recover`` False if waiting cannot help because too many witnesses have
    lost their votes. It is not emitted for an absent sole witness if all open markets are patient.
    """

    present: int
    needed: int
    witnesses: tuple[WitnessStatus, ...] = ()
    cause: StallCause = "unknown"
    round_trip_s: float | None = None
    _time_gaps: tuple[TimeGap, ...] = field(default=(), init=False, repr=False, compare=False)

    @property
    def can_recover(self) -> bool:
        """Whether finality will resume once the witnesses are back online and repaired."""
        if self.cause == "behind":
            return True  # the seals that this peer lacks may have changed the witnesses
        return not self.witnesses or can_recover(self.witnesses, self.needed)

    @property
    def cause_in_words(self) -> str:
        """The stall's cause as text, with the number of linked witnesses if they are too few."""
        if self.cause == "offline" and is_host_away(self):
            return "the host is away"
        text = _CAUSES[self.cause]
        if self.round_trip_s is not None:
            return f"{text}: a round trip takes {self.round_trip_s:.1f} s"
        needs_no_links = self.cause == "behind" or any(map(is_merely_unlinked, self.witnesses))
        if self.present >= self.needed or needs_no_links:
            return text
        present = "1 witness is" if self.present == 1 else f"{self.present} witnesses are"
        needed = "1 is" if self.needed == 1 else f"{self.needed} are"
        return f"{present} connected, {needed} needed; {text}"

    @property
    def remedy(self) -> str:
        """The advice for an operator, as a sentence."""
        if is_host_away(self):
            return self._advice_on_host("the host")
        remedy = _TIME_GAP_REMEDY if self._time_gaps else _REMEDIES[self.cause]
        if not self.can_recover:
            remedy = LAST_RESORT
        if may_be_late_first_start(self):
            return f"{remedy}. {LATE_FIRST_START}"
        problems = {witness.problem for witness in self.witnesses}
        if "lost votes" not in problems or self.cause == "behind" or not self.can_recover:
            return remedy
        needs_no_repair = self.cause == "faults" and problems <= {None, "away", "lost votes"}
        advice = AWAIT_RECOVERY if needs_no_repair else f"{remedy}. {AWAIT_RECOVERY}"
        return f"{advice}. {LONE_SUCCESSOR}" if self.needed == 1 else advice

    def _advice_on_host(self, name: str) -> str:
        meanwhile = f"An order counts when {name} returns"
        if self.cause == "no links":
            return f"{_REMEDIES[self.cause]}. {meanwhile}"
        return f"{meanwhile}. If its peer runs, check its connection, and `join` it"

    def tell(self, name_of: Callable[[PeerId], str]) -> str:
        text = f"no trade becomes final: {self.cause_in_words}"
        if is_host_away(self):
            name, absence = name_of(self.witnesses[0].peer_id), self.witnesses[0].problem_in_words
            cause = "no trade becomes final:" if self.cause == "offline" else f"{text};"
            return f"{cause} the host {name} {absence}. {self._advice_on_host(name)}"
        for witness in self.witnesses:
            if witness.problem is not None and not is_merely_unlinked(witness):
                text += f"; {name_of(witness.peer_id)} {witness.problem_in_words}"
            elif witness.lacks_quorum and self.cause == "unreachable":
                text += f"; {name_of(witness.peer_id)} is linked to too few witnesses"
        return f"{'; '.join([text, *describe_time_gaps(self, name_of)])}. {self.remedy}"


def with_time_gaps(stall: FinalityStalled, gaps: tuple[TimeGap, ...]) -> FinalityStalled:
    """Return the event with a text that states these measurements."""
    event = replace(stall)
    object.__setattr__(event, "_time_gaps", gaps)
    return event


def describe_time_gaps(stall: FinalityStalled, name_of: Callable[[PeerId], str]) -> list[str]:
    """Return a clause for each measurement that may explain a stall of unknown cause."""
    return [gap.tell(name_of) for gap in stall._time_gaps]


def is_host_away(stall: FinalityStalled) -> bool:
    """Return whether a stall only awaits the return of a sole witness."""
    problems = [witness.problem for witness in stall.witnesses]
    return problems == ["away"] and stall.cause in ("offline", "no links")


def may_be_late_first_start(stall: FinalityStalled) -> bool:
    """Return whether the advice ``LATE_FIRST_START`` applies to a stall."""
    has_lost_votes = any(witness.problem == "lost votes" for witness in stall.witnesses)
    return has_lost_votes and stall.cause != "behind" and len(stall.witnesses) > stall.needed


@dataclass(frozen=True, slots=True)
class FinalityResumed(DescribedEvent):
    """Finality has resumed after a ``FinalityStalled``."""

    def tell(self, name_of: Callable[[PeerId], str]) -> str:
        return "trades become final again"


@dataclass(frozen=True, slots=True)
class MembersChanged(DescribedEvent):
    """The members or the witnesses have changed. ``members`` and ``witnesses`` are the complete new
    sets; ``members`` is None if any peer may write.
    """

    members: tuple[PeerId, ...] | None
    witnesses: tuple[PeerId, ...]

    def tell(self, name_of: Callable[[PeerId], str]) -> str:
        witness_count = f"the number of witnesses is {len(self.witnesses)}"
        if self.members is None:
            return f"the witnesses have changed: {witness_count}"
        return f"the members have changed: there are {len(self.members)}, and {witness_count}"


@dataclass(frozen=True, slots=True)
class NetworkContinued(DescribedEvent):
    """The witnesses have listed or revised a market. ``genesis`` has the current markets.

    The network keeps its id, links, orders and history. ``str()`` names the markets that changed.
    """

    genesis: Genesis
    _changes: str = field(default="", init=False, repr=False, compare=False)

    def tell(self, name_of: Callable[[PeerId], str]) -> str:
        text = f"the markets of {self.genesis.name!r} have changed"
        return f"{text}: {self._changes}" if self._changes else text


def markets_changed(*, before: Genesis, now: Genesis) -> NetworkContinued:
    """Return the event for a change of the markets, with a text that names the changed ones."""
    symbols: dict[str, list[str]] = {"listed": [], "halted": [], "revised": []}
    for market in now.markets:
        if not before.lists(market.symbol):
            symbols["listed"].append(market.symbol)
        elif market != (old := before.market(market.symbol)):
            is_halt = market.closes == HALTED and old.closes != HALTED
            symbols["halted" if is_halt else "revised"].append(market.symbol)
    changes = [f"{verb} {_latest(changed)}" for verb, changed in symbols.items() if changed]
    event = NetworkContinued(now)
    object.__setattr__(event, "_changes", "; ".join(changes))
    return event


def _latest(symbols: list[str]) -> str:
    """Join the last few symbols, since a peer that catches up may learn of hundreds at once."""
    named, earlier = ", ".join(symbols[-_NAMED_MARKETS:]), symbols[:-_NAMED_MARKETS]
    return f"{named} and {len(earlier):,} more" if earlier else named


@dataclass(frozen=True, slots=True)
class ApprovalRequested(DescribedEvent):
    """The witnesses ``approved_by`` have approved a change, and this witness has not. It needs
    ``missing`` more approvals. To agree, pass ``change`` to ``Peer.approve``, or a copy or pickle
    of it. That does nothing once the request has ended: made, overruled or withdrawn.

    The event is emitted once for each change, and only at witnesses. One witness's approvals cause
    at most 32 events at once, and then one a minute; the rest follow if they are still pending. A
    request whose change is made does not count.
    """

    change: MemberChange | Name | ListMarket
    approved_by: tuple[PeerId, ...]
    missing: int

    def tell(self, name_of: Callable[[PeerId], str]) -> str:
        change, action = self.change, str(self.change)
        if isinstance(change, ListMarket) and change.market.closes == HALTED:
            action += " as halted"
        return (
            f"a proposal to {action} awaits this witness: approved by "
            f"{', '.join(map(name_of, self.approved_by))}; {self.missing} more needed"
        )


@dataclass(frozen=True, slots=True)
class ListingOverruled(DescribedEvent):
    """A listing that this witness approved conflicts with another one, which took effect first.

    ``market`` is what the witness approved, and ``reason`` names the conflict. The witness no
    longer renews its approval. If the change is still wanted, approve it again.
    """

    market: Market
    reason: str

    def tell(self, name_of: Callable[[PeerId], str]) -> str:
        return (
            f"the change of {self.market.symbol} that this witness approved was overruled: "
            f"{self.reason}. If you still want it, approve it again"
        )


@dataclass(frozen=True, slots=True)
class FloodDetected(DescribedEvent):
    """The member ``peer_id`` submits many orders while a member that submits few is delayed.

    Only witnesses emit this, at most once a minute for each member. ``throttled`` says whether this
    peer has asked the member's peer to slow down, which only a sole witness does.
    """

    peer_id: PeerId
    throttled: bool

    def tell(self, name_of: Callable[[PeerId], str]) -> str:
        measure = ", and is asked to slow down" if self.throttled else ""
        return (
            f"{name_of(self.peer_id)} writes over 8 KiB of orders a second while another member "
            f"waits longer than usual for replies or seals{measure}; the cause may be a loop "
            "without a sleep in its program, or the delayed member's own line"
        )


@dataclass(frozen=True, slots=True)
class SyncProgress:
    """The progress of a state sync: the download of a checkpoint that the witnesses certified.

    - ``checkpoint``: the number of the checkpoint's seal.
    - ``received_bytes``: how much of ``total_bytes`` has been received and verified.
    """

    checkpoint: int
    received_bytes: int
    total_bytes: int

    def __str__(self) -> str:
        percent = 100 * self.received_bytes // max(1, self.total_bytes)
        sizes = f"{self.received_bytes // 1_000:,} of {self.total_bytes // 1_000:,} kB"
        return f"fetching checkpoint {self.checkpoint}: {sizes} ({percent}%)"


@dataclass(frozen=True, slots=True)
class Finality:
    """The state of finality at a peer.

    - ``seal``: the number of the latest seal.
    - ``complete``: whether that seal leaves nothing tentative.
    - ``stalled``: whether nothing has become final for several seconds, although a seal is needed.
    - ``present``: the number of witnesses that are linked, or are this peer.
    - ``needed``: the size of a quorum, out of ``witnesses``.
    """

    seal: int
    complete: bool
    stalled: bool
    present: int
    needed: int
    witnesses: int


PeerEvent = (
    PeerUp
    | PeerDown
    | CaughtUp
    | FellBehind
    | ForkProven
    | CommandsVoided
    | LogsOverlap
    | ClockSkew
    | Divergence
    | DialRefused
    | FinalityStalled
    | FinalityResumed
    | MembersChanged
    | NetworkContinued
    | ApprovalRequested
    | ListingOverruled
    | FloodDetected
)
"""A peer event that does not concern orders or trades."""

Event = Update | PeerEvent
