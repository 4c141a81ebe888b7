"""Replicas agree with the reference model on families whose keys have several logs, and lie.

Each replica receives the entries in its own order, with forks, and packs and restarts meanwhile.
"""

from random import Random

import pytest
from campaigns.simulated.repeats import Peer, check_cuts, check_streaming, model_of
from support.labelled_histories import LabelledHistory, draw_genesis
from support.repetition import repeated
from support.tiny_windows import SIZES_BY_SEED, tiny_windows


@pytest.mark.long
@pytest.mark.parametrize("seed", repeated(range(60), in_ci=3))
def test_replicas_agree_with_the_reference_on_labelled_repeats(seed):
    random = Random(f"labels {seed}")
    genesis = draw_genesis(random)
    entries = LabelledHistory(random, genesis).draw(60)
    model = model_of(genesis, entries)
    with tiny_windows(**SIZES_BY_SEED[seed % len(SIZES_BY_SEED)]):
        peers = [Peer(random, genesis, packs=packs, is_watched=True) for packs in (False, True)]
        for peer in peers:
            peer.receive_all(entries)
            peer.check(model)
            peer.check_reads(model)
        check_cuts(peers, genesis)
    check_streaming(random, peers[0].replica, model)
