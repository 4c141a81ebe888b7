"""Signing: turns submissions into entries of the peer's own log, without ever forking it.

A start takes these steps, and ``pens.py`` makes sure that none of them can go wrong for good::

    start.py: is this the last run's store, and could other peers hold more?
         | they could                                              | no
         v                                                         v
    first_link.py: link, and fetch our own entries ----------> guard.py: the key may sign,
         and after a lost store, redial_wait.py                    if its clock is right

Modules, in reading order::

    batch, sign, persist, send  own_log.py, signer.py, round_cap.py
    which log is ours           pens.py
    whether signing is safe     guard.py
    the start                   start.py, start_policy.py, first_link.py
    what the links report       answers.py, your_head.py, duplicate_reports.py
    a lost store                redial_wait.py, store_recovery.py
    retries                     idempotency.py
    constructing all these      components.py

With witnesses, a key has only one log, so ``finality/signing/`` passes in stricter policies.
"""
