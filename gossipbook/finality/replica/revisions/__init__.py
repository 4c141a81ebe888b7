"""Market revisions: how approved listings add markets, and change their units and terms.

Modules, in reading order::

    revisions and pending approvals  market_table.py
    converting a market              revising.py, rescale.py
    merging overlapping listings     market_change.py
    stores of older releases         legacy_listing.py
"""
