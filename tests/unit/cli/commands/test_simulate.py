"""`gossipbook simulate`: peers converge, every fault takes effect, and failures are reported."""

import json

import pytest
from click.testing import CliRunner
from support.repetition import distinct

import gossipbook as gb
from gossipbook.cli.app import gossipbook
from gossipbook.cli.demo import scenario

OTHER_NETWORKS = ["--peers=3"], ["--markets=1"], ["--loss=0.4"], ["--peers=40", "--orders=20"]
SMALL = ["simulate", "--peers", "4", "--orders", "80", "--markets", "2"]


def run(*options):
    return CliRunner().invoke(gossipbook, [*SMALL, *options])


@pytest.mark.long
def test_correct_peers_converge_and_same_seed_gives_same_output():
    first, second = run("--seed", "3"), run("--seed", "3")
    assert first.exit_code == 0, first.stderr
    assert first.stdout == second.stdout
    words = ("cut off", "heals", "joins", "loses power", "starts again", "two histories", "agree")
    places = [first.stdout.index(word) for word in words]
    assert places == sorted(places)
    assert "a naive replay" in first.stdout
    assert "\ntrades rolled back " in first.stdout


@pytest.mark.long
def test_json_result_goes_to_stdout_and_narration_to_stderr():
    result = run("--json")
    assert result.exit_code == 0, result.stderr
    assert "cut off" in result.stderr
    (line,) = result.stdout.splitlines()
    outcome = json.loads(line)
    assert outcome["ok"] is True
    assert outcome["failure"] == ""
    assert outcome["orders"] == 80
    assert outcome["bytes_per_order"] > 100  # an entry alone takes about 180
    # A tenth, plus those cut by the partition.
    assert outcome["messages_lost"] > outcome["messages"] // 20
    assert outcome["undone_per_order"] > 0
    assert len(outcome["trace_hash"]) == 64
    assert {peer["trades"] for peer in outcome["peers"] if peer["correct"]} == {outcome["trades"]}
    assert outcome["final_trades_busted"] == 0 < outcome["trades_taken_back"]
    peers = outcome["peers"]
    assert [peer["peer"] for peer in peers] == [0, 1, 2, 3, 4]  # four, and the one that joined
    assert [peer["peer"] for peer in peers if not peer["correct"]] == [2]
    assert {peer["root"] for peer in peers if peer["correct"]} == {outcome["root"]}
    assert all(count == 1 for count in outcome["proofs"])
    assert set(peers[0]) == {
        "peer", "peer_id", "correct", "entries", "trades", "busted", "final", "root"
    }  # fmt: skip


@pytest.mark.long
@pytest.mark.parametrize("options", distinct(OTHER_NETWORKS, in_ci=1))
def test_small_large_and_lossy_networks_converge(options):
    result = run(*options)
    assert result.exit_code == 0, result.stderr


@pytest.mark.long
@pytest.mark.parametrize("what", ["book", "trades"])
def test_memory_corruption_after_convergence_fails_the_run(monkeypatch, what):
    """The corruption is injected after hashing, so comparing Merkle roots alone would miss it."""
    converge = gb.sim.Cluster.run_until_converged

    def converge_then_corrupt(cluster, deadline):
        converge(cluster, deadline)
        for side in ("sell", "buy"):  # history before the last checkpoint is not checked
            cluster.submit(0, gb.LimitOrder("BTC-USD", side, price="1", quantity=1))
        converge(cluster, deadline)
        assert cluster.corrupt(1, "BTC-USD", what)

    monkeypatch.setattr(gb.sim.Cluster, "run_until_converged", converge_then_corrupt)
    result = run()
    assert result.exit_code == 1
    assert "FAILED" in result.stderr
    assert "peer" in result.stderr
    assert "peers agree" not in result.stdout
    assert "hold the same books" not in result.stdout


@pytest.mark.long
def test_missing_fork_proof_fails_the_run(monkeypatch):
    """Equal Merkle roots are not enough: every correct peer must also hold the fork proof."""
    monkeypatch.setattr(gb.sim.Cluster, "equivocate", lambda cluster, index, branches: None)
    result = run()
    assert result.exit_code == 1
    assert "peer 0 holds no fork proof" in result.stderr


@pytest.mark.long
def test_convergence_timeout_exits_with_1(monkeypatch):
    monkeypatch.setattr(scenario, "CONVERGENCE_DEADLINE_S", 0.0)
    result = run()
    assert result.exit_code == 1
    assert "not converged" in result.stderr


@pytest.mark.parametrize(
    "options", [("--orders", "5"), ("--loss", "1"), ("--latency", "50", "5"), ("--markets", "99")]
)
def test_bad_values_exit_with_2(options):
    assert run(*options).exit_code == 2
