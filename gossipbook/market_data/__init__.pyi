# The public names. Type checkers read this list, and so does `util/lazy_imports.py`.

from gossipbook.market_data.aggregate import Aggregate as Aggregate
from gossipbook.market_data.columns import columns as columns
from gossipbook.market_data.depth import Depth as Depth
from gossipbook.market_data.depth import DepthChange as DepthChange
from gossipbook.market_data.positions import Position as Position
from gossipbook.market_data.positions import Positions as Positions
from gossipbook.market_data.windows import Candle as Candle
from gossipbook.market_data.windows import Candles as Candles
from gossipbook.market_data.windows import Windows as Windows
