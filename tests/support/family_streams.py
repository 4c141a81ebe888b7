"""Random commands for a family's engine, and a model of it: a fixed market for each symbol."""

from dataclasses import replace

from reference.families import close_ms_of
from reference.matching import random_commands

from gossipbook.book.labels import label_for, suffix_in
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.payload import Cancellation, Placement, with_expiry_capped
from gossipbook.genesis import time_at
from gossipbook.randomness import SeededRandom

START_MS = 1_800_000_000_000
ITEMS = b"a", b"aa", b"~" * 27
STRAY_SUFFIXES = b"", b"a", b"x" * 28, b"x" * 32, b"2026-01-01T00:00:01", b"2027-02-30T00:00"
REFS = None, None, "job", " ä ", "y" * 128


def draw_labelled(random, market, command, time_ms, *, target=None):
    """Return a command with a label for this market, drawn with a ``random.Random``. Most are as
    the signer makes them. Some name no market, or another than that of the command ``target``, or a
    slot that is not open, or outlast their slot.
    """
    suffixes = ITEMS if market.family else [b""]
    if market.every:
        periods = [-1, *[*range(market.ahead)] * 8, market.ahead]
        suffixes = [market.slot(time_at(time_ms), random.choice(periods)).split("/")[-1].encode()]
    suffix = random.choice(STRAY_SUFFIXES if random.random() < 0.05 else suffixes)
    if target is not None and random.random() < 0.85:
        suffix = suffix_in(target.label)
    ref = random.choice(REFS) if isinstance(command, Placement) else None
    command = command._replace(label=label_for(suffix, ref))
    close_ms = market.every and close_ms_of(market, suffix)
    if not close_ms or isinstance(command, Cancellation) or random.random() < 0.05:
        return command
    return with_expiry_capped(command, close_ms + random.choice([*[0] * 15, 1]))


def labelled_stream(seed, count, suffixes_at, *, step_ms=1, family=None):
    """Return (key, command, time in ms) for each command. A cancel or replacement names its
    target's market. In a `family` of slots, expiries are capped as the signer caps them.
    """
    random, placed, stream = SeededRandom(seed), {}, []
    for number, (key, command) in enumerate(random_commands(random, count, ending_from_ms=1)):
        time_ms = START_MS + number * step_ms
        suffix = random.choice(suffixes_at(time_ms))
        if isinstance(command, Placement):
            placed[key] = suffix
            label = label_for(suffix, random.choice((None, f"job {number}")))
        else:
            label = placed.get((key[0], command.target_seq, command.target_index), suffix)
        command = command._replace(label=label)
        if not isinstance(command, Cancellation):
            if command.expires_ms:
                command = command._replace(
                    expires_ms=START_MS + 3 * step_ms + command.expires_ms * step_ms
                )
            if family is not None:
                command = with_expiry_capped(command, family.hours_ms(suffix_in(label)).stop)
        stream.append((key, command, time_ms))
    return stream


class FixedMarkets(dict):
    """The engine of each suffix of a family, as a fixed market with that symbol and those hours."""

    def __init__(self, family):
        self._family = family

    def __missing__(self, suffix):
        self[suffix] = MatchingEngine(replace(self._family._market_with(suffix)))
        return self[suffix]

    def apply(self, key, command, time_ms):
        self[suffix_in(command.label)].apply(key, command, time_ms)


def apply_with_rollbacks(engine, stream, random):
    """Apply a stream. Now and then, apply some of it with other labels first, and undo that."""
    for number, command in enumerate(stream):
        if random.chance(4_000):
            position = engine.position
            for key, later, time_ms in stream[number : number + random.between(1, 30)]:
                other = suffix_in(random.choice(stream[number : number + 9])[1].label)
                engine.apply(key, later._replace(label=other), time_ms)
            engine.digest(), engine.commands(suffix=other)  # so that the lazy indexes cover them
            engine.rewind(position)
        engine.apply(*command)
