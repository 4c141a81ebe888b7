"""How long a syncing peer can postpone pruning."""

from gossipbook.sync.retention import PIN_US, Pins

ANN, BEN = b"a" * 32, b"b" * 32
CHECKPOINTS = [10, 20, 30, 40]


def test_pin_follows_the_peer_and_ends_at_the_latest_checkpoint():
    pins = Pins()
    pins.pin(ANN, 10, 0)
    needed = []
    for seal in (0, 19, 25, 21, 40):
        pins.advance(ANN, seal, 0, latest=40)
        needed.append(pins.oldest_needed(CHECKPOINTS, 0))
    assert needed == [10, 10, 20, 20, None]


def test_idle_pin_expires_and_an_offer_does_not_move_a_live_one():
    pins = Pins()
    pins.pin(ANN, 10, 0)
    pins.offer(ANN, 40, 1)
    pins.renew(ANN, 5)
    pins.renew(BEN, 9)
    assert pins.oldest_needed(CHECKPOINTS, PIN_US + 4) == 10
    assert pins.oldest_needed(CHECKPOINTS, PIN_US + 5) is None


def test_pin_beyond_32_intervals_is_ignored_and_others_still_hold():
    pins = Pins()
    pins.pin(ANN, 0, 0)
    pins.pin(BEN, 7, 0)
    assert pins.oldest_needed(range(33), 0) == 0
    assert pins.oldest_needed(range(34), 0) == 7
