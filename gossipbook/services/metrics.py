"""A peer's metrics for Prometheus, and its health, over HTTP.

``serve`` is for applications and for the command's ``--metrics``. ``docs/operations/monitoring.md``
lists all metrics, and ``docs/grafana/gossipbook.json`` draws them.

A scrape comes in on a thread of the HTTP server, and the peer belongs to trio's thread. So the
numbers are copied there, at once, between two steps of the peer, and turned into text here::

    Prometheus --GET--> server thread --run_sync_soon--> trio thread: statistics(), links()
                             '<---------- Future -------------'

A scrape waits at most ``PATIENCE_S`` for a peer that is busy; then it says ``gossipbook_up 0`` and
no more. A scrape never keeps a peer from closing. Anyone who reaches the port can read: bind it to
127.0.0.1 or to a network of your own.

``/health`` answers 200 if the peer is healthy (``services/health.py``), else 503, with the problems
and warnings as JSON.

Each connection has a thread, and lasts ``LONGEST_S`` at most. If more than ``MOST_CONNECTIONS`` are
open, the oldest is closed, so slow clients cannot block others.

Needs the extra ``metrics`` (prometheus-client).
"""

from __future__ import annotations

import json
import logging
import socket
import sys
import threading
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from concurrent.futures import TimeoutError as NoAnswer
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial
from http import HTTPStatus
from operator import attrgetter
from socketserver import BaseServer, ThreadingTCPServer
from typing import Any, TypeVar
from urllib.parse import urlsplit

import trio

from gossipbook.genesis import Market
from gossipbook.gossip.interface import WitnessStatus
from gossipbook.histogram import Distribution
from gossipbook.peer.peer import Peer
from gossipbook.peer_view import LinkStatus, PeerStatistics, Reachability
from gossipbook.services.health import problems, warnings
from gossipbook.services.ports import bound_address, listen
from gossipbook.transport.address import HostPort

try:
    from prometheus_client import (
        CollectorRegistry,
        GCCollector,
        MetricsHandler,
        PlatformCollector,
        ProcessCollector,
    )
    from prometheus_client.core import (
        CounterMetricFamily,
        GaugeMetricFamily,
        HistogramMetricFamily,
        Metric,
    )
    from prometheus_client.registry import Collector
except ImportError:
    raise ImportError(
        "gossipbook.services.metrics needs prometheus-client; in a checkout of gossipbook, run: "
        "pip install '.[metrics]'"
    ) from None

PATIENCE_S = 2.0
"""Prometheus itself waits 10 s for a scrape."""

LONGEST_S = 10.0
MOST_CONNECTIONS = 32

log = logging.getLogger("gossipbook.metrics")
Seen = TypeVar("Seen")

DIVERGENCES = ("claimed", "healed", "unresolved")


@asynccontextmanager
async def serve(peer: Peer, host: str, port: int) -> AsyncIterator[str]:
    """Serve the peer's metrics at http://host:port/metrics and its health at /health, until the end
    of the block.

    Gives the address, "HOST:PORT", once it accepts connections. Port 0 picks a free port, and the
    host "::" means all IPv4 and IPv6 addresses. Raises UsageError if the address is not available.
    """
    token, registry = trio.lowlevel.current_trio_token(), CollectorRegistry()
    registry.register(PeerCollector(peer, token))
    for of_the_process in (ProcessCollector, PlatformCollector, GCCollector):
        of_the_process(registry=registry)
    ask_health = partial(_ask, token, partial(_health, peer))
    listeners = await trio.to_thread.run_sync(
        partial(listen, "metrics", HostPort(host, port), backlog=MOST_CONNECTIONS)
    )
    servers = [Server(listener, registry, ask_health) for listener in listeners]
    for server in servers:
        threading.Thread(target=server.serve_forever, name="metrics", daemon=True).start()
    try:
        yield str(bound_address(host, listeners))
    finally:
        with trio.CancelScope(shield=True):
            for server in servers:
                await trio.to_thread.run_sync(server.shutdown)
                server.server_close()


