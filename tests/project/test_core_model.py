"""Checks `docs/design/core.md`: its model agrees with the simulator, and the code it names exists.

The model gets nothing from the simulated peers but their keys and the time.
"""

import ast
import re
from itertools import permutations
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st
from nacl.exceptions import BadSignatureError
from support.repetition import example_counts

import gossipbook as gb

ROOT = Path(__file__).parents[2]
PACKAGE = ROOT / "gossipbook"
PAGE = (ROOT / "docs/design/core.md").read_text()

PEERS = 3
GENESIS = gb.Genesis("core", markets=[gb.Market("TEA", tick_size="1", lot_size="1")])


def load_model() -> Any:
    """Run the page's Python blocks except the last, which `test_docs.py` runs as an example."""
    *blocks, _ = re.findall(r"^```python\n(.*?)^```$", PAGE, re.DOTALL | re.MULTILINE)
    module = ModuleType(__name__)
    exec("\n".join(blocks), vars(module))
    return module


model = load_model()

indexes = st.integers(0, PEERS - 1)
sides = st.sampled_from([model.BUY, model.SELL])
orders = st.builds(model.Order, sides, st.integers(49, 51), st.integers(1, 4))
cancels = st.builds(model.Cancel, st.integers(0, 5))
pauses_s = st.sampled_from([0, 0.005, 0.1])  # a tie, less than the latency, and more
steps = st.lists(st.tuples(indexes, orders | orders | cancels, pauses_s), min_size=6, max_size=12)
episodes = st.lists(st.tuples(st.none() | indexes, steps), min_size=1, max_size=3)


@pytest.mark.long
@example_counts(in_ci=10, in_soaks=40)
@settings(phases=[Phase.generate])  # shrinking would take minutes
@given(episodes)
def test_model_and_simulator_have_the_same_trades_and_books(episodes: list[Any]) -> None:
    twins = Twins()
    for isolated, steps in episodes:
        twins.isolate(isolated)
        for index, command, pause_s in steps:
            twins.submit(index, command)
            twins.run_for(pause_s)
        twins.run_for(2)
        twins.assert_equal()
        twins.isolate(None)
        twins.cluster.run_until_converged()
        twins.run_for(0.1)
        twins.assert_equal()


def test_model_rejects_an_altered_entry() -> None:
    ann, bob = (model.Peer(model.SigningKey.generate()) for _ in range(2))
    model.submit(ann, model.Order(model.BUY, 50, 1), now=1)
    (((entry, signature),),) = ann.logs.values()
    with pytest.raises(BadSignatureError):
        model.receive(bob, entry._replace(command=model.Order(model.BUY, 99, 1)), signature)
    assert not bob.logs


def test_model_dates_an_order_after_the_offer_it_answers() -> None:
    bob = model.Peer(model.SigningKey.generate())
    ann = model.Peer(model.SigningKey.generate(), links=[bob])
    model.submit(ann, model.Order(model.SELL, 50, 1), now=100)
    model.submit(bob, model.Order(model.BUY, 60, 1), now=1)
    assert [price for _, _, price, _ in bob.trades] == [50]


def test_files_that_the_page_names_exist() -> None:
    files = re.findall(r"`([\w/]+\.py)`", PAGE)
    assert files
    assert [
        file for file in files if not (PACKAGE / file).exists() and not (ROOT / file).exists()
    ] == []


def test_functions_that_the_page_names_are_in_their_files() -> None:
    in_tables = re.findall(r"\| `([\w/]+\.py)` \| `([\w.]+)` \|", PAGE)
    in_prose = [(file, name) for name, file in re.findall(r"`([\w.]+)` in\s`([\w/]+\.py)`", PAGE)]
    named = in_tables + in_prose
    assert {name for _, name in named} == set(re.findall(r"`([\w.]+)`", PAGE))
    assert [(file, name) for file, name in named if name not in functions_in(PACKAGE / file)] == []


# -------------------------------------------------------------------- helpers


class Twins:
    """A simulated cluster and the model's peers, with the same keys, commands and partitions."""

    def __init__(self) -> None:
        # Without jitter, the peers measure no clock offsets, and so use the simulator's time.
        self.cluster = gb.sim.Cluster(GENESIS, peers=PEERS, link=gb.Link(latency=(0.02, 0.02)))
        self.peers = [
            model.Peer(model.SigningKey(peer.keypair.seed)) for peer in self.cluster.peers
        ]
        self.receipts: list[list[gb.Receipt]] = [[] for _ in self.peers]
        self.cluster.run_for(1)

    def isolate(self, index: int | None) -> None:
        """Cut one peer off from the others; with None, heal the partition."""
        if index is None:
            self.cluster.heal()
        else:
            self.cluster.partition({index})

    def submit(self, index: int, command: Any) -> None:
        receipts = self.receipts[index]
        if isinstance(command, model.Order):
            side = "buy" if command.side == model.BUY else "sell"
            real = gb.LimitOrder("TEA", side, price=command.price, quantity=command.quantity)
        elif receipts:
            real = gb.CancelOrder(receipts[command.seq % len(receipts)].order_id)
            command = model.Cancel(real.order_id.seq)
        else:
            return
        model.submit(self.peers[index], command, now=self.cluster.now_us)
        receipts.append(self.cluster.submit(index, real))

    def run_for(self, seconds: float) -> None:
        """Let time pass. The model's messages take no time, so it gossips only during a pause."""
        if not seconds:
            return
        self.cluster.run_for(seconds)
        for first, second in permutations(range(PEERS), 2):
            if not self.cluster.is_cut(second, first):
                model.compare(self.peers[first], self.peers[second])

    def assert_equal(self) -> None:
        for real, peer in zip(self.cluster.peers, self.peers, strict=True):
            assert peer.trades == [
                (key_of(trade.taker), key_of(trade.maker), trade.price, trade.quantity)
                for trade in real.trades("TEA")
            ]
            assert in_queue_order(peer.book) == [
                (key_of(order.order_id), order.price, order.quantity)
                for order in real.book("TEA").orders
            ]


def key_of(order_id: gb.OrderId) -> tuple[bytes, int]:
    return order_id.author, order_id.seq


def in_queue_order(book: dict[Any, Any]) -> list[tuple[Any, int, int]]:
    """List the model's orders as `Book.orders` does: bids, then asks, by price and time."""
    queue = sorted(book.items(), key=lambda item: (-item[1].side, -item[1].side * item[1].price))
    return [(key, order.price, order.quantity) for key, order in queue]


def functions_in(file: Path) -> set[str]:
    """Return the names of a file's functions, and of its methods as ``Class.method``."""
    module = ast.parse(file.read_text())
    scopes = {"": module}
    scopes |= {f"{node.name}.": node for node in module.body if isinstance(node, ast.ClassDef)}
    return {
        prefix + node.name
        for prefix, scope in scopes.items()
        for node in scope.body
        if isinstance(node, ast.FunctionDef)
    }
