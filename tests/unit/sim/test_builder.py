"""A schedule gets only the faults from which its network can recover."""

import pytest

import gossipbook as gb
from gossipbook.sim.builder import Builder, Network
from gossipbook.sim.strategies import Crash

KEYS = [gb.Keypair.from_seed(bytes([number] * 32)).peer_id for number in range(4)]


@pytest.mark.parametrize(
    ("members", "witnesses", "dialable", "expected"),
    [
        (KEYS, 1, (1,), [1]),
        (KEYS, 1, (0,), [1, 2, 3]),
        (KEYS, 1, None, [1, 2, 3]),
        (KEYS, 4, (1,), [1, 2, 3]),
        (None, 1, (1,), [1, 2, 3]),
    ],
)
def test_member_loses_no_store_if_nat_keeps_it_from_the_sole_witness(
    members, witnesses, dialable, expected
):
    genesis = gb.Genesis("nat", [gb.Market("TEA")], members, witnesses=KEYS[:witnesses])
    builder = Builder(Network(genesis, len(KEYS), witnesses, dialable))
    assert [peer for peer in (1, 2, 3) if builder.allows(Crash(peer, "lost"))] == expected
    assert builder.allows(Crash(2))
