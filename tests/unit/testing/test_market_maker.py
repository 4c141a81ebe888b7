"""The default schedules trade with a market maker, find its planted bugs, and shrink them."""

from dataclasses import dataclass, field
from decimal import Decimal
from functools import partial
from itertools import accumulate

import pytest
import trio
from support.planted_bugs import find_bug, rate

import gossipbook as gb
from gossipbook import testing

# No price or quantity is near those of the schedules' own orders.
COIN = gb.Market("COIN", tick_size="0.5", lot_size="0.01", funds=gb.Funds(20, 50_000))
MEMBERS = [gb.Keypair.from_seed(bytes(32)).peer_id]
GENESIS = gb.Genesis("market maker", [COIN], members=MEMBERS, witnesses=MEMBERS)
VALUE, SIZE, LIMIT = 2_000, Decimal("0.5"), Decimal("0.8")
SIGNS = {"buy": 1, "sell": -1}
BUGS = ("trusts its cancels", "forgets its cursor")
SCHEDULES = testing.schedules(GENESIS, peers=4, witnesses=4)


@dataclass
class Maker:
    """Quotes both sides within a position limit, and books each of its trades once. The object
    survives crashes, like a database.
    """

    bug: str | None
    booked: list = field(default_factory=list)
    cursor: int | None = None

    async def run(self, peer):
        if self.bug == "forgets its cursor":
            self.cursor = None
        while True:
            try:
                await peer.wait_until_caught_up()
                await self.book_trades(peer)
                await self.requote(peer)
            except gb.RETRYABLE_ERRORS:
                pass
            await trio.sleep(0.3)

    async def book_trades(self, peer):
        page = await peer.ledger("COIN", self.cursor, author=peer.peer_id)
        self.booked += [trade.id for trade in page]
        self.cursor = page.next

    async def requote(self, peer):
        """Replace the quotes whose price is outdated. Prices fall as the position grows."""
        exposure, held = peer.exposure("COIN"), peer.position("COIN", final=True).quantity
        if self.bug == "trusts its cancels":
            exposure, held = dict.fromkeys(SIGNS, 0), peer.position("COIN").quantity
        commands = []
        for side, sign in SIGNS.items():
            price = COIN.round_price(VALUE - 2 * held - 3 * sign, side)
            quotes = [order for order in peer.orders("COIN") if order.side == side]
            if [order.price for order in quotes] != [price]:
                commands += [gb.CancelOrder(order.order_id) for order in quotes]
                if (size := min(SIZE, LIMIT - sign * held - exposure[side])) > 0:
                    commands.append(gb.LimitOrder("COIN", side, price=price, quantity=size))
        if commands:
            await peer.submit(commands)


class MakerBug(Exception):
    """The maker has broken one of its own rules."""


async def check(maker, peers):
    own_id = peers[0].peer_id
    trades = await peers[0].ledger("COIN", author=own_id)
    fills = [fill for trade in trades for fill in trade.fills if fill.order_id.author == own_id]
    if any(abs(held) > LIMIT for held in accumulate(SIGNS[f.side] * f.quantity for f in fills)):
        raise MakerBug("trusts its cancels")
    if maker.booked != [trade.id for trade in trades][: len(maker.booked)]:
        raise MakerBug("forgets its cursor")


def play(bug, schedule):
    maker = Maker(bug)
    testing.run_programs(schedule, GENESIS, {0: maker.run}, check=partial(check, maker))
    return maker


def count_with_fills(draw_seed, examples):
    """Run the correct maker, and return in how many examples it has traded."""
    makers = []
    find_bug(
        lambda drawn: makers.append(play(None, drawn)), SCHEDULES, (), draw_seed, examples=examples
    )
    assert len(makers) == examples
    return sum(bool(maker.booked) for maker in makers)


@pytest.mark.long
@pytest.mark.release
@pytest.mark.parametrize("bug", BUGS)
def test_planted_bug_is_found(bug):
    assert str(find_bug(partial(play, bug), SCHEDULES, MakerBug).error) == bug


@pytest.mark.long
@pytest.mark.release
def test_correct_maker_trades_and_passes():
    assert count_with_fills(0, 10) >= 9


@pytest.mark.long
@pytest.mark.soak
@pytest.mark.parametrize("bug", BUGS)
@pytest.mark.power
def test_planted_bug_is_found_with_eight_of_ten_seeds_and_shrinks_to_ten_steps(bug):
    findings = rate(partial(play, bug), SCHEDULES, MakerBug, seeds=range(100, 110), shrunk_count=10)
    sizes = [len(found.reported.steps) for found in findings]
    assert {str(found.error) for found in findings} == {bug}
    assert len(sizes) >= 8 and max(sizes) <= 10


@pytest.mark.long
@pytest.mark.soak
def test_correct_maker_passes_and_has_a_fill_in_nine_of_ten_examples():
    assert count_with_fills(100, 100) >= 90
