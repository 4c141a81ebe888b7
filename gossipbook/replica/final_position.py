"""A subscriber's cursor in a market's final events, packed into one integer that it can persist.

The cursor counts the commands that were read. However, a seal can finalize an order's expiry
between two commands, and the count alone does not show whether that expiry was read. The cursor is
therefore negative if expiries after the last command were read::

    5 commands                        5
    5 commands, then 2 expiries     -(2 << 40 | 5)
"""

from typing import TypeGuard

_EXPIRIES_SHIFT = 40
_COMMANDS = (1 << _EXPIRIES_SHIFT) - 1


def pack_position(commands: int, expiries: int) -> int:
    """Encode a subscriber's cursor as one integer. The subscriber has read ``commands`` final
    commands, followed by ``expiries`` order expiries.
    """
    return -(expiries << _EXPIRIES_SHIFT | commands) if expiries else commands


def unpack_position(position: int) -> tuple[int, int]:
    """Return a cursor's number of commands, and of expiries after the last command."""
    if position >= 0:
        return position, 0
    packed = -position
    return packed & _COMMANDS, packed >> _EXPIRIES_SHIFT


def is_position(value: object) -> TypeGuard[int]:
    """Return whether ``value`` is a valid result of ``pack_position``."""
    return type(value) is int and (value >= 0 or -value > _COMMANDS)
