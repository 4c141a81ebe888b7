"""The size limit on the seals that a witness attaches when it resends votes."""

import pytest
from support.scenario import cluster_of

from gossipbook.log.seal import ACCEPT, MAX_SEAL_BYTES, NO_SEAL, Seal, Vote


def seal_of_size(size_bytes: int, *, time_ms: int) -> Seal:
    def padded(proof_size: int) -> Seal:
        return Seal.make(bytes(32), 1, NO_SEAL, time_ms, [], [bytes(proof_size)])

    overhead = len(padded(size_bytes).encode()) - size_bytes
    seal = padded(size_bytes - overhead)
    assert len(seal.encode()) == size_bytes
    return seal


@pytest.mark.parametrize(("excess_bytes", "seal_count"), [(0, 2), (1, 1)])
def test_seals_attached_to_resent_votes_are_limited_in_total_size(
    excess_bytes: int, seal_count: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = cluster_of(4, witnesses=4)
    cluster.run_for(1)
    engine = cluster.peers[0].running.finality.consensus
    link = next(iter(engine._peering.links.values()))
    sizes = 1_000, MAX_SEAL_BYTES - 1_000 + excess_bytes
    seals = [seal_of_size(size, time_ms=index) for index, size in enumerate(sizes)]
    votes = [Vote(1, view, ACCEPT, seal.id, link.peer_id) for view, seal in enumerate(seals)]
    engine.voting.seals.update({seal.id: seal for seal in seals})
    sent = []
    monkeypatch.setattr(engine.voting, "lacking", lambda _: votes)
    monkeypatch.setattr(engine._outbox, "send", lambda _, message: sent.append(message))
    engine._send_votes(link)
    (message,) = sent
    assert message.votes == tuple(votes)
    assert message.seals == tuple(seal.encode() for seal in seals[:seal_count])
