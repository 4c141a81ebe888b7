"""Order book: commands, events, the price-time matching engine and its Merkle digest.

The package is pure. It takes decoded commands in merge order and returns values. It has no access
to logs, peers, clocks or randomness, and the engines of different markets are independent. Start
with `commands.py` for the inputs, `events.py` for the outputs and `matching.py` for the rules.
"""
