"""Programs have the results of the previous release (`campaigns/differential`)."""

import pytest
from campaigns.differential import campaign
from campaigns.differential.campaign import ChangedResult, check_program, compare
from campaigns.differential.corrections import Correction
from campaigns.differential.player import Place, play
from campaigns.differential.programs import Listing, Order, Program, Stop, draw_program
from compatibility.upgrade.mixed_network import RELEASE_0_15

RELEASE = RELEASE_0_15
EXTENSION_SEED = 0
"""An order follows an extension of the hours."""
OVERTIME_SEED = 44
"""The guest hears of overtime only after an outage."""
BAN_SEED = 13
"""The host also halts a market after her restart, before the guest has linked."""
RETURN_SEED = 914819
"""The guest links to the restarted host, who at once gives overtime and orders."""


@pytest.mark.long
@pytest.mark.parametrize("seed", [EXTENSION_SEED, OVERTIME_SEED, BAN_SEED, RETURN_SEED])
def test_program_has_the_results_of_the_previous_release(seed, old):
    assert check_program(draw_program(seed), old)["equal results"] > 100


@pytest.mark.long
def test_changed_result_passes_only_as_an_announced_correction(old, monkeypatch):
    program = draw_program(BAN_SEED)
    results = play(program, old)
    changed = next(iter(results))

    def is_first(difference):
        return difference.place == changed

    def compare_with(announcement):
        monkeypatch.setattr(campaign, "CORRECTIONS", [Correction(announcement, is_first)])
        return compare(program, old=results, new=results | {changed: "another result"})

    assert compare_with("Each release opens the stored data")["is_first"] == 1
    for announcement in (
        "a sentence that the changelog lacks",
        "a bill could include the next round",
    ):
        with pytest.raises(ChangedResult, match="another result"):
            compare_with(announcement)


def test_only_a_halt_by_a_lone_host_may_have_an_earlier_expiry():
    order, stop, halt = Order("host", "TEA", "buy", 10), Stop("host"), Listing("TEA", "halt")

    def compare_expiry(*steps, new=0, name="host: TEA order 0 last expiry"):
        program, place = Program(None, [[order], list(steps)]), Place(1, None, name)
        return compare(program, old={place: 1}, new={place: new})

    assert compare_expiry(stop, halt) == {"lone_halt_has_the_held_time": 1}
    for steps in (
        [halt],
        [halt, stop],
        [Stop("guest"), halt],
        [stop, order._replace(who="guest"), halt],
        [stop, halt._replace(symbol="JAM")],
    ):
        with pytest.raises(ChangedResult):
            compare_expiry(*steps)
    for change in ({"new": -1}, {"new": 2}, {"new": None}, {"name": "host: TEA order 0 expires"}):
        with pytest.raises(ChangedResult):
            compare_expiry(stop, halt, **change)
