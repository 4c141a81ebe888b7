"""The judge: the checks in which every simulated run ends.

Each check applies to every running correct peer, unless a row of ``exemptions.py`` waives it. The
judge lets no time pass, so waiting for convergence and finality is the task of the run.
"""

from collections.abc import Callable
from types import SimpleNamespace

from oracles import against_reference as reference
from oracles import forks
from oracles.certificates import check_certificates
from oracles.exemptions import AUTOMATIC, Exemption
from oracles.receipts import check_receipts
from oracles.wakings import check_wakings

from gossipbook.sim import Cluster, checkers


def check_equal_roots(cluster: Cluster) -> None:
    """Check convergence. The replays check what each peer derives from the common history."""
    first, *others = cluster.correct_peers
    for peer in others:
        heads = peer.replica.frontier.heads()
        assert heads == first.replica.frontier.heads(), f"{first} and {peer}: different logs"
        roots = peer.frontier_root, peer.root
        assert roots == (first.frontier_root, first.root), f"{first} and {peer}: different roots"


CLUSTER_CHECKS = {
    "seals": lambda cluster: checkers.SealsAgree()(cluster),
    "persisted first": lambda cluster: checkers.OwnWordsFirst()(cluster),
    "certificates": check_certificates,
    "equal roots": check_equal_roots,
    "equal proofs": checkers.check_proofs,
    "equal ledgers": checkers.check_ledger,
    "no false forks": checkers.check_no_false_forks,
    "receipts": check_receipts,
    "void receipts": forks.check_void_receipts,
    "void reports": forks.check_void_reports,
    "client ids": forks.check_client_ids,
    "dated after waking": check_wakings,
    "consistent books": checkers.check_books,
    "funds": checkers.check_funds,
    "families": checkers.check_families,
    "arrival order": checkers.check_replay,
    "rebuilds": checkers.check_rebuilds,
    "bounds": checkers.check_bounds,
}
"""Each takes a cluster whose ``correct_peers`` are those that are not exempt."""

REFERENCE_CHECKS = {
    "keys": forks.check_keys,
    "markets": reference.check_markets,
    "books": reference.check_books,
    "outcomes": reference.check_outcomes,
    "ledger": reference.check_ledger,
    "positions": reference.check_positions,
    "own orders": reference.check_own_orders,
}
"""Each takes a peer, and the reference model's replay of that peer's history."""


def watch(cluster: Cluster, seals_agree: Callable[[Cluster], None] | None = None) -> None:
    """Check after every step that peers persist their entries first, and that their seals agree."""
    cluster.on_step(checkers.OwnWordsFirst())
    cluster.on_step(seals_agree or checkers.SealsAgree())


def judge(cluster: Cluster, *claimed: Exemption) -> reference.Replays:
    """Raise AssertionError if a guarantee does not hold. Return the replays, for further checks."""
    waived = {peer: set() for peer in cluster.correct_peers}
    for peer, names in waived.items():
        peer.root  # noqa: B018  (applies the seals, which completes the checkpoints)
        for exemption in (*AUTOMATIC, *claimed):
            if exemption.covers(cluster, peer):
                names.update(exemption.waives)
    view = SimpleNamespace(
        genesis=cluster.genesis,
        peers=cluster.peers,
        receipts=cluster.receipts,
        transcript=cluster.transcript,
    )
    for name, check in CLUSTER_CHECKS.items():
        view.correct_peers = [peer for peer in waived if name not in waived[peer]]
        if view.correct_peers:
            check(view)
    replays = reference.Replays(cluster)
    for name, check in REFERENCE_CHECKS.items():
        for peer in waived:
            if name not in waived[peer]:
                check(peer, replays.of(peer))
    cluster.judged_at_step = cluster.counters.steps
    return replays
