"""The table of exemptions from the checks of ``judge.py``.

A run claims an exemption by passing it to ``judge``. Those in ``AUTOMATIC`` need no claim.
"""

from collections.abc import Callable
from typing import NamedTuple

from oracles.against_reference import missing_blocks

from gossipbook.sim import Cluster, SimulatedPeer


class Exemption(NamedTuple):
    reason: str
    waives: tuple[str, ...]
    covers: Callable[[Cluster, SimulatedPeer], object] = lambda cluster, peer: True


_REFERENCE = "keys", "markets", "books", "outcomes", "ledger", "positions", "own orders"
_MEMORY = *_REFERENCE, "equal ledgers", "consistent books", "funds", "families", "arrival order"

UNCONVERGED = Exemption(
    "The run ends while faults last or entries are in flight, so only safety is owed.",
    ("equal roots", "equal proofs", "receipts"),
)
UNREPAIRED = Exemption(
    "Corrupt memory is only repaired after a comparison with another correct peer.",
    _MEMORY,
    lambda _, peer: peer.corrupted,
)
TRANSIENT_CORRUPTION = Exemption(
    "Corruption that vanished before any comparison can remain in the details of an outcome, such "
    "as a cancel of more than was resting.",
    ("arrival order", "outcomes", "own orders"),
    lambda _, peer: peer.corrupted,
)
LOST_POSITIONS = Exemption(
    "Positions restart at zero if too few witnesses have them at the upgrade seal.",
    ("positions",),
)
LATE_ACTIVATION = Exemption(
    "A peer that skips history from before the ledger's start cannot learn its orders' outcomes.",
    ("own orders",),
)
LONG_HISTORY = Exemption(
    "Replaying thousands of commands would take longer than the run: the reference is quadratic.",
    _REFERENCE,
    lambda _, peer: any(
        peer.replica.market(market.symbol).engine.totals.commands > 1_000
        for market in peer.genesis.markets
    ),
)
FILLER = Exemption(
    "A long history that only serves as load is not worth a replay by the real engine either.",
    (*_REFERENCE, "arrival order"),
    LONG_HISTORY.covers,
)
SAMPLED = Exemption(
    "The Byzantine sweep has too many runs to compare every command at every peer. The oldest and "
    "the newest peer stand for the others, whose seals, checkpoints and ledgers must equal theirs.",
    ("arrival order", "books", "outcomes", "ledger", "positions"),
    lambda cluster, peer: peer in cluster.correct_peers[1:-1],
)
MISLED = Exemption(
    "A peer whose only link lies about the time follows it, unless it is the sole witness.",
    ("dated after waking",),
    lambda _, peer: peer.membership.witnesses != (peer.peer_id,),
)

CONTINUED = Exemption(
    "The reference model starts from empty books, and receipts name entries of the old network.",
    (*_REFERENCE, "receipts", "void receipts", "void reports", "client ids", "persisted first"),
    lambda _, peer: peer.genesis.continues,
)
CORRUPTED = Exemption(
    "Rebuilding the engine is the repair of corrupt memory.",
    ("rebuilds",),
    lambda _, peer: peer.corrupted,
)
LOST_STORE = Exemption(
    "The outcomes of a peer's pruned orders are only in its own store.",
    ("own orders",),
    lambda cluster, peer: peer.rolled_back and cluster.genesis.witnesses,
)
NO_WITNESSES = Exemption(
    "Without witnesses nothing is final, and there is no ledger.",
    ("ledger",),
    lambda cluster, _: not cluster.genesis.witnesses,
)
BACKFILLING = Exemption(
    "After state sync, the ledger and the fills of missed orders arrive in the background.",
    ("ledger", "own orders"),
    lambda _, peer: (
        peer.running.finality is not None
        and (missing_blocks(peer) or peer.running.finality.backfill.is_running)
    ),
)
AWAITING_TOTALS = Exemption(
    "After state sync, positions are unknown until the totals of the pruned trades arrive.",
    ("positions",),
    lambda _, peer: peer.replica.has_witnesses and not peer.replica.pruned_history.is_certified,
)

AUTOMATIC = CONTINUED, CORRUPTED, LOST_STORE, NO_WITNESSES, BACKFILLING, AWAITING_TOTALS
