"""The ledger: each market's final trades, in blocks that checkpoints commit to by hash.

``rows`` encodes trades, ``tree`` links blocks, ``builder`` collects trades from a matching engine,
and ``query`` reads them. This package performs no I/O.
"""
