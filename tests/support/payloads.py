"""Hypothesis strategies for commands over the full range of the payload grammar.

Small numbers are favoured, so that orders cross and commands refer to existing orders.
"""

from functools import partial

from hypothesis import strategies as st
from reference.authors import START_MS

from gossipbook.book.labels import label_for
from gossipbook.book.order_types import GTC, IOC
from gossipbook.book.payload import Cancellation, Instruction, Placement, Replacement

LIMIT = 2**63 - 1

builds = partial(st.builds, label=st.just(b""))

SUFFIXES = st.sampled_from([b"", b"a", b"a", b"a", b"#1:\\\"'", b"~" * 27, b"~" * 32])
REFS = st.sampled_from([None, None, "job", " ", '=1,"\\', "\u2028\u202e\uffff", "\U0010ffff" * 32])


@st.composite
def labelled_instructions(draw: st.DrawFn, market_count: int) -> Instruction:
    """Draw any command with any label that a payload can have, whatever its market is."""
    command = draw(instructions(market_count))
    ref = draw(REFS) if isinstance(command, Placement) else None
    return command._replace(label=label_for(draw(SUFFIXES), ref))


def instructions(market_count: int, latest_ms: int = LIMIT) -> st.SearchStrategy[Instruction]:
    """Return a strategy for any command without a label in ``market_count`` markets, expiring by
    ``latest_ms``.
    """
    markets, sides = st.integers(0, market_count - 1), st.integers(0, 1)
    seqs = st.integers(0, 1) | st.integers(0, LIMIT)
    indexes = st.integers(0, 5) | st.integers(0, 255)
    target = markets, seqs, indexes
    zero, number = st.just(0), st.integers(1, 3) | st.integers(1, 3) | st.integers(1, LIMIT)
    soon = st.sampled_from([1, 45_000, START_MS + 1_000])
    expiry = soon | st.integers(1, latest_ms)
    optional, optional_expiry = number | zero, zero | zero | expiry
    resting = builds(Placement, markets, sides, number, number, st.just(GTC), optional_expiry, zero)
    return st.one_of(
        resting,
        resting,
        resting,
        builds(Placement, markets, sides, number, number, st.integers(0, 3), optional_expiry, zero),
        builds(Placement, markets, sides, zero, number, st.just(IOC), zero, zero),
        builds(Cancellation, *target),
        builds(Replacement, *target, number, zero, optional, optional_expiry, zero),
        builds(Replacement, *target, optional, number, zero, optional_expiry, zero),
        builds(Replacement, *target, zero, zero, number, optional_expiry, zero),
        builds(Replacement, *target, optional, zero, optional, expiry, zero),
    )
