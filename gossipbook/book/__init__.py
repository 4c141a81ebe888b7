"""Order book: commands, events, the price-time matching engine and its Merkle digest.

The package is pure. It takes decoded commands in merge order and returns values. It has no access
to logs, peers, clocks or randomness, and the engines of different markets are independent.

Modules, in reading order::

    inputs                    commands.py, order_types.py, payload.py, labels.py, annotated.py
    outputs                   events.py
    the rules of matching     matching.py, repeats.py
    the resting orders        engine_state.py, order_book.py, level.py, ranks.py, expired.py
    funds                     balances.py, holdings.py, slot_balances.py, slot_totals.py
    history and its queries   outcomes.py, reports.py, accounts.py, trade_columns.py
    one market of a family    symbol_index.py
    an author's open orders   resting_orders.py, final_orders.py
    what a rollback changes   journal.py, tentative.py, undone.py, differences.py, rollbacks.py
    Merkle roots              digest.py, book_trees.py, account_tree.py, scrubber.py
    checkpoints               checkpointed_state.py, snapshot.py, carry_over.py
    replay in bounded memory  handoff.py, export.py, streaming.py
"""
