"""The trio runtime of a peer: the public API (``opening.py``, ``peer.py``) and the driver that does
its I/O.
"""
