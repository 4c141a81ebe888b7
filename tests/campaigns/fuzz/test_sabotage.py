"""Mutation tests of the fuzz targets: each disabled rule must make its target fail."""

from __future__ import annotations

import re

import pytest
from campaigns.fuzz.sabotage import DECODERS, PROTOCOL
from campaigns.fuzz.seeds import seeds
from campaigns.fuzz.targets import TARGETS
from support.repetition import soak_except


@pytest.mark.long
@pytest.mark.parametrize("mutation", soak_except(PROTOCOL, "signatures are not checked"))
def test_protocol_target_detects_mutation(mutation: str, monkeypatch: pytest.MonkeyPatch) -> None:
    sabotage, pattern = PROTOCOL[mutation]
    sabotage(monkeypatch)
    shortest_first = sorted(seeds("protocol"), key=len)
    failures = (failure("protocol", script) for script in shortest_first)
    detected = next((failed for failed in failures if failed is not None), None)
    assert detected is not None, "the mutation was not detected"
    assert re.search(pattern, str(detected)), detected


@pytest.mark.parametrize("mutation", DECODERS)
def test_decoder_target_detects_mutation(mutation: str, monkeypatch: pytest.MonkeyPatch) -> None:
    target, data, sabotage, pattern = DECODERS[mutation]
    assert failure(target, data) is None, "the input must pass without the mutation"
    sabotage(monkeypatch)
    detected = failure(target, data)
    assert detected is not None, "the mutation was not detected"
    assert re.search(pattern, f"{type(detected).__name__} {detected}"), detected


def failure(target: str, data: bytes) -> Exception | None:
    """Return the error that the target raises for ``data``, or None."""
    try:
        TARGETS[target].run(data)
    except Exception as error:
        return error
    return None
