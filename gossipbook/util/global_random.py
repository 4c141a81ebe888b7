"""Seeds the global generators that a user's code may use: those of ``random`` and NumPy."""

import random
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import cache
from importlib import import_module
from types import ModuleType
from zlib import crc32

NUMPY_SEEDS = 2**32


def seed_global_generators(seed: int | bytes, *, with_numpy: bool = True) -> None:
    random.seed(seed)
    if with_numpy and (numpy_random := _numpy_random()):
        numpy_random.seed(seed % NUMPY_SEEDS if isinstance(seed, int) else crc32(b"%a" % seed))


@contextmanager
def restoring_global_generators(*, with_numpy: bool = True) -> Iterator[None]:
    """Undo all seeding and drawing within the ``with`` block when it ends."""
    with ExitStack() as restore:
        restore.callback(random.setstate, random.getstate())
        if with_numpy and (numpy_random := _numpy_random()):
            restore.callback(numpy_random.set_state, numpy_random.get_state(legacy=False))
        yield


@cache
def _numpy_random() -> ModuleType | None:
    """Import NumPy if it is installed, since the user's code may do so only during the run."""
    try:
        return import_module("numpy.random")
    except ImportError:
        return None
