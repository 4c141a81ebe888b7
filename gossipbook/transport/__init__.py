"""Transports: carry frames between peers, over TLS or an in-memory network.

Modules, in reading order::

    the contract of a transport     interface.py, address.py
    in memory                       memory.py, link_model.py, retransmission.py
    sockets                         tcp.py
    addresses that change           local_hosts.py, moving.py
    over TLS                        tls.py, handshake.py, certificate.py, tls_stream.py, framing.py
    limits on incoming connections  admission.py, refusal_log.py
    tunnels                         tls_leg.py
    invitations                     join_frames.py, join_exchange.py
"""
