"""A run says what limits its result, and a command shows that with the rows that it ran."""

import json
from math import inf

import pytest
from support.repetition import repeated

import gossipbook as gb
from gossipbook.experiments import command_line, scenario
from gossipbook.experiments.worlds import _overtime, simulated
from gossipbook.experiments.worlds.__main__ import execute
from gossipbook.experiments.worlds._links import links
from gossipbook.experiments.worlds._settings import RunSettings

THERE = {"regions": [0, 1], "latency_ms": [90, 90]}
ONE_WAY = {"s": 0, "do": "split", "one_way": True}
BACK = {"regions": [1, 0], "latency_ms": [30, 30]}
RULED = {"regions": 2, "between": [THERE]}
RING = {"peers": 4, "topology": "ring", "degree": 2}
AROUND = [THERE | {"regions": [region, (region + 1) % 4]} for region in range(4)]
LATENCY = {"link.latency_ms": [20, 80]}


def settings_of(**changes):
    small = {"peers": 2, "warm_s": 1, "load.seconds": 0.1}
    return RunSettings(scenario.defaults("simulated") | small | scenario.flat(changes), 1)


def lossy(sender, receiver):
    return gb.Link(loss=0.2, tcp=True)


def worsen(cluster, random):
    cluster.set_link(lossy(0, 1))


def distinct_books(cluster):
    return {"distinct": len({peer.root for peer in cluster.correct_peers})}


def command(*words):
    with pytest.raises(SystemExit) as end:
        command_line.main(list(map(str, words)))
    assert not end.value.code


@pytest.mark.parametrize(
    ("rules", "back_s"), [([THERE], 0.09), ([THERE, BACK], 0.03), ([BACK, THERE], 0.03)]
)
def test_rule_applies_to_both_directions_unless_the_other_has_its_own(rules, back_s):
    settings = settings_of(regions=2, between=rules)
    link = links(settings)
    assert (link(0, 1).latency[0], link(1, 0).latency[0]) == (0.09, back_s)
    assert not settings.warnings


@pytest.mark.parametrize(
    ("changes", "text"),
    [
        ({"link": {"tcp": True, "loss": 0.11}}, "beyond the model's range"),
        ({"link.function": f"{__name__}:lossy"}, "beyond the model's range"),
        ({"at": [{"s": 0, "do": f"{__name__}:worsen"}]}, "beyond the model's range"),
        ({"link.tcp": True, "regions": 2, "between": [THERE | {"loss": 0.2}]}, "model's range"),
        ({"at": [{"s": 0, "do": do} for do in ("split", "split", "heal")]}, "replaces an earlier"),
        ({"at": [{"s": 0, "do": "split"}]}, "the run itself healed a partition"),
        ({"repair": False, "link.loss": 1.0}, "the limit of 10 s cut short settled_s"),
    ],
)
@pytest.mark.long
def test_run_warns_once(changes, text):
    settings = settings_of(**changes)
    simulated.run(settings, 1)
    (warning,) = settings.warnings
    assert text in warning and not settings.ignored


@pytest.mark.long
@pytest.mark.parametrize(
    ("changes", "name", "cause"),
    [
        ({"regions": 2}, "regions", "set apart_ms or between"),
        ({"regions": 2, "between": [THERE, THERE]}, "between.0.regions", "a later rule"),
        (RULED | {"apart_ms": 5}, "apart_ms", "between replaces it"),
        (RULED | RING | {"regions": 4, "apart_ms": 5, "between": AROUND}, "apart_ms", "between"),
        (RULED | LATENCY, "link.latency_ms", "between replaces it"),
        (RULED | LATENCY | RING, "link.latency_ms", "between replaces it"),
        (RULED | {"link.loss": 0.1, "between": [THERE | {"loss": 0}]}, "link.loss", "between"),
        ({"regions": 3, "between": [THERE | {"regions": [0, 2]}]}, "between.0.regions", "no peer"),
        ({"at": [{"s": 0, "do": "churn"}]}, "at.0.do", "churn has crashed no peer"),
        ({"watch": ["finality"]}, "watch", "set witnesses"),
        ({"at": [{"s": 0, "do": "heal"}]}, "at.0.do", "no partition"),
        ({"at": [{"s": 0, "do": "restart"}]}, "at.0.do", "no peer that is down"),
        ({"at": [{"s": 0, "do": "slow", "ms": ms} for ms in (20, 0)]}, "at.1.do", "add up"),
        ({"at": [{"s": 0, "do": "slow", "ms": 0, "every_s": 0.1}]}, "at.0.do", "add up"),
        ({"at": [{"s": 0, "do": "slow", "ms": 20, "count": 0}]}, "at.0.do", "selects no peer"),
        ({"at": [{"s": 0, "do": "slow", "ms": 20, "share": 0}]}, "at.0.do", "selects no peer"),
        (
            {"peers": 4, "at": [ONE_WAY | {"bridge": 1}, {"s": 0, "do": "heal"}]},
            "at.0.one_way",
            "has a bridge",
        ),
    ],
)
def test_setting_without_effect_counts_as_unused(changes, name, cause):
    result = execute({"world": "simulated", "settings": settings_of(**changes), "seed": 1})
    (warning,) = result["warnings"]
    assert name in result["unused"]
    assert warning.startswith(f"{name} has no effect: ") and cause in warning


