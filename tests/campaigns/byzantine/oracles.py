"""The guarantees that a run checks on the honest peers, and their bounds.

Safety must always hold. Liveness is checked by ``scenario.py``, which waits for each result within
the bounds below.
"""

import gc
from collections import deque
from contextlib import contextmanager

from campaigns.byzantine.case import TRADER, TRADER_NAME
from campaigns.fuzz import bounds
from oracles.certificates import check_certificates, check_checkpoint_certificates
from oracles.exemptions import (
    FILLER,
    LATE_ACTIVATION,
    SAMPLED,
    UNCONVERGED,
)
from oracles.judge import judge

from gossipbook.errors import HistoryForgotten
from gossipbook.log.author_log import MAX_WAITING_BYTES
from gossipbook.log.entry import MAX_PAYLOAD_BYTES
from gossipbook.replica.names.statements import Kind
from gossipbook.sim import checkers

FINAL_S = 10
"""The time for an order to become final. A stall is reported after 5 s, and a false claim about a
witness's log stops its votes for as long.
"""
RECOVERY_S = 30
"""The time to sign, catch up or vote again, and for finality while links are being replaced. The
threat model lets a false claim delay a signature by about 20 s.
"""
LEVEL_S = 90
"""The time to raise the level. A leader whose proposal has failed pauses for up to a minute."""

IDLE_MESSAGES_PER_S = 100
IDLE_BYTES_PER_S = 50_000
"""What an idle honest peer may send, on average. Without a liar it sends less than a fifth."""

MAX_STORED_RECORDS = 500
"""The seals and votes in a store. Without a liar there are fewer than a fifth."""

MAX_HELD_BYTES = 2 * (MAX_WAITING_BYTES + MAX_PAYLOAD_BYTES)
"""What a peer may hold back of one author: 4 MiB in order, and as much that came out of order."""

MAX_IDLE_GROWTH = 500
"""The references that an idle peer may gain in a long run. Without a liar it gains almost none."""

CONTAINERS = (dict, list, tuple, set, frozenset, deque)


class Violation(Exception):
    """A guarantee does not hold. ``oracle`` is its short name."""

    def __init__(self, oracle, detail):
        super().__init__(f"{oracle}: {detail}")
        self.oracle = oracle


def require(condition, oracle, detail):
    if not condition:
        raise Violation(oracle, detail)


class Safety:
    """The checks that are cheap enough to repeat throughout a run."""

    def __init__(self):
        self._seals_agree = checkers.SealsAgree()
        self._verified = set()

    def check(self, cluster):
        with _reported_as("history"):
            self._seals_agree(cluster)
        with _reported_as("certificate"):
            check_checkpoint_certificates(cluster, self._verified)
        if cluster.world.level == 1 and cluster.world.upgraders < 2:
            is_kept = all(peer.protocol_level < 2 for peer in cluster.correct_peers)
            require(is_kept, "level", "it has risen without the approval of a quorum")


def check_volatile_state(cluster):
    """Check what a restart or pruning would hide from the judge, and that no honest key is forked,
    even after the loss of its store.
    """
    for peer in cluster.correct_peers:
        peer.root  # noqa: B018  (applies the seals, which completes the checkpoints)
        require(not peer.running.own.guard.is_forked, "fork", f"peer {peer.index} is disabled")
        with _reported_as("history"):
            bounds.check_level(peer.running)
    with _reported_as("certificate"):
        check_certificates(cluster)
    with _reported_as("history"):
        checkers.check_books(cluster)
        checkers.check_rebuilds(cluster)


def check_end(cluster):
    late = [LATE_ACTIVATION] if cluster.world.activates_late else []
    with _reported_as("history"):
        judge(cluster, UNCONVERGED, FILLER, SAMPLED, *late)


