"""Keeps a limit order in its round of a reused market, by capping its expiry at the close.

Matching caps an expiry too, but at the close that is in force when the order arrives. A late order
would so trade in the next round. An order must still rest in longer hours, so the cap is::

    the close of the call's round   if it has passed while the call waited, and the market has ever
                                    been halted, as it is before each round
    else the latest close           if it lies ahead; after it, an order may be for a reopening
    none                            if the signer has approved a later close in its place, or none

A signer that has not heard of an extension cannot tell it from a next round, and caps too early.

An order for a slot is also capped at that slot's close, without which matching rejects it.
"""

from collections.abc import Callable, Sequence

from gossipbook.book.labels import suffix_in
from gossipbook.book.payload import Cancellation, Instruction, Placement, Replacement
from gossipbook.genesis import HALTED, Genesis, Market

ExpectedMarket = Callable[[str], Market | None]
"""Returns a market as it will be if the listings in the signer's log take effect."""


def capped(
    commands: Sequence[Instruction],
    genesis: Genesis,
    expected: ExpectedMarket,
    *,
    called_ms: int,
    signed_ms: int,
) -> Sequence[Instruction]:
    """Return dated commands as they are signed at ``signed_ms``, for a call at ``called_ms``."""
    caps_ms: dict[int, int] = {}
    result: list[Instruction] = []
    for command in commands:
        number = command.market
        if (cap_ms := caps_ms.get(number)) is None:
            cap_ms = _cap_ms(number, genesis, expected, called_ms=called_ms, signed_ms=signed_ms)
            caps_ms[number] = cap_ms
        if command.label and (slot_ms := _slot_close_ms(command, genesis)):
            cap_ms = min(slot_ms, cap_ms or slot_ms)
        if cap_ms and not isinstance(command, Cancellation) and _outlasts(command, cap_ms):
            command = command._replace(expires_ms=cap_ms)
        result.append(command)
    return result


def may_have_been_capped(
    command: Placement | Replacement, genesis: Genesis, *, stored_ms: int, signed_ms: int
) -> bool:
    """Return whether signing a command can have capped its expiry at ``stored_ms``. The signer may
    have known any revision of the market. A continuation drops those, so any time may have been a
    close. It also makes ``signed_ms`` later than the first signature, and perhaps than the close.
    """
    if command.expires_ms < 0:  # a lifetime, which counts from the signature
        command = command._replace(expires_ms=signed_ms - command.expires_ms)
    closes_ms = [revision._deadline_ms for revision in _revisions_like(command.market, genesis)]
    closes_ms.append(_slot_close_ms(command, genesis))
    is_close = genesis.continues is not None or stored_ms in closes_ms
    return is_close and stored_ms > 0 and _outlasts(command, stored_ms)


def has_had_close(command: Placement, genesis: Genesis) -> bool:
    """Return whether a close in this network can have shortened an order's expiry."""
    revisions = _revisions_like(command.market, genesis)
    return any(revision._deadline_ms or revision.every for revision in revisions)


def _slot_close_ms(command: Instruction, genesis: Genesis) -> int:
    """Return the close of the command's slot; 0 in any other market."""
    is_known = command.market < len(genesis.revisions)
    family = genesis.revisions[command.market]._family if is_known else None
    return family.hours_ms(suffix_in(command.label)).stop if family else 0


def _cap_ms(
    number: int, genesis: Genesis, expected: ExpectedMarket, *, called_ms: int, signed_ms: int
) -> int:
    """Return the cap of the commands that name revision ``number``; 0 for none."""
    revisions = genesis.revisions
    if number >= len(revisions):
        return 0
    named = revisions[number]
    latest = genesis.markets[genesis.market_index(named.symbol)]
    if not (named.closes or latest.closes):
        return 0
    if latest.patient:
        return 0  # it has only one round, and would reject an expiry
    if 0 < called_ms < named.closes_ms <= signed_ms and _was_halted(number, genesis):
        last = _last_of_round(number, genesis)
        is_extending = last == latest and _is_postponed(latest, expected)
        if 0 < last.closes_ms <= signed_ms and not is_extending:
            return last.closes_ms
    if latest.closes_ms > signed_ms and not _is_postponed(latest, expected):
        return latest.closes_ms
    return 0


def _is_postponed(market: Market, expected: ExpectedMarket) -> bool:
    """Return whether the signer has approved a later close of this market, or none."""
    wanted = expected(market.symbol) or market
    return wanted.closes is None or wanted.closes_ms > market.closes_ms


def _was_halted(number: int, genesis: Genesis) -> bool:
    return any(revision.closes == HALTED for revision in _revisions_like(number, genesis))


def _last_of_round(number: int, genesis: Genesis) -> Market:
    """Return the last known revision, from ``number`` on, before the market's next halt."""
    last = genesis.revisions[number]
    for revision in _revisions_like(number, genesis, start=number):
        if revision.closes == HALTED:
            break
        last = revision
    return last


def _revisions_like(number: int, genesis: Genesis, *, start: int = 0) -> list[Market]:
    """Return the revisions, from ``start`` on, of the market that has revision ``number``."""
    symbol = genesis.revisions[number].symbol
    return [revision for revision in genesis.revisions[start:] if revision.symbol == symbol]


def _outlasts(command: Placement | Replacement, closes_ms: int) -> bool:
    if command.expires_ms:
        return command.expires_ms > closes_ms
    # A market order cannot expire, and a replacement without an expiry keeps that of its order.
    return isinstance(command, Placement) and command.price > 0
