"""A store of a user's own class, without a ledger or names. It appends each write to a file as a
pickle, and reads them all when it is opened.
"""

import os
import pickle
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import trio

import gossipbook as gb
from gossipbook.log.entry import Entry
from gossipbook.replica.stored import StoredState, Write


class PickledStore:
    """A store for ``open_peer(store=PickledStore(path))``."""

    def __init__(self, path: Path) -> None:
        self.path = path

    @asynccontextmanager
    async def open(
        self, genesis: gb.Genesis, peer_id: gb.PeerId
    ) -> AsyncIterator[OpenPickledStore]:
        self.path.touch()
        with open(self.path, "r+b") as file:
            owner = genesis.network_id, peer_id
            if self.path.stat().st_size == 0:
                pickle.dump(owner, file)
            elif pickle.load(file) != owner:
                raise gb.StoreError(f"{self.path} belongs to another peer")
            yield OpenPickledStore(file, peer_id)


class OpenPickledStore:
    def __init__(self, file: Any, peer_id: gb.PeerId) -> None:
        self._file = file
        self._ids = set[bytes]()
        self.stored = self._read(peer_id)

    def _read(self, own_id: gb.PeerId) -> StoredState:
        logs: dict[gb.PeerId, list[Entry]] = {}
        proofs, asides, seals, votes, vouched = [], [], [], [], []
        peers: dict[gb.PeerId, bytes] = {}
        high_water = own_length = 0
        checkpoint = None
        votes_from = 1 << 62  # a new store has no record of earlier votes
        while self._file.peek(1):
            (
                more_entries,
                more_proofs,
                clock,
                more_peers,
                _signed,
                more_asides,
                more_seals,
                more_votes,
                more_vouched,
                begin,
                is_anew,
                known_from,
            ) = pickle.load(self._file)
            if is_anew:
                logs.clear()
            for entry in more_entries:
                logs.setdefault(entry.author, []).append(entry)
                self._ids.add(entry.id)
                if entry.author == own_id:
                    own_length = max(own_length, entry.seq + 1)
            proofs += more_proofs
            asides += more_asides
            seals += more_seals
            votes += more_votes
            vouched += more_vouched
            peers.update(more_peers)
            high_water = max(high_water, clock)
            votes_from = known_from or votes_from
            if begin is not None:
                checkpoint = begin
                for author, (length, *_) in begin.begins.items():
                    logs[author] = [one for one in logs.get(author, ()) if one.seq >= length]
                    asides = [one for one in asides if one.author != author or one.seq >= length]
                seals = [seal for seal in seals if seal.number > begin.number]
                votes = [vote for vote in votes if vote.number > begin.number]
        return StoredState(
            entries=[entry for log in logs.values() for entry in log],
            proofs=proofs,
            clock_high_water=high_water,
            peers=peers,
            own_length=own_length,
            own_suspect=False,
            asides=asides,
            seals=seals,
            votes=votes,
            vouched=vouched,
            checkpoint=checkpoint,
            votes_from=votes_from,
            damage=[],
        )

    async def write(self, write: Write) -> None:
        await trio.lowlevel.checkpoint()
        pickle.dump(
            (
                list(write.entries),
                list(write.proofs),
                write.clock_high_water,
                dict(write.peers),
                write.signed,
                list(write.asides),
                list(write.seals),
                list(write.votes),
                list(write.vouched),
                write.checkpoint,
                write.is_anew,
                write.votes_from,
            ),
            self._file,
        )
        self._file.flush()
        os.fsync(self._file.fileno())
        self._ids.update(entry.id for entry in write.entries)

    async def was_written(self, entries: Sequence[Entry]) -> bool:
        await trio.lowlevel.checkpoint()
        return all(entry.id in self._ids for entry in entries)
