"""A peer's metrics over real HTTP, and their agreement with the docs and the dashboard."""

import errno
import json
import re
import socket
import threading
import time
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest
import trio
from support.co_op import CO_OP, FINER_TEA, pass_live_checkpoints, tea
from support.scenario import GENESIS, cluster_of, limit
from support.trio_peers import keypair, linked_peers, until
from support.virtual_time import real_time, virtual_time

import gossipbook as gb
from gossipbook.storage.memory_ledger import MemoryLedger

metrics = pytest.importorskip("gossipbook.services.metrics", reason="needs gossipbook[metrics]")

from prometheus_client.parser import text_string_to_metric_families  # noqa: E402

DOCS = Path(__file__).parents[3] / "docs"
DASHBOARD = DOCS / "grafana" / "gossipbook.json"
BOB = keypair(2).peer_id
CAROL = gb.PeerId(b"c" * 32)

Samples = dict[tuple[str, tuple[tuple[str, str], ...]], float]


async def scrape(address: str) -> Samples:
    """Scrape the address, and return every sample by name and labels."""
    text = await trio.to_thread.run_sync(fetch, address)
    return {
        (sample.name, tuple(sorted(sample.labels.items()))): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
    }


def fetch(address: str, query: str = "") -> str:
    with urlopen(f"http://{address}/metrics{query}", timeout=10) as answer:
        return answer.read().decode()


def value(samples: Samples, name: str, **labels: str) -> float:
    return samples[f"gossipbook_{name}", tuple(sorted(labels.items()))]


# ------------------------------------------------------------------ over HTTP


@pytest.mark.long
@real_time
async def test_scrape_has_the_peers_counters() -> None:
    async with (
        linked_peers(2) as (alice, bob),
        metrics.serve(alice, "127.0.0.1", 0) as address,
    ):
        await alice.submit(limit("sell", 100, 2))
        await bob.submit(limit("buy", 100, 1))
        await gb.wait_until_equal([alice, bob])
        await until(lambda: alice.links()[0].round_trip_s is not None, "a ping came back")
        samples = await scrape(address)
        assert value(samples, "up") == 1
        assert value(samples, "peer_info", id=alice.peer_id.hex(), network=GENESIS.name) == 1
        assert value(samples, "entries") == value(samples, "authors") == 2
        assert value(samples, "trades") == value(samples, "links") == 1
        assert value(samples, "novel_entries_total") == 1
        assert value(samples, "applied_commands_total") >= 2
        assert value(samples, "forked_authors") == value(samples, "queue_drops_total") == 0
        for status in ("claimed", "healed", "unresolved"):
            assert value(samples, "divergences_total", status=status) == 0
        assert value(samples, "sent_messages_total", kind="News") >= 1
        assert value(samples, "received_bytes_total", kind="News") > 100
        peer = BOB.hex()[:8]
        assert 0 <= value(samples, "link_phi", peer=peer) < 8
        assert 0 <= value(samples, "link_round_trip_seconds", peer=peer) < 1
        assert value(samples, "link_entries_ahead", peer=peer) == 0
        assert value(samples, "link_age_seconds", peer=peer) > 0
        commits = value(samples, "commit_seconds_count")
        assert commits >= 1
        assert value(samples, "commit_seconds_bucket", le="+Inf") == commits
        assert value(samples, "commit_seconds_bucket", le="5.0") <= commits
        assert 0 < value(samples, "commit_seconds_sum") < 5
        assert ("process_cpu_seconds_total", ()) in samples


@real_time
async def test_metrics_cover_unpinged_links_and_non_voting_witnesses() -> None:
    async with linked_peers(1) as (alice,):
        reading = replace(
            metrics.read(alice),
            links=[gb.LinkStatus(BOB, None, True, 1.0, 0.5, None, None, 3, 2, 1)],
            witnesses=(gb.WitnessStatus(BOB), gb.WitnessStatus(CAROL, "disk")),
            reachability=gb.Reachability("10.0.0.2:7000", "private network", None),
        )
    exported = {
        family.name.removeprefix("gossipbook_"): [
            (sample.labels, sample.value) for sample in family.samples
        ]
        for family in metrics.families(reading)
    }
    bob, carol = BOB.hex()[:8], CAROL.hex()[:8]
    assert exported["link_round_trip_seconds"] == exported["link_clock_offset_seconds"] == []
    assert exported["link_entries_ahead"] == [({"peer": bob}, 3)]
    assert exported["reached"] == [({"origin": "private network"}, 1)]
    assert exported["witness_online"] == [({"peer": bob}, 1), ({"peer": carol}, 1)]
    assert exported["witness_votes"] == [
        ({"peer": bob, "problem": ""}, 1),
        ({"peer": carol, "problem": "disk"}, 0),
    ]


