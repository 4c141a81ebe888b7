"""The traffic of a simulated load, counted together with the deliveries that it pays for.

A delivery comes later than its order, so the count outlasts the load::

    load        |------ load.seconds ------|
    deliveries     |-------------------------------|
    duplicates        |--------------------------------|
    counted     |--------------------------------------|

After ``load.lead_s``, the count opens with late deliveries of the lead's orders. They stand in for
as many at the end, so it closes as soon as it has the deliveries that its own orders need.
Maintenance grows with time and not with orders, so only that of ``load.seconds`` counts. Copies
after the last delivery, and a gossiper's messages after the last copy, count if they cease. They
are otherwise taken as periodic.

Without a lead, periodic messages count until the last copy, also while a partition delays that
copy, and votes and seals after the last copy do not count. With one, a count that has more
deliveries than it needs by the end of the load includes those in ``messages`` and ``order_bytes``.

Messages may still travel when the books are equal, so the count continues for up to 10 s, of which
late copies must cease within the first 5 s. If that outlasts the user's ``measures``, the cluster
runs on without the user's hooks. If ``measures`` submits an order or starts a fault, the count ends
there. It is incomplete in three cases:

- Orders are still being delivered in the second half of those 10 s.
- The user's gossiper or event raises an exception while the cluster runs on after ``measures``.
- ``measures`` ends the count before the last delivery.

A peer that joins or loses its store fetches older orders. Each is a delivery too, and a cheap one,
so such events make a protocol look cheaper.
"""

from collections import Counter
from collections.abc import Sequence
from math import inf
from statistics import mean
from typing import Any

from gossipbook.experiments.worlds import Measures
from gossipbook.experiments.worlds._new_entries import NewEntries
from gossipbook.experiments.worlds._uptimes import Uptimes
from gossipbook.experiments.worlds._watching import Submit, awaits_seals, share
from gossipbook.log.entry import encode_run

PURPOSES = {
    "heads": ("News",),
    "requests": ("GetEntries", "Control"),  # a gossiper's messages are "Control KIND"
    "consensus": ("Votes", "Seals", "GetSeals", "CannotVote", "StateVotes"),
    "anti_entropy": ("Compare", "AllHeads", "GetHeads", "GetIds", "Ids"),
}
"""The message kinds of each traffic category; all other kinds count as "upkeep"."""
PURPOSE_OF = {kind: purpose for purpose, kinds in PURPOSES.items() for kind in kinds}
PARTS = "first", "again", *PURPOSES, "upkeep"

SAMPLE_US = 10_000
"""The resolution of the count's end. Reading every peer after every step would be slow."""
QUIET_US = 1_000_000
"""No further copy is expected after a silence this much longer than the last deliveries took."""
OVERTIME_US = 10_000_000
"""The longest that a cluster runs on after equal books, for the count alone. A silence of half as
long then suffices.
"""


