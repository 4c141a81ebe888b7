"""Tracks a witness's own approvals, so that the witness can sign lost ones again.

Approvals can be lost around the upgrade from release 0.3. Checkpoints before the upgrade drop
pending approvals, and approvals signed by release 0.3 do not count after the upgrade. The witness's
log is not a sufficient record, because state sync may prune the log if the witness was offline.
"""

from gossipbook.identity import PeerId
from gossipbook.log.entry import KIND_APPROVAL, Entry
from gossipbook.replica.checkpoint import Checkpoint
from gossipbook.replica.listing import UPGRADE_APPROVAL, decode_listing, encode_listing, listings_in
from gossipbook.replica.market_table import MAX_PENDING
from gossipbook.replica.replica import Replica
from gossipbook.util.limits import drop_oldest

_NOT_SIGNED = -1


class OwnApprovals:
    """The approvals of ``witness`` that a checkpoint has dropped, or may still drop."""

    def __init__(self, replica: Replica, witness: PeerId) -> None:
        self._replica = replica
        self._witness = witness
        self._listings: dict[bytes, int] = {}  # the seq of the latest entry with each payload
        self._request_seq: int | None = None
        self._read_length = 0
        self.read_log()

    @property
    def requests_upgrade(self) -> bool:
        """Whether the witness has approved ``Upgrade``."""
        return self._request_seq is not None

    def read_log(self) -> None:
        """Record the approvals among the witness's new entries."""
        log = self._replica.logs.get(self._witness)
        if log is None or log.length == self._read_length:
            return
        for entry in log.between(self._read_length, log.length):
            if entry.kind == KIND_APPROVAL:
                self._record(entry)
        self._read_length = log.length

    def dropped(self) -> list[bytes]:
        """Return the approvals that were dropped and must be signed again. Also stop tracking each
        approval that has taken effect, or that checkpoints now preserve.
        """
        replica, table = self._replica, self._replica.table
        dropped_length = self._length_at(replica.checkpoints[-1])
        counted = {approval.market for approval in table.approvals_of(self._witness)}
        payloads = []
        for payload, seq in list(self._listings.items()):
            listing = decode_listing(payload)
            if listing.market in counted and not replica.is_upgraded:
                continue
            if listing.market in counted or table.has_taken_effect(listing):
                del self._listings[payload]
            elif seq < dropped_length:
                payloads.append(payload)
        if replica.is_upgraded:
            self._request_seq = None
        elif self._request_seq is not None and self._request_seq < dropped_length:
            payloads.append(UPGRADE_APPROVAL)
        return payloads

    def _record(self, entry: Entry) -> None:
        replica = self._replica
        if entry.payload == UPGRADE_APPROVAL:
            self._request_seq = entry.seq
        plain = [checkpoint for checkpoint in replica.checkpoints if checkpoint.extension is None]
        is_dropped = bool(plain) and entry.seq < self._length_at(plain[-1])
        for _, listing in listings_in([entry]):
            payload = encode_listing(listing.market, replica.genesis.origin)
            self._listings.pop(payload, None)
            if listing.is_legacy:
                self._listings[payload] = _NOT_SIGNED
            elif is_dropped or not replica.is_upgraded:
                self._listings[payload] = entry.seq
        drop_oldest(self._listings, MAX_PENDING)

    def _length_at(self, checkpoint: Checkpoint) -> int:
        begin = checkpoint.begins.get(self._witness)
        return 0 if begin is None else begin.length
