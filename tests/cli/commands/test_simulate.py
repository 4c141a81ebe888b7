"""`gossipbook simulate`: the story ends well, every fault bites, and a bad end is told."""

import json

import pytest
from click.testing import CliRunner

import gossipbook as gb
from gossipbook.cli.app import gossipbook
from gossipbook.cli.demo import scenario

OTHER_WORLDS = ["--peers=3"], ["--markets=1"], ["--loss=0.4"], ["--peers=40", "--orders=20"]
SMALL = ["simulate", "--peers", "4", "--orders", "80", "--markets", "2"]


def run(*options):
    return CliRunner().invoke(gossipbook, [*SMALL, *options])


@pytest.mark.long
def test_all_correct_peers_end_equal_and_the_same_seed_gives_the_same_words():
    first, second = run("--seed", "3"), run("--seed", "3")
    assert first.exit_code == 0, first.stderr
    assert first.stdout == second.stdout
    words = ("cut off", "heals", "joins", "loses power", "starts again", "two histories", "agree")
    places = [first.stdout.index(word) for word in words]
    assert places == sorted(places)
    assert "a naive replay" in first.stdout


def test_json_tells_the_ending_and_the_story_goes_to_stderr():
    result = run("--json")
    assert result.exit_code == 0, result.stderr
    assert "cut off" in result.stderr
    (line,) = result.stdout.splitlines()
    told = json.loads(line)
    assert told["ok"] is True
    assert told["failure"] == ""
    assert told["orders"] == 80
    assert told["bytes_per_order"] > 100  # an entry alone takes about 180
    assert told["messages_lost"] > told["messages"] // 20  # a tenth, and a partition besides
    assert told["undone_per_order"] > 0
    assert len(told["trace_hash"]) == 64
    assert {peer["trades"] for peer in told["peers"] if peer["correct"]} == {told["trades"]}
    assert told["final_trades_busted"] == 0 < told["trades_taken_back"]
    peers = told["peers"]
    assert [peer["peer"] for peer in peers] == [0, 1, 2, 3, 4]  # four, and the one that joined
    assert [peer["peer"] for peer in peers if not peer["correct"]] == [2]
    assert {peer["root"] for peer in peers if peer["correct"]} == {told["root"]}
    assert all(count == 1 for count in told["proofs"])
    assert set(peers[0]) == {
        "peer", "peer_id", "correct", "entries", "trades", "busted", "final", "root"
    }  # fmt: skip


@pytest.mark.long
@pytest.mark.parametrize("options", OTHER_WORLDS)
def test_small_large_and_lossy_worlds_end_well(options):
    result = run(*options)
    assert result.exit_code == 0, result.stderr


@pytest.mark.long
@pytest.mark.parametrize("what", ["book", "trades"])
def test_memory_that_rots_once_all_agree_is_a_bad_end(monkeypatch, what):
    """Nothing has hashed the damage yet: equal roots alone would let it pass."""
    honest = gb.sim.Cluster.run_until_converged

    def then_damage(cluster, deadline):
        honest(cluster, deadline)
        for side in ("sell", "buy"):  # there was a checkpoint, and what was before it is not read
            cluster.submit(0, gb.LimitOrder("BTC-USD", side, price="1", quantity=1))
        honest(cluster, deadline)
        assert cluster.corrupt(1, "BTC-USD", what)

    monkeypatch.setattr(gb.sim.Cluster, "run_until_converged", then_damage)
    result = run()
    assert result.exit_code == 1
    assert "FAILED" in result.stderr
    assert "peer" in result.stderr
    assert "peers agree" not in result.stdout
    assert "hold the same books" not in result.stdout


def test_a_fork_that_never_comes_out_is_a_bad_end(monkeypatch):
    """Without the proof, peers that are equal are not enough."""
    monkeypatch.setattr(gb.sim.Cluster, "equivocate", lambda cluster, index, branches: None)
    result = run()
    assert result.exit_code == 1
    assert "peer 0 holds no fork proof" in result.stderr


def test_peers_that_do_not_agree_in_time_exit_with_1(monkeypatch):
    monkeypatch.setattr(scenario, "CONVERGENCE_DEADLINE_S", 0.0)
    result = run()
    assert result.exit_code == 1
    assert "not converged" in result.stderr


@pytest.mark.parametrize(
    "options", [("--orders", "5"), ("--loss", "1"), ("--latency", "50", "5"), ("--markets", "99")]
)
def test_bad_values_exit_with_2(options):
    assert run(*options).exit_code == 2
