"""An author's own calls with an id, looked up before a repeated one is signed."""

from collections.abc import Sequence

from gossipbook.book.payload import Cancellation, Instruction
from gossipbook.errors import ClientIdTooOld
from gossipbook.identity import PeerId
from gossipbook.log.clock import hlc_milliseconds
from gossipbook.replica.calls import Call, calls_in
from gossipbook.replica.checkpoint import Checkpoint
from gossipbook.replica.pruned_orders import PrunedOrders, expiry_matches
from gossipbook.replica.replica import Replica


class OwnCalls:
    """The calls in one author's log, and those that the oldest checkpoint held remembers. It reads
    on in the log when it is asked."""

    def __init__(self, replica: Replica, author: PeerId) -> None:
        self._replica = replica
        self._author = author
        self._since: Checkpoint | None = None
        self._calls: dict[int, Call] = {}
        self._pruned: PrunedOrders | None = None  # decoded when a retry first needs it
        self._latest_forgotten = 0
        self._highest_id = 0
        self._read = 0

    def find(self, client_id: int) -> Call | None:
        """The call with this id; None if there was none. Raises ClientIdTooOld if nobody can
        tell any more."""
        self._read_on()
        call = self._calls.get(client_id)
        if call is None and client_id <= self._latest_forgotten:
            raise ClientIdTooOld(
                f"client_id={client_id}: nobody can tell any more whether this call was placed. It "
                f"is older than what peers remember, which begins after {self._latest_forgotten}; "
                "look at your trades and open orders, and give new calls a higher id"
            )
        return call

    def highest_id(self) -> int:
        """Return the highest client id in the author's log; 0 if there is none."""
        self._read_on()
        return max(self._highest_id, self._latest_forgotten)

    def is_same(self, call: Call, commands: Sequence[Instruction]) -> bool:
        """Return False if what is known of the call proves that it had other commands."""
        if len(commands) != call.length:
            return False
        commands = [*map(self._replica.table.convert, commands)]
        if placed := self.commands_of(call):
            return self._matches_entry(call, commands, placed)
        if call.seq >= self._replica.logs[self._author].first:
            return True  # the entry came back before the seal that lists its market's revision
        if self._pruned is None:
            self._pruned = PrunedOrders(self._replica, self._author)
        return self._pruned.could_come_from(call, commands)

    def _matches_entry(
        self, call: Call, commands: Sequence[Instruction], placed: Sequence[Instruction]
    ) -> bool:
        log = self._replica.logs[self._author]
        (entry,) = log.between(call.seq, call.seq + 1)
        # An entry that was signed again had its first signature before any entry of this network.
        continues = self._replica.genesis.continues is not None
        first_signed_by_ms = log.entries[0].time_ms if continues else None
        for command, original in zip(commands, placed, strict=True):
            if isinstance(command, Cancellation) or isinstance(original, Cancellation):
                if command != original:
                    return False
                continue
            if command._replace(expires_ms=0) != original._replace(expires_ms=0):
                return False
            if not expiry_matches(
                command.expires_ms,
                stored_ms=original.expires_ms,
                signed_ms=hlc_milliseconds(entry.hlc),
                first_signed_by_ms=first_signed_by_ms,
            ):
                return False
        return True

    def commands_of(self, call: Call) -> tuple[Instruction, ...]:
        """The commands placed with it; none if only a checkpoint remembers it."""
        log, commands = self._replica.logs.get(self._author), dict[int, Instruction]()
        for entry in log.between(call.seq, call.seq + 1) if log else ():
            for _, keyed in self._replica.commands_in(entry):
                commands.update((index, command) for (_, _, index), command in keyed)
        places = range(call.first, call.first + call.length)
        return tuple([commands[index] for index in places]) if commands else ()

    def _read_on(self) -> None:
        replica = self._replica
        if self._since is not replica.checkpoints[0]:
            self._since = replica.checkpoints[0]
            known = [call for call in self._since.calls if call.author == self._author]
            self._calls = {call.client_id: call for call in known}
            self._latest_forgotten = max(self._calls, default=0)
            self._pruned = None
            self._read = 0
        log = replica.logs.get(self._author)
        if log is None:
            return
        for entry in log.between(self._read, log.length):
            replica.commands_in(entry)  # which decodes its client ids
            for call in calls_in(entry):
                self._calls[call.client_id] = call
                self._highest_id = max(self._highest_id, call.client_id)
        self._read = log.length
