"""Reads the ledger of final trades, for `gossipbook trades` and `gossipbook audit`.

Modules, in reading order::

    an export of trades   source.py, export.py
    without witnesses     tentative.py
    resuming exports      series.py, cursors.py
    verifying the blocks  block_check.py
"""
