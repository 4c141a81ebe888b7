"""The library's exceptions, sorted by whose mistake they are.

A `UsageError` is our caller's mistake: the call was refused, nothing happened, and the message
names the value and the remedy. A `RemoteError` is a remote peer's mistake: it ends that one link
and never reaches the caller of `submit`. Errors that are neither (a forked identity, a clock that
is off) stand directly under `GossipbookError`.

    GossipbookError
      UsageError (ValueError)   InvalidCommand, UnknownMarket, NotAMember, InvalidGenesis,
                                NoFinality, PeerClosed
      RemoteError               EncodingError, InvalidEntry, BadSignature, ProtocolViolation,
                                WrongNetwork
      StoreError                WriteRolledBack, WriteUndecided
      IdentityForked, ClockError, OwnHeadUnconfirmed, ClientIdTooOld, OrderVoided,
      SubscriberLagged, HistoryForgotten, PositionUnknown, NotConverged
      ConnectionLost, Unreachable
"""


class GossipbookError(Exception):
    """The root of every exception that this library raises on purpose."""


class UsageError(GossipbookError, ValueError):
    """The call was wrong and had no effect; the message says what to write instead."""


class InvalidCommand(UsageError):
    """A command that no state of the book could make right, such as a price off the tick."""


class UnknownMarket(UsageError):
    """A market symbol that the genesis does not list."""


class NotAMember(UsageError):
    """The genesis lists its members, and this key is not among them."""


class InvalidGenesis(UsageError):
    """A genesis or market that cannot be: a tick of zero, a symbol given twice, unknown rules."""


class PeerClosed(UsageError):
    """The peer is closed: its ``async with`` block has ended. What it held can still be read."""


class IdentityForked(GossipbookError):
    """Two different entries with one sequence number are signed with this key.

    Nothing more can be submitted with it: another process uses the key, or an old copy of the
    store was restored and written to.
    """


class ClockError(GossipbookError):
    """A clock is or was ahead, ours is over 60 s behind most peers' clocks, or the network has not
    begun; nothing was signed."""


class NoFinality(UsageError):
    """Nothing is ever final in this network: it has no witnesses."""


class ClientIdTooOld(GossipbookError):
    """The call with this id is so old that no peer knows any more whether it was placed, or what it
    placed. Nothing was placed now."""


class OrderVoided(GossipbookError):
    """The order does not count: its author's log ended before the order was final, because two
    histories are signed with the author's key or the author was removed."""


class OwnHeadUnconfirmed(GossipbookError):
    """No other peer has yet confirmed how long our own log is, so nothing was signed."""


class SubscriberLagged(GossipbookError):
    """A subscriber read too slowly and missed something; a new subscription starts whole."""


class HistoryForgotten(GossipbookError):
    """This peer has forgotten the history that was asked for."""


class PositionUnknown(GossipbookError):
    """This peer does not know yet what was traded before its history begins."""


class StoreError(GossipbookError):
    """A store cannot be opened, belongs to another peer or network, or could not write."""


class WriteRolledBack(StoreError):
    """A write failed, and nothing of it is in the store."""


class WriteUndecided(StoreError):
    """A write failed, and the store cannot be read to find out whether it holds the write.

    The peer tries to read it again until that works, and signs nothing more before.
    """


class ConnectionLost(GossipbookError):
    """A connection was closed by either side, or broke."""


class Unreachable(GossipbookError):
    """No peer answers at an address at present; one may later."""


class NotConverged(GossipbookError):
    """The peers did not come to agree within the deadline."""


class RemoteError(GossipbookError):
    """A remote peer broke a rule; its link is closed, and nothing else is affected."""


class EncodingError(RemoteError):
    """Bytes that are not the strict encoding of any valid value."""


class InvalidEntry(RemoteError):
    """An entry that decodes but cannot belong to any log of this network."""


class BadSignature(RemoteError):
    """A signature that does not fit the signed bytes and the key."""


class ProtocolViolation(RemoteError):
    """A message that is well formed but not allowed here, or too large, or too frequent."""


class WrongNetwork(RemoteError):
    """The remote peer belongs to another network: the two genesis values differ."""


def but_what(data: bytes) -> str:
    """The rest of the sentence "this is no key file": " but a network file", or nothing for unknown
    data."""
    for beginning, kind in _FILE_KINDS.items():
        if data.startswith(beginning):
            return f" but {kind}"
    return ""


_FILE_KINDS = {
    b"gossipbook key ": "a key file",
    b"gossipbook network ": "a network file",
    b"gossipbook tape ": "a tape",
    b"SQLite format 3\0": "a store",
}
