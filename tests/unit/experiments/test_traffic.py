"""A load's traffic is counted together with its deliveries, however late those are."""

from dataclasses import dataclass

import pytest
from support.repetition import soak_except

import gossipbook as gb
from gossipbook import experiments
from gossipbook.experiments import scenario
from gossipbook.experiments.preflight import traffic_warnings
from gossipbook.experiments.worlds import _traffic, simulated
from gossipbook.experiments.worlds._settings import RunSettings

pytestmark = pytest.mark.long

ENTRY_BYTES, FRAMING_BYTES = 160, 6


class Flood(gb.sim.Gossiper):
    def on_entry(self, entry, sender, hops):
        self.push(set(self.links) - {sender}, entry)


class OneHop(gb.sim.Gossiper):
    def on_entry(self, entry, sender, hops):
        if sender is None:
            self.push(self.links, entry)


@dataclass
class Repeating(gb.sim.Gossiper):
    """An author pushes each entry ``times`` times, half a second apart."""

    times: int

    def on_start(self):
        self.pushed_s = []

    def on_entry(self, entry, sender, hops):
        if sender is None:
            self.repeat(entry, self.times)

    def repeat(self, entry, times):
        if times:
            self.pushed_s.append(self.now)
            self.push(self.links, entry)
            self.after(0.5, self.repeat, entry, times - 1)


class Polling(OneHop):
    def on_start(self):
        self.after(0.25, self.on_start)
        self.send(self.links, "poll")

    def on_message(self, sender, kind, value):
        pass


@dataclass
class Late(gb.sim.Gossiper):
    """An author pushes each entry after ``push_s``, and sends a message after ``tell_s``."""

    push_s: float = 0
    tell_s: float = 0

    def on_entry(self, entry, sender, hops):
        if sender is None:
            self.after(self.push_s, self.push, self.links, entry)
            self.after(self.tell_s, self.send, self.links, "told")

    def on_message(self, sender, kind, value):
        pass


def wait_briefly(cluster):
    cluster.run_for(0.001)
    return {}


def crash_last(cluster, random):
    cluster.crash(len(cluster.peers) - 1)


def crash_all(cluster, random):
    for peer in cluster.peers:
        cluster.crash(peer.index)


def forbid_steps(cluster):
    cluster.on_step(lambda _: False)
    cluster.on_message(lambda _: 1 / 0)
    return {}


def line(peers, degree, random):
    return [(index, index + 1) for index in range(peers - 1)]


def pushes(cluster):
    return {"pushed_s": cluster.gossiper_of(0).pushed_s}


def probe(cluster):
    cluster.submit(0, gb.LimitOrder("BTC-USD", "buy", price=1, quantity=1))
    cluster.run_for(2)
    return {}


def measured(push, *, peers=4, latency_ms=200, **more):
    """Return the measures of half a second of orders from the first peer of a line."""
    settings = scenario.defaults("simulated") | {
        "peers": peers,
        "topology": f"{__name__}:line",
        "push": f"{__name__}:{push.__name__}",
        "repair": False,
        "link.latency_ms": [latency_ms, latency_ms],
        "load.orders_per_s": 10.0,
        "load.seconds": 0.5,
        "load.authors": 1,
    }
    return simulated.run(RunSettings(settings | scenario.flat(more), 1), 1)


def without_upkeep(found):
    return pytest.approx(found["bytes_per_delivery"] - found["upkeep_bytes"])


@pytest.mark.parametrize("latency_ms", [1, 200])
def test_flood_along_a_line_costs_one_frame_per_delivery_at_any_latency(latency_ms):
    found = measured(Flood, latency_ms=latency_ms, watch=["work"])
    assert (found["first_bytes"], found["heads_bytes"]) == (ENTRY_BYTES, FRAMING_BYTES)
    assert without_upkeep(found) == ENTRY_BYTES + FRAMING_BYTES
    assert found["order_bytes"] == pytest.approx(found["bytes_per_delivery"] * 3 / 4)
    assert found["checks_per_order"] == 3 / 4


def test_line_of_25_peers_needs_24_messages_per_order_beside_the_pings_of_the_load():
    """The load is too short for a ping to depend on it, but its deliveries take 2.4 s."""
    load = {"orders_per_s": 1_000.0, "seconds": 0.004}
    found = measured(Flood, peers=25, latency_ms=100, load=load)
    idle = measured(Flood, peers=25, latency_ms=100, load=load | {"orders_per_s": 0.0})
    assert found["messages"] - idle["messages"] == 24 * found["orders"] > 0


def test_duplicates_in_flight_at_convergence_count_as_duplicates():
    """In a triangle, both receivers push to each other."""
    found = measured(Flood, peers=3, topology="ring", degree=2)
    assert (found["copies_again"], found["again_bytes"]) == (1, ENTRY_BYTES)
    assert without_upkeep(found) == 2 * (ENTRY_BYTES + FRAMING_BYTES)


def test_pushes_after_convergence_count_but_change_no_other_measure():
    more = {"params": {"times": 4}, "measures": f"{__name__}:pushes"}
    found = measured(Repeating, peers=2, latency_ms=1, **more)
    assert found["copies_again"] == 3
    assert found["orders"] <= len(found["pushed_s"]) < 2 * found["orders"]


@pytest.mark.parametrize("tell_s", [0, 3, 7])
def test_gossipers_message_costs_its_four_bytes_however_late_it_is(tell_s):
    found = measured(Late, peers=2, params={"tell_s": tell_s})
    assert without_upkeep(found) == ENTRY_BYTES + FRAMING_BYTES + 4


