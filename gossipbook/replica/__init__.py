"""The replicated state machine: a peer's logs, their merge order, and the resulting order books.

Entries arrive in any order; books, trades and net changes are derived from them.

Modules, in reading order::

    merge and replay      replica.py, delivery.py, waiting_tail.py, market.py
    detecting corruption  divergence/, second_digests.py, engine_guard.py, recomputation.py
    reading               queries.py, retained.py, own_orders.py, final_position.py, closes.py
    seals                 sealed.py, seal_builder.py
    members and markets   membership.py, names/, revisions/
    what is approved      approval_payload.py, member_changes.py, listing.py, statements.py
    checkpoints           checkpointer.py, checkpoint.py, extension.py, calls.py, trade_sums.py
    pruning and storage   history/, stored.py

Users' pickles name the modules of checkpoints, listings, members, markets and stores, so those
cannot move into subpackages.
"""
