"""When a peer searches for live peers, what limits its dials, and which links it keeps."""

import pytest
from support.protocol_driver import Peer, key, outputs_of, ping
from support.repetition import repeated
from support.scenario import GENESIS

import gossipbook as gb
from gossipbook.gossip.framework.config import GossipConfig
from gossipbook.gossip.framework.interface import Dial, DialFailed, DropLink, Learn, TimerFired

OUTBOUND, INBOUND = (2, 3, 4, 5), (6, 7, 8, 9)
LINKED = (*OUTBOUND, *INBOUND)
TICK_US = 50_000


class Surrounded:
    """A peer with the usual eight links. Link and address N belong to key N."""

    def __init__(self, further_count=200, linked=LINKED, config=GossipConfig(renew_us=10**12)):  # noqa: B008
        self.peer, self.dials, self.closed = Peer(config=config), [], []
        self._timeouts_us = {}
        for number in linked:
            self.peer.link(number, number, b"%d" % number, dialled=number in OUTBOUND)
        for number in range(10, 10 + further_count):
            self._note(self.peer.handle(Learn(b"%d" % number, key(number).peer_id)))

    def run(self, seconds, *, talking=(), late_us=0):
        """Let time pass, in which only these links talk, and dials time out. Return their count."""
        peer, count = self.peer, len(self.dials)
        peer.now_us += late_us
        for tick in range(round(seconds * 1e6 / TICK_US)):
            peer.now_us += TICK_US
            self._note(peer.handle(TimerFired()))
            if tick % 10 == 0:
                for number in talking:
                    self._note(peer.receive(number, ping()))
            for address, at_us in list(self._timeouts_us.items()):
                if at_us <= peer.now_us:
                    del self._timeouts_us[address]
                    self._note(peer.handle(DialFailed(address, "nobody answers")))
        return len(self.dials) - count

    def answer(self, addresses):
        """Let dials succeed, even if they have timed out. Return the new links."""
        numbers = [int(address) for address in dict.fromkeys(addresses) if int(address) >= 10]
        for number in numbers:
            self._timeouts_us.pop(b"%d" % number, None)
            self._note(self.peer.link(number, number, b"%d" % number, dialled=True))
        return numbers

    @property
    def links(self):
        return sorted(link.id for link in self.peer.protocol.links)

    def _note(self, outputs):
        for dial in outputs_of(outputs, Dial):
            self.dials.append(dial.address)
            self._timeouts_us[dial.address] = self.peer.now_us + 3_000_000
        self.closed += [drop.link for drop in outputs_of(outputs, DropLink)]


@pytest.mark.parametrize(("live_count", "searches"), [(0, True), (3, True), (4, False)])
def test_search_begins_before_any_link_closes_if_most_are_silent(live_count, searches):
    around = Surrounded(20)
    assert around.run(1.5, talking=INBOUND[:live_count]) == 0
    assert bool(around.run(1.5, talking=INBOUND[:live_count])) == searches
    assert not around.closed


def test_peer_that_knows_no_more_peers_than_its_link_target_does_not_search():
    around = Surrounded(1, linked=LINKED[:7])
    assert around.dials == [b"10"]
    around.peer.handle(DialFailed(b"10", "nobody answers"))
    around.run(3.2)
    assert not around.peer.protocol._dialling._search.is_running


def test_paused_process_does_not_take_its_links_for_silent():
    around = Surrounded(20)
    assert around.run(3, talking=LINKED, late_us=2_500_000) == 0


def test_search_starts_four_dials_every_quarter_of_a_second():
    around = Surrounded(40)
    while not around.run(0.05):
        pass
    assert len(around.dials) == 4
    assert [around.run(0.25) for _ in range(3)] == [4, 4, 4]


@pytest.mark.long
def test_search_ends_with_its_budget():
    around = Surrounded()
    assert 64 <= around.run(7) <= 68  # the last four may overdraw it
    assert around.run(12) <= 4 * 4 + 4  # four at a time again, and four for the refill


@pytest.mark.long
def test_link_that_keeps_pausing_adds_only_the_budget_to_the_dials():
    minutes, counts = 5, {}
    for pause_s in (0, 2.8):
        around = Surrounded(linked=[2])
        for _ in range(minutes * 20):
            around.run(pause_s)
            around.run(3 - pause_s, talking=[2])
        assert around.links == [2]
        counts[pause_s] = len(around.dials)
    assert counts[0] < counts[2.8] <= counts[0] + 68 + 6 * minutes


@pytest.mark.long
def test_links_that_recover_are_kept_and_the_found_ones_are_closed():
    around = Surrounded()
    around.run(3)
    found = around.answer(around.dials)
    assert len(found) >= 4
    around.run(12, talking=[*LINKED, *found])
    assert around.links == [*LINKED]


@pytest.mark.long
def test_peer_with_six_inbound_links_keeps_two_outbound_ones_after_a_search():
    around = Surrounded(linked=[])
    inbound = range(220, 226)
    for number in inbound:
        around.peer.link(number, number, b"%d" % number, dialled=False)
    around.run(3)
    found = around.answer(around.dials)
    around.run(12, talking=[*inbound, *found])
    assert around.links == sorted([*inbound, *found[:2]])


@pytest.mark.long
def test_surplus_link_to_a_relay_stays_and_another_is_closed():
    around = Surrounded()
    around.run(20)
    found = around.answer(around.dials[-40:])
    around.peer.protocol._peering.relays[key(found[-1]).peer_id] = None
    around.run(2, talking=found)
    assert around.links == sorted([*found[:3], found[-1]])


@pytest.mark.long
def test_late_answers_leave_four_outbound_links():
    around = Surrounded()
    around.run(20)
    found = around.answer(around.dials[-40:])
    around.run(2, talking=found)
    assert around.links == sorted(found[:4])


@pytest.mark.long
@pytest.mark.parametrize("seed", repeated(range(10), in_ci=1))
@pytest.mark.parametrize("witnesses", repeated([0, 1], in_ci=1))
def test_survivors_of_a_mass_failure_soon_have_an_order_and_the_usual_links(seed, witnesses):
    cluster = gb.sim.Cluster(GENESIS, peers=50, seed=seed, witnesses=witnesses, track_arrivals=True)
    cluster.run_for(4)
    survivors = range(1, 7)  # a sole witness dies too
    for index in {*range(50)} - {*survivors}:
        cluster.crash(index)
    order = gb.LimitOrder(GENESIS.markets[0].symbol, "buy", price=1, quantity=1)
    receipt = cluster.submit(1, order)
    cluster.run_for(4)
    assert len(cluster.arrivals(receipt)) == len(survivors)
    cluster.run_for(15)
    for index in survivors:
        assert sum(link.dialled for link in cluster.peers[index].running.links) <= 4
