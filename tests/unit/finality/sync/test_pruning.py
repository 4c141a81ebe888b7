"""Checkpoint pins: how long a syncing peer can postpone pruning."""

from gossipbook.finality.sync.pruning import PIN_US, Pins

ANN, BEN = b"a" * 32, b"b" * 32
CHECKPOINTS = [10, 20, 30, 40]


def test_retained_history_is_released_as_syncing_peer_advances():
    pins = Pins()
    pins.pin(ANN, 10, 0)
    needed = []
    for seal in (0, 19, 25, 21, 40):
        pins.advance(ANN, seal, 0, latest=40)
        needed.append(pins.oldest_needed(CHECKPOINTS, 0))
    assert needed == [10, 10, 20, 20, None]


def test_history_retained_for_idle_peer_is_released_after_timeout():
    pins = Pins()
    pins.pin(ANN, 10, 0)
    pins.offer(ANN, 40, 1)
    pins.renew(ANN, 5)
    pins.renew(BEN, 9)
    assert pins.oldest_needed(CHECKPOINTS, PIN_US + 4) == 10
    assert pins.oldest_needed(CHECKPOINTS, PIN_US + 5) is None


def test_peer_over_32_checkpoints_behind_cannot_postpone_pruning():
    pins = Pins()
    pins.pin(ANN, 0, 0)
    pins.pin(BEN, 7, 0)
    assert pins.oldest_needed(range(33), 0) == 0
    assert pins.oldest_needed(range(34), 0) == 7
