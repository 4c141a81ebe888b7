"""The ledger: each market's final trades, in blocks that checkpoints commit to by hash.

``rows`` encodes trades, ``tree`` links blocks, ``builder`` cuts them from a matching engine, and
``query`` reads them. Nothing here performs I/O.
"""
