"""Plays a story on a packing replica, beside one of the previous release and the reference model.

The release completes each replay at once. If ours does too, every update must be the same. In an
interleaved story, the two are compared at common cuts, and whenever ours has no replay left.
"""

from collections import Counter
from contextlib import ExitStack, closing
from random import Random
from types import ModuleType

from compatibility.upgrade.packed import against_model, against_release
from compatibility.upgrade.packed.against_model import Subscriber
from compatibility.upgrade.packed.players import PackingPlayer, Player
from compatibility.upgrade.packed.stories import Step, Story
from support.store_files import folder_in_memory
from support.tiny_windows import tiny_windows

from gossipbook.book.level import Key
from gossipbook.book.payload import decode_payload
from gossipbook.log.entry import Entry

SAMPLED_COMMANDS = 20
"""The number of single commands that a check reads. The last check of a story reads all."""


def play(story: Story, *, release: ModuleType | None, with_model: bool = True) -> Counter[str]:
    """Return the counts of what has happened. Raises DiffersFromRelease or DiffersFromModel."""
    with ExitStack() as stack:
        counts = stack.enter_context(tiny_windows(**story.windows))
        folder = stack.enter_context(folder_in_memory())
        ours, theirs = stack.enter_context(closing(PackingPlayer(story, folder / "ours"))), None
        if release is not None:
            theirs = stack.enter_context(closing(Player(release, story, folder / "theirs")))
        run = _Run(story, ours, theirs, counts, with_model=with_model)
        for number, step in enumerate(story.steps):
            try:
                run.take(step)
            except Exception as error:
                error.add_note(f"seed {story.seed}, step {number}, windows {story.windows}")
                raise
        assert not ours.replica.has_pending_work
    return counts


class _Run:
    def __init__(
        self,
        story: Story,
        ours: PackingPlayer,
        theirs: Player | None,
        counts: Counter[str],
        *,
        with_model: bool,
    ) -> None:
        self._story = story
        self._ours = ours
        self._theirs = theirs
        self._players = [ours] if theirs is None else [ours, theirs]
        self._counts = counts
        self._with_model = with_model
        self._offered: list[Entry] = []
        self._connected: list[Entry] = []
        self._subscriber: Subscriber | None = None
        self._set_watched(True)

    def take(self, step: Step) -> None:
        for player in self._players:
            player.now_ms = step.now_ms
        for run in step.arrivals:
            self._add(run)
        if not step.applies:
            return
        self._apply(step.replay_steps)
        if step.checks:
            self._check(is_last=step is self._story.steps[-1])
        if step.is_watched != self._ours.replica.watched:
            self._set_watched(step.is_watched)
        if step.saves:
            for player in self._players:
                player.save()
        if step.restarts:
            self._restart()
        if step.corruption_seed is not None:
            self._repair(step.corruption_seed)

    def _add(self, run: list[Entry]) -> None:
        self._counts["arrivals during a replay"] += int(self._ours.replica.packer.is_replaying)
        added, *_ = [player.add(run) for player in self._players]
        self._offered += run
        self._connected += added.entries
        self._counts["forks"] += len(added.proofs)

    def _apply(self, replay_steps: int | None) -> None:
        ours, theirs = self._ours, self._theirs
        for player in self._players:
            player.apply(replay_steps)
        assert not ours.replica.repairs.take_errors(), "a sound market has been rebuilt"
        if theirs is not None:
            self._counts["common cuts"] += against_release.check_cuts(ours, theirs)
            if not ours.replica.has_pending_work:
                against_release.check_roots(ours, theirs)
            if not self._story.is_interleaved:
                against_release.check_updates(ours, theirs)
        self._deliver_updates()

    def _deliver_updates(self) -> None:
        self._counts["busted trades"] += sum(len(update.reasons) for update in self._ours.updates)
        if self._subscriber is not None:
            self._subscriber.follow(self._ours.updates)
        for player in self._players:
            player.updates.clear()

    def _check(self, *, is_last: bool) -> None:
        ours, is_complete = self._ours, not self._ours.replica.has_pending_work
        if self._subscriber is not None:
            self._subscriber.check(ours)
        if self._with_model and is_complete:
            against_model.check_complete(ours, self._offered)
        elif self._with_model:
            against_model.check_prefixes(ours, self._connected)
            self._counts["checks during a replay"] += 1
        if self._theirs is not None and is_complete:
            keys = self._command_keys()
            if keys and not is_last:
                keys = Random(ours.now_ms).choices(keys, k=SAMPLED_COMMANDS)
            against_release.check_reads(ours, self._theirs, keys)

    def _command_keys(self) -> list[Key]:
        return [
            (entry.author, entry.seq, index)
            for entry in self._offered
            for index in range(len(decode_payload(entry.payload, len(self._story.terms))))
        ]

    def _set_watched(self, is_watched: bool) -> None:
        for player in self._players:
            player.replica.watched = is_watched
        self._subscriber = Subscriber(self._ours) if is_watched and self._with_model else None

    def _restart(self) -> None:
        for player in self._players:
            player.restart()
        self._set_watched(self._ours.replica.watched)

    def _repair(self, seed: int) -> None:
        symbol = next(iter(self._story.terms))
        players = [self._ours] if self._story.is_interleaved else self._players
        is_repaired, *_ = [player.corrupt_and_repair(symbol, seed) for player in players]
        self._counts["repairs"] += int(is_repaired)
        if len(players) > 1:
            against_release.check_repairs(*players)
        self._deliver_updates()
