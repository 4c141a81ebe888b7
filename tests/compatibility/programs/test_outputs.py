"""What programs parse stays as in the previous release: JSON output, the HTTP API and metrics.

``freeze.py`` wrote the JSON files in this folder with that release's code. Additions are allowed.
A removal needs a row in ``REMOVALS``.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from compatibility.programs.http_api import http_api
from compatibility.programs.metrics import metrics
from compatibility.programs.printed import Keys, printed
from support.changelog import is_announced

from gossipbook.cli.prompt.commands import prompt

HERE = Path(__file__).parent
Described = Mapping[str, Any]


class Removal(NamedTuple):
    """A part of an output that was removed or changed on purpose."""

    output: str
    """The name of a JSON file in this folder, such as "metrics"."""
    prefix: str
    """The start of the lines that report the loss, such as "> status: level "."""
    quote: str
    """The words of the changelog's newest section that announce it."""


REMOVALS: list[Removal] = []


def lost_keys(old: Mapping[str, Keys], new: Mapping[str, Keys]) -> Iterator[str]:
    """Yield each key of the old answers that is missing, or has another type, in the new ones."""
    for name, known in old.items():
        for path, kind in known.items():
            now = new.get(name, {}).get(path)
            if now is None:
                yield f"{name}: {path} is gone"
            elif now != kind and "null" not in (now, kind):
                yield f"{name}: {path} was a {kind}, and is a {now}"


def lost_responses(old: Described, new: Described) -> Iterator[str]:
    """Yield each change of a response's status or error name, and each key that it has lost."""
    for name, response in old.items():
        now = new.get(name, {"keys": {}})
        yield from changes(name, response, now, "status", "error")
        yield from lost_keys({name: response["keys"]}, {name: now["keys"]})


def lost_series(old: Described, new: Described) -> Iterator[str]:
    """Yield each metric that is missing, or has another type or labels, or lacks a label value."""
    for name, metric in old.items():
        if name not in new:
            yield f"{name} is gone"
            continue
        yield from changes(name, metric, new[name], "type", "labels")
        for label, values in metric["values"].items():
            missing = set(values) - set(new[name]["values"].get(label, ()))
            yield from (f"{name}: {label} = {value} is gone" for value in sorted(missing))


def changes(name: str, old: Described, new: Described, *parts: str) -> Iterator[str]:
    for part in parts:
        if old.get(part) != new.get(part):
            yield f"{name}: its {part} was {old.get(part)}, and is {new.get(part)}"


TODAY = {"printed": cache(printed), "http_api": cache(http_api), "metrics": cache(metrics)}
LOSSES = {"printed": lost_keys, "http_api": lost_responses, "metrics": lost_series}


@pytest.mark.long
@pytest.mark.parametrize("output", TODAY)
def test_output_loses_exactly_what_the_table_lists(output: str) -> None:
    released = json.loads((HERE / f"{output}.json").read_text())
    lost = [*LOSSES[output](released, TODAY[output]())]
    prefixes = tuple(removal.prefix for removal in REMOVALS if removal.output == output)
    unlisted = [line for line in lost if not line.startswith(prefixes)]
    assert not unlisted, "\n".join(unlisted)
    for prefix in prefixes:
        assert any(line.startswith(prefix) for line in lost), f"{prefix!r} is not lost"


def test_changelog_announces_each_removal() -> None:
    for removal in REMOVALS:
        assert removal.output in TODAY and is_announced(removal.quote), removal


@pytest.mark.long
def test_json_snapshot_covers_every_prompt_command() -> None:
    """The JSON of a command that ``printed.py`` omits would be unprotected in the next release."""
    assert {f"> {name}" for name in prompt.commands} - TODAY["printed"]().keys() == {"> quit"}


@pytest.mark.long
def test_http_snapshot_covers_every_route() -> None:
    """The responses of a route that ``http_api.py`` omits would be unprotected."""
    names = TODAY["http_api"]()
    routes = {name.removeprefix("request: ") for name in names if name.startswith("request: ")}
    assert routes and routes - {name.partition("?")[0] for name in names} == set()


# ------------------------------------------------------------------ tests of the comparison


def test_removed_or_retyped_json_key_is_reported() -> None:
    old = {"> buy": {"price": "string", "end": "null"}}
    assert [*lost_keys(old, {"> buy": {"price": "null", "end": "string", "more": "string"}})] == []
    assert [*lost_keys(old, {"> buy": {"price": "number"}})] == [
        "> buy: price was a string, and is a number",
        "> buy: end is gone",
    ]


def test_changed_or_removed_response_is_reported() -> None:
    old = {"GET /": {"status": 404, "error": "NotFound", "keys": {"error": "string"}}}
    assert [*lost_responses(old, old)] == []
    assert [*lost_responses(old, {})] == [
        "GET /: its status was 404, and is None",
        "GET /: its error was NotFound, and is None",
        "GET /: error is gone",
    ]


def test_changed_or_removed_metric_is_reported() -> None:
    sent = {"type": "counter", "labels": ["kind"], "values": {"kind": ["Ping", "Push"]}}
    changed = sent | {"type": "gauge", "values": {"kind": ["Pong", "Push"]}}
    assert [*lost_series({"sent": sent, "lost": sent}, {"sent": changed})] == [
        "sent: its type was counter, and is gauge",
        "sent: kind = Ping is gone",
        "lost is gone",
    ]
