"""The part of a peer that does no I/O, and that real, simulated and stored peers share.

Modules, in reading order::

    the protocol's state machine  machine.py
    the read API                  view.py, final_view.py, family_reads.py, needs_witnesses.py
    which reads it can answer     certainty.py
    members by name or key        member_lookup.py
    the values that it returns    receipts.py, status.py, json_values.py
    the keys of test peers        stand_ins.py
"""
