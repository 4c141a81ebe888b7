"""Market data derived from the events of one market: candles, depth and positions.

Each kind is an ``Aggregate``: it consumes updates, corrects itself when trades are rolled back, and
returns what changed. ``peer.subscribe(market, aggregate=...)`` streams those changes. You can also
feed it a simulated peer's ``updates``, or the result of ``Peer.history``. This package never blocks
or performs I/O.

Modules, in reading order::

    the base class                aggregate.py
    candles, depth and positions  windows.py, depth.py, positions.py
    columns for data frames       columns.py
    decimal arithmetic            exact.py
"""

from typing import TYPE_CHECKING

from gossipbook.market_data.columns import columns
from gossipbook.util import lazy_imports as _lazy_imports

if TYPE_CHECKING:
    from gossipbook.market_data.aggregate import Aggregate
    from gossipbook.market_data.depth import Depth, DepthChange
    from gossipbook.market_data.positions import Position, Positions
    from gossipbook.market_data.windows import Candle, Candles, Windows
else:
    # Importing these here could deadlock with threads that unpickle their classes.
    __getattr__ = _lazy_imports.attribute_importer(
        __name__,
        submodules=["aggregate", "depth", "exact", "positions", "windows"],
        names_by_module={
            "aggregate": ["Aggregate"],
            "depth": ["Depth", "DepthChange"],
            "positions": ["Position", "Positions"],
            "windows": ["Candle", "Candles", "Windows"],
        },
    )

    def __dir__() -> list[str]:
        return sorted({*globals(), *__all__})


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
