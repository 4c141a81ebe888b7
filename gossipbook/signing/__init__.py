"""Signing: turns submissions into entries of the peer's own log, without ever forking it.

``guard.py`` decides whether signing is safe, ``own_log.py`` builds the entries, and ``signer.py``
persists them before they are sent. At a witness, ``renewals.py`` signs overtaken listings again,
and ``approval_requests.py`` announces the changes that await it.
"""
