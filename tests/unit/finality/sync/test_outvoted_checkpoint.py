"""A peer whose checkpoint differs from the certified one, even after it has been recomputed."""

import pytest
from support.corruptions import ENCODED
from support.lies import ORDER, Club
from support.scenario import events_of

import gossipbook as gb
from gossipbook.finality.sync.state_sync import Chunk, GetChunk, GetHandovers, Handovers

ASK = gb.LimitOrder("TEA", "sell", price=20, quantity=5)
INTERVAL = 8


def outvote_last_peer(club):
    """Give the last peer a wrong checkpoint that it cannot repair alone, and return that peer."""
    outvoted = club.peers[-1]
    club.run_for(2)
    club.peers[0].place([ASK, ASK])
    club.run_for(1)
    ENCODED["ticket"](outvoted.replica.market("TEA").engine)
    outvoted.corrupted = True
    outvoted.running.finality.checkpoints.recheck.confirms = lambda *_, **__: True
    club.peers[0].place([ORDER] * INTERVAL)
    return outvoted


@pytest.mark.parametrize(("peers", "witnesses"), [(2, 1), (4, 4), (5, 4)])
def test_certified_checkpoint_is_installed(peers, witnesses):
    club = Club(peers, witnesses=witnesses, checkpoint_every=INTERVAL)
    outvoted = outvote_last_peer(club)
    club.run_for(5)
    assert outvoted.replica.checkpoints[-1].vouched == club.peers[0].replica.checkpoints[-1].vouched
    assert outvoted.root == club.peers[0].root
    reported = events_of(club, outvoted.index, gb.Divergence)
    assert any("certified a different checkpoint" in event.detail for event in reported)


def test_wrong_checkpoint_is_not_served_before_its_repair():
    """The recipient would take the peer for a liar."""
    club = Club(2, witnesses=1, checkpoint_every=INTERVAL)
    club.withhold(0, Chunk)
    outvoted = outvote_last_peer(club)
    club.run_for(3)
    number, served = outvoted.replica.checkpoints[-1].number, []
    assert number in outvoted.running.finality.checkpoints.certificates
    for kind in (Handovers, Chunk):
        club.lie(1, kind, lambda message, _: served.append(type(message)))

    def request():
        club.send(0, GetHandovers(number))
        club.send(0, GetChunk(number, 0))
        club.run_for(0.1)

    request()
    assert not served
    club.lie(0, Chunk, lambda message, _: message)
    club.run_for(20)
    request()
    assert served == [Handovers, Chunk]
