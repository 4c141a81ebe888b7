"""A witness's own approvals: what it checks before it signs one, and tracks afterwards.

Modules, in reading order::

    before signing  approving.py (listings), stating.py (names and key successions)
    afterwards      own_approvals.py, own_listings.py, open_change.py, legacy_losses.py
    the outcome     goals.py
"""