class Server(ThreadingTCPServer):
    """Answers each connection in a thread of its own, and bounds their number and length."""

    daemon_threads = True

    def __init__(
        self,
        listener: socket.socket,
        registry: CollectorRegistry,
        ask_health: Callable[[], Mapping[str, object] | None],
    ) -> None:
        BaseServer.__init__(self, listener.getsockname(), Handler)  # makes no socket of its own
        self.socket = listener
        self.registry = registry
        self.ask_health = ask_health
        self._since_s: dict[Any, float] = {}  # by connection, oldest first
        self._changing = threading.Lock()

    def process_request(self, request: Any, client_address: Any) -> None:
        with self._changing:
            self._since_s[request] = time.monotonic()
        self.service_actions()
        super().process_request(request, client_address)

    def service_actions(self) -> None:
        """Close connections that have been open for too long, or are too many. The server calls
        this twice a second."""
        with self._changing:
            surplus, now_s = len(self._since_s) - MOST_CONNECTIONS, time.monotonic()
            for number, (request, since_s) in enumerate(list(self._since_s.items())):
                if number < surplus or now_s - since_s > LONGEST_S:
                    del self._since_s[request]
                    with suppress(OSError):  # it has just ended by itself
                        request.shutdown(socket.SHUT_RDWR)  # and its thread ends, too

    def shutdown_request(self, request: Any) -> None:
        with self._changing:
            self._since_s.pop(request, None)
        super().shutdown_request(request)

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Log errors, except those of clients that leave early."""
        if not isinstance(sys.exception(), OSError):
            log.exception("a request from %s failed", client_address[0])


class Handler(MetricsHandler):
    """Serves metrics at any path but /health, as Prometheus' own server does."""

    server: Server

    def setup(self) -> None:
        super().setup()
        self.registry = self.server.registry

    def do_GET(self) -> None:
        if self._is_about_health():
            self.wfile.write(self._begin_health())
        else:
            super().do_GET()

    def do_HEAD(self) -> None:
        if self._is_about_health():
            self._begin_health()
        else:
            self.send_response(HTTPStatus.METHOD_NOT_ALLOWED)
            self.send_header("Allow", "GET")
            self.end_headers()

    def _is_about_health(self) -> bool:
        return urlsplit(self.path).path.rstrip("/") == "/health"

    def _begin_health(self) -> bytes:
        """Send the status and the headers, and return the body."""
        health = self.server.ask_health()
        if health is None:
            busy = f"busy: it has not answered within {PATIENCE_S:g} s"
            health = {"healthy": False, "problems": {"peer": busy}}
        body = json.dumps(health).encode() + b"\n"
        self.send_response(HTTPStatus.OK if health["healthy"] else HTTPStatus.SERVICE_UNAVAILABLE)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Cache-Control", "no-store")
        self.end_headers()
        return body


def _health(peer: Peer) -> dict[str, object]:
    """Return the body of ``/health``, on trio's thread."""
    found, warned = problems(peer), warnings(peer)
    return {"healthy": not found, "problems": found, **({"warnings": warned} if warned else {})}


def _ask(token: trio.lowlevel.TrioToken, see: Callable[[], Seen]) -> Seen | None:
    """Run ``see`` on trio's thread and return its result, or None if trio is too busy. Call it from
    another thread."""
    answer: Future[Seen] = Future()

    def see_now() -> None:
        """Run on trio's thread, where no exception may escape."""
        try:
            answer.set_result(see())
        except BaseException as error:
            answer.set_exception(error)

    try:
        token.run_sync_soon(see_now)
        return answer.result(PATIENCE_S)
    except (trio.RunFinishedError, NoAnswer):
        return None


@dataclass(frozen=True, slots=True)
class Reading:
    """The data of one scrape."""

    peer: str
    network: str
    statistics: PeerStatistics
    links: list[LinkStatus]
    witnesses: tuple[WitnessStatus, ...] = ()
    markets: Sequence[Market] = ()
    pending_listings: int = 0
    upgrade_active: bool = False
    outdated_peers: int = 0
    ledger_missing_trades: int = 0
    ledger_unwritten_blocks: int = 0
    damage_reports: int = 0
    reachability: Reachability = Reachability(None, None, None)  # noqa: RUF009  (immutable)
    quorum_lacking: bool = False


def read(peer: Peer) -> Reading:
    """Copy the numbers, on trio's thread. The cost grows with links times authors."""
    upgrade = peer.upgrade
    return Reading(
        peer.peer_id.hex(),
        peer.genesis.name,
        peer.statistics(),
        peer.links(),
        peer.witnesses,
        markets=peer.genesis.markets,
        pending_listings=len(peer.listings),
        upgrade_active=upgrade is not None and upgrade.is_active,
        outdated_peers=0 if upgrade is None else len(upgrade.outdated),
        ledger_missing_trades=peer.running.backfill.missing_count,
        ledger_unwritten_blocks=len(peer.replica.unwritten),
        damage_reports=len(peer.damage),
        reachability=peer.reachability,
        quorum_lacking=peer.running.witnessing.attendance.lacks_quorum,
    )


