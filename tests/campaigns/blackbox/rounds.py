"""Black-box rounds: the witnesses give one market fresh funds and hours again and again, while the
programs trade.

    halt and clear the funds --> new funds and a close --> the close, or an early halt --> ...

Some rounds run during the schedule's faults. The others follow, each with a mishap that needs a
certain order of events. One witness lists, and the others answer its requests, often late.
"""

from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta
from functools import partial
from math import inf
from random import Random
from typing import Literal, NamedTuple

import trio
from campaigns.blackbox.history import History, Terms, require
from campaigns.blackbox.scenes import PATIENCE_S
from campaigns.blackbox.tap import Tap

import gossipbook as gb
from gossipbook import testing
from gossipbook.testing.player import Player

SYMBOL = "RICE"
HALT = gb.ListMarket(gb.Market(SYMBOL, closes=gb.HALTED), clear="funds")
OWN_CHANGE_ONLY = "a late answer changes nothing but its own change"

POLL_S = 0.05
LATENESS_S = 3.5
"""The delay of the laggard's answers. The request has then ended, and often the next one too."""
CLOSING_S = 5
"""How long the host waits for an overdue close, before it halts the market anyway."""
LONGEST_CUT_S = 10
"""A cut-off peer may be needed for the next round, as a relay or for the quorum."""
LONGEST_ROUNDS_S = 45
"""The programs trade at most this much longer, so that a run which stalls stays cheap."""
TRADING_AFTER_ROUNDS_S = 1.0


class Round(NamedTuple):
    lasts_s: float = 2
    ending: Literal["close", "early halt", "postponement"] = "close"
    changes_policy: bool = False
    """Whether the host proposes another self-trade policy, which the others answer after the
    round.
    """
    mishap: Literal["cut off", "lost key"] | None = None
    """What strikes the victim in mid-round. A cut lasts until the next round has opened."""


LAST_ROUND = Round(3)
"""Long enough for a peer that was cut off to link again."""


class Rounds(NamedTuple):
    """The rounds of one run. The last one has no successor, and closes by its hours."""

    during_faults: tuple[Round, ...] = ()
    after_faults: tuple[Round, ...] = (LAST_ROUND,)
    victim: int = 1
    laggard: int | None = None
    """A witness that answers every request late. The others must be a quorum."""


def draw_rounds(random: Random, schedule: testing.Schedule) -> Rounds:
    """Draw rounds, such that the schedule stays within the fault model."""
    traders = range(max(1, schedule.peers - 1))
    members = [index for index in traders if index >= schedule.witnesses]
    members = [index for index in members if index not in (schedule.dialable or ())]
    mishaps = [["cut off"], ["lost key"], ["lost key", "cut off"]] if members else [["cut off"]]

    def draw_round(mishap=None) -> Round:
        ending = random.choice(("close", "close", "early halt", "postponement"))
        return Round(random.choice((1, 2, 3)), ending, random.random() < 0.4, mishap)

    return Rounds(
        tuple(draw_round() for _ in range(random.randint(1, 3))),
        (*map(draw_round, random.choice(mishaps) if schedule.peers > 1 else ()), LAST_ROUND),
        victim=random.choice(members or traders[1:] or [schedule.peers - 1]),
        laggard=random.randrange(1, 4) if schedule.witnesses >= 4 else None,
    )


