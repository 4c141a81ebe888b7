"""A replica's part in detecting and repairing divergence.

Modules, in reading order::

    the digests that peers compare   cuts.py
    checking a book by replaying it  book_recheck.py
"""
