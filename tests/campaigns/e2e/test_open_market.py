"""Real processes of the guide's simplest market, each on a machine of its own, converge after
visitors, the founder's departure, an outage and a lost store.

Ann, Bob and Cat name each other, as in the guide. Dan and Eve name only Ann. Once she has left,
they depend on the addresses that the peers have kept.
"""

import time
from itertools import count, cycle, islice

import pytest
from campaigns.e2e.namespaces import Internet, readdress, why_unavailable
from support.plain_market import ORDERS_PER_START, Terminals, lose_store

pytestmark = [pytest.mark.long, pytest.mark.release]

BOOTSTRAP = {
    "ann": ("bob", "cat"),
    "bob": ("ann", "cat"),
    "cat": ("ann", "bob"),
    "dan": ("ann",),
    "eve": ("ann",),
}
STAYING = "bob", "cat", "dan", "eve"
PORT = 7001
HEAL_S = 60

OUTAGE = """
table inet outage {
    chain arriving { type filter hook input priority filter; iifname "wan" drop; }
}
"""


@pytest.mark.parametrize(
    ("visitor_count", "outage_s", "repair_s"),
    [(3, 20, 10), pytest.param(50, 900, 90, marks=pytest.mark.soak)],
    ids=["short", "full"],
)
def test_market_converges_after_visitors_an_outage_and_a_lost_store(
    visitor_count, outage_s, repair_s, tmp_path
):
    if reason := why_unavailable():
        pytest.skip(reason)
    with Internet() as internet, Terminals(tmp_path) as terminals:
        market = Market(internet, terminals)
        for name, others in BOOTSTRAP.items():
            market.start(name, *others)
        terminals.wait_until_equal()

        visits_s = [market.visit(name) for name in islice(cycle(BOOTSTRAP), visitor_count)]
        print(f"the slowest of {visitor_count} visits: {max(visits_s):.0f} s")

        market.leave("ann")
        print(f"a visit after the founder's departure: {market.visit('eve'):.0f} s")

        market.isolate(STAYING, outage_s)
        print(f"the heal after the outage: {terminals.wait_until_equal(timeout_s=HEAL_S):.0f} s")

        terminals.kill("dan")
        lose_store(tmp_path, "dan")
        time.sleep(repair_s)  # the others' redials slow down, so the visitor may well link first
        market.start("dan", *BOOTSTRAP["dan"])
        print(f"a visit at the peer without a store: {market.visit('dan'):.0f} s")


class Market:
    """The machines of the regulars and of the visitors, and what happens to them."""

    def __init__(self, internet, terminals):
        self._internet, self._terminals = internet, terminals
        self._machines = {name: internet.server() for name in BOOTSTRAP}
        self._addresses = {name: f"{self._machines[name].public_ip}:{PORT}" for name in BOOTSTRAP}
        self._visitors = (f"visitor{number}" for number in count(1))

    def start(self, name, *others, port=PORT):
        addresses = f"0.0.0.0:{port}", *[self._addresses[other] for other in others]
        self._terminals.start(name, *addresses, prefix=self._machines[name].prefix)

    def leave(self, name):
        """Stop a peer for good. Its address no longer answers, not even with a refusal."""
        self._terminals.kill(name)
        readdress(self._machines.pop(name), None)

    def visit(self, regular):
        """Let a new key trade from a new address. Return the seconds until all books were equal."""
        visitor = next(self._visitors)
        self._machines[visitor] = self._internet.server()
        self.start(visitor, regular)
        took_s = self._terminals.wait_until_equal()
        self.leave(visitor)
        return took_s

    def isolate(self, names, duration_s):
        """Cut each machine off. A visitor trades on each meanwhile, so that all books differ."""
        ends_s = time.monotonic() + duration_s
        order_count = self._terminals.order_count + ORDERS_PER_START
        for name in names:
            self._machines[name].run("nft --file -", stdin=OUTAGE)
        for name in names:
            visitor = next(self._visitors)
            self._machines[visitor] = self._machines[name]
            self.start(visitor, name, port=PORT + 1)
            self._terminals.wait_until_equal(name, visitor, order_count=order_count)
            self._terminals.kill(visitor)
        time.sleep(max(0, ends_s - time.monotonic()))
        for name in names:
            self._machines[name].run("nft delete table inet outage")