def check_whole_ledger(cluster, reader, market, *, expected):
    """Check that a peer can read every final trade, and reads the ``expected`` ones."""
    try:
        ledger = reader.ledger(market)
    except HistoryForgotten as error:
        raise Violation("ledger", f"peer {reader.index}: {error}") from None
    if not cluster.world.activates_late:
        require(ledger.first == 0, "ledger", f"it lacks the first {ledger.first} trades")
    actual = dict(enumerate(ledger, ledger.next - len(ledger)))
    for number, trade in expected.items():
        is_same = number < ledger.first or actual.get(number) == trade
        require(is_same, "ledger", f"peer {reader.index} reads another trade {number}, or none")


def check_roster(cluster):
    """Check that no false name or succession holds. Honest witnesses replace no key."""
    true_names = {cluster.peers[TRADER].peer_id: TRADER_NAME}
    for peer in cluster.correct_peers:
        for kind, key, (_, value) in peer.replica.roster.held_statements():
            is_true = value == (true_names.get(key, "").encode() if kind == Kind.NAME else b"")
            require(is_true, "roster", f"peer {peer.index} believes {value!r:.40}")


def has_common_roster(cluster):
    """Return whether all honest peers have the same shared names."""
    rosters = [peer.replica.roster.directory.names({}) for peer in cluster.correct_peers]
    return all(names == rosters[0] for names in rosters)


def check_memory(cluster):
    """Check that what the liar can make an honest peer keep is within its limits."""
    with _reported_as("memory"):
        checkers.check_bounds(cluster)
        for peer in cluster.correct_peers:
            protocol, where = peer.running, f"at peer {peer.index}"
            bounds.check_verifying(protocol)
            bounds.check_fetches(protocol)
            bounds.check_logs(protocol)
            bounds.check_ledger(protocol)
            bounds.check_roster(protocol)
            records = len(peer.store.seals) + len(peer.store.votes)
            bounds.at_most(f"stored seals and votes {where}", records, MAX_STORED_RECORDS)
            for author, log in peer.replica.logs.items():
                held = log.between(peer.replica.delivery.applied_length(author), log.length)
                held_bytes = sum(len(entry.payload) for entry in held)
                bounds.at_most(f"held-back bytes {where}", held_bytes, MAX_HELD_BYTES)


@contextmanager
def idle_traffic_is_bounded(cluster):
    """Check what the honest peers send during the block, in which no honest peer trades. Besides,
    entries that are new to some peer, such as the liar's, may be pushed to ``fanout`` links.
    """
    began_s, messages, size_bytes = cluster.now, cluster.honest_messages, cluster.honest_bytes
    novel_bytes = _novel_bytes(cluster)
    yield
    size_bytes += cluster.config.fanout * (_novel_bytes(cluster) - novel_bytes)
    peer_seconds = (cluster.now - began_s) * len(cluster.correct_peers)
    with _reported_as("traffic"):
        rate = (cluster.honest_messages - messages) // peer_seconds
        bounds.at_most("messages per second and idle peer", rate, IDLE_MESSAGES_PER_S)
        rate = (cluster.honest_bytes - size_bytes) // peer_seconds
        bounds.at_most("bytes per second and idle peer", rate, IDLE_BYTES_PER_S)


def _novel_bytes(cluster):
    return sum(peer.running.statistics.novel_bytes for peer in cluster.peers if peer.alive)


@contextmanager
def idle_memory_is_steady(cluster):
    """Check that no part of an honest peer's state grows much during the block."""
    before = {peer: _count_references(peer.running) for peer in cluster.correct_peers}
    yield
    with _reported_as("memory"):
        for peer, count in before.items():
            growth = _count_references(peer.running) - count
            bounds.at_most(f"new references at idle peer {peer.index}", growth, MAX_IDLE_GROWTH)


def _count_references(protocol):
    """Return the number of references in a peer's own objects and their containers."""
    seen, pending, count = set(), [protocol], 0
    while pending:
        value = pending.pop()
        is_state = isinstance(value, CONTAINERS) or type(value).__module__.startswith("gossipbook")
        if is_state and id(value) not in seen:
            seen.add(id(value))
            referents = gc.get_referents(value)
            count += len(referents)
            pending += referents
    return count


@contextmanager
def _reported_as(oracle):
    try:
        yield
    except AssertionError as error:
        raise Violation(oracle, error) from error
