"""The replicated state machine: a peer's logs, their merge order, and the resulting order books.

Entries arrive in any order; books, trades and net changes are derived from them. ``replica.py`` is
the entry point, ``delivery.py`` its causal hold-back queue, ``market.py`` a single market, and
``queries.py`` and ``retained.py`` its read side. ``checkpointer.py`` makes and prunes checkpoints,
and ``audit.py`` checks a market against a fresh replay.
"""
