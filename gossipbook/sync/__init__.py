"""Checkpoints, pruning and state sync, and the transfer of the ledger between peers.

Start with ``checkpoints.py``, then read ``state_sync.py``.
"""
