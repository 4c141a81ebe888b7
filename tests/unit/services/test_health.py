"""The problems and warnings that the health check reports."""

import pytest
from support.co_op import co_op, pass_checkpoints, tea
from support.scenario import cluster_of, limit

from gossipbook.services.health import problems, warnings


@pytest.mark.long
def test_health_check_fails_while_finality_is_stalled() -> None:
    cluster = cluster_of(3, witnesses=3)
    cluster.run_for(2)
    peer = cluster.peers[0]
    assert problems(peer) == {}
    cluster.crash(1)
    cluster.submit(0, limit())
    cluster.run_for(15)
    assert list(problems(peer)) == ["finality"]
    assert "no trade becomes final" in problems(peer)["finality"]
    cluster.restart(1)
    cluster.run_for(60)
    assert problems(peer) == {}


def test_health_warns_about_missing_ledger_trades_until_a_peer_sends_them() -> None:
    cluster = co_op()
    witness, member = cluster.peers
    cluster.partition([1])
    witness.place([tea("sell", "10.00", 3), *[tea("buy", "10.00", 1)] * 3])
    pass_checkpoints(witness)
    blocks, witness.store.blocks = witness.store.blocks, {}
    cluster.heal()
    cluster.run_for(12)
    assert problems(member) == {}
    assert warnings(member) == {
        "ledger": "the ledger lacks up to 3 trades that no linked peer has sent; link a peer that "
        "keeps them"
    }
    witness.store.blocks = blocks
    cluster.run_for(30)
    assert warnings(member) == {}


def test_health_warns_about_a_ledger_that_cannot_be_written(monkeypatch) -> None:
    cluster = co_op()
    witness = cluster.peers[0]
    monkeypatch.setattr(type(witness.store), "write_blocks", lambda *_: False)
    witness.place([tea("sell", "10.00", 1), tea("buy", "10.00", 1)])
    pass_checkpoints(witness)
    assert "cannot be written" in warnings(witness)["ledger"]
    monkeypatch.undo()
    cluster.run_for(30)
    assert warnings(witness) == {}


@pytest.mark.parametrize(("stays", "is_healthy"), [(0, True), (1, False)])
def test_only_a_sole_witness_is_healthy_without_links(stays: int, is_healthy: bool) -> None:
    cluster = cluster_of(2, witnesses=1)
    cluster.run_for(2)
    cluster.leave(1 - stays)
    cluster.run_for(10)
    assert ("books" not in problems(cluster.peers[stays])) == is_healthy
