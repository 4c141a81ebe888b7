"""Whatever a payload may say: commands over the whole range that its grammar allows.

Many of the numbers are small, so that orders meet, and commands find the orders that they name.
"""

from hypothesis import strategies as st
from reference.authors import START_MS

from gossipbook.book.order_types import GTC, IOC
from gossipbook.book.payload import Cancellation, Instruction, Placement, Replacement

LIMIT = 2**63 - 1


def instructions(market_count: int, latest_ms: int = LIMIT) -> st.SearchStrategy[Instruction]:
    """Any command, for one of so many markets; an order ends at ``latest_ms`` at the latest."""
    markets, sides = st.integers(0, market_count - 1), st.integers(0, 1)
    seqs = st.integers(0, 1) | st.integers(0, LIMIT)
    indexes = st.integers(0, 5) | st.integers(0, 255)
    target = markets, seqs, indexes
    nothing, number = st.just(0), st.integers(1, 3) | st.integers(1, 3) | st.integers(1, LIMIT)
    soon = st.sampled_from([1, 45_000, START_MS + 1_000])
    end = soon | st.integers(1, latest_ms)
    some, perhaps_an_end = number | nothing, nothing | nothing | end
    resting = st.builds(Placement, markets, sides, number, number, st.just(GTC), perhaps_an_end)
    return st.one_of(
        resting,
        resting,
        resting,
        st.builds(Placement, markets, sides, number, number, st.integers(0, 3), perhaps_an_end),
        st.builds(Placement, markets, sides, nothing, number, st.just(IOC), nothing),
        st.builds(Cancellation, *target),
        st.builds(Replacement, *target, number, nothing, some, perhaps_an_end),
        st.builds(Replacement, *target, some, number, nothing, perhaps_an_end),
        st.builds(Replacement, *target, nothing, nothing, number, perhaps_an_end),
        st.builds(Replacement, *target, some, nothing, some, end),
    )
