"""Annotations that cannot be evaluated do not break a user's function or class."""

import pickle
import re
import sys
from types import ModuleType
from typing import get_type_hints

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from support.programs import ROOT

import gossipbook as gb
from gossipbook import testing
from gossipbook.experiments import scenario
from gossipbook.experiments.worlds import simulated
from gossipbook.experiments.worlds._settings import RunSettings
from gossipbook.util.annotations import signature_of, without_annotations

SOURCE = """
import copy
import threading
from dataclasses import dataclass
from functools import cache, partial, wraps
from typing import NamedTuple

import gossipbook as gb

unsendable = threading.Lock()
calls = []

def logged(function: Missing) -> Missing:
    @wraps(function)
    def call(*arguments: Missing, **options: Missing):
        return function(*arguments, **options)
    return call

def plain(sender: Missing, author: gb.Missing, candidates: "a" | None, random, *, k: Missing = 1):
    return candidates[:k]

decorated, bound = logged(plain), partial(plain, k=2)

class Chooser:
    def __call__(self, sender, author, candidates, random, k: Missing = 1) -> list[Missing]:
        return candidates[:k]

instance = Chooser()
method, cached = instance.__call__, cache(plain)

class Seen(NamedTuple):
    entry: Missing

@dataclass
class Fields(gb.sim.Gossiper):
    k: Missing = 1
    other: list[Missing] | None = None

    def on_entry(self, entry: Missing, sender: Missing, hops: Missing) -> Missing:
        self.push(self.links[: self.k], Seen(entry).entry)

class Note:
    text: Missing

class Constructor(gb.sim.Gossiper):
    k: Missing

    def __init__(self, k: Missing = 1):
        self.k = k

    def on_entry(self, entry: Missing, sender, hops):
        copy.copy(Note())  # Python caches something in the class, which its annotations can reach
        self.push(self.links[: self.k], entry)

def event(cluster: Missing, random: Missing, note: Missing):
    calls.append(note)

def report(cluster: Missing) -> Missing:
    return {"calls": calls}

def pair(peers: Missing, degree, random) -> Missing:
    return [(0, 1)]

async def program(peer: Missing, unused: "a" | None = None) -> gb.Missing:
    await peer.submit(gb.LimitOrder("TEA", "buy", price=1, quantity=1))

def holds(peers: Missing, unused: "a" | None = None) -> gb.Missing:
    calls.append(isinstance(peers, list))

def by_name(fixture: Missing, schedule: Missing) -> None:
    calls.append((fixture, schedule.peers))

def by_attribute(fixture: gb.Missing, schedule: gb.Missing) -> None:
    by_name(fixture, schedule)

def by_text(fixture, schedule: "a" | None) -> None:
    by_name(fixture, schedule)

wrapped = logged(by_name)
"""
GENESIS = gb.Genesis("demo", [gb.Market("TEA")])


@pytest.fixture(params=["ideas", "__main__"])
def user(request, monkeypatch):
    """The user's code: in a module, or in a script, from which a study pickles it."""
    module = ModuleType(request.param)
    monkeypatch.setitem(sys.modules, request.param, module)
    exec(SOURCE, vars(module))
    return module


def test_signature_has_the_names_and_defaults(user):
    parameters = signature_of(user.Fields).parameters
    assert {name: item.default for name, item in parameters.items()} == {"k": 1, "other": None}
    assert list(signature_of(user.decorated, follow_wrapped=False).parameters) == [
        "arguments",
        "options",
    ]


def test_copy_without_annotations_keeps_defaults_and_variables(user):
    assert without_annotations(user.plain)(0, 0, [5, 6], None) == [5]
    copy = without_annotations(user.event)
    copy(None, None, "called")
    assert (copy.__name__, copy.__annotations__, user.calls) == ("event", {}, ["called"])


@pytest.mark.parametrize("name", ["plain", "decorated", "bound", "instance", "method", "cached"])
def test_cluster_checks_the_arguments_of_push_targets(user, name):
    gb.sim.Cluster(GENESIS, peers=1, push_targets=getattr(user, name))
    with pytest.raises(gb.UsageError, match="give a function that takes"):
        gb.sim.Cluster(GENESIS, peers=1, push_targets=user.report)


@pytest.mark.long
@pytest.mark.parametrize("name", ["plain", "decorated", "instance", "Fields", "Constructor"])
def test_study_checks_and_calls_the_users_functions(user, name):
    pytest.importorskip("cloudpickle")
    study = {"peers": 2, "warm_s": 0.5, "follow": 1, "repair": False, "params": {"k": 1}}
    study |= {"push": getattr(user, name), "topology": user.pair, "measures": user.report}
    loaded = scenario.from_mapping(study | {"at": [{"s": 0, "do": user.event, "note": 7}]})
    (values,) = loaded.combinations()
    settings = RunSettings(values, 1, loaded.pickled)
    assert simulated.check(settings) == set()
    found = simulated.run(settings, 1)
    assert found["calls"] == [7] and found["worst_s"] < 0.1


def test_pickling_leaves_the_users_annotations_alone(user):
    pytest.importorskip("cloudpickle")
    loaded = scenario.from_mapping({"follow": 1, "push": user.bound, "measures": user.report})
    sent = pickle.loads(bytes.fromhex(loaded.pickled))[0]["<partial>"]
    assert sent(0, 0, [5, 6, 7], None) == [5, 6]
    user.Missing = int
    assert get_type_hints(user.report) == {"cluster": int, "return": int}


def test_class_with_an_unknown_bound_can_be_sent(user):
    pytest.importorskip("cloudpickle")
    exec("class Box[T: Missing]:\n    def __call__(self, cluster): return {'n': 1}", vars(user))
    loaded = scenario.from_mapping({"follow": 1, "measures": user.Box()})
    assert pickle.loads(bytes.fromhex(loaded.pickled))[0]["<Box>"](None) == {"n": 1}


@pytest.mark.parametrize("name", ["by_name", "by_attribute", "by_text", "wrapped"])
def test_given_schedules_calls_the_users_test(user, name):
    decorate = testing.given_schedules(st.just(testing.Schedule(2, seed=1)))
    settings(max_examples=1, database=None)(decorate(getattr(user, name)))(fixture=7)
    assert user.calls == [(7, 2)]


def test_runner_calls_the_users_program_invariant_and_check(user):
    functions = {"invariant": user.holds, "check": user.holds}
    testing.run_programs(testing.Schedule(1), GENESIS, {0: user.program}, rest=True, **functions)
    assert set(user.calls) == {False, True}


def test_only_the_helper_reads_the_signature_of_a_users_function():
    sources = (ROOT / "gossipbook").rglob("*.py")
    use = re.compile(r"inspect\.signature\(|from inspect import .*\bsignature\b")
    readers = {path.name for path in sources if use.search(path.read_text("utf-8"))}
    assert readers == {"annotations.py", "opening.py"}  # the latter reads that of open_peer