@pytest.mark.long
@pytest.mark.parametrize(
    "changes",
    [{}, {"link.loss": 0.1}, LATENCY | {"peers": 3}, LATENCY | {"at": [{"s": 0, "do": "join"}]}],
)
def test_rule_that_replaces_no_given_setting_on_every_link_gets_no_warning(changes):
    settings = settings_of(**RULED, **changes)
    simulated.run(settings, 1)
    assert not settings.warnings


@pytest.mark.long
def test_slowdown_that_is_ended_as_advised_gets_no_warning():
    settings = settings_of(at=[{"s": 0, "do": "slow", "ms": ms, "share": 1} for ms in (20, -20)])
    simulated.run(settings, 1)
    assert not settings.warnings


@pytest.mark.parametrize("link", [{"tcp": True, "loss": 0.1}, {"loss": 0.3}])
def test_link_within_its_models_range_gets_no_warning(link):
    settings = settings_of(link=link)
    links(settings)
    assert not settings.warnings


@pytest.mark.long
def test_limit_that_cuts_a_measure_short_names_the_setting_that_helps(monkeypatch):
    monkeypatch.setattr(_overtime, "LIMIT_S", 1.0)
    crash = {"at": [{"s": 0.1, "do": "crash"}], "watch": ["links"]}
    brief, patient = settings_of(**crash), settings_of(**crash, load={"rest_s": 20})
    assert simulated.run(brief, 1)["detected_s"] == [inf]
    (warning,) = brief.warnings
    assert "cut short detected_s" in warning and "load.rest_s" in warning
    assert simulated.run(patient, 1)["detected_s"] < [20] and not patient.warnings


@pytest.mark.long
def test_own_measures_that_the_limit_has_postponed_get_a_warning(monkeypatch):
    monkeypatch.setattr(_overtime, "LIMIT_S", 1.0)
    crash = {"at": [{"s": 0.1, "do": "crash"}], "watch": ["links"]}
    settings = settings_of(**crash, measures=f"{__name__}:distinct_books")
    simulated.run(settings, 1)
    assert any("your `measures` saw the cluster" in warning for warning in settings.warnings)


@pytest.mark.long
def test_endless_churn_does_not_keep_a_run_waiting():
    churn = {"s": 0, "do": "churn", "share_per_s": 0.2, "down_s": 0.5}
    settings = settings_of(peers=8, load={"seconds": 2}, at=[churn], watch=["links", "joins"])
    assert simulated.run(settings, 1)["joined_s"] and not settings.warnings


@pytest.mark.long
@pytest.mark.parametrize("seed", repeated([1, 2, 3], in_ci=1))
def test_own_measures_get_equal_books_although_churn_goes_on(seed):
    churn = {"at": [{"s": 0, "do": "churn", "share_per_s": 0.2}], "watch": ["links", "joins"]}
    own = f"{__name__}:distinct_books"
    settings = settings_of(peers=4, load={"seconds": 2}, measures=own, **churn)
    assert simulated.run(settings, seed)["distinct"] == 1


@pytest.mark.long
def test_partition_that_the_scenario_leaves_open_has_no_recovery():
    settings = settings_of(at=[{"s": 0, "do": "split"}], watch=["roots"])
    assert simulated.run(settings, 1)["equal_s"] == inf


@pytest.mark.long
def test_run_and_show_each_warn_once(tmp_path, capsys):
    file = tmp_path / "tcp.toml"
    file.write_text("peers = 2\nseeds = 2\nfollow = 1\nlink = { tcp = true, loss = 0.2 }")
    for verb in "run", "show":
        command(verb, file)
        assert capsys.readouterr().err.count("in 2 of 2 runs, TCP links lose more than 10 %") == 1


@pytest.mark.long
def test_command_shows_what_it_ran_although_its_files_are_gone(tmp_path, capsys, monkeypatch):
    def complete_and_delete(*arguments, complete=command_line.complete, **options):
        problems = complete(*arguments, **options)
        for path in tmp_path.glob("hops.*"):
            path.unlink()
        return problems

    monkeypatch.setattr(command_line, "complete", complete_and_delete)
    file = tmp_path / "hops.toml"
    file.write_text('peers = 2\nseeds = 1\nfollow = 1\nshow.y = ["hops"]')
    command("--json", tmp_path / "all.json", "--only", file)
    assert "hops on longest" in " ".join(capsys.readouterr().out.split())
    assert json.loads((tmp_path / "all.json").read_text())[str(file)][0]["hops"] == [1]
