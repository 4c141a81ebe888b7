"""Checkpoints, pruning and state sync, and the replication of the ledger between peers.

Modules, in reading order::

    certification and pruning  checkpoints.py, checkpoint_recheck.py, handover.py, pruning.py
    installing a checkpoint    state_sync.py, chunk_download.py
    the handovers before it    earlier_handovers.py, missing_handovers.py, past_witnesses.py
    its trade totals           totals_download.py, totals_scrub.py
    whether we have all seals  freshness.py
    replicating the ledger     local_blocks.py, block_exchange.py, backfill.py, computed_trades.py
"""
