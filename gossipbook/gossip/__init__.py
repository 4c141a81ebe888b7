"""The gossip layer: the peer-to-peer overlay, and the dissemination of log entries over it.

Each mechanism is a component (see ``framework``), and does no I/O.

Modules, in reading order::

    push                  push.py, mesh.py
    pull                  anti_entropy.py, fetching.py, requests.py, flow_control.py, departure.py
    healing a partition   downloads.py
    detecting faults      forks.py, divergence.py, duplicate_key.py, exclusion.py
    the overlay           peering.py, access.py, dialling.py, search.py
    the state of a link   link.py, remote_log.py
    liveness              liveness.py, allowance.py, pings.py, capabilities.py, idling.py
    time                  clock_sync.py
    addresses and NAT     address_book.py, scopes.py, tunnels.py, junction.py
    released paths        config.py, events.py, interface.py, outbox.py (re-exports only)
"""
