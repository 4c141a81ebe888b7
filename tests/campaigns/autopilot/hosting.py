"""Volunteers host throughout a story, and each answer is compared with the final state.

An *affair* is a few steps about a new key or market. In each step, one or two volunteers call at
about the same time, with or without a seat, and whatever fault has struck them. Every call asks for
a value of its own, so the final state shows whose change was made.
"""

from collections import defaultdict
from dataclasses import dataclass
from enum import Enum, auto
from itertools import count, groupby
from math import inf

import trio
from campaigns.autopilot.club import Kind
from campaigns.blackbox.history import require
from campaigns.blackbox.scenes import until

import gossipbook as gb

MAX_AFFAIRS = 6
"""Each listing costs every member a checkpoint."""
PAUSE_S = 5
CHANCE = 0.01
CHANCE_DURING_CHANGE = 0.2

TRUE_SUCCESS = "a change that is reported as made stays"
TRUE_FAILURE = "a change that is reported as failed never takes effect"


class Answer(Enum):
    MADE = auto()
    FAILED = auto()
    UNKNOWN = auto()
    """The call was cancelled by a stop, or has said that it cannot tell."""


@dataclass(kw_only=True)
class Call:
    change: object
    began_s: float
    ended_s: float = inf
    answer: Answer = Answer.UNKNOWN
    is_refused: bool = False
    """Whether it has failed for another reason than its own peer's outage."""

    def __repr__(self):
        return f"{self.change} ({self.began_s:.2f} to {self.ended_s:.2f} s): {self.answer.name}"


class Hosting:
    def __init__(self, club, draw, counts):
        self._club, self._draw, self._counts = club, draw, counts
        self.allows_refusals = False
        """Whether all the calls of a step may be refused."""
        self._calls = []
        self._made = []  # the positions at which this affair's changes were reported as made
        self._next_s = 0
        self._numbers = count(1)
        self._is_busy = False
        self._witnesses = ()

    def perhaps_begin(self, nursery):
        """Begin an affair now and then, and mostly while the seats change."""
        witnesses, before = self._club.membership().witnesses, self._witnesses
        self._witnesses = witnesses
        are_healthy = all(member.is_healthy for member in self._club.witnesses())
        is_changing = witnesses != before or not are_healthy
        if self._is_busy or trio.current_time() < self._next_s:
            return
        if self._counts["affairs"] >= MAX_AFFAIRS or not self._hosts():
            return
        if self._draw.random() < (CHANCE_DURING_CHANGE if is_changing else CHANCE):
            affair = self._draw.choice([self.run_market, self.name_key, self.retire_key])
            self._counts["affairs"] += 1
            self._is_busy = True
            nursery.start_soon(self._conduct, affair)

    async def _conduct(self, affair):
        await affair()
        self._made.clear()
        self._next_s = trio.current_time() + PAUSE_S
        self._is_busy = False

    # ---------------------------------------------------------------- affairs

    async def run_market(self):
        symbol = f"MUG{next(self._numbers)}"

        def limit():
            return gb.ListMarket(gb.Market(symbol, max_open_orders=next(self._numbers)))

        halt = gb.ListMarket(gb.Market(symbol, closes=gb.HALTED))
        if await self._step(limit(), limit()):
            await self._step(halt, limit(), limit())

    async def name_key(self):
        key = self._new_key()

        def name():
            return gb.Name(key, f"guest{self._draw.getrandbits(32)}")

        if await self._step(name(), name()):
            await self._step(name(), name())

    async def retire_key(self):
        old, *new = (self._new_key() for _ in range(3))
        if await self._step(gb.Admit(old, witness=False)):
            await self._step(gb.Remove(old), *[gb.Replace(old, key) for key in new])

    def _new_key(self):
        return gb.Keypair.from_seed(self._draw.randbytes(32)).peer_id

    def _hosts(self):
        """Return the volunteers that have seen the earlier steps, which are thus no rivals."""
        return [
            member
            for member in self._club.members
            if member.kind is Kind.VOLUNTEER and member.is_up
            if all(position <= _position(member.peer) for position in self._made)
        ]

    async def _step(self, *changes):
        """Have volunteers call for one or two of these changes. Return whether to go on."""
        draw, hosts = self._draw, self._hosts()
        size = min(draw.choice([1, 2, 2]), len(hosts), len(changes))
        calls = [Call(change=change, began_s=inf) for change in draw.sample(changes, size)]
        self._calls += calls
        ends = [trio.Event() for _ in calls]
        seated = self._club.witnesses()
        hosts.sort(key=lambda host: draw.uniform(0, 3 if host in seated and host.is_healthy else 1))
        for host, call, ended in zip(hosts[:size], calls, ends, strict=True):
            host.process.start_soon(self._call, host, call, ended)
        for ended in ends:
            await ended.wait()
        if calls and not self.allows_refusals:
            require(not all(call.is_refused for call in calls), "any volunteer hosts", f"{calls}")
        await trio.sleep(draw.choice([0, 0.5, 2]))
        answers = {call.answer for call in calls}
        return Answer.MADE in answers and Answer.UNKNOWN not in answers

    async def _call(self, host, call, ended):
        try:
            await trio.sleep(self._draw.choice([0, 0, 0.02, 0.2]))
            seat = "with" if host.key in host.peer.membership.witnesses else "without"
            self._club.note(f"{host} calls {seat} a seat to {call.change}")
            self._counts[f"calls {seat} a seat"] += 1
            call.began_s = trio.current_time()
            await host.peer.approve(call.change, wait=True)
            call.answer = Answer.MADE
            self._made.append(_position(host.peer))
        except gb.GossipbookError as error:
            self._club.note(f"{host} is told: {error!r}")
            is_unknown = isinstance(error, gb.WriteUndecided | gb.PeerClosed)
            if not (is_unknown or "may still take effect" in str(error)):
                call.answer = Answer.FAILED
                call.is_refused = not _is_outage(error, host.peer)
        finally:
            call.ended_s = trio.current_time()
            self._club.note(f"{host} has called to {call}")
            self._counts[f"answers: {call.answer.name.lower()}"] += 1
            ended.set()

    # ---------------------------------------------------------------- the verdict

    async def finish(self):
        await until(lambda: not self._is_busy, "every call gets an answer", poll_s=0.5)

    @property
    def named_keys(self):
        return {call.change.key for call in self._calls if isinstance(call.change, gb.Name)}

    def check_answers(self, peer):
        """Compare every answer with the final state at this peer."""
        rivals = defaultdict(list)
        for call in self._calls:
            subject, _ = _request(call.change)
            if not (call.answer is Answer.FAILED and _is_made_by_rival(call.change, peer)):
                rivals[subject].append(call)
        for calls in rivals.values():
            _check_rivals(calls, _values(calls[0].change, peer))


