"""Continuation: restarts a network from a new genesis, and carries its final state over.

It is the recovery path for a network that has permanently lost its quorum of witnesses.
"""
