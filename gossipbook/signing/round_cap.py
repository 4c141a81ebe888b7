"""Keeps a limit order in the round in which it is signed, by capping its expiry at the close.

Matching caps an expiry too, but at the close that is in force when the order arrives. A late order
would so trade in the next round. Only a close in the future is used: an order that follows the
approval of a reopening must be able to rest.
"""

from collections.abc import Sequence

from gossipbook.book.payload import Cancellation, Instruction, Placement, Replacement
from gossipbook.genesis import Genesis


def capped(
    commands: Sequence[Instruction], genesis: Genesis, signed_ms: int
) -> Sequence[Instruction]:
    """Return dated commands as they are signed at ``signed_ms``."""
    closes_ms = {
        number: genesis.market(genesis.revisions[number].symbol).closes_ms
        for number in {command.market for command in commands}
        if number < len(genesis.revisions)
    }
    result: list[Instruction] = []
    for command in commands:
        close_ms = closes_ms.get(command.market, 0)
        is_ahead = close_ms > signed_ms
        if is_ahead and not isinstance(command, Cancellation) and _outlasts(command, close_ms):
            command = command._replace(expires_ms=close_ms)
        result.append(command)
    return result


def may_have_been_capped(
    command: Placement | Replacement, genesis: Genesis, *, stored_ms: int, signed_ms: int
) -> bool:
    """Return whether signing a command can have capped its expiry at ``stored_ms``. The signer may
    have known any revision of the market. After a continuation, ``signed_ms`` is later than the
    first signature, and so may be later than the close.
    """
    if command.expires_ms < 0:  # a lifetime, which counts from the signature
        command = command._replace(expires_ms=signed_ms - command.expires_ms)
    symbol = genesis.revisions[command.market].symbol
    is_close = any(
        revision.symbol == symbol and revision.closes_ms == stored_ms
        for revision in genesis.revisions
    )
    return is_close and stored_ms > 0 and _outlasts(command, stored_ms)


def _outlasts(command: Placement | Replacement, closes_ms: int) -> bool:
    if command.expires_ms:
        return command.expires_ms > closes_ms
    # A market order cannot expire, and a replacement without an expiry keeps that of its order.
    return isinstance(command, Placement) and command.price > 0
