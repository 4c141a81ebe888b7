"""Patient markets in a continuation, which is the only way for an existing market to become one.

The old close has given every resting order an expiry, which would reject its trades with late
orders. So an order that lasts until the new close loses its expiry, and rests until the halt. An
order that expires earlier still does, as in any market. An unsent order loses its expiry in the
same way, since a patient market rejects it otherwise. The other rules are those of a listing.
"""

from gossipbook.book.order_book import DumpedOrder
from gossipbook.book.payload import Instruction, Placement
from gossipbook.book.snapshot import decode_market
from gossipbook.errors import UsageError
from gossipbook.genesis import Market


def with_patience(snapshot: bytes, old: Market, new: Market, *, sealed_ms: int) -> bytes:
    """Prepare the encoded state of the market ``old`` for the patience of ``new``, at the time of
    the last seal. Raises UsageError if ``new`` may not follow ``old``.
    """
    if old.patient or old.family or not new.patient:
        if refusal := old._why_not_revisable_to(new):
            raise UsageError(refusal)
        return snapshot
    if 0 < new.closes_ms <= sealed_ms:  # backdated orders would change a result
        raise UsageError(
            f"{new.symbol} is closed or halted, so it cannot become patient; give it a later "
            "`closes`, or list a new market"
        )
    if not (snapshot and new.closes_ms):
        return snapshot

    def until_halt(order: DumpedOrder) -> DumpedOrder:
        key, price, quantity, remaining, ticket, order_type, expires_ms = order
        return key, price, quantity, remaining, ticket, order_type, _kept_ms(expires_ms, new)

    state = decode_market(snapshot)
    bids, asks = [tuple(map(until_halt, orders)) for orders in state.dump]
    return state._replace(dump=(bids, asks)).encode()


def unsent_with_patience(command: Instruction, market: Market) -> Instruction:
    """Return an unsent command as it is signed again for this market of the continuation."""
    if market._awaits_halt and isinstance(command, Placement):
        return command._replace(expires_ms=_kept_ms(command.expires_ms, market))
    return command


def _kept_ms(expires_ms: int, market: Market) -> int:
    return 0 if 0 < market.closes_ms <= expires_ms else expires_ms
