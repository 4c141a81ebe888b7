"""The ledger: each market's final trades, in blocks that checkpoints commit to by hash.

Only a network with witnesses has one. This package performs no I/O.

Modules, in reading order::

    the encoding of trades         rows.py
    the Merkle forest of blocks    tree.py
    collecting an engine's trades  builder.py
    reading pages of trades        query.py, newest.py
    finding an order's fills       order_fills.py
    a member's feed of fills       feed.py, feed_cursor.py
"""
