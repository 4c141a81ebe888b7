"""Member folders: a market that is started, joined and resumed from one folder per member.

Modules, in reading order::

    the files                  member_folder.py
    an out-of-date store       watermark.py, held_store.py
"""
