"""What witnesses change in ``gossip``: a subclass for each component that behaves differently.

Modules, in reading order::

    which classes differ     components.py
    causal dependencies      push.py
    unsealed entries         tail.py
    corrupt checkpoints      divergence.py
"""
