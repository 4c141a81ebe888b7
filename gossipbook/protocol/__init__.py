"""The protocol of one peer, as a state machine without I/O.

Modules, in reading order::

    dispatching each input to its component  machine.py
    constructing the components              wiring.py
    numbering and encoding the messages      codec.py
    what witnesses add                       finality.py, messages.py
    what repeats while nothing changes       routine.py
    checking what a witness approves         approvals.py
"""
