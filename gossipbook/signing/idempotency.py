"""Idempotency: looks up a ``client_id`` in this peer's log, so that no retry is signed twice."""

from collections.abc import Sequence
from itertools import takewhile

from gossipbook.book.payload import Cancellation, Instruction
from gossipbook.errors import ClientIdTooOld
from gossipbook.identity import PeerId
from gossipbook.log.clock import hlc_milliseconds
from gossipbook.replica.calls import Call, calls_in
from gossipbook.replica.checkpoint import Checkpoint
from gossipbook.replica.packed.calls import PackedCalls
from gossipbook.replica.replica import Replica
from gossipbook.signing.pruned_orders import PrunedOrders, expiry_matches
from gossipbook.signing.round_cap import may_have_been_capped


class OwnCalls:
    """One author's ``submit`` calls, indexed by client id. The calls are read from the author's log
    and from the oldest retained checkpoint.

    Each lookup first indexes the entries that were appended since the previous lookup. The
    replica has a more compact index of the packed ones.
    """

    def __init__(self, replica: Replica, author: PeerId) -> None:
        self._replica = replica
        self._author = author
        self._since: Checkpoint | None = None
        self._calls: dict[int, Call] = {}
        self._pruned: PrunedOrders | None = None  # decoded when a retry first needs it
        self._highest_pruned_id = 0
        self._highest_id = 0
        self._indexed_length = 0
        self._packed_length = 0

    def find(self, client_id: int) -> Call | None:
        """Return the ``submit`` call with this client id, or None if there was none.

        Raise ``ClientIdTooOld`` if the id is in pruned history.
        """
        self._index_new_entries()
        call = self._calls.get(client_id) or self._find_packed(client_id)
        if call is None and client_id <= self._highest_pruned_id:
            raise ClientIdTooOld(
                f"client_id={client_id} lies in pruned history, so it is unknown whether this call "
                f"was placed: only ids after {self._highest_pruned_id} are retained. Check your "
                "trades and open orders, and give new calls a higher id"
            )
        return call

    def _find_packed(self, client_id: int) -> Call | None:
        packer = self._replica.packer
        seq = None if packer is None else next(packer.own_calls.numbers_of(client_id), None)
        if seq is None:
            return None
        found = None
        for entry in self._replica.logs[self._author].contents(seq, seq + 1):
            self._replica.commands_in(entry)  # which decodes its client ids
            found = {call.client_id: call for call in calls_in(entry)}[client_id]
        return found

    def highest_id(self) -> int:
        """Return the highest client id in the author's log; 0 if there is none."""
        self._index_new_entries()
        return max(self._highest_id, self._highest_pruned_id)

    def is_same(self, call: Call, commands: Sequence[Instruction]) -> bool:
        """Return whether a retry's ``commands`` match those of the original ``submit`` call.
        Details that have been pruned are assumed to match.
        """
        if len(commands) != call.length:
            return False
        commands = [*map(self._replica.table.convert, commands)]
        if placed := self.commands_of(call):
            return self._matches_entry(call, commands, placed)
        if call.seq >= self._replica.logs[self._author].first:
            return True  # the entry arrived before the seal that lists its market's revision
        if self._pruned is None:
            self._pruned = PrunedOrders(self._replica, self._author)
        return self._pruned.could_come_from(call, commands)

    def _matches_entry(
        self, call: Call, commands: Sequence[Instruction], placed: Sequence[Instruction]
    ) -> bool:
        log = self._replica.logs[self._author]
        (entry,) = log.between(call.seq, call.seq + 1)
        signed_ms = hlc_milliseconds(entry.hlc)
        # A re-signed entry was first signed before any entry of this network.
        continues = self._replica.genesis.continues is not None
        first_signed_by_ms = log.entries[0].time_ms if continues else None
        for command, original in zip(commands, placed, strict=True):
            if isinstance(command, Cancellation) or isinstance(original, Cancellation):
                if command != original:
                    return False
                continue
            if command._replace(expires_ms=0) != original._replace(expires_ms=0):
                return False
            is_same_expiry = expiry_matches(
                command.expires_ms,
                stored_ms=original.expires_ms,
                signed_ms=signed_ms,
                first_signed_by_ms=first_signed_by_ms,
            )
            if not is_same_expiry and not may_have_been_capped(
                command, self._replica.genesis, stored_ms=original.expires_ms, signed_ms=signed_ms
            ):
                return False
        return True

    def commands_of(self, call: Call) -> tuple[Instruction, ...]:
        """Return the commands of a ``submit`` call; empty if its entry has been pruned."""
        log = self._replica.logs.get(self._author)
        if not log:
            return ()
        commands: dict[int, Instruction] = {}  # by their index in the entry
        for entry in log.between(call.seq, call.seq + 1):
            for _, keyed in self._replica.commands_in(entry):
                commands.update((index, command) for (_, _, index), command in keyed)
        indexes = range(call.first, call.first + call.length)
        return tuple([commands[index] for index in indexes]) if commands else ()

    def _index_new_entries(self) -> None:
        replica = self._replica
        if self._since is not replica.checkpoints[0]:
            self._since = replica.checkpoints[0]
            known = [call for call in self._since.calls if call.author == self._author]
            self._calls = {call.client_id: call for call in known}
            self._highest_pruned_id = max(self._calls, default=0)
            self._pruned = None
            self._indexed_length = 0
        log = replica.logs.get(self._author)
        if log is None:
            return
        if replica.packer is not None and replica.packer.is_old:
            self._skip_packed(replica.packer.own_calls)
        for entry in log.between(self._indexed_length, log.length):
            replica.commands_in(entry)  # which decodes its client ids
            for call in calls_in(entry):
                self._calls.pop(call.client_id, None)  # so that they stay in the order of the log
                self._calls[call.client_id] = call
                self._highest_id = max(self._highest_id, call.client_id)
        self._indexed_length = log.length

    def _skip_packed(self, packed: PackedCalls) -> None:
        """Leave the calls in packed entries to the replica's index."""
        if packed.length > self._packed_length:
            self._packed_length = packed.length
            for call in [*takewhile(lambda call: call.seq < packed.length, self._calls.values())]:
                del self._calls[call.client_id]
            self._indexed_length = max(self._indexed_length, packed.length)
            self._highest_id = max(self._highest_id, packed.highest_id)