class PeerCollector(Collector):
    """Reads a peer, from another thread, whenever Prometheus asks."""

    def __init__(self, peer: Peer, token: trio.lowlevel.TrioToken) -> None:
        self._peer = peer
        self._token = token

    def describe(self) -> list[Metric]:
        """Return nothing, so that registering it does not read the peer."""
        return []

    def collect(self) -> Iterator[Metric]:
        reading = _ask(self._token, partial(read, self._peer))
        text = "Whether the peer answered in time: 1, or 0."
        yield _metric(GaugeMetricFamily, "up", text, reading is not None)
        if reading is not None:
            yield from families(reading)


# ---------------------------------------------------------------- what is exported

# By attribute of PeerStatistics, Reading or LinkStatus: the help text. A metric is named as its
# attribute, except for these:

_METRIC_NAMES = {
    "fork_proofs": "forked_authors",
    "deepest_undo": "deepest_undo_commands",
    "latest_undo": "latest_undo_commands",
    "sent_count": "sent_messages",
    "received_count": "received_messages",
    "since_s": "age_seconds",
    "round_trip_s": "round_trip_seconds",
    "clock_offset_s": "clock_offset_seconds",
}

_GAUGES = {
    "entries": "Entries that count, since the network began.",
    "held_back_entries": "Entries that wait for the time they are dated at.",
    "authors": "Authors of whose logs this peer holds something.",
    "fork_proofs": "Authors proven to have signed two histories: fork proofs held.",
    "trades": "Trades that stand, in all markets.",
    "deepest_undo": "Commands in the deepest undo so far.",
    "latest_undo": "Commands in the latest undo.",
    "links": "Links to other peers.",
    "guests": "Links beyond link_limit, whose peers are asked to move if they can.",
    "tunnels": "Links of this peer that run through a relay.",
    "relayed_tunnels": "Tunnels between other witnesses that run through this peer.",
    "caught_up": "1 if the books show what others hold, else 0.",
    "queued_submits": "Own submits that wait to be signed.",
    "seals": "Number of the latest seal: what it covers is final.",
    "unsealed_entries": "Entries that wait for the next seal.",
    "final_trades": "Trades that nobody can take back.",
    "finality_stalled": "1 if nothing has become final for seconds although it should, else 0.",
    "unsigned_checkpoints": "Checkpoints that too few witnesses have signed: until they have, "
    "nothing more is forgotten.",
}

_READING_GAUGES = {
    "quorum_lacking": "1 if this peer is a witness and has lacked a quorum for 10 s, else 0.",
    "pending_listings": "Markets that witnesses have approved and that are not listed yet.",
    "upgrade_active": "1 if the network keeps a ledger and changes markets in-band, else 0.",
    "outdated_peers": "Linked peers that run 0.3 and must be upgraded.",
    "ledger_missing_trades": "Trades that neither our ledger nor a linked peer has.",
    "ledger_unwritten_blocks": "Ledger blocks that wait for a signed checkpoint or for the disk.",
    "damage_reports": "Damage found in the store and the ledger since the peer started.",
}

_COUNTERS = {
    "busted_trades": "Trades that were taken back, counted while a program is subscribed to "
    "updates.",
    "applied_commands": "Commands applied to the books, repetitions after an undo included.",
    "undone_commands": "Commands taken back because an earlier one came late.",
    "gossip.novel_entries": "Entries received that were new.",
    "gossip.novel_bytes": "Bytes of entries received that were new.",
    "gossip.duplicate_entries": "Entries received that were held already.",
    "gossip.duplicate_bytes": "Bytes of entries received that were held already.",
    "queue_drops": "Pushes left out because a link's queue was full; gossip brings their entries "
    "later.",
    "gossip.refused_messages": "Messages that broke a rule; the link was dropped for each.",
    "gossip.throttled_requests": "Requests ignored because a link asked for more than its share.",
    "gossip.fetch_timeouts": "Requests for entries that were not answered in time.",
    "gossip.links_lost": "Links that ended without a goodbye.",
    "relayed_bytes": "Bytes that this peer has relayed between other witnesses.",
    "gossip.bisections": "Searches for the place where a log forked.",
    "gossip.audits": "Replays in a fresh engine because another peer's book differed.",
}

_BY_KIND = {
    "gossip.sent_count": "Messages sent, by kind.",
    "gossip.sent_bytes": "Bytes of messages sent, by kind.",
    "gossip.received_count": "Messages received, by kind.",
    "gossip.received_bytes": "Bytes of messages received, by kind.",
}

