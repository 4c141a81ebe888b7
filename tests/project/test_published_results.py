"""The examples' studies reproduce two published results, as docs/design/validation.md states."""

import shutil
import tomllib
from math import exp, sqrt
from statistics import fmean

import pytest
from support.programs import ROOT

from gossipbook import experiments

pytestmark = pytest.mark.long


@pytest.fixture
def example(tmp_path, monkeypatch):
    """Return a function that enters a copy of an example's folder, and returns a scenario of it."""

    def enter(folder, name):
        monkeypatch.chdir(shutil.copytree(ROOT / "examples" / folder, tmp_path / folder))
        return tomllib.loads((tmp_path / folder / name).read_text())

    return enter


@pytest.mark.release
def test_blind_push_follows_the_residue_law(example):
    """If each informed peer pushes m times, the share s that is missed solves s = exp(-m (1 - s)).

    Among N peers, one rumour's residue is asymptotically normal. Each informed peer misses a given
    one with probability exp(-m / N), and each further miss prevents m pushes, which gives the
    variance s (1 - s) / (N (1 - m s)). The bound is four standard errors, of which the bias
    of a network as small as 32 peers takes half of one.
    """
    scenario = example("study", "rumours.toml")
    scenario |= {"sweep": {"params.pushes": [2, 3]}, "seeds": 2}
    peers = scenario["peers"]
    rumours = peers * scenario["seeds"]
    rows = experiments.run(scenario, results="results").rows
    for pushes in 2, 3:
        law = 0.0
        for _ in range(100):
            law = exp(-pushes * (1 - law))
        standard_error = sqrt(law * (1 - law) / (peers * (1 - pushes * law)) / rumours)
        measured = fmean(row["residue"] for row in rows if row["params.pushes"] == pushes)
        assert measured == pytest.approx(law, abs=4 * standard_error), f"{pushes} pushes"


@pytest.mark.release
def test_constrained_traders_reach_97_per_cent_efficiency_on_quick_links(example):
    scenario = example("zero_intelligence", "study.toml")
    for key in "sweep", "cases", "small", "show":
        del scenario[key]
    scenario |= {"link": {"latency_ms": [1, 1]}, "seeds": 3}
    rows = experiments.run(scenario, results="results").rows
    assert 97 <= fmean(row["efficiency"] for row in rows) <= 100
