"""A deterministic run leaves the process as it found it."""

import gc

from gossipbook.testing.determinism import run_deterministically


def test_garbage_collector_threshold_is_raised_only_during_a_run():
    async def main():
        assert gc.get_threshold()[0] > before[0]

    before = gc.get_threshold()
    assert run_deterministically(main, seed=0, limit_s=1)
    assert gc.get_threshold() == before
