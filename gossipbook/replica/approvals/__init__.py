"""A witness's own approvals: what it checks before it signs one, and tracks afterwards.

Modules, in reading order::

    of listings                   approving.py, own_listings.py
    of names and key successions  stating.py
"""
