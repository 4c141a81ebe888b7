"""The calls of a peer that need witnesses, and what each names instead in a network without any."""

from gossipbook.errors import NoFinality
from gossipbook.genesis import Genesis

_NOT_FINAL = (
    "nothing is ever final; {}. For final trades, create a network with witnesses=[...]"
).format
GET_A_HOST = (
    "continue_network (`gossipbook continue`) moves the books into a new network whose host "
    "can change members and markets, and need not stay online (docs/guides/hosting.md)"
)
_FIXED = f"its members and markets are fixed; {GET_A_HOST}"
NEEDS_NO_INVITATION = (
    "this network is open to every key, so it needs no invitation; give a newcomer the "
    "network file, which `network FILE` (Genesis.save) writes"
)

REFUSALS = {
    "place": _NOT_FINAL("use submit, and then peer.order(receipt.order_id) for the order's status"),
    "wait_until_final": _NOT_FINAL("peer.order(receipt.order_id) gives the order's current status"),
    "wait_until_closed": _NOT_FINAL("compare peer.now() with the market's closing time"),
    "subscribe": _NOT_FINAL(
        "subscribe without final= and since=, and undo the events in each update.undone"
    ),
    "final": _NOT_FINAL("leave out final"),
    "fills": _NOT_FINAL("read without since=, each time anew: a rollback can change any fill"),
    "ledger": _NOT_FINAL("use trades(market), with own=True for your own"),
    "final_fills": _NOT_FINAL("use fills(), each time anew: a rollback can change any fill"),
    "bill": _NOT_FINAL("use position(market)"),
    "exposure": _NOT_FINAL("use orders and position, but a rollback can reopen a filled order"),
    "rejoin": "a peer recovers by itself, and no old store voids an order",
    "approve": _FIXED,
    "invite": _FIXED,
    "wait_until_listed": _FIXED,
}
"""By call: what the lack of witnesses means for it, and the remedy."""


def no_finality(genesis: Genesis, refusal: str) -> NoFinality:
    """Return the error for one of the ``REFUSALS``, or for a front end's own wording."""
    return NoFinality(f"{genesis.name!r} has no witnesses, so {refusal}")
