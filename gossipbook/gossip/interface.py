"""The inputs and outputs of the protocol, and the events that it tells the user.

The driver's duties (``peer/driver.py`` with trio, ``sim/cluster.py`` with a heap of events):

1. Call ``handle(input, now)`` with one input at a time, never from two tasks at once.
2. Carry out the outputs in the order in which they stand.
3. ``Persist``: hand the write to the store, in the order of the tokens, then answer with
   ``Persisted``. If a write fails, forget all that were handed over after it, and answer once with
   ``PersistFailed`` for the first. If the outcome cannot be known yet, answer with
   ``PersistUndecided`` before. Own entries are sent only after the answer.
4. ``Verify``: check the signatures, answer with ``Verified``. Any order, any time.
5. ``Send``: queue the bytes on the link. A full queue drops frames whose ``droppable`` is set
   and counts them; the protocol repairs the loss. It never waits.
6. ``SetTimer``: call ``handle(TimerFired(), now)`` at that monotonic time or soon after. A later
   ``SetTimer`` replaces an earlier one.
7. ``Dial``: connect, and answer with ``LinkUp`` or ``DialFailed``. ``DropLink``: close; no
   ``LinkDown`` is wanted for it.
8. ``ReadBlock``, ``WriteBlocks``: use the ledger's store, independently of ``Persist``, and answer
   with ``BlockRead`` and ``BlocksWritten``. A block that does not have its hash counts as missing.
9. ``OpenTunnel``, if the transport can: answer with ``LinkUp`` or ``TunnelFailed``. As a relay,
   give ``TunnelRequested`` for a witness that waits, and join the two that ``may_relay`` allows.
"""

from typing import NamedTuple

from gossipbook.book.payload import Instruction
from gossipbook.errors import GossipbookError
from gossipbook.identity import PeerId
from gossipbook.ledger.tree import LedgerBlock, Reference
from gossipbook.log.entry import Entry, EntryId
from gossipbook.replica.stored import Write

# isort: split
# Released programs and pickles find the events in this module.
from gossipbook.gossip.events import LAST_RESORT as LAST_RESORT
from gossipbook.gossip.events import Absence as Absence
from gossipbook.gossip.events import CaughtUp as CaughtUp
from gossipbook.gossip.events import ClockSkew as ClockSkew
from gossipbook.gossip.events import DialRefused as DialRefused
from gossipbook.gossip.events import Divergence as Divergence
from gossipbook.gossip.events import Event as Event
from gossipbook.gossip.events import FellBehind as FellBehind
from gossipbook.gossip.events import Finality as Finality
from gossipbook.gossip.events import FinalityResumed as FinalityResumed
from gossipbook.gossip.events import FinalityStalled as FinalityStalled
from gossipbook.gossip.events import ForkProven as ForkProven
from gossipbook.gossip.events import MembersChanged as MembersChanged
from gossipbook.gossip.events import NetworkContinued as NetworkContinued
from gossipbook.gossip.events import PeerDown as PeerDown
from gossipbook.gossip.events import PeerEvent as PeerEvent
from gossipbook.gossip.events import PeerUp as PeerUp
from gossipbook.gossip.events import StallCause as StallCause
from gossipbook.gossip.events import SyncProgress as SyncProgress
from gossipbook.gossip.events import UpgradeStatus as UpgradeStatus
from gossipbook.gossip.events import WitnessProblem as WitnessProblem
from gossipbook.gossip.events import WitnessStatus as WitnessStatus
from gossipbook.gossip.events import can_recover as can_recover
from gossipbook.gossip.events import is_merely_unlinked as is_merely_unlinked

LinkId = int
"""The number of a connection, unique at one peer. The driver chooses it."""

Address = bytes
"""The address of a peer; opaque to the protocol."""

MAX_ADDRESS_BYTES = 128

PUBLIC = ""
"""The scope of an address that means the same everywhere."""
LOOPBACK = "loopback"

TURNED_AWAY = "no room for another link"
"""The reason of the ``DropLink`` with which a full peer refuses a newcomer."""

LINK_VERSIONS = (4,)
"""Versions of the messages on a link that we know; both sides use the highest that they share."""


def shown(address: Address) -> str:
    """The address as text; it may have come from another peer, and hold any bytes."""
    return address.decode(errors="replace")


# ------------------------------------------------------------------ inputs


class LinkUp(NamedTuple):
    """A connection stands, and the peer at its other end has proven who it is."""

    link: LinkId
    peer_id: PeerId
    address: Address | None
    dialled: bool
    process: bytes = b""
    """Tells two processes with one key apart; empty if the connection does not say it."""
    via: PeerId | None = None
    """The relay, if this is a tunnel. It has no address, and does not count as dialled."""
    scope: str = PUBLIC
    """The kind of network in which the other end is, such as "loopback" or "private"."""


