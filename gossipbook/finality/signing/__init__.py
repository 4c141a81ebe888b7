"""Signing with witnesses: what a key's first entry waits for, and the pace of later ones.

A key has one log at a time here, so a store that lacks some of it could fork that log::

                   first_state.py: is there reason to doubt the store?
                      | yes                                     | no
                      v                                         v
    UNCONFIRMED --- head_check.py: a link confirms our log --> CONFIRMED --> guard.py: the key has
         ^          and no wait is left                          |           not forked, and has no
         |                                                       |           other process
         '-------------- a link objects before we sign ----------'

Modules, in reading order::

    the start                 evidence.py, first_state.py, consent.py
    the double-sign check     fork_policy.py, head_check.py, length_claims.py
    a lost store's log        redial_policy.py
    its votes and seals       vote_record.py, recovery_wait.py, roll_call.py
    after a fork              void_reports.py, next_log.py
    retries after pruning     pruned_orders.py
    overload                  backpressure.py, fair_share.py
    constructing the signer   components.py, queries.py
"""