class RoundsPlayer(Player):
    """Plays a schedule together with ``Rounds``, and records what the witnesses meant."""

    def __init__(
        self, plan: Rounds, history: History, tap: Tap, counts: Counter[str], *arguments, **options
    ) -> None:
        super().__init__(*arguments, **options)
        self._plan, self._history, self._tap, self._counts = plan, history, tap, counts
        self._has_faults = True
        self._revision_count = 0  # the most that any peer has had
        self._operated: set[gb.Peer] = set()
        self._cut = trio.CancelScope()
        self._refusal: gb.GossipbookError | None = None

    async def play(self) -> None:
        history = self._history
        history.trading_ends_s += LONGEST_ROUNDS_S
        async with trio.open_nursery() as self._nursery:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._play_rounds_during_faults)
                await super().play()
                await self._cluster.wait_until_recovered(240)
                self._has_faults = False
            for round_ in self._plan.after_faults:
                await self._play_round(round_)
        await self._see_the_last_close()
        self._counts["schedules with rounds"] += 1
        self._counts["with rounds and several witnesses"] += self._schedule.witnesses > 1
        history.trading_ends_s = history.elapsed_s() + TRADING_AFTER_ROUNDS_S

    # ---------------------------------------------------------------- a round

    async def _play_rounds_during_faults(self) -> None:
        for round_ in self._plan.during_faults:
            if self._has_faults:
                await self._play_round(round_)

    async def _play_round(self, round_: Round) -> None:
        lasts = timedelta(seconds=round_.lasts_s)
        await self._list(HALT)
        host = await self._await_host()
        market = gb.Market(SYMBOL, funds=self._fresh_funds(), closes=host.now() + lasts)
        await self._list(gb.ListMarket(market))
        self._cut.cancel()
        self._counts["rounds"] += 1
        if round_.changes_policy:
            self._start_at(await self._await_host(), self._propose_policy)
        await trio.sleep(round_.lasts_s / 2)
        if round_.mishap == "cut off":
            await self._nursery.start(self._cut_off)
        elif round_.mishap == "lost key":
            await self._lose_key()
        if round_.ending == "postponement":
            await self._list(gb.ListMarket(gb.Market(SYMBOL, closes=market.closes + lasts)))
        if round_.ending != "early halt":
            with trio.move_on_after(2 * round_.lasts_s + CLOSING_S):
                await self._start_at(await self._await_host(), _wait_until_closed).wait()

    def _fresh_funds(self) -> dict[gb.PeerId | None, gb.Funds]:
        """Return scarce funds that differ from round to round. The first peer has its own row."""
        lots = 4 + len(self._history.terms) % 5
        own_row = {self._cluster.peers[0].peer_id: gb.Funds(12, 1_200)}
        return {None: gb.Funds(lots, 100 * lots)} | own_row

    async def _cut_off(self, task_status) -> None:
        self._cluster.partition({self._plan.victim})
        with trio.move_on_after(LONGEST_CUT_S) as self._cut:
            task_status.started()
            await trio.sleep_forever()
        self._cluster.heal()

    async def _lose_key(self) -> None:
        await self._cluster.crash(self._plan.victim)
        await self._cluster.restart_with_new_key(self._plan.victim)

    async def _see_the_last_close(self) -> None:
        await self._cluster.wait_until_recovered(240)
        with trio.move_on_after(PATIENCE_S) as waiting:
            await self._start_at(await self._await_host(), _wait_until_closed).wait()
        require(not waiting.cancelled_caught, "wait_until_closed misses no close", "the last one")

    # ---------------------------------------------------------------- the host

    async def _list(self, change: gb.ListMarket) -> None:
        """Have a listing approved until it is in effect. Any witness takes over from a host that is
        down, so the approvals of both may be on their way.
        """
        terms = self._history.terms
        kept_funds = terms[-1].funds if terms and not change.clear else None
        terms.append(Terms(change.market.funds or kept_funds, change.market.closes))
        call, waited_s = None, 0.0
        while not any(_terms_at(peer) == terms[-1] for peer in self._current_peers()):
            if (call is None or call.is_set()) and (host := self._host()):
                call = self._start_at(host, partial(self._approve, change, terms[-1]))
            await self._pause()
            self._check_terms()
            waited_s += 0 if self._has_faults else POLL_S
            detail = f"{change}; the last refusal: {self._refusal}"
            require(waited_s < PATIENCE_S, "the listings of a round take effect", detail)

    async def _approve(self, change: gb.ListMarket, terms: Terms, host: gb.Peer) -> None:
        known_count = len(host.genesis.revisions)
        if known_count < self._revision_count or _terms_at(host) == terms:
            return  # this would be a new proposal
        try:
            await host.approve(change, wait=True)
        except gb.GossipbookError as error:
            is_steady = host.peer_id in host.membership.witnesses and not self._was_wiped(host)
            is_overruled = type(error) is gb.GossipbookError and is_steady
            is_unfit = "overdraw" in str(error)
            require(
                not (is_overruled or is_unfit), "the listings of a round take effect", str(error)
            )
            self._refusal = error
            self._counts["refused listings of rounds"] += 1
            await trio.sleep(0.5)
        else:
            later = [m for m in host.genesis.revisions[known_count:] if m.symbol == SYMBOL]
            rule = "approve(wait=True) returns once the change is in effect"
            require(terms in map(Terms.of, later), rule, f"{change}, but {later}")

    async def _propose_policy(self, host: gb.Peer) -> None:
        """Propose the default policy, or the other one again."""
        market = host.genesis.market(SYMBOL).without_terms()
        policy = "cancel-resting" if market.self_trade == "allow" else "allow"
        self._history.policies.append(policy)
        with suppress(gb.GossipbookError):
            await host.approve(gb.ListMarket(replace(market, self_trade=policy)))

    def _check_terms(self) -> None:
        """Fail early, since the next listing may be waiting for terms that were undone."""
        expected = [Terms(None, None), *self._history.terms][-2:]
        for peer in self._current_peers():
            require(_terms_at(peer) in expected, OWN_CHANGE_ONLY, f"{_terms_at(peer)} at {peer!r}")

    def _was_wiped(self, peer: gb.Peer) -> bool:
        return self._tap.wiped_s(peer.peer_id, after_s=0) < inf

    def _current_peers(self) -> list[gb.Peer]:
        """Return the peers that are awake, and know every revision."""
        peers = self._cluster._awake_peers
        counts = [len(peer.genesis.revisions) for peer in peers]
        self._revision_count = max([self._revision_count, *counts])
        return [peer for peer in peers if len(peer.genesis.revisions) == self._revision_count]

    def _host(self) -> gb.Peer | None:
        witnesses = [p for p in self._current_peers() if p.peer_id in p.membership.witnesses]
        return next((peer for peer in witnesses if peer.can_submit), None)

    async def _await_host(self) -> gb.Peer:
        while (host := self._host()) is None:
            await self._pause()
        return host

    def _start_at(self, peer: gb.Peer, function: Callable[[gb.Peer], Awaitable]) -> trio.Event:
        """Call a function on a peer's machine. The event is set however it ends."""
        ended = trio.Event()

        async def task() -> None:
            try:
                with suppress(gb.PeerClosed, gb.NotAMember, gb.IdentityForked):
                    await function(peer)
            finally:
                ended.set()

        self._cluster.start_soon(self._cluster.peers.index(peer), task)
        return ended

    async def _pause(self) -> None:
        """Let some time pass, and give each newly started peer an operator."""
        for peer in self._cluster._awake_peers:
            if peer not in self._operated:
                self._operated.add(peer)
                self._start_at(peer, self._answer_requests)
        await self._cluster._pause(POLL_S)

    # ---------------------------------------------------------------- the other witnesses

    async def _answer_requests(self, peer: gb.Peer) -> None:
        async with trio.open_nursery() as nursery, peer.events(buffer=10_000) as events:
            async for event in events:
                is_request = isinstance(event, gb.ApprovalRequested)
                if is_request and isinstance(event.change, gb.ListMarket):
                    nursery.start_soon(self._answer, peer, event.change)

    async def _answer(self, peer: gb.Peer, change: gb.ListMarket) -> None:
        if change.market.symbol != SYMBOL:
            return
        asked_in = peer.genesis.market(SYMBOL)
        if _terms_of(change, peer.genesis) == Terms.of(asked_in):  # it is no listing of a round
            while _terms_at(peer) == Terms.of(asked_in):
                await trio.sleep(2 * POLL_S)
        elif self._is_lagging(peer):
            await trio.sleep(LATENESS_S)
        self._counts["late answers"] += _terms_at(peer) != Terms.of(asked_in)
        while True:
            with suppress(*gb.RETRYABLE_ERRORS, gb.WriteUndecided):
                with suppress(gb.UsageError):  # the schedule's listings are approved twice
                    await peer.approve(change)
                return
            await trio.sleep(0.5)

    def _is_lagging(self, peer: gb.Peer) -> bool:
        membership = peer.membership
        is_spare = len(membership.witnesses) > membership.quorum
        return is_spare and self._cluster.peers.index(peer) == self._plan.laggard


async def _wait_until_closed(peer: gb.Peer) -> None:
    await peer.wait_until_closed(SYMBOL)


def _terms_at(peer: gb.Peer) -> Terms:
    return Terms.of(peer.genesis.market(SYMBOL))


def _terms_of(change: gb.ListMarket, genesis: gb.Genesis) -> Terms | None:
    with suppress(gb.UsageError):
        return Terms.of(change.applied_to(genesis))
    return None
