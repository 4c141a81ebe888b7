# The public names. Type checkers read this list, and so does `attach_stub`.

from .aggregate import Aggregate as Aggregate
from .columns import columns as columns
from .depth import Depth as Depth
from .depth import DepthChange as DepthChange
from .positions import Position as Position
from .positions import Positions as Positions
from .windows import Candle as Candle
from .windows import Candles as Candles
from .windows import Windows as Windows
