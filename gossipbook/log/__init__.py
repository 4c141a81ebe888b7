"""Replicated logs: one signed hash chain per author, and the total order of their entries.

Every result depends only on the set of entries, never on their arrival order or their senders. This
package treats payloads as opaque.

Modules, in reading order::

    one author's hash chain        entry.py, verification.py, author_log.py, pages.py
    the logs of one key            ids.py
    a summary of all logs          frontier.py
    time and the total order       clock.py, merge.py
    equivocation                   fork.py
    seals, votes and certificates  seal.py
"""
