"""Copies of a simulated peer's store, as a user makes by hand, and the seals of such copies."""

from dataclasses import fields

from gossipbook.finality.consensus.messages import Seals
from gossipbook.log.seal import FINAL, Seal, Vote, pack_votes
from gossipbook.replica.stored import StoredState


def save(club, index):
    """Return a copy of a peer's store, once its writes have ended."""
    club.run_for(0.5)
    return club.peers[index].store.copy()


def start_from(club, index, saved, **options):
    """Restart a peer from a saved store, which looks intact. ``options`` are those of a start."""
    club.crash(index)
    peer, saved = club.peers[index], saved.copy()
    store, kept = peer.store, {entry.id for entry in (*saved.entries, *saved.asides)}
    known = {entry.id: entry for entry in (*store.lost_entries, *store.all_entries, *store.asides)}
    store.lost_entries = [entry for entry in known.values() if entry.id not in kept]
    store.dropped_seals += store.seals
    for field in fields(StoredState):
        setattr(store, field.name, getattr(saved, field.name))
    club._start(peer, club._contacts(index), **options)


def forged_seal(club, number, parent, *, signer):
    """Return an empty seal with a vote of the sole witness, peer 0, that ``signer`` has signed."""
    host, network_id = club.peers[0], club.genesis.network_id
    seal = Seal.make(network_id, number, parent, host.replica.sealed.time_ms, [])
    vote = Vote(number, 0, FINAL, seal.id, host.peer_id)
    vote = vote.signed_by(club.peers[signer].keypair, network_id)
    return Seals(((seal.encode(), pack_votes([vote])),))
