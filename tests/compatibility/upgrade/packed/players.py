"""Players: a replica of the previous release or of this version, which a story drives."""

from collections import deque
from importlib import import_module
from pathlib import Path
from types import ModuleType
from typing import Any
from unittest.mock import patch

from compatibility.upgrade.packed.stories import OWNER, Story
from reference.authors import START_MS

import gossipbook as gb
from gossipbook.log.entry import Entry
from gossipbook.storage.restoring import restored
from gossipbook.storage.sqlite.cache_file import CacheFile

ALL_COMMANDS = 1 << 62


class Player:
    """The replica of a release, which is told not to pack. Updates collect in ``updates``."""

    def __init__(self, package: ModuleType, story: Story, path: Path) -> None:
        self.package = package
        self.genesis = story.genesis(package)
        self.now_ms = START_MS
        self.updates: list[Any] = []
        self._path = path
        self._unsaved: list[Any] = []
        self._open()

    def module(self, name: str) -> Any:
        return import_module(f"{self.package.__name__}.{name}")

    def history(self, symbol: str) -> Any:
        return self.replica.history(symbol)

    # ---------------------------------------------------------------- entries

    def add(self, run: list[Entry]) -> Any:
        added = self.replica.add(map(self._received, run), local_ms=self.now_ms)
        write = self.module("replica.stored").Write
        self._unsaved.append(write(added.entries, added.proofs, self.replica.clock.high_water))
        return added

    def _received(self, entry: Entry) -> Any:
        """Return a copy of an entry in this player's classes."""
        place = self.genesis.network_id, entry.author, entry.seq, entry.prev
        content = entry.hlc, entry.kind, b"", entry.payload, entry.signature
        return self.module("log.entry").restore_entry(*place, *content)

    def apply(self, replay_steps: int | None = None) -> None:
        self.replica.release(self.now_ms)
        self._match(replay_steps)
        self.updates += self.replica.expire_orders(local_ms=self.now_ms)

    def _match(self, replay_steps: int | None) -> None:
        now = {"now_us": self.now_ms * 1_000, "local_ms": self.now_ms}
        self.updates += self.replica.apply_pending(**now, at_once=True)

    # ---------------------------------------------------------------- the store

    def save(self) -> None:
        if self._unsaved:
            self._file.append(self.module("replica.stored").Write.merged(self._unsaved))
            self._unsaved = []

    def restart(self) -> None:
        was_watched = self.replica.watched
        self.save()
        self.close()
        self._open()
        self.replica.watched = was_watched

    def close(self) -> None:
        self._file.close()

    def _open(self) -> None:
        self._file = self.module("storage.sqlite.database").LogFile(self._path, self.genesis, OWNER)
        self.replica = self._load()
        self.apply()

    def _load(self) -> Any:
        restore = self.module("storage.restoring").restored
        return restore(self.genesis, self._file.load(), local_ms=self.now_ms, owner=OWNER)

    # ---------------------------------------------------------------- repairs

    def corrupt_and_repair(self, symbol: str, seed: int) -> bool:
        """Change a resting order, and heal the book. Return False if it has no order."""
        market, random = self.replica.market(symbol), self.module("randomness").SeededRandom(seed)
        if not self.module("sim.corruption").corrupt(market.engine, "book", random):
            return False
        for _ in range(2):  # one round may begin after the corrupt level
            market.engine.scrub(1_000)
        recheck = self._recheck(market, seed)
        while not recheck.step(ALL_COMMANDS):
            pass
        assert recheck.damage(), "the recheck has missed the corruption"
        if update := self.replica.heal(recheck):
            self.updates.append(update)
        return True

    def _recheck(self, market: Any, seed: int) -> Any:
        recheck = self.module("replica.divergence.book_recheck").BookRecheck
        return recheck(market, [*market.order], market.engine.digest())


class PackingPlayer(Player):
    """The replica of this version, which must be created within ``tiny_windows``."""

    def __init__(self, story: Story, path: Path) -> None:
        self._cache = CacheFile(path, story.genesis(gb).network_id, OWNER)
        self._start_count = 0
        super().__init__(gb, story, path)

    def save(self) -> None:
        super().save()
        packer = self.replica.packer
        if not self.replica.has_pending_work:
            deque(packer.verify(), maxlen=0)
            assert not packer.unverified_count and not self.replica.repairs.take_errors()
            assert self._cache.write(self._file.logs(), [*packer.summarize()])

    def restart(self) -> None:
        """Restart as after a kill, which leaves the cache of an earlier step."""
        super().save()
        with patch.object(self, "save"):
            super().restart()

    def _match(self, replay_steps: int | None) -> None:
        if replay_steps is None:
            super()._match(None)
            return
        replica, now_us = self.replica, self.now_ms * 1_000
        self.updates += replica.apply_pending(now_us=now_us, local_ms=self.now_ms)
        for _ in range(replay_steps):
            self.updates += replica.packer.step(replica.moment(now_us, self.now_ms))

    def _load(self) -> Any:
        self._start_count += 1
        cached = self._cache.read() if self._start_count % 3 else None
        stored = self._file.load(packs=True, cached=cached)
        assert stored.summary is (cached and cached.summary), "the cache does not fit its store"
        return restored(self.genesis, stored, local_ms=self.now_ms, owner=OWNER)

    def _recheck(self, market: Any, seed: int) -> Any:
        """Return a recheck of the live engine or, for half of the seeds, one from the logs."""
        of_engines = [super()._recheck(market, seed)] * len(self.genesis.markets)
        recheck = self.replica.packer.rechecks(of_engines, below_hlc=1 << 63)[market.index]
        # No real cut lies above a backlog, and this one covers the whole logs.
        if market.unsealed_past and seed % 2 and not self.replica.has_pending_work:
            recheck.is_from_logs = True
        return recheck
