"""The overlay with witnesses: which peers it prefers, whose clocks it trusts, and who may link.

Modules, in reading order::

    what replaces the market's defaults  policy.py, access.py, witness_time.py, targets.py
    the links among the witnesses        mesh.py
    witnesses behind routers             tunnels.py, junction.py
    a member that was removed            exclusion.py
"""
