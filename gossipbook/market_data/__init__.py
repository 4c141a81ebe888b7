"""Market data derived from the events of one market: candles, depth and positions.

Each kind is an ``Aggregate``: it consumes updates, corrects itself when trades are rolled back, and
returns what changed. ``peer.subscribe(market, aggregate=...)`` streams those changes. You can also
feed it a simulated peer's ``updates``, or the result of ``Peer.history``. This package never blocks
or performs I/O.

Modules, in reading order::

    the base class                aggregate.py
    candles, depth and positions  windows.py, depth.py, positions.py
    sums of trades by member      bills.py
    columns for data frames       columns.py
    decimal arithmetic            exact.py
"""

# This function replaces the module of the same name as an attribute.
from gossipbook.market_data.columns import columns as columns
from gossipbook.util import lazy_imports as _lazy_imports

# Importing the classes here could deadlock with threads that unpickle them.
__all__ = _lazy_imports.attach_stub(__name__)
