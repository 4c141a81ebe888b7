"""The ways to falsify a value: near values, extreme ones, old ones, and lists of another length."""

from collections import defaultdict

from campaigns.byzantine.fields import FIELDS

from gossipbook.gossip.overlay.status_flags import StatusFlag, ping_token
from gossipbook.log.ids import is_log_id

MUTATIONS = {
    "message": ("withhold", "delay", "trickle", "replay", "volunteer"),
    "number": ("+1", "-1", "+1000", "zero", "max", "old"),
    "flag": ("flip",),
    "key": ("old", "random"),
    "bytes": ("old", "random", "shorten"),
    "list": ("drop", "double", "reverse", "empty", "at limit", "over limit"),
}
"""The mutations for each shape of field. ``liar.py`` applies those of a whole message."""

FLAGS = {
    "Ping.token": (
        "FETCHING",
        "BEHIND_FETCHER",
        "ONE_LINK",
        "CORRECTED_CLOCK",
        "IDLE",
        "DIRECT_SEALS",
        "SLOW_DOWN",
        "VOLUNTEER",
    ),
    "Pong.token": ("ONE_LINK", "CORRECTED_CLOCK"),
}
"""Further mutations of the fields with status flags. Each inverts the flag of its name."""


def mutations_of(path):
    """Return the mutations for a field."""
    if path.endswith(".signature"):
        return ("random",)  # all invalid signatures are alike
    return MUTATIONS[FIELDS[path].shape] + FLAGS.get(path, ())


class Mutator:
    """Mutates single values, and remembers the true ones to repeat them later."""

    def __init__(self, random, keys):
        self._random = random
        self._keys = keys
        self._seen = defaultdict(dict)  # the values of each field, in order

    def mutate(self, value, path, mutation, extent):
        """Return the mutated value. ``extent`` is the value of "max", or the length of a list."""
        if mutation == "old":
            return self._old(value, path)
        if mutation in FLAGS.get(path, ()):
            return value ^ ping_token(StatusFlag[mutation], 0, mesh=0)
        if isinstance(value, bytes):
            return value[:-1] if mutation == "shorten" else self._random.randbytes(len(value) or 1)
        if isinstance(value, tuple):
            return self._mutate_list(value, mutation, extent)
        number = value or 0
        return {
            "+1": number + 1,
            "-1": number - 1,
            "+1000": number + 1000,
            "zero": 0,
            "max": extent,
            "flip": not value,
        }[mutation]

    def _old(self, value, path):
        self._seen[path][value] = None
        known = self._keys if FIELDS[path].shape == "key" else self._seen[path]
        return self._random.choice([other for other in known if other != value] or [value])

    def _mutate_list(self, items, mutation, length):
        if not items:
            return items
        if mutation == "drop":
            at = self._random.randrange(len(items))
            return items[:at] + items[at + 1 :]
        if mutation in ("at limit", "over limit"):
            more = [self._another(items[-1], serial) for serial in range(length - len(items))]
            padded = (*items, *more)
            return tuple(sorted(padded)) if _is_keyed(items[-1]) else padded
        return {"double": items + items, "reverse": items[::-1], "empty": ()}[mutation]

    def _another(self, item, serial):
        """Return an item like this one. Lists by key must be sorted, and free of duplicates."""
        if not _is_keyed(item):
            return item + serial + 1 if type(item) is int else item
        parts = self._random.randbytes(32), *item[1:]
        return item._make(parts) if hasattr(item, "_make") else parts


def _is_keyed(item):
    return isinstance(item, tuple) and type(item[0]) is bytes and is_log_id(item[0])
