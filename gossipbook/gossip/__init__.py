"""The gossip layer: the peer-to-peer overlay, and the dissemination of log entries over it.

Nothing here does I/O. Each component handles inputs and appends outputs to a shared outbox;
``protocol/machine.py`` combines the components into one state machine.

Modules, in reading order::

    inputs and outputs    interface.py, events.py, outbox.py
    push                  push.py, mesh.py
    pull                  anti_entropy.py, fetching.py, requests.py, flow_control.py, departure.py
    detecting faults      forks.py, divergence.py, claims.py, duplicate_key.py, exclusion.py
    the overlay           peering.py, access.py, dialling.py, link.py
    liveness              pings.py, capabilities.py, idling.py
    one witness           sole_witness.py
    time                  clock_sync.py
    addresses and NAT     address_book.py, scopes.py, tunnels.py, junction.py
    shared by components  component.py, config.py, decoding.py, write_queue.py, apply_scheduler.py
"""
