"""The library's exceptions, grouped by who caused the error.

A `UsageError` is the caller's mistake: the call had no effect, and the message gives the value and
the remedy. A `RemoteError` is a remote peer's fault: it closes that one link and never reaches the
caller of `submit`. Other errors, such as a forked identity or a wrong clock, derive directly from
`GossipbookError`.

    GossipbookError
      UsageError (ValueError)   InvalidCommand, UnknownMarket, NotAMember, InvalidGenesis,
                                NoFinality, PeerClosed
      RemoteError               EncodingError, InvalidEntry, BadSignature, ProtocolViolation,
                                WrongNetwork
      StoreError                WriteRolledBack, WriteUndecided
      HistoryForgotten          HistoryUnavailable
      IdentityForked, ClockError, OwnHeadUnconfirmed, ClientIdTooOld, OrderVoided,
      SubscriberLagged, PositionUnknown, NotConverged
      ConnectionLost, Unreachable
"""

__all__ = [
    "RETRYABLE_ERRORS",
    "BadSignature",
    "ClientIdTooOld",
    "ClockError",
    "ConnectionLost",
    "EncodingError",
    "GossipbookError",
    "HistoryForgotten",
    "HistoryUnavailable",
    "IdentityForked",
    "InvalidCommand",
    "InvalidEntry",
    "InvalidGenesis",
    "NoFinality",
    "NotAMember",
    "NotConverged",
    "OrderVoided",
    "OwnHeadUnconfirmed",
    "PeerClosed",
    "PositionUnknown",
    "ProtocolViolation",
    "RemoteError",
    "StoreError",
    "SubscriberLagged",
    "UnknownMarket",
    "Unreachable",
    "UsageError",
    "WriteRolledBack",
    "WriteUndecided",
    "WrongNetwork",
    "but_what",
]


class GossipbookError(Exception):
    """The base class of this library's own exceptions."""


class UsageError(GossipbookError, ValueError):
    """The call was invalid and had no effect. The message explains how to correct it."""


class InvalidCommand(UsageError):
    """A command that is invalid in any state of the book, such as a price between two ticks."""


class UnknownMarket(UsageError):
    """A market symbol that the genesis does not list."""


class NotAMember(UsageError):
    """This key is not a member: it has not been admitted, or it was removed or replaced.

    If ``Peer.place`` or ``Peer.wait_until_final`` raises this, a signed order may have become final
    before the removal. The message then says that its outcome is unknown.
    """


class InvalidGenesis(UsageError):
    """An invalid genesis or market, such as a zero tick, a duplicate symbol or unknown rules."""


class PeerClosed(UsageError):
    """The peer is closed: its ``async with`` block has ended. Its state can still be read.

    If the peer closes while a call waits for finality, the signed order remains valid.
    """


CLOSED = "this peer is closed; its `async with` block has ended"


class IdentityForked(GossipbookError):
    """This key has signed two different entries with the same sequence number (equivocation), and
    cannot submit any more commands.

    Either another process uses it, or an old backup of the store was restored and written to. Only
    a network with witnesses bars a key: a witness's at its first fork, and a member's at its 17th.
    """


class ClockError(GossipbookError):
    """Nothing was signed, because of a clock problem.

    There are five causes: the local clock has just jumped, as after a sleep; it is not set; a clock
    is or was ahead; the local clock is more than 60 s behind most peers, or behind the only other
    one; or the network's start time has not been reached.

    ``cancel_orders`` also raises it for a future-dated order, after it has cancelled the others.
    """


class NoFinality(UsageError):
    """The call needs witnesses, and the network has none. The message names what to use instead."""


class ClientIdTooOld(GossipbookError):
    """The client id (idempotency key) is below this key's highest, in a network with witnesses.
    Either it is unused, or this peer has pruned the record of whether it was used, or of its
    orders. The message says which. This call placed nothing.
    """


