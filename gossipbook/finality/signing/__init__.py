"""Signing with witnesses: the further obstacles to a key's first entry, and the pace of later ones.

A key has one log at a time here, so a store that lacks some of it could fork that log.

Modules, in reading order::

    a lost or restored store  vote_record.py, recovery_wait.py, roll_call.py
    after a fork              void_reports.py, next_log.py
    retries after pruning     pruned_orders.py
    overload                  backpressure.py, fair_share.py
"""
