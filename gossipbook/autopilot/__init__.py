"""The autopilot: witnesses that replace themselves, and second what any volunteer proposes.

It signs the approvals that an operator could type, and changes no replicated rule. So a mistake
here can stall finality, but cannot change a final trade.

Modules, in reading order::

    what to sign              policy.py
    who is there, since when  presence.py
    who should have a seat    ranking.py
    who may volunteer         fitness.py
    hosting without a seat    requests.py, intents.py
    the component             pilot.py
"""
