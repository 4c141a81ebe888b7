"""What cannot work is refused before any run starts, and what a function replaces is named."""

from pathlib import Path

import pytest

import gossipbook as gb
from gossipbook import experiments
from gossipbook.experiments import scenario
from gossipbook.experiments.preflight import check_values
from gossipbook.experiments.worlds import simulated
from gossipbook.experiments.worlds._settings import RunSettings


def genesis(peers): ...
def programs(peers, *, greed=1, **others): ...
def needy(peers, greed): ...
def play(cluster, random, rounds=1): ...
async def trader(peer): ...


PROGRAMS = {"genesis": genesis, "load.programs": programs, "load.seconds": 1}


@pytest.fixture(autouse=True)
def in_own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def unused(**document):
    """Check a scenario's functions in this process. Return the given settings that are unused."""
    (settings,) = scenario.from_mapping(document).combinations()
    return simulated.check(RunSettings(settings, 1)) & scenario.flat(document).keys()


@pytest.mark.parametrize(
    ("document", "message"),
    [
        ({"follow": 1, "seeds": 1_000_001}, "at most 1,000,000 runs"),
        ({"sweep": dict.fromkeys(("peers", "follow", "degree"), range(999))}, "1,000,000 runs"),
        ({"sweep": {"peers": range(10**30)}}, "at most 1,000,000 values"),
        ({"follow": 1, "peers": 100_001}, "at most 100,000"),
        ({"follow": 1, "at": [{"s": 0, "do": "join", "count": 10**9}]}, "at most 100,000"),
        ({**PROGRAMS, "peers": 1_001}, "with load.programs has at most 1,000"),
        ({**PROGRAMS, "topology": "ring"}, "topology = 'ring' does not apply"),
        ({**PROGRAMS, "cases": [{}, {"load.batch": 2}]}, "load.batch = 2 does not apply"),
        ({**PROGRAMS, "follow": 1}, "follow = 1 does not apply"),
        ({"follow": 1, "genesis": genesis}, "applies only to load.programs"),
        ({"follow": 1, "load.rest": True}, "other runs measure the traffic"),
        ({**PROGRAMS, "load.rest": True, "link.loss": 0.1}, "does not apply with link.loss = 0.1"),
        ({"follow": 1, "params": {"limits": {"low": 1}}}, "give a number, text or a list"),
        ({"follow": 1, "params": {"limits": [1, {"low": 1}]}}, "give a number, text or a list"),
        pytest.param({}, "nothing to do", marks=pytest.mark.long),
        pytest.param({"follow": 1, "params.a": 1}, "takes params.a", marks=pytest.mark.long),
    ],
)
def test_study_is_refused_before_any_run(document, message):
    with pytest.raises(gb.UsageError, match=message):
        experiments.run(document, results="results")
    assert not Path("results").exists()


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"genesis": "default"}, "needs genesis and load.seconds"),
        ({"load.seconds": 0}, "needs genesis and load.seconds"),
        ({"at": [{"s": 0, "do": "fork"}]}, "fork needs simulated peers"),
        ({"at": [{"s": 0, "do": play}]}, "play needs simulated peers"),
        ({"at": [{"s": 0, "do": "slow"}]}, "required.* 'ms'"),
        ({"watch": ["roots"]}, "'roots' is not available"),
        ({"play": play}, "exclude each other"),
        ({"load.programs": trader}, "load.programs is async"),
        ({"load.programs": needy}, "'greed'.* from params.NAME"),
    ],
)
def test_functions_are_checked_without_a_run(changes, message):
    with pytest.raises(gb.UsageError, match=message):
        unused(**PROGRAMS | changes)


def test_only_a_named_further_parameter_takes_a_value():
    params = dict.fromkeys(("greed", "peers", "others", "rounds", "random"), -1)
    others = {"params.peers", "params.others", "params.random"}
    assert unused(**PROGRAMS, params=params) == others | {"params.rounds"}
    assert unused(play=play, params=params) == others | {"params.greed"}


def test_programs_leave_settings_without_effect_unused():
    at = [{"s": 0, "do": "heal"}]
    assert unused(**PROGRAMS, apart_ms=5, markets=1, at=at) == {"apart_ms", "markets"}


@pytest.mark.parametrize(
    ("key", "replaced"),
    [
        ("push", "gossip.fanout"),
        ("topology", "gossip.link_limit"),
        ("link.function", "regions"),
        ("play", "follow"),
    ],
)
def test_setting_that_a_function_replaces_is_refused_unless_another_run_applies_it(key, replaced):
    def warnings(*functions):
        return check_values(scenario.from_mapping({replaced: 2, "sweep": {key: functions}}))

    cause = f"{key} = 'a:b' replaces it"
    warning = f"warning: in some runs, {replaced} has no effect: {cause}"
    assert warnings("default", "a:b") == [warning]
    assert warnings("default") == []
    with pytest.raises(gb.UsageError, match=f"no run used {replaced} = 2; .*\n  {cause}"):
        warnings("a:b")


def test_more_authors_than_any_run_has_peers_are_refused():
    study = {"load": {"seconds": 1, "authors": 8}}
    assert check_values(scenario.from_mapping(study | {"sweep": {"peers": [4, 8]}})) == []
    with pytest.raises(gb.UsageError, match="no run has more than 4 peers"):
        check_values(scenario.from_mapping(study | {"peers": 4}))
