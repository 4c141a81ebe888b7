"""The protocol of one peer, as a state machine without I/O.

``wiring.py`` constructs the components of gossip, signing, sync and consensus, ``machine.py``
dispatches each input to them, and ``messages.py`` assigns the message numbers.
"""