class Traffic:
    """Counts traffic. Call ``start`` and ``stop`` around ``load.seconds``, ``wind_down`` once the
    books are equal, ``pause`` before any code of the user runs, and ``finish`` last.

    From ``stop`` on, the count has a timer of its own. So its end does not depend on who advances
    the cluster, or for how long.
    """

    def __init__(self, cluster: Any, submits: Sequence[Submit], batch: int) -> None:
        self._cluster = cluster
        self._submits = submits
        self._batch = batch
        self._statistics: list[Any] = []  # kept here, since a peer that stops loses them
        self._frame_counts: Counter[str] = Counter()  # by kind
        self._frame_bytes: Counter[str] = Counter()
        # The public hook keeps a history, which would count as the peers' memory.
        cluster._network.message_hooks.append(self._on_frame)
        self._in_flight_until_s = 0.0  # of the frames that carry or request entries
        self._new = NewEntries(cluster)
        self._uptimes = Uptimes(cluster, self._keep_statistics)
        for peer in cluster.peers:
            self._keep_statistics(peer)

    def start(self) -> None:
        """Start counting."""
        self._before = self._count()
        self._lead_count = len(self._submits)
        self._seals_before = self._seals()
        self._began_us = self._cluster.now_us

    def stop(self) -> None:
        """Note that the load has stopped, and follow its deliveries while the cluster runs."""
        submits = self._submits[self._lead_count :]
        receivers = (len(self._uptimes.stops_us(submit.at_us)) - 1 for submit in submits)
        self._needed = self._batch * sum(receivers)
        self._in_load = self._counted = self._until_delivered = self._count_since_start()
        self._seen_copies = self._copies()
        self._last_copy_us = self._last_delivery_us = self._cluster.now_us
        self._is_closed = not self._needed or self._has_enough_deliveries()
        self._calls_at_end: int | None = None
        self._deadline_us: int | None = None
        self._is_known = True
        self._schedule_tick()
        self._mean_peers = self._uptimes.mean_count(self._began_us)
        self._of_load: Measures = {
            "orders": len(submits) * self._batch,
            "seals": self._seals() - self._seals_before,
            "peer_bytes_per_s": share(self._in_load["sent"], self._uptimes.total_s(self._began_us)),
        }
        self._has_receivers = bool(submits) and len(self._cluster.peers) > 1

    def wind_down(self) -> None:
        """Let the count end as soon as no further messages are expected."""
        self._deadline_us = self._cluster.now_us + OVERTIME_US
        self._control_bytes, self._last_control_us = 0, self._cluster.now_us - QUIET_US

    def pause(self) -> None:
        """Note that the run has ended. A user's ``measures`` may let time pass, but the count ends
        if it acts on the cluster.
        """
        self._calls_at_end = len(self._cluster._script)
        frontiers = {peer.replica.frontier.root() for peer in self._cluster.correct_peers}
        self._was_delivered = len(frontiers) == 1 or not self._expects_copies()

    def finish(self) -> Measures:
        """Run the cluster until the count is complete, and return the measures. Those that need the
        complete count are unavailable if there is none.
        """
        if self._has_receivers:
            self._of_load["entry_bytes"] = self._entry_bytes()
        self._close_if_disturbed()
        self._calls_at_end = None  # churn may go on
        self._cluster._checks.clear()  # a user's hooks have been told that the run is over
        self._cluster._network.message_hooks[:] = [self._on_frame]
        try:
            while not self._is_closed:
                self._cluster.run_for(SAMPLE_US / 1_000_000)
        except Exception:  # a gossiper's or an event's; the run itself has succeeded
            self._is_known = False
        return (self._costs() if self._is_known else dict.fromkeys(self._costs())) | self._of_load

    def _entry_bytes(self) -> float | None:
        """Return the mean size of the load's entries that the peers retain."""
        ids = {
            submit.pending.receipts[0].entry_id
            for submit in self._submits
            if submit.pending.receipts
        }
        sizes = [
            len(encode_run([entry]))
            for peer in self._cluster.correct_peers[:1]
            for entry in peer.replica.merged_entries()
            if entry.id in ids
        ]
        return mean(sizes) if sizes else None

    def _schedule_tick(self) -> None:
        if not self._is_closed:
            self._cluster.call_at(SAMPLE_US / 1_000_000, self._tick)

    def _tick(self) -> None:
        self._close_if_disturbed()
        self._sample()
        if self._deadline_us is not None and not self._is_closed:
            self._close_if_quiet(self._deadline_us)
        self._schedule_tick()

    def _close_if_disturbed(self) -> None:
        if not self._is_closed and self._calls_at_end not in (None, len(self._cluster._script)):
            self._is_known = self._was_delivered or self._counted["deliveries"] >= self._needed
            self._is_closed = True

    def _close_if_quiet(self, deadline_us: int) -> None:
        """End the count if no further messages are expected, or if they seem never to cease."""
        now_us = self._cluster.now_us
        if (sent_bytes := self._count()["control"]) != self._control_bytes:
            self._control_bytes, self._last_control_us = sent_bytes, now_us
        if not (self._expects_copies() or self._expects_control() or self._expects_branch()):
            self._add_late_control()
            self._is_closed = True
        elif now_us >= deadline_us:
            quiet_since_us = deadline_us - OVERTIME_US // 2
            if self._last_copy_us >= quiet_since_us:
                self._counted = self._until_delivered
            elif self._last_control_us < quiet_since_us:
                self._add_late_control()
            self._is_known = self._last_delivery_us < quiet_since_us
            self._is_closed = True

    def _expects_control(self) -> bool:
        gossipers = self._cluster._gossipers
        has_timers = gossipers is not None and gossipers.has_timers
        return bool(has_timers or self._cluster.now_us < self._last_control_us + QUIET_US)

    def _expects_branch(self) -> bool:
        """Return whether a seal may yet choose a branch of a fork that some peers have to fetch."""
        return not all(peer.correct for peer in self._cluster.peers) and awaits_seals(self._cluster)

    def _add_late_control(self) -> None:
        """Add the gossipers' messages that have followed the last copy."""
        late = self._count_since_start() - self._counted
        self._counted = self._counted.copy()
        self._counted.update(
            requests=late["control"], sent=late["control"], messages=late["control_messages"]
        )

    def _costs(self) -> Measures:
        """Return the measures of the traffic that has been counted."""
        counted = self._counted.copy()
        later = self._counted - self._in_load
        counted["upkeep"] -= later["upkeep"]
        counted["sent"] -= later["upkeep"]
        counted["messages"] -= later["upkeep_messages"]
        costs = {
            "messages": counted["messages"],
            "order_bytes": share(counted["sent"], self._mean_peers * self._of_load["orders"]),
        }
        if not self._has_receivers:
            return costs
        deliveries = counted["deliveries"]
        return costs | {
            **{f"{part}_bytes": share(counted[part], deliveries) for part in PARTS},
            "bytes_per_delivery": share(sum(counted[part] for part in PARTS), deliveries),
            "copies_again": share(counted["duplicate_entries"], counted["novel_entries"]),
        }

    def _sample(self) -> None:
        """Extend the count to this moment, if a copy of an entry has arrived since the last."""
        if self._is_closed or self._copies() == self._seen_copies:
            return
        counted = self._count_since_start()
        if counted["deliveries"] > self._counted["deliveries"]:
            self._last_delivery_us, self._until_delivered = self._cluster.now_us, counted
        self._last_copy_us = self._cluster.now_us
        self._seen_copies = self._copies()
        self._counted = counted
        self._is_closed = self._has_enough_deliveries()

    def _has_enough_deliveries(self) -> bool:
        return self._lead_count > 0 and self._counted["deliveries"] >= self._needed

    def _expects_copies(self) -> bool:
        if self._is_closed:
            return False
        if self._cluster.now <= self._in_flight_until_s:  # as in the queue of a narrow link
            return True
        took_us = self._last_delivery_us - self._submits[-1].at_us
        return bool(self._cluster.now_us < self._last_copy_us + took_us + QUIET_US)

    def _on_frame(self, message: Any) -> None:
        """Count on the wire. A peer's own counters lack the frames that it relays or forges, and
        include those that a full queue has dropped.
        """
        kind = message.kind
        self._frame_counts[kind] += 1
        self._frame_bytes[kind] += message.size_bytes
        if kind in ("News", "GetEntries") and inf not in message.arrives_s:
            self._in_flight_until_s = max([self._in_flight_until_s, *message.arrives_s])

    def _keep_statistics(self, peer: Any) -> None:
        if peer.alive:
            self._statistics.append(peer.running.statistics)

    def _copies(self) -> int:
        return sum(item.novel_entries + item.duplicate_entries for item in self._statistics)

    def _seals(self) -> int:
        alive = [peer for peer in self._cluster.peers if peer.alive]
        return max([peer.replica.sealed.number for peer in alive], default=0)

    def _count_since_start(self) -> Counter[str]:
        counts = self._count()
        counts.subtract(self._before)
        return counts

    def _count(self) -> Counter[str]:
        """Return the bytes sent so far by category, the numbers of messages, and the numbers of new
        and duplicate entries received.

        The bytes of ``News`` messages are split between two categories: entries, and log heads with
        framing. The split uses the receivers' counters. Entries lost in transit therefore count as
        log heads, but the total is correct.
        """
        total = Counter(messages=self._frame_counts.total(), sent=self._frame_bytes.total())
        for kind, size_bytes in self._frame_bytes.items():
            purpose = PURPOSE_OF.get(kind.partition(" ")[0], "upkeep")
            total[purpose] += size_bytes
            if purpose == "upkeep":
                total["upkeep_messages"] += self._frame_counts[kind]
            elif kind.startswith("Control"):
                total["control"] += size_bytes
                total["control_messages"] += self._frame_counts[kind]
        for statistics in self._statistics:
            total["first"] += statistics.novel_bytes
            total["again"] += statistics.duplicate_bytes
            total["heads"] -= statistics.novel_bytes + statistics.duplicate_bytes
            total["novel_entries"] += statistics.novel_entries
            total["duplicate_entries"] += statistics.duplicate_entries
        new = self._new
        total.subtract({"first": new.repeat_bytes, "novel_entries": new.repeat_count})
        total.update({"again": new.repeat_bytes, "duplicate_entries": new.repeat_count})
        total["deliveries"] = new.delivered_orders
        return total
