"""Packed history: keeps an old market without witnesses small, and its steps short.

Nothing can be pruned without witnesses, since an order may arrive late by any time. Old history is
therefore packed into immutable bytes, in memory::

    log       page | page | page | recent entries            (``log/pages.py``)
    market    segment | segment | segment | live engine      + backlog
    replay    segment | SEGMENT | SEGM...                    built beside the old ones, then swapped

A change to recent commands is applied in place, as in every market. A deeper one waits in the
backlog, and a replay merges it in short steps. Until the swap, the books hold a prefix of each log,
as if the rest had not arrived yet.

Modules, in reading order::

    the sizes of all parts              windows.py
    numbers as bytes                    compression.py, tables.py
    commands as bytes                   rows.py, blocks.py
    old history                         segment.py, call_index.py, segments.py
    a market's history, and its reads   history.py, reads.py, unbuilt.py
    deep replays                        backlog.py, replay.py, late_changes.py
    starts and repairs, from the logs   from_logs.py, recheck.py, repair.py
    this peer's old client ids          calls.py
    what a store may cache              summary.py
    what a replica does when            packer.py
"""
