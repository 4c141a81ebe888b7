"""The guarantees of ``wait_until_closed``: it neither misses a close nor invents one, and no trade
follows it.
"""

from collections import Counter
from itertools import takewhile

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
    except* (gb.NotAMember, gb.IdentityForked, gb.PeerClosed):
        pass


async def _wait_and_record(peer: gb.Peer, history: History, symbol: str) -> None:
    history.closes.append(wait := CloseWait(symbol, peer.finality.seal))
    async with trio.open_nursery() as nursery:
        if peer.caught_up and not peer.listings:  # or the call may begin after a close
            nursery.start_soon(_note_seals, peer, wait)
        await peer.wait_until_closed(symbol)
        wait.last_seal, wait.cursor = peer.finality.seal, peer.final_position(symbol)
        nursery.cancel_scope.cancel()


async def _note_seals(peer: gb.Peer, wait: CloseWait) -> None:
    """Note the seals that a call has had time to read."""
    while True:
        seal = peer.finality.seal
        await trio.sleep(POLL_S)
        await trio.sleep(0.001)  # after a machine's sleep, the call runs first
        wait.waiting_at = seal


def check_closes(history: History, reference: Reference, counts: Counter[str]) -> None:
    for wait in history.closes:
        if wait.waiting_at is not None:
            states = reference.seals[wait.first_seal : wait.waiting_at + 1]
            _check_none_missed(wait, states)
        if wait.last_seal is not None:
            counts["closes"] += 1
            _check_return(wait, reference, counts)


def _check_none_missed(wait: CloseWait, states: list[AfterSeal]) -> None:
    """A state sync can hide an earlier close, but never a halt."""
    is_halted = any(state.market(wait.symbol).closes == gb.HALTED for state in states)
    is_closed = bool(states) and _is_closed(states[-1], wait.symbol)
    require(not (is_halted or is_closed), "wait_until_closed misses no close", str(wait))


def _check_return(wait: CloseWait, reference: Reference, counts: Counter[str]) -> None:
    symbol, seal = wait.symbol, min(wait.last_seal, len(reference.seals) - 1)
    states = reference.seals[wait.first_seal : seal + 1]
    if any(_is_replaced_late(number, symbol, reference) for number in _made_in(states)):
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


def _is_replaced_late(number: int, symbol: str, reference: Reference) -> bool:
    """Return whether a revision has moved a close of this market that had passed."""
    revisions = reference.revisions
    if revisions[number].symbol != symbol:
        return False
    old = next(market for market in revisions[number - 1 :: -1] if market.symbol == symbol)
    revised_ms = reference.seals[reference.seal_revising(number)].time_ms
    return old.closes != revisions[number].closes and 0 < old.closes_ms <= revised_ms


def _is_closed(state: AfterSeal, symbol: str) -> bool:
    return 0 < state.market(symbol).closes_ms <= state.time_ms - BACKDATING_MS
