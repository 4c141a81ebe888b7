"""``OrderFlow`` is deterministic and valid, and authors cancel only their own orders."""

import gossipbook as gb
from gossipbook.book.payload import to_integers
from gossipbook.sim.order_flow import OrderFlow

GENESIS = gb.Genesis(
    "flow",
    markets=[gb.Market("A", tick_size="0.01", lot_size="0.001"), gb.Market("B", tick_size="5")],
)
AUTHORS = [bytes([number]) * 32 for number in range(3)]


def commands_of(seed, count):
    flow, commands = OrderFlow(GENESIS, seed), []
    for seq in range(count):
        author = AUTHORS[seq % 3]
        command = flow.next(author)
        if isinstance(command, gb.LimitOrder | gb.MarketOrder):
            flow.note(author, gb.CommandId(command.market, author, seq, 0))
        commands.append((author, command))
    return commands


def test_commands_are_determined_by_the_seed():
    assert commands_of(1, 300) == commands_of(1, 300)
    assert commands_of(1, 300) != commands_of(2, 300)


def test_every_command_is_valid_for_its_author():
    for author, command in commands_of(3, 2_000):
        to_integers(command, GENESIS, author)  # raises for invalid units or another author's order


def test_all_kinds_of_commands_occur_in_all_markets():
    kinds = {type(command) for _, command in commands_of(4, 1_000)}
    assert kinds == {gb.LimitOrder, gb.MarketOrder, gb.CancelOrder, gb.ReplaceOrder}
    limits = [order for _, order in commands_of(4, 1_000) if isinstance(order, gb.LimitOrder)]
    assert {order.market for order in limits} == {"A", "B"}
    assert {order.time_in_force for order in limits} == {"gtc", "ioc", "fok"}
    assert any(order.post_only for order in limits)


def test_author_without_orders_never_cancels_or_replaces():
    flow = OrderFlow(GENESIS, 5)
    for _ in range(200):
        assert isinstance(flow.next(AUTHORS[0]), gb.LimitOrder | gb.MarketOrder)
