"""Checkpoints, pruning and state sync, and the replication of the ledger between peers.

Start with ``checkpoints``, then read ``state_sync``::

    checkpoints   checkpoints (certification and pruning), trade_totals
    state sync    state_sync, chunk_download, retention
    catching up   progress
    ledger        local_blocks, block_exchange, backfill
"""
