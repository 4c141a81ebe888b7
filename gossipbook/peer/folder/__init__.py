"""Member folders: a market that is started, joined and resumed from one folder per member.

Founding and joining only create a folder. From then on, every folder is resumed in the same way,
and its member's role follows from the present membership. Modules, in reading order::

    the public API             opening.py
    creating a folder          founding.py, joining.py
    running its peer           resuming.py, readiness.py
    an out-of-date store       recovery_advice.py
    where the peer listens     saved_address.py, fallback_transport.py, route_transport.py
    the files                  member_folder.py
"""
