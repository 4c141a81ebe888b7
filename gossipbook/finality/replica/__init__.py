"""The replica with sealed history: seals, checkpoints, and the changes of members and markets.

Besides that replicated state, it holds the unsealed tail, a summary of its pruned history, and the
roster. These differ between peers, and no replicated decision may read them.

Modules, in reading order::

    seals                 replica.py, sealed.py, seal_builder.py
    sealed logs           sealable_log.py, void_entries.py
    checkpoints           checkpointer.py, checkpointed_history.py, history/, trust_chain.py
    reading               queries.py, checkpoint_reads.py, closes.py, own_orders.py
    members and markets   roster.py, revisions/
    detecting corruption  seal_cuts.py, recomputation.py
"""
