"""Log ids: the names of a key's logs."""

from typing import NewType, TypeAlias, cast

from gossipbook.identity import PEER_ID_SIZE_BYTES, PeerId

FurtherLogId = NewType("FurtherLogId", bytes)
"""The id of any log but a key's first: a tag of 6 bytes, and then the key."""

LogId: TypeAlias = PeerId | FurtherLogId
"""The id of a log. A key is the id of its own first log, but not every id is a key."""


def key_of_log(log: LogId) -> PeerId:
    """Return the key that signs a log."""
    return cast(PeerId, log[-PEER_ID_SIZE_BYTES:])
