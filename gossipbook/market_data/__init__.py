"""Market data derived from the events of one market: candles, depth and positions.

Each kind is an ``Aggregate``: it consumes updates, corrects itself when trades are rolled back, and
returns what changed. ``peer.subscribe(market, aggregate=...)`` streams those changes. You can also
feed it a simulated peer's ``updates``, or the result of ``Peer.history``. This package never blocks
or performs I/O.
"""

from gossipbook.market_data.aggregate import Aggregate
from gossipbook.market_data.columns import columns
from gossipbook.market_data.depth import Depth, DepthChange
from gossipbook.market_data.positions import Position, Positions
from gossipbook.market_data.windows import Candle, Candles, Windows

__all__ = [
    "Aggregate",
    "Candle",
    "Candles",
    "Depth",
    "DepthChange",
    "Position",
    "Positions",
    "Windows",
    "columns",
]
