"""The gossip layer: the peer-to-peer overlay, and the dissemination of log entries over it.

Nothing here does I/O. Each component handles inputs and appends outputs to a shared outbox;
``protocol/machine.py`` combines the components into one state machine. Read ``interface`` first::

    shared         interface, events, config, outbox, decoding, write_queue, apply_scheduler
    overlay        peering, dialling, link, address_book, scopes, capabilities, clock_sync,
                   duplicate_key, tunnels
    dissemination  relay, mesh, fetching, requests, flow_control, anti_entropy
    verification   forks, divergence
"""
