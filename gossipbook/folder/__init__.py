"""Member folders: a market that is started, joined and resumed from one folder per member.

Modules, in reading order::

    the public API             opening.py
    the two kinds of member    founding.py, joining.py, route_transport.py
    the files                  member_folder.py, saved_address.py
    an out-of-date store       watermark.py, held_store.py
"""
