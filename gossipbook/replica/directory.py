"""Members as people: which keys belong together, what they are called, and whom a text means.

A member is a key with all the keys that it has succeeded, directly or not. A key without a name of
its own goes by that of its nearest named predecessor, or else by another name of its member.
"""

import re
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from types import MappingProxyType
from typing import Any

from gossipbook.errors import UsageError
from gossipbook.genesis.member_names import composed, name_key
from gossipbook.identity import PeerId, is_valid_peer_id, short

MAX_CANDIDATES = 10
"""The most members that an error message lists."""


def find_member(
    text: str,
    *,
    names: Mapping[PeerId, str],
    keys_of: Callable[[PeerId], tuple[PeerId, ...]],
    known_keys: Iterable[PeerId] = (),
) -> PeerId:
    """Return the key that a user means by ``text``. Raises UsageError unless there is just one.

    The name of any of a member's keys means its latest key. An exact match wins over one by
    ``name_key``. Hex digits mean that very key: all 64, or at least 8 of one of the ``known_keys``.
    """
    text, typed = composed(text), name_key(text)
    alike = [key for key, name in names.items() if name_key(name) == typed]
    named = [key for key in alike if names[key] == text] or alike
    found = {keys_of(key)[0] for key in named}
    if not found and re.fullmatch("[0-9a-f]{8,64}", typed):
        found = {key for key in known_keys if key.hex().startswith(typed)}
        if len(typed) == 64 and is_valid_peer_id(bytes.fromhex(typed)):
            found = {PeerId(bytes.fromhex(typed))}
    if len(found) == 1:
        return found.pop()
    if found:
        if named:
            candidates = [f"{names[key]} ({short(key)})" for key in named]
        else:
            candidates = [key.hex() for key in found]
        raise UsageError(f"ambiguous member {text[:64]!r}; write one of {_some(candidates)}")
    if claimants := [key for key, name in names.items() if name_key(name).startswith(f"{typed} (")]:
        raise UsageError(
            f"anybody can announce the name {text!r}, so write the key that you mean: "
            f"{_some(key.hex() for key in claimants)}"
        )
    choice = f"a name ({_some(names.values())})" if names else "a name"
    raise UsageError(f"unknown member {text[:64]!r}; write {choice}, or the 64 hex digits of a key")


def _some(candidates: Iterable[str]) -> str:
    distinct = sorted(set(candidates))
    more = len(distinct) - MAX_CANDIDATES
    return ", ".join(distinct[:MAX_CANDIDATES]) + (f" and {more:,} more" if more > 0 else "")


def _as_edit(method: Callable[..., Any]) -> Any:
    def edit(names: LocalNames, /, *arguments: Any, **keywords: Any) -> Any:
        try:
            return method(names, *arguments, **keywords)
        finally:
            names.version = object()

    return edit


class LocalNames(dict[PeerId, str]):
    """A dict whose ``version`` changes with each edit, so that a cache need not compare it all."""

    def __init__(self, *names: Mapping[PeerId, str]) -> None:
        super().__init__(*names)
        self.version = object()

    __setitem__ = _as_edit(dict.__setitem__)
    __delitem__ = _as_edit(dict.__delitem__)
    __ior__ = _as_edit(dict.__ior__)
    clear = _as_edit(dict.clear)
    pop = _as_edit(dict.pop)
    popitem = _as_edit(dict.popitem)
    setdefault = _as_edit(dict.setdefault)
    update = _as_edit(dict.update)

    def __reduce__(self) -> tuple[Any, ...]:
        return dict, (dict(self),)


class Directory:
    """An index of the ``shared`` names and of each retired key's successor.

    If ``successors`` contain a cycle, the last of its successions is ignored.
    """

    def __init__(self, shared: Mapping[PeerId, str], successors: Mapping[PeerId, PeerId]) -> None:
        self._shared = shared
        self._successors = _without_cycles(successors)
        self._keys = _keys_by_member(self._successors)
        # Results by their local names. A peer asks with its own, and with those of the genesis.
        self._named: deque[tuple[object, Mapping[PeerId, str]]] = deque(maxlen=2)

    def keys_of(self, key: PeerId) -> tuple[PeerId, ...]:
        """Return all keys of the member that has or had ``key``; the latest comes first."""
        return self._keys.get(key) or (key,)

    def names(self, local: Mapping[PeerId, str]) -> Mapping[PeerId, str]:
        """Return the name of each key that has one. ``local`` names prevail over shared ones."""
        version = local.version if isinstance(local, LocalNames) else None
        for cache_key, names in self._named:
            if cache_key == (version or local):
                return names
        names = MappingProxyType(self._with_inherited(self._with_shared(local)))
        self._named.appendleft((version or dict(local), names))
        return names

    def _with_shared(self, local: Mapping[PeerId, str]) -> dict[PeerId, str]:
        """Add the shared names. One that another member has, by ``name_key``, gets a suffix."""
        names = dict(local)
        owners = {name_key(name): self.keys_of(key)[0] for key, name in local.items()}
        for key, name in sorted(self._shared.items()):
            if key in local:
                continue
            member = self.keys_of(key)[0]
            for candidate in (name, with_suffix(name, key)):
                owner = owners.setdefault(name_key(candidate), member)
                if owner == member:
                    names[key] = candidate
                    break
        return names

    def _with_inherited(self, names: dict[PeerId, str]) -> dict[PeerId, str]:
        """Add a name for each unnamed key of a member that has a name."""
        members = [keys for key, keys in self._keys.items() if key == keys[0]]
        for latest, *earlier in members:
            for key in reversed(earlier):
                if key in names:
                    names.setdefault(self._successors[key], names[key])
            if latest in names:
                for key in earlier:
                    names.setdefault(key, names[self._successors[key]])
        return names


def with_suffix(name: str, key: PeerId) -> str:
    """Return a variant of a name that is particular to a key, such as "carol.ed4928c6"."""
    return f"{name[:23]}.{short(key)}"


def _without_cycles(successors: Mapping[PeerId, PeerId]) -> dict[PeerId, PeerId]:
    kept: dict[PeerId, PeerId] = {}
    shortcuts: dict[PeerId, PeerId] = {}  # from a key to some later key of the same member
    for old, new in successors.items():
        latest = new
        passed = []
        while latest in shortcuts:
            passed.append(latest)
            latest = shortcuts[latest]
        shortcuts.update(dict.fromkeys(passed, latest))
        if latest != old:
            kept[old] = new
            shortcuts[old] = latest
    return kept


def _keys_by_member(successors: Mapping[PeerId, PeerId]) -> dict[PeerId, tuple[PeerId, ...]]:
    """Map each key in a succession to all keys of its member, each before its predecessors."""
    predecessors: dict[PeerId, list[PeerId]] = {}
    for old in sorted(successors):
        predecessors.setdefault(successors[old], []).append(old)
    by_key: dict[PeerId, tuple[PeerId, ...]] = {}
    for latest in sorted(predecessors.keys() - successors.keys()):
        keys = [latest]
        for key in keys:  # breadth first: the list grows meanwhile
            keys += predecessors.get(key, ())
        by_key.update(dict.fromkeys(keys, tuple(keys)))
    return by_key
