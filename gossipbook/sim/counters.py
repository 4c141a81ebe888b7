"""Counters of a simulated run, shared by the cluster, its network and its relays."""

from dataclasses import dataclass


@dataclass(slots=True)
class ClusterCounters:
    """Running totals of a cluster. Tests use them to assert that faults had an effect."""

    steps: int = 0
    messages: int = 0
    message_bytes: int = 0
    messages_lost: int = 0  # by the link model
    messages_cut: int = 0  # by a partition, or because the receiver was down
    messages_dropped: int = 0  # from a full queue
    unpersisted_entries_lost: int = 0
    crashes: int = 0
    writes_failed: int = 0
    commands_undone: int = 0  # rolled back by incarnations that have stopped
    relayed_bytes: int = 0  # copied from one leg of a tunnel to the other
