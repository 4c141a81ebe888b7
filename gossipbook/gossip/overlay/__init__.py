"""The overlay: which peers are linked, and what each knows about its links.

Gossip needs neighbours. This package finds and dials them, notices when one is gone, and measures
how much each link carries. It moves no log entry: ``gossip`` does that, over these links.
``docs/design/overlay.md`` describes the design.

Each mechanism is a component (see ``framework``), and does no I/O. All peers are equal, unless a
policy prefers some. Only a network with witnesses has such a policy.

Modules, in reading order::

    making links          peering.py, policy.py, access.py
    dialling              dialling.py, search.py
    the state of a link   link.py, remote_log.py, flow_control.py, published.py
    liveness              liveness.py, allowance.py, pings.py, status_flags.py, idling.py
    time                  clock_sync.py
    addresses             standing.py, known_peer.py, address_table.py, address_book.py,
                          peer_exchange.py, stored_addresses.py, scopes.py
    two processes         duplicate_key.py
"""
