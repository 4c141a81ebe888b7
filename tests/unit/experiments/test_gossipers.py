"""A ``Gossiper`` as a scenario's ``push``, and the setting ``repair``."""

from dataclasses import dataclass
from functools import partial

import pytest

import gossipbook as gb
from gossipbook import experiments
from gossipbook.experiments import preflight, scenario
from gossipbook.experiments.preflight import check_values
from gossipbook.experiments.worlds.__main__ import execute


@dataclass
class Picky(gb.sim.Gossiper):
    """Pushes an own entry, unless its number is skipped, and then sends a message."""

    skipped: list[int]

    def on_entry(self, entry, sender, hops):
        if sender is None and entry.seq not in self.skipped:
            self.push(self.links, entry)
            self.send(self.links, "done")

    def on_message(self, sender, kind, value):
        pass


class Greedy(Picky):
    def on_start(self):
        self.skipped.append(self.index)


class Broken(gb.sim.Gossiper):
    def on_start(self):
        len(self.index)


@dataclass
class Untyped(Broken):
    fanout: int = 1
    ttl = 2


BOUND = partial(Picky, skipped=[])
LOAD = {"load.seconds": 0.3, "load.orders_per_s": 20.0, "load.authors": 1}


def settings_of(push, **more):
    usual = scenario.defaults("simulated") | {"peers": 3, "warm_s": 1.0} | LOAD
    return usual | {"push": f"{__name__}:{push}", "repair": False} | more


def result_of(push, **more):
    return execute({"world": "simulated", "settings": settings_of(push, **more), "seed": 1})


@pytest.mark.parametrize(("push", "params"), [("Picky", {"params.skipped": []}), ("BOUND", {})])
def test_class_gets_its_params_and_its_messages_count_as_requests(push, params):
    result = result_of(push, **params)
    assert not {"push", "repair", *params} & {*result["unused"]}
    assert result["measures"]["requests_bytes"] == 4
    assert result["measures"]["behind_gaps"] == 0


@pytest.mark.parametrize("watch", [[], ["deliveries"]])
def test_run_without_repair_waits_briefly_and_counts_entries_behind_gaps(watch):
    measures = result_of("Picky", watch=watch, **{"params.skipped": [0]})["measures"]
    assert measures["behind_gaps"] == 2 * (measures["orders"] - 1) > 0
    assert measures["settled_s"] == float("inf")


@pytest.mark.parametrize(
    ("push", "more", "message"),
    [
        ("Greedy", {"params.skipped": []}, "peers share Greedy.skipped"),
        ("Broken", {}, "Broken.on_start of peer 0, at 0.000 s: TypeError"),
        ("BOUND", {"repair": "no"}, "repair = 'no'; give true or false"),
        ("BOUND", {"witnesses": 1}, "witnesses must fetch"),
    ],
)
def test_mistake_is_an_error_of_the_run(push, more, message):
    assert message in result_of(push, **more)["error"]


def test_missing_parameter_is_found_without_a_run():
    request = {"world": "simulated", "settings": {}, "seed": 1, "pickled": ""}
    result = execute(request | {"check": [settings_of("Picky")]})
    assert "missing a required argument: 'skipped'" in result["error"]


@pytest.mark.parametrize(
    ("name", "advice"),
    [
        ("fanuot", "; did you mean params.fanout?"),
        (
            "ttl",
            "; to make ttl one, use @dataclass and give the field a type, as in `ttl: int = 2`",
        ),
        ("other", ""),
    ],
)
def test_unknown_parameter_is_refused_with_those_of_the_class(name, advice, monkeypatch):
    request = {"world": "simulated", "settings": {}, "seed": 1}
    monkeypatch.setattr(preflight, "_ask", lambda _, check, dask: execute(request | check))
    sweep = {"push": ["default", f"{__name__}:Untyped"], f"params.{name}": [1, 2]}
    study = scenario.from_mapping({"follow": 1, "sweep": sweep})
    with pytest.raises(gb.UsageError, match=f"no function takes params.{name}") as caught:
        preflight.check_functions(study, None, context={}, dask=None)
    assert str(caught.value).splitlines()[1:] == [f"  Untyped takes fanout{advice}"]


def test_parameter_without_its_prefix_is_pointed_to_params():
    with pytest.raises(gb.UsageError, match=r"takes skipped, write params\.skipped"):
        scenario.from_mapping({"follow": 1, "push": Picky, "sweep": {"skipped": [1, 2]}})


def test_repair_timer_is_refused_without_repair():
    study = scenario.from_mapping({"follow": 1, "repair": False, "gossip": {"pull_us": 5}})
    with pytest.raises(gb.UsageError, match="repair = false replaces it"):
        check_values(study)


def test_object_instead_of_its_class_is_refused():
    with pytest.raises(gb.UsageError, match="give a function or a class"):
        scenario.from_mapping({"follow": 1, "sweep": {"push": [Picky([])]}})


@pytest.mark.long
def test_study_warns_once_of_gaps(tmp_path, capfd):
    class Late(gb.sim.Gossiper):
        def on_entry(self, entry, sender, hops):
            if sender is None and entry.seq:
                self.push(self.links, entry)

    study = {"peers": 2, "seeds": 1, "push": Late, "repair": False, "watch": ["deliveries"]}
    experiments.run(study | LOAD, results=tmp_path)
    printed = capfd.readouterr().err
    assert "warning: in 1 of 1 runs, gaps in logs hide" in printed
    assert "UserWarning" not in printed
    assert "note: runs of <Late> from a notebook or script are not reused\n" in printed
    assert "`inputs`" not in printed
