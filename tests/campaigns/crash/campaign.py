"""The crash campaigns. After a violation, the trial's stores and journal are kept."""

from collections import Counter
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from pathlib import Path

from campaigns.crash.child import CHECKPOINT_EVERY
from campaigns.crash.faulty_io import build, unsupported_reason
from campaigns.crash.fork_server import ForkServer
from campaigns.crash.scratch import keeping_evidence, scratch
from campaigns.crash.scripted import PREPARE, ScriptRunner
from campaigns.crash.trials import Counts, run_random_trial
from support.tiny_windows import with_tiny_windows

KILLS_PER_TRIAL = 20
SHARDS = 397
"""This many consecutive seeds cover every case of the scripts, which takes hours. It is a prime, so
that each seed meets every kind of fault.
"""
WITNESSLESS_SCRIPTS = ("starting", "recovering", "checkpointing", "repairing")


def play_trial(seed: int, *, count: int = KILLS_PER_TRIAL, folder: Path | None = None) -> Counter:
    """Run one random trial of at most ``count`` kills. With an odd seed, a witness is killed."""
    return _play_trial(seed, count, folder, every=CHECKPOINT_EVERY if seed % 2 else 0)


@with_tiny_windows
def play_tiny_trial(
    seed: int, *, count: int = KILLS_PER_TRIAL, folder: Path | None = None
) -> Counter:
    return _play_trial(seed, count, folder, every=0)


def _play_trial(seed: int, count: int, folder: Path | None, *, every: int) -> Counter:
    kills = min(count, KILLS_PER_TRIAL)
    with _serving(folder) as (server, path):
        counts = run_random_trial(server, path / "trial", seed, kills=kills, checkpoint_every=every)
    return _flattened(counts)


def play_scripts(seed: int, *, only: str = "", folder: Path | None = None) -> Counter:
    """Run one shard of the cases of every script whose name starts with ``only``."""
    return _play_scripts(seed, PREPARE, only, folder)


@with_tiny_windows
def play_tiny_scripts(seed: int, *, only: str = "", folder: Path | None = None) -> Counter:
    return _play_scripts(seed, WITNESSLESS_SCRIPTS, only, folder)


def _play_scripts(seed: int, scripts: Collection[str], only: str, folder: Path | None) -> Counter:
    names, counts = [name for name in scripts if name.startswith(only)], Counts()
    if not names:
        raise SystemExit(f"no script starts with {only!r}: choose from {', '.join(scripts)}")
    with _serving(folder) as (server, path):
        runner = ScriptRunner(server, path)
        for script in map(runner.script, names):
            for case in [*script.kills(), *script.failures()][seed % SHARDS :: SHARDS]:
                counts += runner.play(case)
    return _flattened(counts)


@contextmanager
def _serving(folder: Path | None) -> Iterator[tuple[ForkServer, Path]]:
    if reason := unsupported_reason():
        raise SystemExit(f"cannot run: {reason}")
    with scratch(folder) as path, ForkServer(build(path)) as server, keeping_evidence(Path.cwd()):
        yield server, path


def _flattened(counts: Counts) -> Counter:
    return Counter(kills=counts.kill_count) + counts.kills + counts.events + counts.orders
