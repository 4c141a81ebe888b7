"""Members, who may write, witnesses, who decide what is final, and how both change.

The genesis names the first members and witnesses. A witness approves a change in an entry of its
own log. Once so many witnesses as decide on a seal have approved the same change, and their
approvals are sealed, it holds from the next seal on. So everybody makes it at the same place. The
log of a key that is removed ends there, and its orders are cancelled.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import NamedTuple, TypeAlias, cast

from gossipbook.encoding import Encodable, decode, encode
from gossipbook.errors import EncodingError, UsageError
from gossipbook.genesis import MAX_WITNESSES, Genesis
from gossipbook.identity import PeerId, is_valid_peer_id, short
from gossipbook.log.entry import KIND_APPROVAL, Entry
from gossipbook.log.seal import quorum_of

MAX_CHANGE_BYTES = 128
MAX_APPROVALS = 64
"""Changes that one witness may approve and that are not made yet; the oldest of more is dropped."""


@dataclass(frozen=True, slots=True)
class Admit:
    """Let this key write, if members are listed. ``witness``: whether it decides what is final,
    too; if it is None, it does if the genesis has all members do so, or lists none."""

    key: PeerId
    witness: bool | None = None

    def __str__(self) -> str:
        return f"admit {short(self.key)}" + (" as a witness" if self.witness else "")


@dataclass(frozen=True, slots=True)
class Remove:
    """End this key for good: it writes no more, is no witness, and its orders are cancelled."""

    key: PeerId

    def __str__(self) -> str:
        return f"remove {short(self.key)}"


@dataclass(frozen=True, slots=True)
class Replace:
    """Put the key ``new`` in the place of ``old``, which ends: the way back after a lost store.

    The new key inherits the old one's funds, also if that has forked its log. A witness that has
    forked is none any more: ``Admit`` its new key as a witness afterwards.
    """

    old: PeerId
    new: PeerId

    def __str__(self) -> str:
        return f"replace {short(self.old)} by {short(self.new)}"


MemberChange: TypeAlias = Admit | Remove | Replace


def encode_change(change: MemberChange, genesis: Genesis) -> bytes:
    """The change as it stands in an entry. Raises UsageError for keys that are none."""
    match change:
        case Admit(key, witness):
            all_decide = genesis.members is None or genesis.witnesses == genesis.members
            fields: list[Encodable] = [0, key, int(all_decide if witness is None else witness)]
        case Remove(key):
            fields = [1, key]
        case Replace(old, new) if old == new:
            raise UsageError("a key cannot take its own place; give another key than the old one")
        case Replace(old, new):
            fields = [2, old, new]
        case _:
            raise UsageError(
                f"{change!r:.200} is no change; approve an Admit, a Remove or a Replace"
            )
    for field in fields[1:]:
        if type(field) is not int and not is_valid_peer_id(cast(bytes, field)):
            raise UsageError(f"{field!r:.80} is no public key; give the peer_id of a peer")
    return encode(fields)


def decode_change(data: bytes) -> MemberChange:
    """The change that was encoded. Raises EncodingError."""
    match decode(data, max_size=MAX_CHANGE_BYTES):
        case [0, bytes(key), 0 | 1 as witness] if is_valid_peer_id(key):
            return Admit(PeerId(key), bool(witness))
        case [1, bytes(key)] if is_valid_peer_id(key):
            return Remove(PeerId(key))
        case [2, bytes(old), bytes(new)] if (
            old != new and is_valid_peer_id(old) and is_valid_peer_id(new)
        ):
            return Replace(PeerId(old), PeerId(new))
    raise EncodingError("a change is [0, key, witness], [1, key] or [2, old key, new key]")


def new_key(change: MemberChange) -> PeerId | None:
    """The key that a change brings in."""
    match change:
        case Admit(key) | Replace(_, key):
            return key
    return None


def approvals_in(
    entries: Iterable[Entry], read: Callable[[bytes], object] = decode_change
) -> Iterator[tuple[PeerId, bytes]]:
    """The changes that entries approve, encoded, with their authors. What cannot be ``read``
    approves none."""
    for entry in entries:
        if entry.kind == KIND_APPROVAL:
            with suppress(EncodingError):
                read(entry.payload)
                yield entry.author, entry.payload


class Proposal(NamedTuple):
    """A change that some witnesses have approved, and ``missing`` more have to."""

    change: MemberChange
    approved_by: tuple[PeerId, ...]
    missing: int


class Transition(NamedTuple):
    """The effect of one seal on the members."""

    membership: "Membership"
    removed: list[PeerId]
    """The authors whose logs it closes, unless a fork has closed them."""
    replaced: list[Replace]


def _nobody(_: PeerId) -> bool:
    return False


@dataclass(frozen=True, slots=True)
class Membership:
    """The members and witnesses after some seal. ``members`` is None if every peer may write.

    ``approvals`` are those of changes that have not been made yet: (witness, encoded change), in
    the order in which they were sealed.
    """

    witnesses: tuple[PeerId, ...]
    members: tuple[PeerId, ...] | None
    is_majority: bool
    approvals: tuple[tuple[PeerId, bytes], ...] = ()

    @staticmethod
    def of(genesis: Genesis) -> "Membership":
        """As a network begins."""
        return Membership(genesis.witnesses, genesis.members, genesis.quorum == "majority")

    @property
    def quorum(self) -> int:
        """The number of witnesses that decide."""
        return quorum_of(len(self.witnesses), majority=self.is_majority)

    @property
    def proposals(self) -> list[Proposal]:
        """The changes that wait for approvals, in the order in which they were first approved."""
        approved_by: dict[bytes, tuple[PeerId, ...]] = {}
        for witness, data in self.approvals:
            approved_by[data] = (*approved_by.get(data, ()), witness)
        return [
            Proposal(change := decode_change(data), keys, self._needed(change) - len(keys))
            for data, keys in approved_by.items()
        ]

    def after(
        self,
        approvals: Iterable[tuple[PeerId, bytes]],
        *,
        is_closed: Callable[[PeerId], bool],
        has_estate: Callable[[PeerId], bool] = _nobody,
    ) -> Transition:
        """The effect of a seal that covers these approvals, and has closed the logs of those who
        forked."""
        kept = dict.fromkeys(self.approvals)
        for witness, data in approvals:
            change = decode_change(data)
            if witness in self.witnesses and not self.is_made(change, is_closed, has_estate):
                kept[witness, data] = None
                own = [approval for approval in kept if approval[0] == witness]
                for approval in own[:-MAX_APPROVALS]:
                    del kept[approval]
        after, removed = self._without(filter(is_closed, self.witnesses)), []
        replaced: list[Replace] = []
        for data in dict.fromkeys(data for _, data in kept):
            change = decode_change(data)
            if sum(same == data for _, same in kept) >= self._needed(change):
                kept = {approval: None for approval in kept if approval[1] != data}
                new = new_key(change)
                if new is None or not (new in removed or is_closed(new)):
                    removed += [key for key in after._ended_by(change) if key not in removed]
                    after = after.changed(change)
                    replaced += [change] if isinstance(change, Replace) else []

        def is_ended(key: PeerId) -> bool:
            return key in removed or is_closed(key)

        def keeps_estate(key: PeerId) -> bool:
            return all(key != change.old for change in replaced) and has_estate(key)

        standing = [
            (witness, data)
            for witness, data in kept
            if witness in after.witnesses
            and not after.is_made(decode_change(data), is_ended, keeps_estate)
        ]
        return Transition(replace(after, approvals=tuple(standing)), removed, replaced)

    def is_made(
        self,
        change: MemberChange,
        is_closed: Callable[[PeerId], bool],
        has_estate: Callable[[PeerId], bool] = _nobody,
    ) -> bool:
        """Whether a change would change nothing: an approval of it came late, or aims at nobody.
        A key that has ended can still be replaced while it ``has_estate``: funds to pass on."""
        if isinstance(change, Replace) and has_estate(change.old):
            return False
        return self.changed(change) == self and all(
            is_closed(key) or (self.members is not None and key not in self.members)
            for key in self._ended_by(change)
        )

    def _needed(self, change: MemberChange) -> int:
        """The number of witnesses that have to approve. One that is replaced may have lost its log:
        if all others want to, that is enough."""
        if isinstance(change, Replace) and change.old in self.witnesses:
            return max(1, min(self.quorum, len(self.witnesses) - 1))
        return self.quorum

    def changed(self, change: MemberChange) -> "Membership":
        """As it is with this change."""
        members, witnesses = self.members, self.witnesses
        match change:
            case Admit(key, witness):
                if members is not None:
                    members = tuple(sorted({*members, key}))
                if witness and len(witnesses) < MAX_WITNESSES:
                    witnesses = tuple(sorted({*witnesses, key}))
            case Remove(key) if self._ended_by(change):
                if members is not None:
                    members = tuple(member for member in members if member != key)
                return replace(self, members=members)._without([key])
            case Replace(old, new):
                witnesses = tuple(sorted({new if key == old else key for key in witnesses}))
                if members is not None:
                    members = tuple(sorted({new if key == old else key for key in members}))
        return replace(self, members=members, witnesses=witnesses)

    def _ended_by(self, change: MemberChange) -> tuple[PeerId, ...]:
        """Whose log a change ends. The only witness can be replaced, but not removed: nobody would
        be left to decide anything."""
        match change:
            case Remove(key) if self.witnesses != (key,):
                return (key,)
            case Replace(old, _):
                return (old,)
        return ()

    def _without(self, ended: Iterable[PeerId]) -> "Membership":
        """Without these witnesses; but if none were left, all of them stay."""
        gone = set(ended)
        left = tuple(witness for witness in self.witnesses if witness not in gone)
        return replace(self, witnesses=left or self.witnesses)
