"""Tools for the store of a peer that is not running.

Modules, in reading order::

    reading it as a peer    stored_peer.py
    checking it             signature_check.py
    copying it              backup.py
    continuing its network  continuation.py
"""
