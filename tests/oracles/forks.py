"""What a fork may cost a member of a network with witnesses: its unsealed commands, and no more.

Both branches of a log use the same numbers. So the sealed branch is read here from the hash chain,
back from a peer's sealed head, with the entries that any disk has ever held.

A peer is answerable for the entries that its present store has held. One whose store was
overwritten cannot know of them, which the manual states as a limit.
"""

from collections import Counter
from collections.abc import Iterator

from reference.replay import Replay

import gossipbook as gb
from gossipbook.log.entry import NO_ENTRY, Entry, EntryId
from gossipbook.sim import Cluster, SimulatedPeer


def check_keys(peer: SimulatedPeer, replay: Replay) -> None:
    """Check that the forks have closed just the keys that the rule closes, and that the peer may
    sign again if its own has survived.
    """
    replica, expected = peer.replica, replay.key_logs
    for key in {log[-32:] for log in replica.logs} | {*expected.fork_counts}:
        assert replica.is_closed(key) == (key in expected.closed), f"{peer}: wrong closed keys"
        assert replica.log_id_of(key) == expected.present_log(key), f"{peer}: wrong present log"
    is_proven = replica.head(expected.present_log(peer.peer_id)).forked_at is not None
    assert is_proven or not peer.running.own.guard.is_forked, f"{peer}: its key has survived"


def check_void_receipts(cluster: Cluster) -> None:
    for peer, receipt in _void_receipts(cluster):
        assert not peer.is_final(receipt), f"{peer}: the void {receipt} passes for final"


def check_void_reports(cluster: Cluster) -> None:
    """Check that some run of a member's peer has named each of its void commands."""
    for peer, receipt in _void_receipts(cluster):
        is_writing = peer.store.pending or peer.store.failing
        if not (is_writing or peer.replica.is_closed(peer.peer_id)):
            reports = [event for event in peer.events if isinstance(event, gb.CommandsVoided)]
            is_named = any(receipt.command_id in report.command_ids for report in reports)
            assert is_named, f"{peer} has not reported the void {receipt}"


def check_client_ids(cluster: Cluster) -> None:
    """Check that no call of a correct member is sealed twice, in whichever of its logs."""
    for peer, sealed in _sealed_entries(cluster):
        counts = Counter(call for entry in sealed.values() for call in {*entry.client_ids} - {0})
        repeated = [call for call, count in counts.items() if count > 1]
        assert not repeated, f"{peer}: the client ids {repeated} count twice"


def _void_receipts(cluster: Cluster) -> Iterator[tuple[SimulatedPeer, gb.Receipt]]:
    """Yield each receipt that its author's own seals rule out, and whose entry its store held."""
    for peer, sealed in _sealed_entries(cluster):
        store, logs = peer.store, peer.replica.logs
        lost = {entry.id for entry in store.lost_entries}
        pruned = [entry for entry in store.dropped_entries if entry.id not in lost]
        void = {
            entry.id
            for entry in (*pruned, *store.entries, *store.asides)
            if entry.key == peer.peer_id and entry.id not in sealed
            if (log := logs.get(entry.author)) and (log.is_closed or entry.seq < log.sealed_length)
        }
        yield from ((peer, receipt) for receipt in cluster.receipts if receipt.entry_id in void)


def _sealed_entries(cluster: Cluster) -> Iterator[tuple[SimulatedPeer, dict[EntryId, Entry]]]:
    """Yield each correct peer that may have forked, with the sealed entries of its key."""
    peers = [peer for peer in cluster.correct_peers if peer.rolled_back]
    if not (peers and cluster.genesis.witnesses):
        return
    on_disk = {
        entry.id: entry
        for store in [peer.store for peer in cluster.peers]
        for entry in (*store.all_entries, *store.asides, *store.lost_entries)
    }
    for peer in peers:
        sealed = {}
        for log in [log for log in peer.replica.logs.values() if log.author[-32:] == peer.peer_id]:
            on_disk |= {entry.id: entry for entry in log.entries}
            entry_id = log.begin_at(log.sealed_length).head_id
            while entry_id != NO_ENTRY:
                sealed[entry_id] = entry = on_disk[entry_id]
                entry_id = entry.prev
        yield peer, sealed