def test_peers_with_the_same_id_prefix_get_distinct_labels() -> None:
    """A duplicate label invalidates the whole scrape, and a 32-bit prefix collision is easy to
    generate.
    """
    ids = [gb.PeerId(bytes.fromhex(start) * 8) for start in ("aaaaaaaa", "bbbbbbbb")]
    ids.append(gb.PeerId(ids[0][:31] + b"\0"))
    links = [gb.LinkStatus(key, None, True, 0, 0, None, None, 0, 0, 0) for key in ids]
    assert metrics.link_labels(links) == [ids[0].hex(), "bbbbbbbb", ids[2].hex()]


@real_time
async def test_port_in_use_raises_usage_error_with_a_remedy() -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        async with linked_peers(1) as (alice,):
            with pytest.raises(gb.UsageError, match=rf"{port}.*another program.*another port"):
                async with metrics.serve(alice, "127.0.0.1", port):
                    pass


@pytest.mark.parametrize(("host", "port"), [("203.0.113.77", 0), ("127.0.0.1", 70_000)])
@real_time
async def test_unavailable_address_raises_usage_error(
    host: str, port: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*_: object, **__: object) -> socket.socket:
        raise OSError(errno.EADDRNOTAVAIL, "Cannot assign requested address")

    monkeypatch.setattr(socket, "create_server", refuse)  # tests bind only to loopback
    async with linked_peers(1) as (alice,):
        with pytest.raises(gb.UsageError, match=host):
            async with metrics.serve(alice, host, port):
                pass


@pytest.mark.long
@real_time
async def test_port_is_closed_when_the_with_block_ends() -> None:
    async with linked_peers(1) as (alice,):
        async with metrics.serve(alice, "127.0.0.1", 0) as address:
            await scrape(address)
        with pytest.raises(OSError):
            await scrape(address)