def _is_outage(error, peer):
    """A witness without a linked quorum refuses a change of the members, unless it is forced."""
    if "finality would stall" in str(error):
        return not peer.running.finality.autopilot._has_linked_quorum
    return isinstance(error, gb.RETRYABLE_ERRORS)


def _position(peer):
    return peer.replica.sealed.number, len(peer.genesis.revisions)


def _is_made_by_rival(change, peer):
    """A replacement also removes its old key."""
    return isinstance(change, gb.Remove) and len(peer.keys_of(change.key)) > 1


def _request(change):
    """Return what a change is about, and the value that it asks for."""
    match change:
        case gb.ListMarket(market=market):
            return (market.symbol, _term(market)), getattr(market, _term(market))
        case gb.Name(key, name):
            return key, name
    return change, True


def _term(market):
    return "max_open_orders" if market.closes is None else "closes"


def _values(change, peer):
    """Return the values that the subject of a change has had, as far as the final state shows."""
    replica = peer.replica
    match change:
        case gb.ListMarket(market=market):
            revisions = [each for each in peer.genesis.revisions if each.symbol == market.symbol]
            values = [None, *[getattr(revision, _term(market)) for revision in revisions]]
            return [value for value, _ in groupby(values)]
        case gb.Name(key):
            return [peer.all_names.get(key)]
        case gb.Remove(key):
            return [replica.is_closed(key)]
        case gb.Admit(key) | gb.Replace(_, key):
            return [replica.may_write(key) or replica.is_closed(key)]


def _check_rivals(calls, values):
    detail = f"{values} after {calls}"
    by_value = {_request(call.change)[1]: call for call in calls}
    winner = by_value.get(values[-1])
    require(len(set(values)) == len(values), "no change is undone, or made twice", detail)
    for value, call in by_value.items():
        if call.answer is Answer.FAILED:
            require(value not in values, TRUE_FAILURE, detail)
        elif call.answer is Answer.MADE:
            require(winner is not None, TRUE_SUCCESS, detail)
            is_older = winner.answer is Answer.MADE and winner.ended_s < call.began_s
            is_recorded = value in values or isinstance(call.change, gb.Name)
            require(is_recorded and not is_older, TRUE_SUCCESS, detail)
