"""Axis labels and units of measures and settings, and the reference lines of figures."""

from __future__ import annotations

from collections.abc import Callable
from math import log, log2
from typing import Any, NamedTuple


class Meaning(NamedTuple):
    """A setting or a measure in words, for an axis, the head of a column, or a legend."""

    label: str
    unit: str = ""
    """"%" shows a share of 1 in per cent."""

    @property
    def axis(self) -> str:
        return f"{self.label} ({self.unit})" if self.unit else self.label

    def words(self, value: Any) -> str:
        """A value for a table, a tick or a legend."""
        if isinstance(value, list | tuple):
            return " to ".join(dict.fromkeys(map(self.words, value)))
        if isinstance(value, bool) or not isinstance(value, int | float):
            return str(value)
        if self.unit == "%":
            return f"{100 * value:.3g}"
        if value == int(value):
            return f"{int(value):,}"
        return f"{value:,.0f}" if abs(value) >= 1_000 else f"{value:.3g}"


MEASURES = {
    # Simulated peers
    "half_s": Meaning("time to half of the peers", "s"),
    "most_s": Meaning("time to 9 peers in 10", "s"),
    "all_s": Meaning("time to all peers", "s"),
    "worst_s": Meaning("worst time to all peers", "s"),
    "half_rounds": Meaning("rounds to half"),
    "most_rounds": Meaning("rounds to 9 in 10"),
    "all_rounds": Meaning("rounds to all"),
    "fanout": Meaning("fan-out"),
    "hops": Meaning("hops on longest path"),
    "delivery_s": Meaning("from submit to receiver", "s"),
    "late_share": Meaning("deliveries late by 1 s", "%"),
    "repaired_s": Meaning("until none is late", "s"),
    "bytes_per_delivery": Meaning("bytes per delivery"),
    "first_bytes": Meaning("entries, first time", "bytes per delivery"),
    "again_bytes": Meaning("entries, again", "bytes per delivery"),
    "heads_bytes": Meaning("announcements", "bytes per delivery"),
    "requests_bytes": Meaning("entry requests", "bytes per delivery"),
    "consensus_bytes": Meaning("consensus", "bytes per delivery"),
    "anti_entropy_bytes": Meaning("anti-entropy", "bytes per delivery"),
    "upkeep_bytes": Meaning("upkeep", "bytes per delivery"),
    "entry_bytes": Meaning("one entry", "bytes"),
    "copies_again": Meaning("copies too many"),
    "peer_bytes_per_s": Meaning("sent by each peer", "bytes/s"),
    "order_bytes": Meaning("sent", "bytes per peer and order"),
    "orders": Meaning("orders"),
    "messages": Meaning("messages"),
    "trades": Meaning("trades"),
    "seals": Meaning("seals"),
    "undone": Meaning("undone per order"),
    "settled_s": Meaning("until all agree", "s"),
    "roots": Meaning("different books"),
    "roots_at_cut": Meaning("different books, 2 s ago"),
    "lacking": Meaning("entries lacking"),
    "overdue": Meaning("entries overdue"),
    "most_lacking": Meaning("most lacking", "entries"),
    "caught_up_s": Meaning("until caught up", "s"),
    "equal_at_cut_s": Meaning("until equal cuts", "s"),
    "equal_s": Meaning("until equal books", "s"),
    "detected_s": Meaning("until a dead link ends", "s"),
    "false_alarms": Meaning("live links given up"),
    "proven_s": Meaning("until all hold the proof", "s"),
    "joined_s": Meaning("until caught up", "s"),
    "joined_bytes": Meaning("received until then", "bytes"),
    "told_trades": Meaning("trades told"),
    "taken_back_0s": Meaning("trades taken back", "%"),
    "taken_back_1s": Meaning("after 1 s", "%"),
    "taken_back_2s": Meaning("after 2 s", "%"),
    "taken_back_5s": Meaning("after 5 s", "%"),
    "taken_back_s": Meaning("age of trades taken back", "s"),
    "fills_seen": Meaning("fills seen at once"),
    "fills_taken_back": Meaning("fills taken back", "%"),
    "final_s": Meaning("until final", "s"),
    "final_p99_s": Meaning("until final, 99 in 100", "s"),
    "not_final": Meaning("never final", "submits"),
    "drained_s": Meaning("until all is final", "s"),
    "checks_per_order": Meaning("signature checks", "per peer and order"),
    "cpu_ms_per_s": Meaning("processor time", "ms/s per peer"),
    "step_ms": Meaning("longest pause", "ms"),
    "own_step_ms": Meaning("without the collector", "ms"),
    "checkpoints_made": Meaning("checkpoints"),
    "place_ms": Meaning("one `place`", "ms"),
    "place_per_s": Meaning("a loop of `place`", "1/s"),
    "priority_lost": Meaning("orders in wrong order", "%"),
    "cpu_s": Meaning("processor time", "s"),
    "peer_memory_bytes": Meaning("memory per peer", "bytes"),
    "entry_memory_bytes": Meaning("per peer and entry", "bytes"),
    "trace": Meaning("trace"),
    # Live peers
    "orders_per_s": Meaning("final orders", "1/s"),
    "request_ms": Meaning("request", "ms"),
    "request_p99_ms": Meaning("request, 99 in 100", "ms"),
    "cpu_us_per_order": Meaning("processor time", "us per order and peer"),
    "floor_us": Meaning("least possible", "us per order and peer"),
    "times_floor": Meaning("times the least"),
    "peak_mb": Meaning("memory", "MB"),
    "visible_ms": Meaning("until seen by all others", "ms"),
    "visible_p99_ms": Meaning("seen, 99 in 100", "ms"),
    "placed": Meaning("orders placed"),
    "running_mb": Meaning("memory, running", "MB"),
    "started_mb": Meaning("memory, started", "MB"),
    "store_mb": Meaning("store", "MB"),
    "start_s": Meaning("start", "s"),
    "seen_s": Meaning("newcomer seen by all", "s"),
    "held_s": Meaning("newcomer has it all", "s"),
    "alone_ms": Meaning("submits before", "ms"),
    "joining_ms": Meaning("submits meanwhile", "ms"),
    "joining_p99_ms": Meaning("meanwhile, 99 in 100", "ms"),
    # One peer, and its parts
    "best_price_us": Meaning("best price", "us"),
    "depth_us": Meaning("depth 20", "us"),
    "outcome_us": Meaning("one outcome", "us"),
    "trades_us": Meaning("newest 100 trades", "us"),
    "position_us": Meaning("position", "us"),
    "fills_us": Meaning("newest 100 fills", "us"),
    "closed_us": Meaning("newest 100 closed orders", "us"),
    "times_small": Meaning("times a small peer"),
    "durable_per_s": Meaning("durable orders", "1/s"),
    "orders_a_commit": Meaning("orders per commit"),
    "submit_ms": Meaning("submit", "ms"),
    "submit_p99_ms": Meaning("submit, 99 in 100", "ms"),
    "commit_ms": Meaning("one bare commit", "ms"),
    "times_sqlite": Meaning("times SQLite, one a commit"),
    "times_sqlite_grouped": Meaning("times SQLite, as many"),
    "file_system": Meaning("file system"),
    "started_s": Meaning("start", "s"),
    "times_tuned": Meaning("times, collector off"),
    "collector_s": Meaning("of it the collector", "s"),
    "memory_bytes_per_order": Meaning("memory", "bytes per order"),
    "store_bytes_per_order": Meaning("store", "bytes per order"),
    "pause_ms": Meaning("longest pause", "ms"),
    "tuned_pause_ms": Meaning("longest pause, tuned", "ms"),
    "messages_per_s": Meaning("messages matched", "1/s"),
    "undone_per_s": Meaning("undone", "1/s"),
    "redone_per_s": Meaning("matched again", "1/s"),
    "events_per_s": Meaning("events told", "1/s"),
    "funds_times": Meaning("with funds", "times"),
    "terms_times": Meaning("with funds and a close", "times"),
    "table_times": Meaning("table of orders", "times"),
    "cases_times": Meaning("matching case", "times"),
    "toml_times": Meaning("markets in a TOML", "times"),
    "cancel_times": Meaning("cancelled by number", "times"),
    "verify_us": Meaning("signatures", "us per order"),
    "decode_us": Meaning("decoding", "us per order"),
    "add_us": Meaning("merging", "us per order"),
    "settle_us": Meaning("matching", "us per order"),
    "events_us": Meaning("events", "us per order"),
    "roots_us": Meaning("roots", "us per order"),
    "signatures": Meaning("all, in signature checks"),
    "run_bytes": Meaning("on the wire", "bytes per order"),
    # The ledger
    "trade_bytes": Meaning("ledger file", "bytes per trade"),
    "first_page_ms": Meaning("first 100 trades", "ms"),
    "middle_page_ms": Meaning("100 in the middle", "ms"),
    "last_page_ms": Meaning("last 100 trades", "ms"),
    "newcomer_mb": Meaning("memory, newcomer", "MB"),
    "start_times": Meaning("start", "times"),
    "memory_times": Meaning("memory", "times"),
    "page_times": Meaning("reading a page", "times"),
    "joined_times": Meaning("until caught up", "times"),
    "backfill_per_s": Meaning("backfill", "trades/s"),
    "trades_per_order": Meaning("trades per order"),
    # A live peer under attack
    "peace_p50_ms": Meaning("submit, in peace", "ms"),
    "peace_p99_ms": Meaning("slowest, in peace", "ms"),
    "attacked_p50_ms": Meaning("submit, attacked", "ms"),
    "attacked_p99_ms": Meaning("slowest submits", "ms"),
    "core_share": Meaning("of one core", "%"),
    "peace_memory_bytes": Meaning("memory, in peace", "bytes"),
    "attacked_memory_bytes": Meaning("memory, attacked", "bytes"),
    "entries_admitted": Meaning("entries admitted"),
    # A page that is read
    "unread_core_share": Meaning("without readers", "%"),
    "read_core_share": Meaning("with readers", "%"),
    "read_times": Meaning("processor time"),
    "unread_submit_ms": Meaning("submit, without readers", "ms"),
    "read_submit_ms": Meaning("submit, with readers", "ms"),
    "read_submit_times": Meaning("submit"),
    # Programs under faults
    "example_cpu_s": Meaning("processor time per example", "s"),
    "example_faults": Meaning("faults per example"),
    # Real networks
    "nat_final_s": Meaning("until final, behind NAT", "s"),
    "mesh_final_s": Meaning("until final, full mesh", "s"),
    "times_mesh": Meaning("times the mesh"),
    "nat_recovery_s": Meaning("recovery, behind NAT", "s"),
    "mesh_recovery_s": Meaning("recovery, full mesh", "s"),
    "server_idle_gb": Meaning("server, idle", "GB a month"),
    "server_order_kb": Meaning("server, per order", "kB"),
    "home_idle_gb": Meaning("member, idle", "GB a month"),
    "home_order_kb": Meaning("member, per order", "kB"),
    "checkpoint_mb": Meaning("checkpoint", "MB"),
    "times_checkpoint": Meaning("bytes, times the checkpoint"),
    "times_line": Meaning("time, times the minimum"),
    "met_s": Meaning("until witnesses are linked", "s"),
    "mean_degree": Meaning("links of a peer"),
    "highest_degree": Meaning("most links"),
}
"""The axis label and unit of each measure. README.md defines the measures."""
SETTINGS = {
    "peers": Meaning("peers, N"),
    "members": Meaning("genesis with members"),
    "witnesses": Meaning("witnesses"),
    "case": Meaning("case"),
    "link.loss": Meaning("messages lost", "%"),
    "link.latency_ms": Meaning("latency", "ms"),
    "round_trip_ms": Meaning("round trip", "ms"),
    "kbit_per_s": Meaning("bandwidth", "kbit/s"),
    "apart_ms": Meaning("distance of two regions", "ms"),
    "gossip.fanout": Meaning("fan-out"),
    "load.orders_per_s": Meaning("orders a second"),
    "load.authors": Meaning("authors"),
    "attack": Meaning("attack"),
    "sources": Meaning("sources"),
    "system": Meaning("system"),
    "in_flight": Meaning("requests in flight"),
    "steady.orders_per_s": Meaning("orders a second"),
    "batch": Meaning("orders per entry"),
    "latest_batch": Meaning("orders per entry"),
    "submitters": Meaning("submits at a time"),
    "resting": Meaning("resting orders"),
    "given": Meaning("own commands"),
    "late_by": Meaning("late by", "commands"),
    "lines": Meaning("lines"),
    "readers": Meaning("readers"),
    "store": Meaning("store"),
    "authors": Meaning("authors"),
    "markets": Meaning("markets"),
    "closed": Meaning("markets have closed"),
    "expiring": Meaning("orders that expire", "%"),
    "second": Meaning("simulated time", "s"),
}
"""The axis label and unit of the settings that scenarios vary."""
MEANINGS = MEASURES | SETTINGS
HEADLINES = (
    "all_s",
    "final_s",
    "late_share",
    "caught_up_s",
    "detected_s",
    "proven_s",
    "joined_s",
    "taken_back_0s",
    "priority_lost",
    "bytes_per_delivery",
    "hops",
    "peer_bytes_per_s",
    "settled_s",
)
"""The main measures of the simulated world and its watchers, shown if a scenario names none."""
REFERENCES: dict[str, Callable[[float, int], float]] = {
    "push model": lambda peers, fanout: log(peers, fanout + 1) + log(peers) / fanout,
    "log2 N + ln N": lambda peers, _: log2(peers) + log(peers),
    "log3 N": lambda peers, _: log(peers, 3),
}
"""Rounds until all peers are informed, by the number of peers and the fan-out. The last two ignore
the fan-out: they hold for one push a round, and for one push and one pull."""


def meaning(name: str) -> Meaning:
    """The meaning of a name; the name itself if it has no label."""
    return MEANINGS.get(name, Meaning(name))