def test_late_push_of_what_repair_has_delivered_is_a_duplicate():
    found = measured(Late, peers=2, latency_ms=1, repair=True, params={"push_s": 5})
    assert found["copies_again"] == 1


@pytest.mark.parametrize("own", ["wait_briefly", "forbid_steps"])
def test_measures_that_wait_or_leave_hooks_do_not_cut_the_count(own):
    more = {"params": {"times": 4}, "measures": f"{__name__}:{own}"}
    assert measured(Repeating, peers=2, latency_ms=1, **more)["copies_again"] == 3


def test_cost_is_unknown_if_measures_act_before_the_last_delivery():
    found = measured(Late, peers=2, params={"push_s": 10.3}, measures=f"{__name__}:probe")
    assert found["bytes_per_delivery"] is None


def test_cost_is_known_if_measures_act_once_all_live_peers_have_the_orders():
    at = [{"s": 0.3, "do": f"{__name__}:crash_last"}]
    found = measured(Flood, at=at, measures=f"{__name__}:probe")
    assert found["first_bytes"] == ENTRY_BYTES


def test_all_peers_may_be_down_when_the_load_ends():
    at = [{"s": 0.3, "do": f"{__name__}:crash_all"}, {"s": 1, "do": "restart"}]
    assert measured(Flood, latency_ms=1, at=at)["entry_bytes"] == pytest.approx(ENTRY_BYTES, abs=3)


def test_what_the_users_measures_cause_is_not_counted():
    plain, probed = measured(Flood), measured(Flood, measures=f"{__name__}:probe")
    assert [probed[name] for name in ("messages", "order_bytes")] == [
        plain[name] for name in ("messages", "order_bytes")
    ]


def test_protocol_that_misses_peers_pays_per_delivery_and_not_for_the_wait():
    """Only one of three peers gets the orders. The run waits 10 s for the others, in which the
    peers keep polling, 6 links times 4 per second, with 4 bytes each.
    """
    found = measured(Polling)
    assert found["first_bytes"] == ENTRY_BYTES
    polls = found["requests_bytes"] * found["orders"] / 4
    assert 6 * 2 <= round(polls) <= 6 * 3  # in 0.5 s of load and at most 0.2 s of latency


def test_rest_after_the_load_costs_nothing():
    brief, rested = (measured(Polling, peers=2, load={"rest_s": rest_s}) for rest_s in (0.0, 5.0))
    assert brief["bytes_per_delivery"] == rested["bytes_per_delivery"]


@pytest.mark.parametrize("lead_s", soak_except([0.15, 2.0], 2.0))
def test_orders_of_the_lead_are_not_paid_for_twice(lead_s):
    """Deliveries take up to 1 s. Only the few frames in flight at either end can be miscounted."""
    load = {"lead_s": lead_s, "orders_per_s": 40.0, "seconds": 1.0}
    found = measured(Flood, peers=11, latency_ms=100, load=load)
    assert ENTRY_BYTES <= found["first_bytes"] <= ENTRY_BYTES + 1  # from the 25th entry of a log on
    assert found["heads_bytes"] == pytest.approx(FRAMING_BYTES, abs=6)
    needed = found["bytes_per_delivery"] * 10 / 11
    sent_in_load = found["peer_bytes_per_s"] / found["orders"]  # the count never ends earlier
    assert found["order_bytes"] == pytest.approx(max(needed, sent_in_load), rel=0.02)


def test_crashed_peer_keeps_its_traffic_and_has_no_deliveries():
    """The crash comes after the last delivery in one run, and before the first in the other."""
    late, early = (
        measured(Flood, at=[{"s": at_s, "do": f"{__name__}:crash_last"}]) for at_s in (2.0, 0.0)
    )
    assert without_upkeep(late) == ENTRY_BYTES + FRAMING_BYTES
    assert without_upkeep(early) == 3 * (ENTRY_BYTES + FRAMING_BYTES) / 2


def test_each_order_of_a_batch_is_a_delivery():
    found = measured(Flood, load={"batch": 4, "orders_per_s": 40.0})
    assert found["first_bytes"] == pytest.approx(found["entry_bytes"] / 4, abs=1)


def test_protocol_that_never_stops_is_counted_until_its_last_delivery(monkeypatch):
    monkeypatch.setattr(_traffic, "OVERTIME_US", 3_000_000)
    short, endless = (measured(Repeating, peers=2, params={"times": n}) for n in (1, 1_000))
    assert endless["first_bytes"] == short["first_bytes"]
    assert short["again_bytes"] == 0 <= endless["again_bytes"] < 2 * ENTRY_BYTES


def test_deliveries_that_outlast_the_overtime_leave_the_costs_unknown(monkeypatch):
    monkeypatch.setattr(_traffic, "OVERTIME_US", 500_000)
    monkeypatch.setattr(simulated, "LATER_DEADLINE_S", 0)
    found = measured(Flood, peers=6)
    assert found["bytes_per_delivery"] is found["messages"] is found["again_bytes"] is None
    assert found["peer_bytes_per_s"] > 0
    monkeypatch.undo()
    (warning,) = traffic_warnings([found, measured(Flood, peers=2)])
    assert warning.startswith("warning: in 1 of 2 runs, entries kept arriving")


def test_study_says_that_nothing_was_delivered(tmp_path, capsys):
    pytest.importorskip("cloudpickle")

    def mute(sender, author, candidates, random):
        return []

    study = {"peers": 2, "push": mute, "repair": False, "load": {"seconds": 0.1}, "seeds": 1}
    (row,) = experiments.run(study, results=tmp_path).rows
    assert row["bytes_per_delivery"] is None
    assert "in 1 of 1 runs, no order reached another peer" in capsys.readouterr().err
