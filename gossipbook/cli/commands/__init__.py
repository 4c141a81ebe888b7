"""The subcommands of `gossipbook`: options, help and exit status.

Modules, in reading order::

    the list of subcommands      catalog.py
    running a peer               peer.py, peer_files.py, peer_options.py, ask.py
    running a member's folder    start.py, join.py, member.py
    defining a network           keygen.py, genesis.py, continuation.py
    reading stores and files     store.py, trades.py, replay.py
    the demo and the simulation  demo.py
"""
