"""A market's digest at a second is that of the entries before it, or unknown."""

from hypothesis import example, given
from hypothesis import strategies as st
from reference.authors import GENESIS, START_MS, TestAuthor, at

from gossipbook.replica.market import ReplicaSettings
from gossipbook.storage.restoring import new_replica


@given(st.lists(st.sampled_from([0, 0, 3_600]), max_size=12))
@example([0, 0, 0, 3_600, 0])
def test_digest_is_right_or_unknown_however_the_clock_jumps(offsets_s):
    replica, author, roots = new_replica(GENESIS, ReplicaSettings(cuts_kept=3)), TestAuthor(1), {}
    market = replica.market("AAA")
    for second, offset_s in enumerate(offsets_s):
        roots[START_MS // 1_000 + second] = market.engine.digest().root
        local_ms = START_MS + 1_000 * (second + offset_s)
        replica.add([author.write(hlc=at(1_000 * second))], local_ms=local_ms)
        replica.apply_pending(now_us=0, local_ms=local_ms)
        assert offset_s or market.digest_at(max(roots)) is not None
        for earlier, root in roots.items():
            digest = market.digest_at(earlier)
            assert digest is None or digest.root == root
