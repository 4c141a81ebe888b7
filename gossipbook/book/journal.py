"""The undo journal of the matching engine: how it encodes a change to a resting order.

The journal is two flat lists: the order and the change. (A list of tuples would read better, but
long-lived tuples halve the throughput, because the garbage collector keeps visiting them.) It also
identifies the orders changed since the last digest, so the matching loop needs no dirty flags.

Each change is one integer::

    the order has                      code
    been queued                        QUEUED
    been removed                       REMOVED
    been filled by n lots, in part     n + 1
    grown by n lots, in place          -2n
    shrunk by n lots, in place         -2n + 1
    got a new expiry                   PREVIOUS_EXPIRY + the old expiry
"""

from gossipbook.book.level import RestingOrder

QUEUED = 0
REMOVED = 1
PREVIOUS_EXPIRY = 1 << 64


def undo_change(order: RestingOrder, change: int) -> int:
    """Undo one journalled change to an order: a fill, a resize or a new expiry.

    Returns the resulting change in the volume of the order's price level.
    """
    if change >= PREVIOUS_EXPIRY:
        order.expires_ms = change - PREVIOUS_EXPIRY
        return 0
    if change > 0:
        lots = change - 1
    else:
        lots = -_added_lots(change)
        order.quantity += lots
    order.remaining += lots
    return lots


def resize_code(added_lots: int) -> int:
    """Return the code of a resize in place. ``added_lots`` is negative if the order shrinks."""
    return -2 * added_lots if added_lots > 0 else 2 * added_lots + 1


def _added_lots(code: int) -> int:
    """Return the argument for which ``resize_code`` gives this code."""
    has_shrunk = code % 2 == 1
    return (code - 1) // 2 if has_shrunk else -code // 2
