"""Finality: witnesses agree on *seals*, which make trades final. It stands on top of the market.

Among equal peers, a late order can change any trade. A seal fixes a prefix of every log, and so the
results of the orders in it. The rest follows from that: checkpoints replace the sealed history, and
members and markets change by sealed approvals. ``docs/design/consensus.md`` has the design.

A peer without witnesses imports nothing from here, and nothing here does I/O. ``replica``,
``gossip``, ``overlay`` and ``signing`` extend the market's packages of the same names.

Modules, in reading order::

    the one object that a peer holds  finality.py, messages.py, component.py, sole_witness.py
    sealed history                    replica/
    agreeing on the next seal         consensus/
    checkpoints and the ledger        sync/
    entries that await their seals    gossip/
    links to the witnesses            overlay/
    members that we do not know yet   probation.py
    signing with witnesses            signing/
    changing members and markets      approvals/, plans.py, autopilot/
    restarting a network              continuation/
"""
