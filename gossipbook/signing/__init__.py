"""Signing: turns submits into entries of the peer's own log, without ever forking that log.

``guard.py`` decides whether signing is safe, ``own_log.py`` builds the entries, and ``signer.py``
persists them before they are sent.
"""
