"""What counts as a fault. Ann's signatures are read from her store's transactions, so a second
signature is found even if no peer ever holds both.
"""

from collections import Counter
from contextlib import contextmanager
from enum import StrEnum
from unittest.mock import patch

from campaigns.folders.machines import current_process

from gossipbook.storage.sqlite.database import LogFile

QUANTITIES = (1, 10, 100)
"""Ann's orders. Each digit of what Bob has bought shows how often one of them has traded."""


class Fault(StrEnum):
    FORK = "forks"
    DOUBLE_VOTE = "double votes"
    LOST_ORDER = "lost orders"
    DOUBLED_ORDER = "doubled orders"
    HANG = "hangs"
    REFUSAL = "refused starts"
    DELAY = "needless waits"


class Judge:
    def __init__(self, signed=()):
        self.faults = {}
        """The first evidence of each fault."""
        self.signed = dict(signed)
        self.written = Counter()
        """A summary of Ann's transactions, which tells the states of her store apart."""

    def report(self, fault, evidence):
        self.faults.setdefault(fault, evidence)

    def check_orders(self, bought):
        for quantity in QUANTITIES:
            trades = bought // quantity % 10
            if trades != 1:
                fault = Fault.DOUBLED_ORDER if trades else Fault.LOST_ORDER
                self.report(fault, f"Bob has bought {bought}, not {sum(QUANTITIES)}")

    @contextmanager
    def watching(self, folder):
        """Check the transactions of the store in ``folder``."""
        commit = LogFile.append

        def append(file, write):
            commit(file, write)
            if file.path.parent == folder and not current_process.get().is_crashed:
                self._on_commit(file, write)

        with patch.object(LogFile, "append", append):
            yield

    def _on_commit(self, file, write):
        signer = file._genesis.network_id, file.peer_id
        entries = [entry for entry in write.entries if entry.key == file.peer_id]
        votes = [vote for vote in write.votes if vote.witness == file.peer_id]
        for entry in entries:
            if self.signed.setdefault((signer, entry.author, entry.seq), entry.id) != entry.id:
                self.report(Fault.FORK, f"Ann has signed entry {entry.seq} twice")
        for vote in votes:
            slot = vote.number, vote.view, vote.kind
            if self.signed.setdefault((signer, slot), vote.value) != vote.value:
                self.report(Fault.DOUBLE_VOTE, f"Ann has voted twice on seal {vote.number}")
        self.written += Counter(
            own_entries=len(entries),
            own_votes=len(votes),
            entries=len(write.entries),
            addresses=len(write.peers),
            seals=len(write.seals),
            certificates=len(write.vouched),
            votes_from=write.votes_from,
            checkpoints=write.checkpoint.number if write.checkpoint else 0,
        )
