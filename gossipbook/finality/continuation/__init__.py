"""Continuation: restarts a network from a new genesis, and carries its final state over.

It is the recovery path for a network that has permanently lost its quorum of witnesses, and the
way on for one that has none.

Modules, in reading order::

    the witnesses' final vote states  last_word.py
    the next network                  state.py, packed_end.py, inheriting.py, names.py, patience.py
    a peer's store in that network    migration.py, losses.py
"""
