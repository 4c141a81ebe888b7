"""Estimates the memory of the history that a replica cannot prune, from its counters.

The sizes are those of 64-bit CPython, with the indexes that reads build.
"""

from gossipbook.replica.replica import Replica

COMMAND_BYTES = 750
"""A decoded command, its outcome and its share of the undo journal."""
ENTRY_BYTES = 600
"""An entry with its id and its place in the merge order, beyond its size on the wire."""
LOG_BYTES = 1_200
"""An author's log, head and totals."""
PACKED_LOG_BYTES = 700
"""What a log with pages takes besides, with its author's place in the index of segments."""
PACKED_COMMAND_BYTES = 30
"""A command in a segment, with its results and its share of the snapshot."""
PACKED_ENTRY_BYTES = 50
"""An entry in a page, beyond its size on the wire."""


def unsealed_bytes(replica: Replica) -> int:
    """Return the approximate memory of the unsealed entries, which without witnesses are all. The
    cost is proportional to the number of logs and markets.
    """
    total = COMMAND_BYTES * replica.tail_command_count
    for listed in replica.genesis.markets:
        market = replica.market(listed.symbol)
        total += COMMAND_BYTES * (market.engine.position - market.final_position)
        if market.unsealed_past:
            total += PACKED_COMMAND_BYTES * (market.offset + market.engine.first_position)
    for log in replica.logs.values():
        if entry_count := log.length - log.sealed_length:
            packed_count = log.packed_length
            total += LOG_BYTES + log.size_from(log.sealed_length)
            if packed_count:
                total += PACKED_LOG_BYTES
            total += ENTRY_BYTES * (entry_count - packed_count) + PACKED_ENTRY_BYTES * packed_count
    return total
