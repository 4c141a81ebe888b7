"""The metrics that dashboards and alerts query: names, types, labels and label values."""

from __future__ import annotations

from typing import Any

import httpx
import trio
from compatibility.released.write import MARKETS, limit
from prometheus_client.parser import text_string_to_metric_families
from support.trio_peers import until

import gossipbook as gb
from gossipbook.finality.messages import NUMBERS
from gossipbook.services.metrics import serve


def metrics() -> dict[str, dict[str, Any]]:
    """Scrape a peer, and return the type, labels and fixed label values of each series."""
    message_kinds = {kind.__name__ for kind in NUMBERS}
    described = dict[str, dict[str, Any]]()
    for family in text_string_to_metric_families(trio.run(_scrape)):
        if not family.name.startswith("gossipbook_"):
            continue
        values = dict[str, list[str]]()
        if statuses := {sample.labels.get("status") for sample in family.samples} - {None}:
            values["status"] = sorted(statuses)
        if kinds := {sample.labels.get("kind") for sample in family.samples} - {None}:
            # A short run sends only some kinds, but enough to show that the label is the class
            # name.
            assert kinds <= message_kinds, f"{family.name} has the kinds {kinds - message_kinds}"
            values["kind"] = sorted(message_kinds)
        for sample in family.samples:
            labels = sorted(sample.labels)
            described[sample.name] = {"type": family.type, "labels": labels, "values": values}
    return described


async def _scrape() -> str:
    """Return the metrics of a linked witness, once all series of its link have a value."""
    with trio.fail_after(60):
        async with (
            gb.open_peers(gb.Genesis("metrics", MARKETS), 2, witnesses=2) as (peer, _),
            serve(peer, "127.0.0.1", 0) as address,
            httpx.AsyncClient(trust_env=False, timeout=None) as client,
        ):
            await peer.place(limit("buy", "100", "1"))
            await until(lambda: any(map(is_measured, peer.links())), "the link is measured")
            return (await client.get(f"http://{address}/metrics")).text


def is_measured(link: gb.LinkStatus) -> bool:
    """Return whether all optional measurements of a link have a value."""
    return None not in (link.round_trip_s, link.clock_offset_s, link.entries_ahead)
