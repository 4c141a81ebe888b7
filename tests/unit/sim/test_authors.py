"""The numbers and names of a simulated cluster's keys."""

from gossipbook.identity import PeerId
from gossipbook.sim.authors import Authors

ANN, BOB, LATER, STRANGER, OTHER = (PeerId(bytes([byte]) * 32) for byte in (0xA, 0xB, 0xC, 0, 1))


def started() -> Authors:
    authors = Authors()
    for start, (key, peer) in enumerate([(ANN, 0), (BOB, 1), (ANN, 0), (LATER, 0), (LATER, 0)]):
        authors.add(key, peer=peer, is_first=start < 2)
    return authors


def test_first_key_has_the_index_and_a_later_key_is_negative() -> None:
    assert [started().ref(key, 5) for key in (ANN, BOB, LATER)] == [(0, 5), (1, 5), (-3, 5)]


def test_invented_key_has_its_own_negative_number_whoever_asks_first() -> None:
    authors = started()
    other, stranger = authors.ref(OTHER, 0), authors.ref(STRANGER, 0)
    assert stranger == started().ref(STRANGER, 0) != other
    assert max(other.author, stranger.author) < -3


def test_text_gets_the_index_after_each_abbreviated_key() -> None:
    text = started().with_indices(f"0b0b0b0b, 0c0c0c0c: not 01010101 or {ANN.hex()}")
    assert text == f"0b0b0b0b (peer 1), 0c0c0c0c (peer 0): not 01010101 or {ANN.hex()}"
