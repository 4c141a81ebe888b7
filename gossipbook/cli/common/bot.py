"""`gossipbook peer --bot random`: random orders at a rate, until it is stopped."""

import logging
from dataclasses import replace
from datetime import timedelta
from random import Random
from secrets import randbits

import trio

import gossipbook as gb
from gossipbook.sim.order_flow import OrderFlow

QUOTES_LIVE = timedelta(minutes=1)  # so the orders of a dead bot vanish
RETRY_S = 1.0  # after an order that the peer could not sign or store
WAIT_AFTER = (gb.OwnHeadUnconfirmed, gb.NotAMember, gb.ClockError, gb.StoreError)

log = logging.getLogger("gossipbook.bot")


async def trade_randomly(
    peer: gb.Peer, *, rate_per_s: float, seed: int | None = None, alone: bool = False
) -> None:
    """Submit random orders to every market of the peer, about ``rate_per_s`` a second with the
    pauses of a Poisson process. Begins once the peer has caught up, or at once if it is ``alone``.

    Runs until it is cancelled, the peer is closed, or the key turns out to have signed two
    histories. While the peer may not sign (its log is unconfirmed, it is no member, its clock is
    off) or its disk fails, the bot waits and tries again. A seed fixes orders and pauses.
    """
    seed = randbits(64) if seed is None else seed
    flow, pauses = OrderFlow(peer.genesis, seed), Random(seed)
    log.info("the bot trades at %g orders a second (seed %d)", rate_per_s, seed)
    trouble: object = None
    try:
        if not (alone or peer.caught_up):
            trouble = "alone"
            log.info("the bot waits until the peer has caught up")
            await peer.wait_until_caught_up()
        due_s = trio.current_time()
        while True:
            due_s = max(due_s + pauses.expovariate(rate_per_s), trio.current_time())
            await trio.sleep_until(due_s)
            command = flow.next(peer.peer_id)
            if isinstance(command, gb.LimitOrder):
                command = replace(command, expires=QUOTES_LIVE)
            try:
                receipt = await peer.submit(command)
            except WAIT_AFTER as error:
                if trouble is not type(error):  # told once, not once an order
                    log.warning("the bot waits: %s", error, extra={"reason": str(error)})
                trouble = type(error)
                await trio.sleep(RETRY_S)
                continue
            if isinstance(command, gb.LimitOrder | gb.MarketOrder):
                flow.note(peer.peer_id, receipt.order_id)
            if trouble is not None:
                log.info("the bot trades again")
                trouble = None
    except (gb.IdentityForked, gb.PeerClosed) as error:
        log.warning("the bot ends: %s", error, extra={"reason": str(error)})