class OrderVoided(GossipbookError):
    """The command is void, because its log has ended before it became final.

    A log ends when two copies of its author's store have signed, or the author is removed. A void
    cancel or replacement leaves its order open. A continuation also ends all further logs, whose
    unsent orders are signed again with new ids.

    ``submit`` raises this for a ``ReplaceOrder`` of any order from before a fork, or of one that
    is perhaps void, and refuses the whole call. That order may still rest: cancel it.
    """


class OwnHeadUnconfirmed(GossipbookError):
    """Nothing was signed, because no other peer has yet reported this key's earlier orders.

    It is also raised if another process uses the key, or if the key has orders in a market whose
    listing this peer has not received yet. The message says whether to wait, or to stop a process.
    """


class SubscriberLagged(GossipbookError):
    """A subscriber read too slowly and missed updates. Subscribe again to get a complete stream."""


class HistoryForgotten(GossipbookError):
    """This peer has pruned the requested history."""


class HistoryUnavailable(HistoryForgotten):
    """No linked peer has sent the requested trades of the ledger. A later attempt may succeed."""


class PositionUnknown(GossipbookError):
    """This peer does not know a member's position, funds, orders or fills yet. It still lacks the
    history of a lost store, the totals of the trades before its first checkpoint, or the
    confirmation that its own log is complete. ``Peer.wait_until_caught_up`` waits for them.
    """


class StoreError(GossipbookError):
    """A store cannot be opened, belongs to another peer or network, or could not write."""


class WriteRolledBack(StoreError):
    """A write failed and was rolled back: the store contains none of it."""


class WriteUndecided(StoreError):
    """A write failed, and the store cannot be read to determine whether it was committed.

    The peer retries the read until it succeeds, and signs nothing in the meantime. A call also
    raises this if the peer closes before the outcome of its write is known.
    """


class ConnectionLost(GossipbookError):
    """A connection was closed by either side, or broke."""


class Unreachable(GossipbookError):
    """An address is currently unreachable. A later attempt may succeed."""


class NotConverged(GossipbookError):
    """The peers did not converge before the deadline."""


class RemoteError(GossipbookError):
    """A remote peer violated the protocol. Its link is closed, and a peer that was linked is banned
    for ``GossipConfig.ban_us``. Other peers are not affected.
    """


class EncodingError(RemoteError):
    """Bytes that are not the canonical encoding of a valid value."""


class InvalidEntry(RemoteError):
    """An entry that decodes but cannot belong to any log of this network."""


class BadSignature(RemoteError):
    """A signature that does not verify for the given message and key."""


class ProtocolViolation(RemoteError):
    """A well-formed message that is unexpected in the current state, too large or too frequent."""


class WrongNetwork(RemoteError):
    """The remote peer belongs to another network: the two genesis values differ."""


RETRYABLE_ERRORS = (
    OwnHeadUnconfirmed,
    ClockError,
    WriteRolledBack,
    PositionUnknown,
    HistoryUnavailable,
)
"""The errors after which a call had no effect, and may succeed later. Pause before you repeat the
call, since it can fail without waiting. Only ``cancel_orders`` may have done a part of its work.
"""


def but_what(data: bytes) -> str:
    """Return text that names the file type of `data`, such as " but a network file".

    The text is appended to messages such as "... is not a key file". The result is empty if the
    type is not recognized.
    """
    for beginning, kind in _FILE_KINDS.items():
        if data.startswith(beginning):
            return f" but {kind}"
    return ""


_FILE_KINDS = {
    b"gossipbook key ": "a key file",
    b"gossipbook network ": "a network file",
    b"gossipbook tape ": "a tape",
    b"SQLite format 3\0": "a store",
    b"\x1f\x8b": "a gzip file",
    b"BZh91AY&SY": "a bzip2 file",
    b"\xfd7zXZ\0": "an xz file",
    b"\x28\xb5\x2f\xfd": "a Zstandard file",
    b"7z\xbc\xaf": "a 7z archive",
    b"PK\x03\x04": "a zip archive or a spreadsheet",
    b"\xd0\xcf\x11\xe0": "an Office document",
    b"PAR1\x15": "a Parquet file",
}
