"""Members' names and key successions, as the witnesses share them.

Modules, in reading order::

    what the witnesses have stated  roster.py
    looking up a member             directory.py
"""
