"""Each variant with tiny windows really packs: its counts have packings, swaps and pages."""

import pytest
from campaigns.crash.faulty_io import unsupported_reason
from campaigns.fuzz.scenarios import opening, step
from campaigns.fuzz.script import ATTACKERS, Kind, play
from campaigns.measures.campaign import Activity, WrongMeasure
from campaigns.table import CAMPAIGNS
from support.edits import Edit, plant
from support.repetition import release_except

SHORT_RUNS = {
    "schedules": {"seed": 0, "size": 3},
    "black-box": {"seed": 1, "size": 3},
    "open": {"seed": 0, "size": 2},
    "measures": {"seed": 0},
    "fuzz-scripts": {"seed": 0, "size": 10},
    "crash": {"seed": 0, "count": 3},
    "crash-scripts": {"seed": 0, "only": "recovering"},
    "stops": {"seed": 1, "only": "open:restart:path:all"},
    "network": {"seed": 0, "size": 1},
}


def test_every_tiny_campaign_has_a_short_run():
    assert SHORT_RUNS.keys() == {name for name in CAMPAIGNS if "tiny" in CAMPAIGNS[name].variants}


@pytest.mark.long
# Ctrl-C in the campaign of stops leaves it to the end of the process to close a file.
@pytest.mark.filterwarnings("ignore::ResourceWarning")
@pytest.mark.parametrize("name", release_except(SHORT_RUNS, "schedules", "crash"))
def test_tiny_campaign_packs(name):
    if name.startswith("crash") and (reason := unsupported_reason()):
        pytest.skip(reason)
    counts = CAMPAIGNS[name].function("tiny")(**SHORT_RUNS[name])
    assert min(counts["packings"], counts["swaps"], counts["packed pages"]) > 0, counts
    if name in ("crash", "stops"):
        assert min(counts["cache writes"], counts["cached starts"]) > 0, counts


REGRESSIONS = {
    "check_replay reads a root before its replay": ("fuzz-scripts", 118835536, {"size": 1}),
    "a replay has more steps than timers may fire": ("fuzz-scripts", 118835539, {"size": 5}),
    "a fork voids nearly all that a replay reads": ("fuzz-scripts", 1040651764153, {"size": 5}),
    "few entries hold many commands": ("fuzz-scripts", 1040651764174, {"size": 13}),
    "a replay delays settled_s of programs": ("measures", 412181809, {}),
    "a reader begins a replay earlier": ("measures", 412181818, {}),
    "catching up ends late after a replay": ("measures", 242853496705, {}),
    "a fork's branches are equally long": ("measures", 441775476495, {}),
    "churn crashes a peer once the roots are equal": ("measures", 714569672371, {}),
    "the wait for equal books begins a replay": ("measures", 714569672357, {}),
}


@pytest.mark.long
@pytest.mark.release
@pytest.mark.parametrize("story", REGRESSIONS)
def test_seed_that_once_failed_passes(story):
    name, seed, options = REGRESSIONS[story]
    CAMPAIGNS[name].function("tiny")(seed, **options)


@pytest.mark.long
def test_fuzzer_notices_excess_links_that_are_not_marked(monkeypatch):
    crowd = b"".join(step("link_attacker", number, 2) for number in range(len(ATTACKERS)))
    data = opening(Kind.TIGHT) + step("connect") + crowd
    play(data)
    plant(Edit("Peering._mark_excess_links", ..., "pass"), monkeypatch)
    with pytest.raises(AssertionError, match="links that are not excess"):
        play(data)


@pytest.mark.long
@pytest.mark.release
def test_wrong_time_of_a_longer_run_is_found_despite_a_shifted_replay(monkeypatch):
    late_if_long = Edit(
        "_watching.time_to_stabilize_s",
        "return round(",
        'since_s -= 0.1 if name == "roots" and curves["second"][-1] > 4 else 0\nreturn round(',
    )
    plant(late_if_long, monkeypatch)
    monkeypatch.setattr(  # so that the longer run has other replays, whatever the seed plays
        "campaigns.measures.campaign._activity_of",
        lambda scenario: Activity([], replays=[scenario.get("load.rest_s")]),
    )
    with pytest.raises(WrongMeasure, match=r"equal_s is [\d.]+, but [\d.]+ in its recount"):
        CAMPAIGNS["measures"].function("tiny")(714569672357)


@pytest.mark.long
@pytest.mark.xfail(strict=True, raises=WrongMeasure, reason="a reader shifts when a peer packs")
def test_corruption_without_anti_entropy_is_measured_alike_with_a_reader():
    CAMPAIGNS["measures"].function("tiny")(1062723188708)
