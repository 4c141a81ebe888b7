"""Byzantine fault tolerant (BFT) consensus: the witnesses finalize one seal after another.

``voting.py`` has the voting rules, and ``engine.py`` connects them to the store and the links.
"""
