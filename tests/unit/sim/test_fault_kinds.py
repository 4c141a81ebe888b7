"""``fault_schedules`` draws the chosen kinds of fault, and so finds a bug that needs a crash."""

import pytest
from hypothesis import given, settings
from support.planted_bugs import find_bug, rate

import gossipbook as gb
from gossipbook import testing
from gossipbook.sim.fault_kinds import SIMULATOR_KINDS
from gossipbook.sim.replaced_faults import refuse_replaced_faults
from gossipbook.sim.strategies import ScheduleRun, fault_schedules, make_genesis

GENESIS = make_genesis()
KEY = gb.Keypair.from_seed(bytes(32)).peer_id
WITH_WITNESS = gb.Genesis("kinds", GENESIS.markets, members=[KEY], witnesses=[KEY])
TYPES = {
    "partition": {"Partition"},
    "loss": {"LinkQuality"},
    "crash": {"Crash"},
    "restart": {"Leave"},
    "lost_store": {"Crash"},
    "disk_full": {"DiskFull"},
    "clock": {"ClockOffset"},
    "absence": {"Absence"},
    "membership": {"Join"},
    "listing": {"MarketListing"},
    "nat": {"Undialable"},
    "bandwidth": {"LinkQuality"},
    "latency": {"LinkQuality"},
    "sleep": {"Sleep", "Pause"},
    "byzantine": {"Equivocate", "Adversary"},
    "corruption": {"Corrupt"},
}


@pytest.mark.long
@pytest.mark.parametrize("kind", SIMULATOR_KINDS)
def test_only_the_chosen_kind_is_drawn(kind):
    types = set()

    @settings(max_examples=8)
    @given(fault_schedules(WITH_WITNESS, faults=[kind]))
    def collect(schedule):
        refuse_replaced_faults(schedule)
        types.update(type(fault).__name__ for fault in schedule.faults)
        assert schedule.order_count >= 30
        for fault in schedule.faults:
            assert (getattr(fault, "store", "kept") != "kept") == (kind == "lost_store")
            for link in schedule.link, getattr(fault, "link", schedule.link):
                assert kind == "loss" or not (link.loss or link.duplication or link.reordering)
                assert kind == "bandwidth" or link.bandwidth is None
                assert kind == "latency" or link.latency == gb.Link().latency

    collect()
    assert types == TYPES[kind]


@settings(max_examples=2)
@given(fault_schedules(GENESIS, faults=[]))
def test_no_kinds_give_no_faults(schedule):
    assert schedule.order_count >= 30 and not schedule.faults


@pytest.mark.parametrize("faults", ["crash", ["fire"]])
def test_unknown_kind_is_refused(faults):
    with pytest.raises(gb.UsageError, match=r"some of partition.*corruption"):
        given(fault_schedules(GENESIS, faults=faults))(lambda schedule: None)()


def test_kinds_that_cannot_occur_are_refused():
    with pytest.raises(gb.UsageError, match="never drawn without witnesses"):
        given(fault_schedules(GENESIS, faults=["absence"]))(lambda schedule: None)()


def test_impossible_kind_beside_a_possible_one_is_refused():
    test = given(fault_schedules(GENESIS, faults=["crash", "listing"]))(lambda schedule: None)
    with pytest.raises(gb.UsageError, match=r"\['listing'\] are never drawn without witnesses"):
        settings(max_examples=1)(test)()


@pytest.mark.long
@pytest.mark.parametrize("omitted", testing.DEFAULT_FAULTS)
def test_default_kinds_without_one_are_drawn_in_any_network(omitted):
    faults = [kind for kind in testing.DEFAULT_FAULTS if kind != omitted]

    @settings(max_examples=2, database=None)
    @testing.given_schedules(
        testing.schedules(GENESIS, peers=3, faults=faults),
        testing.schedules(GENESIS, peers=1, witnesses=1, faults=faults),
        fault_schedules(GENESIS, faults=faults, min_orders=1),
    )
    def draw(without_witnesses, alone, simulated):
        for schedule in without_witnesses, alone, simulated:
            assert not any(isinstance(fault, testing.Absence) for fault in schedule.faults)

    draw()


def test_long_list_of_which_no_kind_can_occur_is_refused():
    faults = ["partition", "loss", "absence", "membership", "nat", "bandwidth", "latency"]
    with pytest.raises(gb.UsageError, match="never drawn with peers=1"):
        testing.schedules(GENESIS, peers=1, faults=faults)


class Trusting(gb.sim.Gossiper):
    """Pushes until it is acknowledged. The bug: it trusts an acknowledgement across a crash."""

    def on_start(self):
        self.acknowledged = set()
        self.repeat()

    def repeat(self):
        for peer in self.links:
            for entry in sorted(self.entries):
                if (peer, entry) not in self.acknowledged:
                    self.push(peer, entry)
        self.after(0.5, self.repeat)

    def on_entry(self, entry, sender, hops):
        if sender in self.links:
            self.send(sender, "ack", entry)

    on_duplicate = on_entry

    def on_message(self, sender, kind, entry):
        self.acknowledged.add((sender, entry))


CRASHES = fault_schedules(GENESIS, faults=["crash", "lost_store"])


def play(schedule):
    run = ScheduleRun(schedule, GENESIS, gossiper=Trusting, repair=False)
    run.play_steps()
    run.calm(deadline=30)


@pytest.mark.long
@pytest.mark.release
def test_bug_that_needs_a_lost_store_is_found_and_shrunk_to_that_crash():
    found = find_bug(play, CRASHES, gb.NotConverged, examples=30, shrinks=True)
    (crash,) = found.reported.faults
    assert crash.store != "kept" and len(found.reported.steps) <= 7
    assert "import" not in str(found.error), "the transcript would be a second schedule"
    with pytest.raises(gb.NotConverged):
        play(found.reported)


@pytest.mark.long
@pytest.mark.soak
@pytest.mark.power
def test_trust_across_a_crash_is_found_with_all_ten_seeds():
    assert len(rate(play, CRASHES, gb.NotConverged)) == 10
