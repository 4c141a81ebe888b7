"""The requests with which `gossipbook trades` reads a running peer's ledger through its socket::

    :ledger snapshot          every market's ledger at the latest seal: root hashes, recent trades
    :ledger block REFERENCE   one block, fetched from other peers if this one lacks it

The client decodes and formats the trades, just as when it reads a stopped peer's files. So the
output is the same in both cases, and the peer does little work. An export ends at the snapshot's
seal, however busy the markets are. Bytes are written in hex.
"""

import gossipbook as gb
from gossipbook.errors import EncodingError
from gossipbook.ledger.query import Origin, Snapshot
from gossipbook.ledger.tree import Reference, Segment, Span, pack_references, unpack_references
from gossipbook.peer_view import PeerView
from gossipbook.services.json_fields import Fields

PREFIX = ":ledger"
SNAPSHOT_REQUEST = f"{PREFIX} snapshot"


def block_request(reference: Reference) -> str:
    """Return the request line for a ledger block."""
    return f"{PREFIX} block {pack_references([reference]).hex()}"


async def answer_request(peer: gb.Peer, line: str) -> Fields:
    """Answer a ledger request, and return the reply's fields. Raises UsageError."""
    match line.split()[1:]:
        case ["snapshot"]:
            return {
                "markets": [_fields_of(snapshot) for snapshot in snapshots_of(peer)],
                "authors": [key.hex() for key in authors_of(peer)],
                "caught_up": peer.caught_up,
            }
        case ["block", digits]:
            try:
                (reference,) = unpack_references(bytes.fromhex(digits))
            except (ValueError, EncodingError) as error:
                raise gb.UsageError(f"invalid reference to a ledger block: {error}") from None
            data = await peer._driver.ledger.load(reference)
            return {"block": None if data is None else data.hex()}
    raise gb.UsageError(f"unknown request {line[:60]!r}; use `gossipbook trades`")


def snapshots_of(peer: PeerView) -> list[Snapshot]:
    """Return every market's ledger at the latest seal. Raises NoFinality and UsageError."""
    replica = peer._current_replica()
    if not replica.has_witnesses:
        raise gb.NoFinality(
            f"{peer.genesis.name!r} has no witnesses, so no trade is final and there is no ledger; "
            "`gossipbook record STORE` and `gossipbook replay TAPE --trades FILE` export its "
            "tentative trades"
        )
    if not replica.has_begun:
        raise gb.UsageError(
            f"this peer has not yet received the first state of {peer.genesis.name!r}; link it to "
            "another peer, and export once it has caught up"
        )
    return [replica.queries.ledger(market.symbol) for market in replica.genesis.markets]


def authors_of(peer: PeerView) -> list[gb.PeerId]:
    """Return the current members, and every key that has signed a log entry."""
    return sorted({*(peer.membership.members or ()), *peer.replica.logs})


def read_snapshot(fields: Fields) -> Snapshot:
    """Decode one market's snapshot from a reply."""
    return Snapshot(
        fields["symbol"],
        Origin(*fields["origin"]),
        fields["first"],
        fields["first_position"],
        unpack_references(bytes.fromhex(fields["roots"])),
        [Segment(Span(*span), bytes.fromhex(rows)) for span, rows in fields["segments"]],
        [unpack_references(bytes.fromhex(anchor))[0] for anchor in fields["anchors"]],
    )


def _fields_of(snapshot: Snapshot) -> Fields:
    return snapshot._asdict() | {
        "roots": pack_references(snapshot.roots).hex(),
        "segments": [(span, rows.hex()) for span, rows in snapshot.segments],
        "anchors": [pack_references([anchor]).hex() for anchor in snapshot.anchors],
    }
