"""The trio runtime of a peer: the public API, and the driver that does the protocol's I/O.

Modules, in reading order::

    the public API              opening.py, running.py, peer.py, open_peers.py
    the protocol, and reads     core/
    inputs in, outputs out      driver.py, submissions.py
    the driver's network tasks  dialer.py, connections.py
    the driver's disk tasks     writer.py, cache_keeper.py
    how a task waits            waiting.py
    what the calls wait for     conditions.py
    saying why nothing happens  causes.py, clock_faults.py, notices.py
    notifying the program       subscriptions.py, event_log.py, packed_histories.py
    for cli and services        inspection.py
    keys and their stores       keys.py, key_lock.py, watched_files.py, shared_memory_pens.py
    stores that no peer runs    offline/
    only with witnesses         final/, folder/
"""
