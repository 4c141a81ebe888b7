"""The scenario without witnesses: it shows every chapter, or fails."""

import json
import re

import pytest
from click.testing import CliRunner
from support.repetition import repeated

import gossipbook as gb
from gossipbook.cli.app import gossipbook
from gossipbook.cli.demo import screen
from gossipbook.cli.demo.convergence import VISIBLE_REPAIR, ConvergenceScenario

pytestmark = pytest.mark.long
SMALL = ["simulate", "--peers", "4", "--orders", "80", "--markets", "1"]


def run(*options):
    return CliRunner().invoke(gossipbook, [*SMALL, "--no-witnesses", *options])


def test_story_has_every_chapter_in_order_and_no_word_of_finality():
    result = run()
    assert result.exit_code == 0, result.stderr
    story = re.search(
        r"(?s)peer 3 cut off.*peer 0 has the root (?P<here>\w+), and peer 3 has (?P<there>\w+)"
        r".*heals.*all 4 peers have the root \w+; trades rolled back by the merge: [1-9]"
        r".*joins.*loses power.*starts again.*two histories"
        r".*4 peers hold the proof of peer 2's fork, and have the root (?P<root>\w+)"
        r".*memory fault.*Merkle roots (?P<corrupt>\w+) and (?P=root)"
        r".*repairs its book.*its root is (?P=root).*the root is (?P=root)",
        result.stdout,
    )
    assert story, result.stdout
    assert story["here"] != story["there"]
    assert story["corrupt"] != story["root"]
    assert "final" not in result.stdout


def test_json_has_the_keys_of_a_run_with_witnesses():
    plain = json.loads(run("--json").stdout)
    witnessed = json.loads(CliRunner().invoke(gossipbook, [*SMALL, "--json"]).stdout)
    assert list(plain) == list(witnessed)
    assert list(plain["peers"][0]) == list(witnessed["peers"][0])
    assert plain["orders"] == 80
    assert {peer["final"] for peer in plain["peers"]} == {0}


@pytest.mark.parametrize("seed", repeated(["1", "2", "3"], in_ci=1))
def test_few_orders_at_few_peers_still_show_a_rollback(seed):
    result = run("--peers", "3", "--orders", "40", "--seed", seed)
    assert result.exit_code == 0, result.stderr


# ---------------------------------------------------------------- skipped chapters


def assert_skipped(result, words):
    assert result.exit_code == 1
    assert "FAILED: the peers converged, but the run skipped a chapter: " in result.stderr
    assert words in result.stderr
    assert "peers agree" not in result.stdout


def test_run_without_a_corrupt_book_fails(monkeypatch, tmp_path):
    monkeypatch.setattr(gb.sim.Cluster, "corrupt", lambda cluster, index, market: "")
    page = tmp_path / "story.html"
    assert_skipped(run("--page", str(page)), "no corrupt book was found by its root")
    assert "This run has failed" in page.read_text("utf-8")
    assert "memory fault" not in page.read_text("utf-8")


def test_run_without_two_roots_fails(monkeypatch):
    monkeypatch.setattr(gb.sim.faults.Partition, "begin", lambda fault, cluster: None)
    assert_skipped(run(), "the sides of the partition had the same root")


def test_run_without_a_rollback_fails(monkeypatch):
    """Orders that only rest make the roots differ, but cannot conflict."""
    bid = gb.LimitOrder("BTC-USD", "buy", price=1, quantity=1)
    monkeypatch.setattr(gb.sim.order_flow.OrderFlow, "next", lambda flow, index: bid)
    monkeypatch.setattr(ConvergenceScenario, "_stage_a_conflict", lambda scenario, cluster: None)
    assert_skipped(run("--json"), "chapter: the partition rolled back no trade of a correct peer;")


def test_run_without_a_fork_proof_fails(monkeypatch):
    monkeypatch.setattr(gb.sim.Cluster, "equivocate", lambda cluster, index, branches: None)
    result = run()
    assert result.exit_code == 1
    assert "peer 0 holds no fork proof" in result.stderr


# ---------------------------------------------------------------- the displays


@pytest.fixture(scope="module")
def watched():
    """A finished scenario, its result, and the status lines after each sentence in a pause."""
    genesis = gb.Genesis("tea", [gb.Market("TEA")])
    cluster = gb.sim.Cluster(genesis, peers=4, seed=1, watched=True, config=VISIBLE_REPAIR)
    summaries = {}

    def watch(*_):
        if not scenario.is_trading:
            summaries.setdefault(scenario.narration[-1][1], []).append(screen.summary(scenario))

    scenario = ConvergenceScenario(cluster, orders=300, seed=1, pause_ms=(10, 30), show=watch)
    cluster.on_step(watch)
    return scenario, scenario.run("peers start"), summaries


@pytest.mark.parametrize(
    ("words", "books"),
    [
        ("have diverged", "2 different books"),
        ("all 4 peers have the root", "one book"),
        ("hold the same entries", "2 different books"),
        ("repairs its book", "one book"),
    ],
)
def test_status_line_agrees_with_the_narration(watched, words, books):
    *_, summaries = watched
    (lines,) = [lines for sentence, lines in summaries.items() if words in sentence]
    assert books in lines[len(lines) // 2]


def test_table_counts_the_rollbacks_that_the_total_counts(watched):
    scenario, result, _ = watched
    shown = [row["busted"] for row in scenario.for_tables(result)["peers"]]
    assert shown.pop(2) is None, "the peer that has forked"
    total = result["trades_taken_back"]
    assert 0 < max(shown) <= total <= sum(shown) <= 2 * total  # a trade has two sides
    assert result["peers"][4]["busted"] == scenario.harness.peers[4].statistics().busted_trades
