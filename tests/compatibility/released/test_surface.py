"""Backward compatibility: the API, JSON output, HTTP API and metrics of each release remain."""

from __future__ import annotations

import json
from functools import cache
from pathlib import Path
from typing import Any

import pytest
from compatibility.released.http_api import http_api
from compatibility.released.metrics import metrics
from compatibility.released.printed import lost, printed
from compatibility.released.surface import broken, surface

HERE = Path(__file__).parent
RESERVED_KINDS = {"GetSumVotes", "SumVotes"}
"""The messages that only release 0.4 sends. No series can have them any more."""

current_surface = cache(surface)
current_printed = cache(printed)
current_http_api = cache(http_api)
current_metrics = cache(metrics)


def releases(file: str) -> Any:
    paths = sorted(HERE.glob(f"*/{file}"))
    return pytest.mark.parametrize("path", paths, ids=[path.parent.name for path in paths])


@releases("surface.json")
def test_released_api_is_still_supported(path: Path) -> None:
    lines = broken(json.loads(path.read_text()), current_surface())
    assert not lines, "\n".join(lines)


@pytest.mark.long
@releases("printed.json")
def test_command_line_json_keeps_its_keys(path: Path) -> None:
    lines = [*lost(json.loads(path.read_text()), current_printed())]
    assert not lines, "\n".join(lines)


@pytest.mark.long
@releases("http_api.json")
def test_http_responses_keep_their_status_and_error_name(path: Path) -> None:
    for name, released in json.loads(path.read_text()).items():
        for part in ("status", "error"):
            assert current_http_api()[name].get(part) == released.get(part), name


@pytest.mark.long
@releases("http_api.json")
def test_http_responses_and_stream_messages_keep_their_keys(path: Path) -> None:
    released, current = (
        {name: description["keys"] for name, description in api.items()}
        for api in (json.loads(path.read_text()), current_http_api())
    )
    lines = [*lost(released, current)]
    assert not lines, "\n".join(lines)


@pytest.mark.long
@releases("metrics.json")
def test_metrics_keep_their_names_types_and_labels(path: Path) -> None:
    for name, released in json.loads(path.read_text()).items():
        assert name in current_metrics(), f"{name} is gone"
        current = current_metrics()[name]
        assert (current["type"], current["labels"]) == (released["type"], released["labels"]), name
        for label, values in released["values"].items():
            missing = set(values) - set(current["values"][label]) - RESERVED_KINDS
            assert not missing, f"{name} no longer has {label} = {missing}"


@pytest.mark.long
def test_json_snapshot_covers_every_prompt_command() -> None:
    """The JSON of a command that ``printed.py`` omits would be unprotected in the next release."""
    commands = {name for name in current_surface() if name.startswith("> ")}
    assert commands - current_printed().keys() == {"> quit"}


@pytest.mark.long
def test_http_snapshot_covers_every_route() -> None:
    """The responses of a route that ``http_api.py`` omits would be unprotected."""
    names = current_http_api()
    routes = {name.removeprefix("request: ") for name in names if name.startswith("request: ")}
    assert routes and routes - {name.partition("?")[0] for name in names} == set()


def test_services_are_importable_from_their_original_paths() -> None:
    from gossipbook import lan
    from gossipbook import metrics as first_metrics
    from gossipbook.services import lan as same_lan
    from gossipbook.services import metrics as same_metrics

    assert lan.announce_and_find is same_lan.announce_and_find
    assert first_metrics.serve is same_metrics.serve


# ------------------------------------------------------------------ tests of the comparison

OPEN = {"is": "function", "takes": ["path", "*", "keep='recent'"]}
PAIR = {"is": "named tuple", "takes": ["price", "size"], "fields": ["price", "size"]}
ORDER = {"is": "dataclass", "takes": ["id", "side"], "fields": ["id", "side"]}
STORE = {"is": "protocol"}
READ = {"is": "command", "arguments": ["STORE"], "options": {"--keep": "recent|all"}}
WAIT = {"is": "command", "arguments": ["peers|trades", "[VALUE]"], "options": {}}


@pytest.mark.parametrize(
    ("old", "change", "message"),
    [
        (OPEN, {"takes": ["file", "*", "keep='recent'"]}, "the argument path is gone"),
        (OPEN, {"takes": ["path", "*", "keep"]}, "the argument keep is no longer optional"),
        (OPEN, {"takes": ["path", "*", "keep='all'"]}, "the default of keep was 'recent'"),
        (OPEN, {"takes": ["*", "path", "keep='recent'"]}, "the argument path was number 1"),
        (OPEN, {"takes": ["path", "size", "*", "keep='recent'"]}, "size is new and has no default"),
        (OPEN, {"is": "async function"}, "it was a function, and is an async function"),
        (PAIR, {"fields": ["price", "size", "time"]}, "code unpacks it into price, size; its"),
        (ORDER, {"fields": ["side", "id"]}, "its fields were id, side, in this order"),
        (ORDER, {"fields": ["id"], "takes": ["id"]}, "the argument side is gone"),
        (READ, {"options": {}}, "the option --keep is gone"),
        (READ, {"options": {"--keep": "recent"}}, "the option --keep took 'recent|all'"),
        (READ, {"arguments": ["STORE", "KEY"]}, "its arguments were STORE"),
        (READ, {"arguments": ["KEY"]}, "its arguments were STORE"),
        (READ, {"arguments": []}, "its arguments were STORE"),
        (WAIT, {"arguments": ["peers|equal", "[VALUE]"]}, "its arguments were peers|trades"),
        (WAIT, {"arguments": ["peers|trades", "VALUE"]}, "its arguments were peers|trades"),
    ],
)
def test_breaking_change_is_reported(
    old: dict[str, Any], change: dict[str, Any], message: str
) -> None:
    assert broken({"it": old}, {"it": old}) == []
    lines = broken({"it": old}, {"it": old | change})
    assert any(message in line for line in lines), lines


@pytest.mark.parametrize(
    ("old", "change"),
    [
        (OPEN, {"takes": ["path", "size=0", "*", "keep='recent'", "time=None"]}),
        (OPEN, {"takes": ["path", "keep='recent'"]}),
        (ORDER, {"fields": ["id", "side", "time"], "takes": ["id", "side", "time=None"]}),
        (WAIT, {"arguments": ["peers|equal|trades", "[VALUE]"]}),
        (READ, {"arguments": ["STORE", "[KEY]"], "options": {"--keep": "all|recent|none"}}),
    ],
)
def test_compatible_addition_is_allowed(old: dict[str, Any], change: dict[str, Any]) -> None:
    assert broken({"it": old}, {"it": old | change, "more": PAIR}) == []


def test_extending_a_protocol_class_is_reported_as_a_breaking_change() -> None:
    old, method = {"Store": STORE, "Store.open": OPEN}, {"is": "function", "takes": []}
    assert broken(old, old | {"Store.close": method}), "users' stores have no such method"
    longer = OPEN | {"takes": [*OPEN["takes"], "size=0"]}
    assert broken(old, old | {"Store.open": longer}), "users' stores do not accept the argument"


def test_removed_or_retyped_json_key_is_reported() -> None:
    old = {"> buy": {"price": "string", "end": "null"}}
    assert [*lost(old, {"> buy": {"price": "null", "end": "string", "more": "string"}})] == []
    assert [*lost(old, {"> buy": {"price": "number"}})] == [
        "> buy: price was a string, and is a number",
        "> buy: end is gone",
    ]
