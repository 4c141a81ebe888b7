"""The journal of the crash tests: an unbuffered record of a peer's externally visible actions.

The journal is outside the faulty disk, and data passed to the kernel survives a kill. It therefore
represents what clients and other peers have observed. A line that a kill interrupts counts as never
observed, and the next process truncates it. There is one file per record type::

    tried         a call is about to be made: its id, and its orders
    acknowledged  submit has returned
    refused       submit raised or was cancelled: nothing was submitted, or the outcome is unknown
    repeated      an unanswered call was retried, and now has a result
    seen          another peer has received one of the peer's entries
    voted         another peer has received one of the peer's votes
    sealed        a seal is final at another peer
    violations    an invariant is violated

An order is identified by its encoded instruction, so writers must make every order unique.
"""

import os
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

ROLLED_BACK = "rolled-back"
UNDECIDED = "undecided"
WITHDRAWN = "withdrawn"

STORED = "stored"
LOST = "lost"
TOO_OLD = "too-old"


class Acknowledged(NamedTuple):
    """An order, and the log position that ``submit`` returned for it."""

    seq: int
    index: int
    entry_id: str
    order: str


class Voted(NamedTuple):
    """A vote that a witness signed."""

    number: int
    view: int
    kind: int
    value: str


@dataclass(frozen=True)
class Observations:
    """The parsed contents of the journal."""

    tried: dict[int, list[str]]
    """The orders of each attempted ``submit`` call, by client id."""
    acknowledged: Sequence[Acknowledged]
    refused: dict[str, str]
    """The outcome of each refused order: ROLLED_BACK, UNDECIDED or WITHDRAWN."""
    repeated: dict[str, str]
    """The outcome of each retried order: STORED, LOST (the retry placed it) or TOO_OLD."""
    seen: Sequence[tuple[int, str]]
    """The (number, entry id) of each entry that another peer received, in order of arrival."""
    written: dict[str, str]
    """The entries that other peers received, by id, each in its wire encoding."""
    voted: Sequence[Voted]
    sealed: Sequence[tuple[int, str]]
    """The (number, encoded seal) of each final seal."""
    violations: Sequence[str]

    @property
    def unanswered(self) -> dict[int, list[str]]:
        """The orders of the ``submit`` calls whose outcome is unknown, by client id."""
        answered = {ack.order for ack in self.acknowledged} | self.repeated.keys()
        answered |= {order for order, outcome in self.refused.items() if outcome != UNDECIDED}
        return {call: orders for call, orders in self.tried.items() if orders[0] not in answered}


class Journal:
    """The writer and reader of the journal's files, which successive processes append to."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir(exist_ok=True)
        self._folder = folder
        self._files: dict[str, int] = {}

    def tried(self, client_id: int, orders: Iterable[str]) -> None:
        self._write("tried", [" ".join([str(client_id), *orders])])

    def acknowledged(self, acknowledged: Iterable[Acknowledged]) -> None:
        lines = [f"{ack.seq} {ack.index} {ack.entry_id} {ack.order}" for ack in acknowledged]
        self._write("acknowledged", lines)

    def refused(self, orders: Iterable[str], outcome: str) -> None:
        self._write("refused", [f"{outcome} {order}" for order in orders])

    def repeated(self, orders: Iterable[str], found: str) -> None:
        self._write("repeated", [f"{found} {order}" for order in orders])

    def seen(self, seq: int, entry_id: str, written: str = "") -> None:
        self._write("seen", [f"{seq} {entry_id} {written}"])

    def voted(self, votes: Iterable[Voted]) -> None:
        self._write("voted", [" ".join(map(str, vote)) for vote in votes])

    def sealed(self, number: int, seal: str) -> None:
        self._write("sealed", [f"{number} {seal}"])

    def violation(self, what: str) -> None:
        self._write("violations", [what.replace("\n", " ")])

    def read(self) -> Observations:
        tried = [line.split() for line in self._lines("tried")]
        refused = [line.split() for line in self._lines("refused")]
        repeated = [line.split() for line in self._lines("repeated")]
        acknowledged = [line.split() for line in self._lines("acknowledged")]
        seen = [line.split(" ") for line in self._lines("seen")]
        voted = [line.split() for line in self._lines("voted")]
        sealed = [line.split() for line in self._lines("sealed")]
        return Observations(
            tried={int(client_id): orders for client_id, *orders in tried},
            acknowledged=[
                Acknowledged(int(seq), int(index), entry_id, order)
                for seq, index, entry_id, order in acknowledged
            ],
            refused={order: outcome for outcome, order in refused},
            repeated={order: found for found, order in repeated},
            seen=[(int(seq), entry_id) for seq, entry_id, _ in seen],
            written={entry_id: written for _, entry_id, written in seen},
            voted=[
                Voted(int(number), int(view), int(kind), value)
                for number, view, kind, value in voted
            ],
            sealed=[(int(number), seal) for number, seal in sealed],
            violations=self._lines("violations"),
        )

    def _write(self, name: str, lines: Iterable[str]) -> None:
        descriptor = self._files.get(name)
        if descriptor is None:
            flags = os.O_RDWR | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC
            descriptor = self._files[name] = os.open(self._folder / name, flags, 0o600)
            contents = os.pread(descriptor, os.fstat(descriptor).st_size, 0)
            os.ftruncate(descriptor, contents.rfind(b"\n") + 1)
        os.write(descriptor, "".join(f"{line}\n" for line in lines).encode())

    def _lines(self, name: str) -> list[str]:
        path = self._folder / name
        text = path.read_text() if path.exists() else ""
        return text.split("\n")[:-1]  # drop a partially written last line
