"""Diagnostics for a simulated cluster that has not converged: lists how its peers differ."""

from collections.abc import Sequence

from gossipbook.genesis import Market
from gossipbook.identity import short
from gossipbook.log.frontier import Head
from gossipbook.log.ids import LogId, first_number_of, is_first_log
from gossipbook.sim.simulated_peer import SimulatedPeer
from gossipbook.sim.topology import Topology
from gossipbook.transport.link_model import Partition

MAX_LINES = 40


def explain_differences(
    peers: Sequence[SimulatedPeer],
    markets: Sequence[Market],
    partition: Partition,
    *,
    now_s: float,
    topology: Topology | None = None,
    repair: bool = True,
) -> str:
    """Describe how the given peers differ and what keeps them from converging, one finding per
    line.
    """
    lines = [f"  time {now_s:.3f} s, {len(peers)} correct peers are up"]
    if partition.members:
        groups = [str(sorted(group)) for group in partition.groups]
        lines.append(f"  a partition is in force: {' against '.join([*groups, 'the rest'])}")
    if topology is not None:
        components = topology.components(peer.index for peer in peers)
        if len(components) > 1:
            lines.append(f"  the topology does not connect {' with '.join(map(str, components))}")
    if not repair:
        lines.append("  repair is off, so a peer never gets an entry that the pushes have missed")
        if waiting := count_waiting(peers):
            lines.append(f"  {waiting} delivered entries wait for such an earlier one in their log")
    lines += _frontier_differences(peers)
    lines += _book_differences(peers, markets)
    for peer in peers:
        own = peer.running.own
        if own.queued_count or own.in_flight is not None:
            state = "is being written" if own.in_flight else "is queued"
            lines.append(f"  peer {peer.index}: a submit {state}; {own.guard.key_state.value}")
        if held_count := peer.replica.delivery.held_count:
            offset_s = peer.clock_offset_us / 1_000_000
            lines.append(
                f"  peer {peer.index} holds back {held_count} entries dated ahead of "
                f"its clock (offset {offset_s:+.3f} s)"
            )
        if not peer.running.linked_peers:
            lines.append(f"  peer {peer.index} has no links")
    if len(lines) > MAX_LINES:
        lines = [*lines[:MAX_LINES], f"  ... and {len(lines) - MAX_LINES} more lines"]
    return "\n".join(lines)


def count_waiting(peers: Sequence[SimulatedPeer]) -> int:
    """Return how many entries wait behind a gap in their log, summed over these peers."""
    return sum(log.waiting_count for peer in peers for log in peer.replica.logs.values())


def _frontier_differences(peers: Sequence[SimulatedPeer]) -> list[str]:
    heads = [{head.author: head for head in peer.replica.frontier.heads()} for peer in peers]
    lines = []
    for author in sorted({author for known in heads for author in known}):
        held = [_describe(known.get(author)) for known in heads]
        lines += _differences(_name_of(author), peers, held)
    return lines


def _name_of(log: LogId) -> str:
    if is_first_log(log):
        return f"author {short(log)}"
    return f"author {short(log)}, log from seq {first_number_of(log)}"


def _describe(head: Head | None) -> str:
    if head is None:
        return "nothing"
    forked = "" if head.forked_at is None else f", forked at {head.forked_at}"
    return f"{head.length} entries, head {head.head_id.hex()[:8]}{forked}"


def _book_differences(peers: Sequence[SimulatedPeer], markets: Sequence[Market]) -> list[str]:
    lines = []
    for market in markets:
        read = SimulatedPeer._replicated_book if market.family else SimulatedPeer.book
        roots = [read(peer, market.symbol).root.hex()[:16] for peer in peers]
        lines += _differences(f"market {market.symbol}", peers, roots)
    return lines


def _differences(subject: str, peers: Sequence[SimulatedPeer], states: list[str]) -> list[str]:
    """Return a line that lists the peers grouped by state; nothing if all states are equal."""
    indices: dict[str, list[int]] = {}
    for peer, state in zip(peers, states, strict=True):
        indices.setdefault(state, []).append(peer.index)
    each = "; ".join(f"{state} at {group}" for state, group in indices.items())
    return [f"  {subject}: {each}"] if len(indices) > 1 else []
