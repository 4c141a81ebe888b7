"""Generated stores of markets without witnesses, whose entries are old enough to be packed."""

from collections.abc import Iterable
from contextlib import closing
from pathlib import Path

from reference.authors import START_MS, TestAuthor, at
from support.geneses import with_witness_terms

import gossipbook as gb
from gossipbook.book.payload import (
    Cancellation,
    Instruction,
    Placement,
    Replacement,
    encode_payload,
)
from gossipbook.genesis import time_at
from gossipbook.log.entry import KIND_APPROVAL, Entry, signed_header
from gossipbook.log.fork import ForkProof, prove_fork
from gossipbook.log.ids import numbered
from gossipbook.randomness import SeededRandom
from gossipbook.replica.stored import Write
from gossipbook.storage.sqlite.database import LogFile

STEP_MS = 100
FUTURE_MS = 10**13
"""A time that neither a stored nor a real clock reaches."""


class AgedMarket:
    """Three traders in two markets, with every kind of command. The seed also chooses the terms,
    whether a log has forked, and whether one ends in the future. ``further`` has the traders'
    further logs, which also repeat calls of the others.
    """

    def __init__(
        self, seed: int, *, entry_count: int = 90, checkpoint_every: int = 16, further: int = 0
    ) -> None:
        self._random = random = SeededRandom(seed)
        self._placed: dict[bytes, list[tuple[int, int, int]]] = {}
        self.end_ms = entry_count * STEP_MS
        self.genesis = self._genesis(checkpoint_every)
        self.authors = [TestAuthor(number, self.genesis) for number in (1, 2, 3)]
        self.further = [self.authors[number % 3].further(number) for number in range(further)]
        self.proofs: list[ForkProof] = []
        for step in range(entry_count):
            self._write(random.choice(self.authors + self.further), step * STEP_MS)
        if random.between(0, 1):
            self._fork(random.choice(self.authors + self.further))
        if random.between(0, 1):
            random.choice(self.authors).write(hlc=at(FUTURE_MS))

    @property
    def terms(self) -> gb.Genesis:
        return self.genesis.changed(witnesses=[self.authors[0].author])

    def store(self, path: Path, owner: int = 0, *, lacks: int = 0) -> Path:
        """Write the store of a trader. It ``lacks`` this many entries of another trader."""
        logs = [list(author.entries) for author in self.authors]
        del logs[owner - 1][max(0, len(logs[owner - 1]) - lacks) :]
        logs += [author.entries for author in self.further]
        entries = [entry for log in logs for entry in log]
        return self.store_of(path, entries, owner)

    def store_of(self, path: Path, entries: Iterable[Entry], owner: int = 0) -> Path:
        write = Write([*entries], self.proofs, clock_high_water=at(self.end_ms))
        with closing(LogFile(path, self.genesis, self.authors[owner].author)) as file:
            file.load()
            file.append(write)
        return path

    def _genesis(self, checkpoint_every: int) -> gb.Genesis:
        choice = self._random.choice
        funds = choice([None, gb.Funds(cash=self.end_ms // 10, quantity=self.end_ms // 100)])
        closes = choice([None, time_at(START_MS + self.end_ms * 4 // 5)])
        markets = [
            gb.Market("TEA", funds=funds, self_trade=choice(["allow", "cancel-resting"])),
            gb.Market("JAM", closes=closes, max_open_orders=choice([None, 3])),
            gb.Market("IDLE"),
        ]
        members = funds and [TestAuthor(number).author for number in (1, 2, 3)]
        return with_witness_terms(
            gb.Genesis("aged", markets, members=members, start=START_MS),
            checkpoint_every=checkpoint_every,
        )

    def _write(self, author: TestAuthor, time_ms: int) -> None:
        random = self._random
        hlc = at(max(0, time_ms - random.choice([0, 0, 0, 5 * STEP_MS])))
        if random.between(0, 30) == 0:
            author.write(hlc=hlc, payload=b"\xff", kind=random.choice([0, KIND_APPROVAL]))
            return
        logs = [log for log in self.authors + self.further if log.keypair is author.keypair]
        others = [entry for log in logs if log is not author for entry in log.entries]
        if others and random.between(0, 4) == 0:
            author.write(hlc=hlc, payload=random.choice(others).payload)
            return
        count = random.choice([1, 1, 2, 4])
        commands = [self._command(author, index, time_ms) for index in range(count)]
        client_ids = [random.between(0, self.end_ms // STEP_MS // 3) for _ in commands]
        author.write(hlc=hlc, payload=encode_payload(commands, random.choice([None, client_ids])))

    def _command(self, author: TestAuthor, index: int, time_ms: int) -> Instruction:
        random, placed = self._random, self._placed.setdefault(author.keypair.peer_id, [])
        expires_ms = random.choice([0, 0, START_MS + time_ms + random.between(0, 20) * STEP_MS])
        kind = random.between(0, 5)
        if placed and kind < 2:
            target = random.choice(random.choice([placed, placed[-5:]]))
            if kind == 0:
                return Cancellation(*target)
            price, quantity = random.choice([0, random.between(5, 12)]), random.between(1, 5)
            return Replacement(*target, price, quantity, 0, expires_ms)
        market, side = random.between(0, 1), random.between(0, 1)
        placed.append((market, numbered(author.author, len(author.entries))[1], index))
        price, order_type = random.between(5, 10) + 2 * side, random.choice([0, 0, 0, 1, 2, 3])
        expires_ms = 0 if order_type in (1, 2) else expires_ms
        return Placement(market, side, price, random.between(1, 5), order_type, expires_ms)

    def _fork(self, author: TestAuthor) -> None:
        seq = self._random.between(0, len(author.entries) - 1)
        other = author.branch(seq).write(payload=b"other")
        headers = signed_header(author.entries[seq]), signed_header(other)
        proof = prove_fork(self.genesis.network_id, *headers)
        assert proof is not None
        self.proofs.append(proof)
