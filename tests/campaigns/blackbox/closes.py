"""The guarantees of ``wait_until_closed``: it neither misses a close nor invents one, and no trade
follows it.
"""

from collections import Counter
from itertools import takewhile
from math import inf

import trio
from campaigns.blackbox.history import CloseWait, History, require
from campaigns.blackbox.reference import AfterSeal, Reference

import gossipbook as gb

BACKDATING_MS = 2_000
POLL_S = 0.5


async def watch_closes(peer: gb.Peer, history: History, symbol: str) -> None:
    """Wait for each close of a market, and record the calls."""
    try:
        while True:
            await _wait_and_record(peer, history, symbol)
            closes = peer.genesis.market(symbol).closes
            await trio.sleep(POLL_S)
            while closes and peer.genesis.market(symbol).closes == closes <= peer.now():
                await trio.sleep(POLL_S)
    except* gb.NotAMember, gb.IdentityForked, gb.PeerClosed:
        pass


async def _wait_and_record(peer: gb.Peer, history: History, symbol: str) -> None:
    peer.now()  # which notices a sleep
    history.closes.append(wait := CloseWait(symbol, peer.finality.seal))
    async with trio.open_nursery() as nursery:
        if peer.caught_up and not peer.listings:  # or the call may begin after a close
            nursery.start_soon(_note_seals, peer, wait)
        await peer.wait_until_closed(symbol)
        wait.last_seal, wait.cursor = peer.finality.seal, peer.final_position(symbol)
        nursery.cancel_scope.cancel()


async def _note_seals(peer: gb.Peer, wait: CloseWait) -> None:
    """Note the seals that a call has had time to read."""
    await trio.lowlevel.checkpoint()
    if peer.listings and len(peer.membership.witnesses) > 1:
        return  # approved in the instant of the call, and others may follow before its seal
    while True:
        seal = peer.finality.seal
        await trio.sleep(POLL_S)
        await trio.sleep(0.001)  # after a machine's sleep, the call runs first
        wait.waiting_at.append(seal)


def check_closes(history: History, reference: Reference, counts: Counter[str]) -> None:
    for wait in history.closes:
        if wait.waiting_at:
            _check_none_missed(wait, reference.seals)
        if wait.last_seal is not None:
            counts["closes"] += 1
            _check_return(wait, reference, counts)


def _check_none_missed(wait: CloseWait, seals: list[AfterSeal]) -> None:
    """A state sync can hide an earlier close, and the time of a halt, but never the halt. One that
    was reopened counts once no late order can be dated before it.
    """
    rule, last = "wait_until_closed misses no close", seals[: wait.waiting_at[-1] + 1][-1]
    require(not _is_closed(last, wait.symbol), rule, str(wait))
    for seal in wait.waiting_at:
        states = seals[wait.first_seal : seal + 1]
        if any(state.market(wait.symbol).closes == gb.HALTED for state in states):
            require(states[-1].time_ms > last.time_ms - BACKDATING_MS, rule, str(wait))


def _check_return(wait: CloseWait, reference: Reference, counts: Counter[str]) -> None:
    symbol, seal = wait.symbol, min(wait.last_seal, len(reference.seals) - 1)
    states = reference.seals[wait.first_seal : seal + 1]
    ends_ms = [_end_before(number, symbol, reference) for number in _made_in(states)]
    opens_ms = reference.seals[seal].market(symbol).opens_ms
    if min(ends_ms, default=inf) <= max(reference.seals[seal].time_ms - BACKDATING_MS, opens_ms):
        counts["closes in the history"] += not _is_closed(states[-1], symbol)
        return
    closes = reference.seals[seal].market(symbol).closes
    kept = takewhile(lambda state: state.market(symbol).closes == closes, reference.seals[seal:])
    last = reference.seals[: seal + len([*kept]) + 1][-1]  # a revision follows its seal
    later = reference.trades(symbol, wait.cursor, last.command_counts[symbol])
    require(not later, "no trade follows wait_until_closed", f"{later[:1]} after seal {seal}")
    is_closed = _is_closed(reference.seals[seal], symbol)
    require(is_closed, "wait_until_closed invents no close", f"{wait}, but it closes {closes}")


def _made_in(states: list[AfterSeal]) -> range:
    """Return the numbers of the revisions after the first of these seals."""
    return range(states[0].revision_count, states[-1].revision_count) if states else range(0)


def _end_before(number: int, symbol: str, reference: Reference) -> float:
    """Return when the round ended whose close this revision has moved; infinity if it had not."""
    revisions, seals = reference.revisions, reference.seals
    if revisions[number].symbol != symbol or revisions[number].patient:
        return inf
    earlier = [n for n in reversed(range(number)) if revisions[n].symbol == symbol]
    closes_ms = revisions[earlier[0]].closes_ms
    has_passed = 0 < closes_ms <= seals[reference.seal_revising(number)].time_ms
    if not has_passed or closes_ms == revisions[number].closes_ms:
        return inf
    if revisions[earlier[0]].closes != gb.HALTED:
        return closes_ms
    *_, first = takewhile(lambda n: revisions[n].closes_ms == closes_ms, earlier)
    return seals[reference.seal_revising(first)].time_ms


def _is_closed(state: AfterSeal, symbol: str) -> bool:
    if state.market(symbol).patient:
        return state.market(symbol).closes == gb.HALTED
    return 0 < state.market(symbol).closes_ms <= state.time_ms - BACKDATING_MS
