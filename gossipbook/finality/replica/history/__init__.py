"""What a replica keeps of the history that it prunes or skips.

Modules, in reading order::

    trade totals and own orders   pruned.py, missed_orders.py
    their stored form             anchor_rows.py
    own entries to sign again     reissue.py
    entries that no seal covers   lost_entries.py
    the ledger                    ledger_state.py, unwritten_blocks.py
"""
