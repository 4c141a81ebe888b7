"""Each campaign with tiny windows really packs: its counts have packings, swaps and pages."""

import pytest
from campaigns.crash.faulty_io import unsupported_reason
from campaigns.fuzz.scenarios import opening, step
from campaigns.fuzz.script import ATTACKERS, Kind, play
from campaigns.measures.campaign import WrongMeasure
from campaigns.table import CAMPAIGNS

from gossipbook.experiments.worlds import _watching

SHORT_RUNS = {
    "schedules-tiny": {"seed": 0, "size": 3},
    "black-box-tiny": {"seed": 1, "size": 3},
    "open-tiny": {"seed": 0, "size": 2},
    "measures-tiny": {"seed": 0},
    "fuzz-tiny": {"seed": 0, "size": 10},
    "crash-tiny": {"seed": 0, "count": 3},
    "crash-scripts-tiny": {"seed": 0, "only": "recovering"},
    "stops-tiny": {"seed": 1, "only": "open:restart:path:all"},
    "network-tiny": {"seed": 0, "minutes": 0.01},
}


def test_every_tiny_campaign_has_a_short_run():
    assert SHORT_RUNS.keys() == {name for name in CAMPAIGNS if name.endswith("-tiny")}


@pytest.mark.long
# Ctrl-C in the campaign of stops leaves it to the end of the process to close a file.
@pytest.mark.filterwarnings("ignore::ResourceWarning")
@pytest.mark.parametrize("name", SHORT_RUNS)
def test_tiny_campaign_packs(name):
    if name.startswith("crash") and (reason := unsupported_reason()):
        pytest.skip(reason)
    counts = CAMPAIGNS[name].play(**SHORT_RUNS[name])
    assert min(counts["packings"], counts["swaps"], counts["packed pages"]) > 0, counts
    if name in ("crash-tiny", "stops-tiny"):
        assert min(counts["cache writes"], counts["cached starts"]) > 0, counts


REGRESSIONS = {
    "check_replay reads a root before its replay": ("fuzz-tiny", 118835536, {"size": 1}),
    "a replay has more steps than timers may fire": ("fuzz-tiny", 118835539, {"size": 5}),
    "a fork voids nearly all that a replay reads": ("fuzz-tiny", 1040651764153, {"size": 5}),
    "few entries hold many commands": ("fuzz-tiny", 1040651764174, {"size": 13}),
    "a replay delays settled_s of programs": ("measures-tiny", 412181809, {}),
    "a reader begins a replay earlier": ("measures-tiny", 412181818, {}),
    "catching up ends late after a replay": ("measures-tiny", 242853496705, {}),
    "excess links count against the link limit": ("fuzz-tiny", 941732559208, {}),
    "a fork's branches are equally long": ("measures-tiny", 441775476495, {}),
    "churn crashes a peer once the roots are equal": ("measures-tiny", 714569672371, {}),
    "the wait for equal books begins a replay": ("measures-tiny", 714569672357, {}),
}


@pytest.mark.long
@pytest.mark.parametrize("story", REGRESSIONS)
def test_seed_that_once_failed_passes(story):
    name, seed, options = REGRESSIONS[story]
    CAMPAIGNS[name].play(seed, **options)


@pytest.mark.long
def test_fuzzer_notices_excess_links_that_are_not_marked(monkeypatch):
    crowd = b"".join(step("link_attacker", number, 2) for number in range(len(ATTACKERS)))
    data = opening(Kind.TIGHT) + step("connect") + crowd
    play(data)
    monkeypatch.setattr(
        "gossipbook.gossip.overlay.peering.Peering._mark_excess_links", lambda _: None
    )
    with pytest.raises(AssertionError, match="links that are not excess"):
        play(data)


@pytest.mark.long
def test_wrong_time_of_a_longer_run_is_found_despite_a_shifted_replay(monkeypatch):
    def late_if_long(curves, name, wanted, *, since_s, measure=_watching.time_to_stabilize_s):
        is_long = name == "roots" and curves["second"][-1] > 4
        return measure(curves, name, wanted, since_s=since_s) + 0.1 * is_long

    monkeypatch.setattr(_watching, "time_to_stabilize_s", late_if_long)
    with pytest.raises(WrongMeasure, match=r"equal_s is 0\.5"):
        CAMPAIGNS["measures-tiny"].play(714569672357)


@pytest.mark.long
@pytest.mark.xfail(strict=True, raises=WrongMeasure, reason="a reader shifts when a peer packs")
def test_corruption_without_anti_entropy_is_measured_alike_with_a_reader():
    CAMPAIGNS["measures-tiny"].play(1062723188708)
