"""The judge of an open network, which reads peers only through their public calls.

Every peer of the campaign is honest. With a witness, it passes ``rejoin=True`` after a lost store,
and has no accidents. So no rule has an exception.
"""

from contextlib import suppress

import trio
from campaigns.blackbox.history import Violation, require

import gossipbook as gb

MARKET = "TEA"
LIMIT_S = 60
POLL_S = 0.5

EQUAL_BOOKS = "within a minute, all regulars sign, and have equal books"
NO_FORK = "no key forks"
NO_ACCUSATION = "no peer diverges or is banned"
NO_LOST_ORDER = "no order is lost"
JOIN = "within a minute, a newcomer catches up, and then has every order"
NAMES = "within a minute, every regular shows the name of every other"

RESTING = gb.LimitOrder(MARKET, "buy", price=1, quantity=1)
"""It never trades, so it stays in the book when its entry is pruned."""


class Judge:
    def __init__(self, timeline, counts):
        self._timeline, self._counts = timeline, counts
        self._expected = []

    async def place(self, machine):
        """Submit an order that rests and one that may trade, and return the id of the first."""
        number = machine.index + len(self._expected)
        side = "buy" if number % 2 else "sell"
        trading = gb.LimitOrder(MARKET, side, price=48 + number % 5, quantity=1)
        receipt, _ = await machine.peer.submit([RESTING, trading], retry=True)
        return receipt.order_id

    def expect(self, order_id):
        """Require a resting order at every regular, in all later checks."""
        require(order_id not in self._expected, NO_FORK, f"{order_id} was signed twice")
        self._expected.append(order_id)
        self._counts["orders"] += 1

    async def trade(self, machine):
        """Act as the guide's program does."""
        await machine.peer.wait_until_caught_up()
        self.expect(await self.place(machine))

    async def watch(self, machine):
        with suppress(gb.PeerClosed):
            async with machine.peer.events() as events:
                async for event in events:
                    detail = f"peer {machine.index}: {event}"
                    is_ban = isinstance(event, gb.PeerDown) and "broke a rule" in event.reason
                    require(not isinstance(event, gb.ForkProven), NO_FORK, detail)
                    require(not (is_ban or isinstance(event, gb.Divergence)), NO_ACCUSATION, detail)

    async def check(self, regulars):
        """Let every regular trade, and wait for equal books. With a witness, they must be final."""
        began_s = trio.current_time()
        with trio.move_on_after(LIMIT_S) as limit:
            async with trio.open_nursery() as nursery:
                for regular in regulars:
                    nursery.start_soon(self.trade, regular)
            while not _agree([regular.peer for regular in regulars]):
                await trio.sleep(POLL_S)
        if limit.cancelled_caught:
            raise Violation(EQUAL_BOOKS, "".join(f"\n{_describe(each)}" for each in regulars))
        for regular in regulars:
            require(not regular.peer.proofs(), NO_FORK, f"peer {regular.index} has a proof")
            self._require_orders(regular, NO_LOST_ORDER)
        self._timeline.add(f"equal books after {trio.current_time() - began_s:.1f} s")
        self._counts["checks"] += 1

    async def check_names(self, regulars):
        peers = [regular.peer for regular in regulars]
        keys = [peer.peer_id for peer in peers]
        expected = {(key, f"{name_for(key)} ({key.hex()[:8]})") for key in keys}
        with trio.move_on_after(LIMIT_S) as limit:
            while not all(expected <= peer.all_names.items() for peer in peers):
                await trio.sleep(POLL_S)
        require(not limit.cancelled_caught, NAMES, [len(peer.all_names) for peer in peers])

    async def check_join(self, newcomer):
        """Judge a peer that has just started, beside regulars that have passed ``check``."""
        with trio.move_on_after(LIMIT_S) as limit:
            await newcomer.peer.wait_until_caught_up()
        require(not limit.cancelled_caught, JOIN, _describe(newcomer))
        self._require_orders(newcomer, JOIN)

    def _require_orders(self, machine, rule):
        lost = [order_id for order_id in self._expected if machine.peer.order(order_id) is None]
        require(not lost, rule, f"peer {machine.index} lacks {len(lost)}, such as {lost[:1]}")


def name_for(key):
    return f"trader-{key[-1]}"


def _agree(peers):
    is_final = all(peer.finality is None or peer.finality.complete for peer in peers)
    return is_final and len({(peer.frontier_root, peer.root) for peer in peers}) == 1


def _describe(machine):
    peer = machine.peer
    return (
        f"peer {machine.index} at {machine.address}: {len(peer.peers())} links, "
        f"{peer.entry_count} entries, root {peer.root.hex()[:8]}, caught up: {peer.caught_up}, "
        f"obstacle: {peer.submit_obstacle}"
    )
