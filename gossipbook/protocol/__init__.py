"""The protocol of one peer, as a state machine without I/O.

``machine.py`` wires up the components of gossip, signing, sync and consensus, and dispatches each
input to them. ``messages.py`` assigns the message numbers.
"""
