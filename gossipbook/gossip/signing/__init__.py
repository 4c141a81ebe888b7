"""Signing: turns submissions into entries of the peer's own log, without ever forking it.

"May this key sign?" has one answer, the guard's. The other modules only change the key's state::

                   first_state.py: is there reason to doubt the store?
                      | yes                                     | no
                      v                                         v
    UNCONFIRMED --- head_check.py: a link confirms our log --> CONFIRMED --> guard.py: the key is
         ^          and no obstacle is left (redial_wait.py)     |           a member, and its
         |                                                       |           clock is right
         '----- objections.py: a link objects before we sign ----'

Modules, in reading order::

    batch, sign, persist, send  own_log.py, signer.py, round_cap.py
    which log is ours           pens.py
    whether signing is safe     guard.py, first_state.py
    the double-sign check       head_check.py, objections.py
    a lost store                store_recovery.py, redial_wait.py
    retries                     idempotency.py
    constructing all these      components.py
"""
