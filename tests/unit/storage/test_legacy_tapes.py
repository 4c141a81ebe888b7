"""The old root of tapes. The tapes of the releases are replayed in ``compatibility/released``."""

from reference.authors import buy

from gossipbook.book.matching import MatchingEngine
from gossipbook.genesis import Market
from gossipbook.storage.legacy_tapes import with_legacy_root


def test_short_and_long_queues_have_the_root_that_0_15_computes():
    engine = MatchingEngine(Market("TEA"))
    for seq in range(129):
        engine.apply((b"A" * 32, seq, 0), buy(5 + seq % 2, 1 + seq)._replace(expires_ms=9))
    root = with_legacy_root(engine.digest(), engine.snapshot()).root
    assert root.hex() == "33c6a428b99bbf966424315312f993db3f02e4ad83f5a46646aebdffa0962dac"
