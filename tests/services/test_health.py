"""The problems and warnings that the health check reports."""

from __future__ import annotations

from support.co_op import announce_no_capabilities, co_op, pass_checkpoints, tea
from support.scenario import cluster_of, limit

import gossipbook as gb
from gossipbook.services.health import problems, warnings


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


def test_outdated_linked_peer_causes_a_warning_but_no_health_failure() -> None:
    cluster = cluster_of(3, witnesses=2)
    peer, old = cluster.peers[0], cluster.peers[2]
    peer.names[old.peer_id] = "carol"
    cluster.run_for(2)
    assert warnings(peer) == {}

    announce_no_capabilities(old)
    cluster.run_for(2)
    assert warnings(peer) == {
        "upgrade": "these peers run 0.3 and must be upgraded: carol; the ledger and in-band "
        "listings wait for them"
    }
    cluster.approve(0, gb.Upgrade())
    cluster.approve(1, gb.Upgrade())
    cluster.run_for(2)
    assert warnings(peer) == {
        "upgrade": "these peers run 0.3 and must be upgraded: carol; they receive no more seals, "
        "so their books are stale"
    }
    assert problems(peer) == {}

    cluster.crash(2)
    cluster.restart(2)
    cluster.run_for(5)
    assert old.peer_id in peer.peers() and warnings(peer) == {}


def test_network_without_witnesses_needs_no_upgrade() -> None:
    cluster = cluster_of(2)
    announce_no_capabilities(cluster.peers[1])
    cluster.run_for(2)
    assert warnings(cluster.peers[0]) == {}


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


def test_outdated_witness_counts_as_absent_after_the_protocol_upgrade() -> None:
    cluster = cluster_of(4, witnesses=4)
    cluster.run_for(2)
    peer, old = cluster.peers[0], cluster.peers[3]
    peer.place(limit("buy", 1))
    assert peer.upgrade.is_active and peer.finality.present == 4
    announce_no_capabilities(old)
    cluster.run_for(2)
    assert peer.finality.present == 3
    assert [(w.peer_id, w.problem) for w in peer.witnesses if w.problem] == [
        (old.peer_id, "unknown")
    ]