@pytest.mark.long
@real_time
async def test_busy_peer_is_reported_as_down_without_blocking_the_scrape(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(metrics, "PEER_TIMEOUT_S", 0.1)
    async with linked_peers(1) as (alice,), metrics.serve(alice, "127.0.0.1", 0) as address:
        got: list[Any] = []
        asking = threading.Thread(target=lambda: got.extend([fetch(address), health(address)]))
        asking.start()
        asking.join(5)  # blocks trio's thread
        metrics_text, (status, body) = got
        assert "gossipbook_up 0.0" in metrics_text and "gossipbook_entries" not in metrics_text
        assert status == 503 and "busy" in body["problems"]["peer"]
        assert value(await scrape(address), "up") == 1, "and then it is back"


@pytest.mark.long
@virtual_time
async def test_reading_statistics_and_link_status_is_fast_with_many_orders() -> None:
    """Only a scan of the whole history would exceed the limit of 50 ms, which the docs quote."""
    cluster = cluster_of(2)
    cluster.run_for(1)
    for _ in range(20):
        cluster.submit(0, [limit("sell", 100 + n, 1) for n in range(250)])
    cluster.run_until_converged(60)
    peer = cluster.peers[1]
    peer.statistics()
    started_s = time.perf_counter()
    peer.statistics(), peer.links()
    assert time.perf_counter() - started_s < 0.05


# ------------------------------------------------------------------ markets, ledger and upgrade


def gauges(peer: gb.Peer) -> Samples:
    """Return every sample of a scrape, without HTTP."""
    return {
        (sample.name, tuple(sorted(sample.labels.items()))): sample.value
        for family in metrics.families(metrics.read(peer))
        for sample in family.samples
    }


@virtual_time
async def test_metrics_reflect_new_markets_and_smaller_tick_or_lot_sizes() -> None:
    def markets() -> list[list[str]]:
        labels = [dict(labels) for name, labels in gauges(bob) if name == "gossipbook_market_info"]
        return [[market["market"], market["tick_size"], market["lot_size"]] for market in labels]

    changes = gb.ListMarket(gb.Market("RUM", tick_size="5")), gb.ListMarket(FINER_TEA)
    async with gb.open_peers(CO_OP, 2, witnesses=2) as (alice, bob):
        for change in changes:
            await alice.approve(change)
        await trio.sleep(2)
        assert markets() == [["TEA", "0.01", "1"], ["JAM", "1", "1"]]
        assert value(gauges(bob), "pending_listings") == 2
        for change in changes:
            await bob.approve(change)
        await trio.sleep(2)
        assert markets() == [["TEA", "0.001", "0.5"], ["JAM", "1", "1"], ["RUM", "5", "1"]]
        assert value(gauges(bob), "pending_listings") == 0


@virtual_time
async def test_symbols_of_a_family_add_no_sample() -> None:
    async with gb.open_peers(gb.Genesis("shop", [gb.Market("*", family=True)]), 1) as (peer,):
        before = gauges(peer).keys()
        await peer.submit([gb.LimitOrder(symbol, "buy", price=1, quantity=1) for symbol in "ABC"])
        assert gauges(peer).keys() == before
        assert value(gauges(peer), "market_info", market="*", tick_size="1", lot_size="1") == 1


@virtual_time
async def test_metrics_show_a_ledger_that_is_unwritable_and_then_corrupt(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def disk_full(*_: object, **__: object) -> None:
        raise OSError("no space left on device")

    async def garbage(*_: object) -> bytes:
        return b"garbage"

    def shown() -> list[float]:
        names = "ledger_unwritten_blocks", "damage_reports", "ledger_missing_trades"
        return [value(gauges(peer), name) for name in names]

    store = gb.MemoryStore()
    async with gb.open_peers(CO_OP, 1, witnesses=1, store=store) as (peer,):
        with monkeypatch.context() as patch:
            patch.setattr(MemoryLedger, "put", disk_full)
            await peer.place([tea("sell", "10.00", 3), *[tea("buy", "10.00", 1)] * 3])
            await pass_live_checkpoints(peer)
            assert shown() == [1, 0, 0]
        await trio.sleep(10)
        assert shown() == [0, 0, 0]
    monkeypatch.setattr(MemoryLedger, "get", garbage)
    async with gb.open_peers(CO_OP, 1, witnesses=1, store=store) as (peer,):
        await trio.sleep(7)
        assert shown() == [0, 1, 3]


# ------------------------------------------------------------------ health, and slow clients


def health(address: str, method: str = "GET") -> tuple[int, Any]:
    """Return the status and the JSON body of /health."""
    try:
        with urlopen(Request(f"http://{address}/health", method=method), timeout=10) as answer:
            status, body = answer.status, answer.read()
    except HTTPError as refused:
        with refused:
            status, body = refused.code, refused.read()
    return status, json.loads(body) if body else None


@pytest.mark.long
@real_time
async def test_health_endpoint_returns_a_status_code_and_the_problems() -> None:
    async with linked_peers(1) as (alice,), metrics.serve(alice, "127.0.0.1", 0) as address:
        ask = partial(trio.to_thread.run_sync, health, address)
        assert await ask() == (200, {"healthy": True, "problems": {}})
        assert await ask("HEAD") == (200, None)
    waiting = gb.open_peer(
        GENESIS, keypair(1), transport=gb.MemoryNetwork().transport(), bootstrap=["nobody"]
    )
    async with waiting as alone, metrics.serve(alone, "127.0.0.1", 0) as address:
        ask = partial(trio.to_thread.run_sync, health, address)
        status, body = await ask()
        assert (status, body["healthy"], list(body["problems"])) == (
            503,
            False,
            ["signing", "books"],
        )
        assert body["problems"]["books"] == "not caught up: no peer is linked"
        assert await ask("HEAD") == (503, None)


@pytest.mark.long
@real_time
async def test_peer_with_a_warning_stays_healthy() -> None:
    async with (
        gb.open_peers(CO_OP, 1, witnesses=1) as (alice,),
        metrics.serve(alice, "127.0.0.1", 0) as address,
    ):
        alice.running.finality.blocks.is_failing = True
        status, body = await trio.to_thread.run_sync(health, address)
        assert (status, body["healthy"], body["problems"]) == (200, True, {})
        assert "cannot be written" in body["warnings"]["ledger"]


@pytest.mark.long
@real_time
async def test_idle_connections_cannot_block_other_clients(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(metrics, "MAX_CONNECTIONS", 3)
    async with linked_peers(1) as (alice,), metrics.serve(alice, "127.0.0.1", 0) as address:
        host, port = address.split(":")
        idle = [socket.create_connection((host, int(port)), timeout=10) for _ in range(8)]
        for client in idle:
            client.sendall(b"GET /health HTTP/1.1\r\n")
        assert (await trio.to_thread.run_sync(health, address))[0] == 200
        assert await trio.to_thread.run_sync(idle[0].recv, 1) == b"", "the oldest were closed"
        monkeypatch.setattr(metrics, "CONNECTION_TIMEOUT_S", 0.0)
        assert await trio.to_thread.run_sync(idle[-1].recv, 1) == b"", "and the others in time"
        for client in idle:
            client.close()


@pytest.mark.long
@real_time
async def test_slow_client_outlives_the_default_socket_timeout() -> None:
    async with linked_peers(1) as (alice,), metrics.serve(alice, "127.0.0.1", 0) as address:
        host, port = address.split(":")
        socket.setdefaulttimeout(0.001)
        try:
            with socket.create_connection((host, int(port)), timeout=10) as client:
                await trio.sleep(0.2)
                client.sendall(b"GET /metrics HTTP/1.0\r\n\r\n")
                assert b" 200 " in await trio.to_thread.run_sync(client.recv, 100)
        finally:
            socket.setdefaulttimeout(None)


@pytest.mark.long
@real_time
async def test_scrape_can_select_metrics_by_name() -> None:
    query = "?name[]=gossipbook_up&name[]=python_info&name[]=unknown"
    async with linked_peers(1) as (alice,), metrics.serve(alice, "127.0.0.1", 0) as address:
        text = await trio.to_thread.run_sync(fetch, address, query)
    names = [family.name for family in text_string_to_metric_families(text)]
    assert sorted(names) == ["gossipbook_up", "python_info"] and "\ngossipbook_up 1.0" in text


# ------------------------------------------------------------------ docs and dashboard


@pytest.fixture(scope="module")
def exported() -> dict[str, str]:
    """The type of each metric family that a linked peer exports, by name."""

    async def main() -> dict[str, str]:
        async with linked_peers(2) as (alice, _), metrics.serve(alice, "127.0.0.1", 0) as address:
            await alice.submit(limit())
            text = await trio.to_thread.run_sync(fetch, address)
        families = text_string_to_metric_families(text)
        return {family.name: family.type for family in families if "gossipbook" in family.name}

    return trio.run(main)


def base_of(name: str, types: dict[str, str]) -> str:
    """Return the name of the family that a sample belongs to."""
    if name in types:
        return name
    base = re.sub(r"_(total|bucket|sum|count)$", "", name)
    suffixes = {"counter": ("_total",), "histogram": ("_bucket", "_sum", "_count")}
    assert name.removeprefix(base) in suffixes.get(types.get(base, ""), ()), f"no metric {name}"
    return base


@pytest.mark.long
def test_dashboard_uses_exactly_the_exported_metrics(exported: dict[str, str]) -> None:
    drawn = {
        base_of(name, exported)
        for expression in expressions(json.loads(DASHBOARD.read_text()))
        for name in re.findall(r"gossipbook_\w+", expression)
    }
    assert drawn == set(exported)


@pytest.mark.long
def test_docs_list_exactly_the_exported_metrics(
    exported: dict[str, str],
) -> None:
    table = (DOCS / "reference/metrics.md").read_text()
    alerts = (DOCS / "operations/monitoring.md").read_text() + table
    documented = set(re.findall(r"`(gossipbook_\w+)`", table.partition("## Further alerts")[0]))
    queried = {name + "_total" if kind == "counter" else name for name, kind in exported.items()}
    assert documented == queried
    alerted = {name.removesuffix("_bucket") for name in re.findall(r"gossipbook_\w+", alerts)}
    assert alerted <= queried


def test_dashboard_has_a_valid_grafana_layout() -> None:
    dashboard = json.loads(DASHBOARD.read_text())
    (source,) = dashboard["__inputs"]
    assert (source["name"], source["type"]) == ("DS_PROMETHEUS", "datasource")
    panels = dashboard["panels"]
    assert len({panel["id"] for panel in panels}) == len(panels)
    cells: set[tuple[int, int]] = set()
    for panel in panels:
        place = panel["gridPos"]
        assert place["x"] + place["w"] <= 24
        for x in range(place["x"], place["x"] + place["w"]):
            for y in range(place["y"], place["y"] + place["h"]):
                assert (x, y) not in cells, f"{panel['title']} covers another panel"
                cells.add((x, y))
        if panel["type"] != "row":
            assert panel["datasource"]["uid"] == "${DS_PROMETHEUS}"
            assert panel["description"] and panel["fieldConfig"]["defaults"]["unit"]
            assert all(target["expr"] for target in panel["targets"])


def expressions(dashboard: Any) -> Iterator[str]:
    for panel in dashboard["panels"]:
        for target in panel.get("targets", ()):
            yield target["expr"]
    for variable in dashboard["templating"]["list"]:
        yield variable["definition"]