class LinkDown(NamedTuple):
    """A connection is gone. ``violation``: its other end broke a rule of framing."""

    link: LinkId
    reason: str = "the connection closed"
    violation: bool = False


class DialFailed(NamedTuple):
    """A dial led to no link; ``reason`` says why in words."""

    address: Address
    reason: str = ""


class TunnelFailed(NamedTuple):
    """An ``OpenTunnel`` led to no link."""

    witness: PeerId
    relay: PeerId


class TunnelRequested(NamedTuple):
    """A witness has dialled this peer, and waits for a tunnel to another."""

    caller: PeerId
    target: PeerId


class Learn(NamedTuple):
    """A peer can be dialled there. Without ``peer_id`` the user named the address: it counts as a
    bootstrap address. With it, it is a gossiped address, which may be wrong."""

    address: Address
    peer_id: PeerId | None = None


class Received(NamedTuple):
    """One frame came in."""

    link: LinkId
    data: bytes


class TimerFired(NamedTuple):
    pass


class Submit(NamedTuple):
    """1 to 256 own commands for one entry, or an encoded change that we approve.

    Commands that are in our log already with this ``client_id`` are not written again. A submit
    without commands is answered once our log is known and no own entry is being written.
    ``is_urgent`` exempts orders from backpressure; cancels and approvals always are.
    """

    token: int
    commands: tuple[Instruction, ...]
    approval: bytes = b""
    client_id: int = 0
    is_urgent: bool = False


class Withdraw(NamedTuple):
    """Take back a submit whose batch has not been taken yet; otherwise nothing happens."""

    token: int


class Persisted(NamedTuple):
    token: int


class PersistFailed(NamedTuple):
    """The write was rolled back cleanly: nothing of it is in the store, nor of any later one."""

    token: int
    reason: str


class PersistUndecided(NamedTuple):
    """The write failed, and whether it is in the store cannot be known yet.

    ``Persisted`` or ``PersistFailed`` follows when it can.
    """

    token: int
    reason: str


class Verified(NamedTuple):
    """For each entry of the ``Verify``: the entry to keep, or None for a bad signature."""

    token: int
    entries: list[Entry | None]


class BlockRead(NamedTuple):
    """Answers ``ReadBlock``; ``data`` is None if the store has no valid copy."""

    id: bytes
    data: bytes | None


class BlocksWritten(NamedTuple):
    """Answers ``WriteBlocks``. A write that failed is repeated later."""

    is_durable: bool


class LedgerDamaged(NamedTuple):
    """The ledger's store has lost blocks."""


class LoadBlock(NamedTuple):
    """A reader needs this block, from the store or from another peer. ``BlockLoaded`` follows."""

    reference: Reference


class Leave(NamedTuple):
    """Say goodbye to everyone."""


Input = (
    LinkUp
    | LinkDown
    | DialFailed
    | TunnelFailed
    | TunnelRequested
    | Learn
    | Received
    | TimerFired
    | Submit
    | Withdraw
    | Persisted
    | PersistFailed
    | PersistUndecided
    | Verified
    | BlockRead
    | BlocksWritten
    | LedgerDamaged
    | LoadBlock
    | Leave
)

# ------------------------------------------------------------------ outputs


class Persist(NamedTuple):
    token: int
    write: Write


class Verify(NamedTuple):
    token: int
    entries: tuple[Entry, ...]


class Send(NamedTuple):
    link: LinkId
    data: bytes
    droppable: bool


class SetTimer(NamedTuple):
    at_us: int


class Dial(NamedTuple):
    address: Address
    expected: PeerId | None


class OpenTunnel(NamedTuple):
    """Dial the relay at ``address``, and wait there for a link with ``witness``."""

    witness: PeerId
    relay: PeerId
    address: Address
    timeout_us: int


class DropLink(NamedTuple):
    link: LinkId
    reason: str
    violation: bool = False
    """Whether the other end broke a rule."""


class Submitted(NamedTuple):
    """The commands of a submit are on disk, from ``first_index`` on in entry ``seq``."""

    token: int
    entry_id: EntryId
    seq: int
    first_index: int


class Refused(NamedTuple):
    """A submit is refused for good."""

    token: int
    error: GossipbookError


class ReadBlock(NamedTuple):
    id: bytes


class WriteBlocks(NamedTuple):
    """Add these to the ledger's store, and delete the blocks with a time before ``horizon_ms``."""

    blocks: tuple[LedgerBlock, ...]
    horizon_ms: int


class BlockLoaded(NamedTuple):
    """Answers ``LoadBlock``; ``data`` is None if neither this peer nor a linked one has it."""

    id: bytes
    data: bytes | None


class Emit(NamedTuple):
    event: "Event"


Output = (
    Persist
    | Verify
    | Send
    | SetTimer
    | Dial
    | OpenTunnel
    | DropLink
    | Submitted
    | Refused
    | ReadBlock
    | WriteBlocks
    | BlockLoaded
    | Emit
)
