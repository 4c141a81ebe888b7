"""Gossip: spreads log entries over the links of ``overlay``, and compares the results.

Each mechanism is a component (see ``framework``), and does no I/O.

Modules, in reading order::

    push            push.py, targets.py, turns.py
    pull            anti_entropy.py, fetching.py, requests.py, downloads.py, departure.py
    comparison      divergence.py, forks.py
    with witnesses  witness_targets.py
    released paths  config.py, events.py, interface.py, outbox.py (re-exports only)
"""
