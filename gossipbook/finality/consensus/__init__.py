"""Byzantine fault tolerant (BFT) consensus: the witnesses finalize one seal after another.

The voting rules are a variant of Simplex. With a majority quorum, they tolerate only crashes.

Modules, in reading order::

    the voting rules              voting.py
    whether this key may vote     eligibility.py
    persisting and sending votes  engine.py, messages.py
    when to propose and to skip   pace.py, timeouts.py, proof_wait.py
    a sole witness that was away  absence.py
    spreading a new seal          seal_push.py
    missed seals and lost votes   seal_exchange.py, vote_recovery.py, seal_claims.py
    seals that contradict ours    chain_splits.py
    why nothing becomes final     stalls.py, witness_status.py
    the upgrade seal              activation.py
"""