_BY_LINK = {
    "since_s": "How long the link has stood.",
    "phi": "How suspicious the link's silence is: it is given up above the limit in the settings.",
    "round_trip_s": "The median of the recent pings; missing until the first.",
    "clock_offset_s": "How far the other clock is ahead of ours; missing until the first ping.",
    "entries_behind": "Entries we hold that the other peer is not known to hold.",
    "entries_ahead": "Entries that the other peer claims to hold and we do not; missing until it "
    "has told.",
    "queued_bytes": "Bytes that wait to be sent over the link.",
}


def families(reading: Reading) -> Iterator[Metric]:
    """All metrics of one reading, except ``up``."""
    statistics = reading.statistics
    which = {(reading.peer, reading.network): 1}
    text = "Which peer this is, in which network; always 1."
    yield _metric(GaugeMetricFamily, "peer_info", text, which, "id", "network")
    markets = {
        (market.symbol, f"{market.tick_size:f}", f"{market.lot_size:f}"): 1
        for market in reading.markets
    }
    text = "A market and its present units; always 1."
    yield _metric(
        GaugeMetricFamily, "market_info", text, markets, "market", "tick_size", "lot_size"
    )
    for attribute, text in _READING_GAUGES.items():
        yield _metric(GaugeMetricFamily, attribute, text, getattr(reading, attribute))
    for attribute, text in _GAUGES.items():
        yield _metric(GaugeMetricFamily, attribute, text, attrgetter(attribute)(statistics))
    for attribute, text in _COUNTERS.items():
        yield _metric(CounterMetricFamily, attribute, text, attrgetter(attribute)(statistics))
    for attribute, text in _BY_KIND.items():
        by_kind = attrgetter(attribute)(statistics)
        yield _metric(CounterMetricFamily, attribute, text, by_kind, "kind")
    divergences = dict.fromkeys(DIVERGENCES, 0) | statistics.divergences
    text = "Books of peers that differed, by status."
    yield _metric(CounterMetricFamily, "divergences", text, divergences, "status")
    yield _histogram(
        "undo_depth_commands", "How many commands each undo took back.", statistics.undo_depths
    )
    yield _histogram(
        "commit_seconds", "How long the store took for each transaction.", statistics.commit_times_s
    )
    labels = link_labels(reading.links)
    for attribute, text in _BY_LINK.items():
        pairs = zip(labels, map(attrgetter(attribute), reading.links), strict=True)
        values = {label: value for label, value in pairs if value is not None}
        yield _metric(GaugeMetricFamily, attribute, text, values, "peer", of="link_")
    votes = {
        (label, witness.problem or ""): witness.problem is None
        for label, witness in zip(link_labels(reading.witnesses), reading.witnesses, strict=True)
    }
    text = "1 if the witness votes, else 0, and why not."
    yield _metric(GaugeMetricFamily, "witness_votes", text, votes, "peer", "problem")
    online = {
        label: witness.is_online
        for label, witness in zip(link_labels(reading.witnesses), reading.witnesses, strict=True)
        if witness.is_online is not None
    }
    text = "1 if the witness is online, linked or not, else 0; missing if this peer cannot tell."
    yield _metric(GaugeMetricFamily, "witness_online", text, online, "peer")
    reached_from = reading.reachability.reached_from
    text = "1 if another peer has dialled this one, else 0, and from how far."
    reached = {reached_from or "": reached_from is not None}
    yield _metric(GaugeMetricFamily, "reached", text, reached, "origin")


def link_labels(links: Sequence[LinkStatus | WitnessStatus]) -> list[str]:
    """The first 8 hex digits of each peer's id; the whole id if these are not unique, since a
    repeated label would make the whole scrape invalid."""
    short = Counter(link.peer_id.hex()[:8] for link in links)
    return [
        link.peer_id.hex()[:8] if short[link.peer_id.hex()[:8]] == 1 else link.peer_id.hex()
        for link in links
    ]


def _metric(
    kind: type[GaugeMetricFamily | CounterMetricFamily],
    attribute: str,
    text: str,
    values: float | Mapping[Any, float],
    *labels: str,
    of: str = "",
) -> Metric:
    """A metric with one value, or with one for each label or tuple of labels."""
    name = attribute.rpartition(".")[2]
    family = kind(f"gossipbook_{of}{_METRIC_NAMES.get(name, name)}", text, labels=labels)
    for key, value in values.items() if isinstance(values, Mapping) else [((), values)]:
        family.add_metric((key,) if isinstance(key, str) else key, value)
    return family


def _histogram(name: str, text: str, seen: Distribution) -> Metric:
    family = HistogramMetricFamily(f"gossipbook_{name}", text)
    buckets = [(str(float(bound)), float(count)) for bound, count in seen.cumulative()]
    family.add_metric((), [*buckets, ("+Inf", float(seen.count))], sum_value=seen.total)
    return family
