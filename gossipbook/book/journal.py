"""The undo journal of the matching engine: how it encodes a change to a resting order.

The journal is two flat lists: the order and the change. (A list of tuples would read better, but
long-lived tuples halve the throughput, because the garbage collector keeps visiting them.) It also
identifies the orders changed since the last digest, so the matching loop needs no dirty flags.
"""

from gossipbook.book.level import RestingOrder

# Change codes in the journal. A partial fill of n lots is n + 1, so it is at least 2. A resize in
# place is negative (see `resize_code`). A change of expiry is `PREVIOUS_EXPIRY` + the old expiry.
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
        lots = -_resize_of(change)
        order.quantity += lots
    order.remaining += lots
    return lots


def resize_code(change: int) -> int:
    """Encode a change in an order's size as a negative integer, for the undo journal."""
    return -2 * change if change > 0 else 2 * change + 1


def _resize_of(code: int) -> int:
    return (code - 1) // 2 if code & 1 else -code // 2
