"""The race of gossip protocols: its measures, and its own figure."""

from math import inf

import pytest

from bench.worlds import protocols
from gossipbook.experiments import scenario
from gossipbook.experiments.worlds._settings import RunSettings

pytestmark = pytest.mark.long


def test_informed_share_rises_when_the_flood_arrives() -> None:
    changes = {"peers": 3, "link.latency_ms": [20, 20], "push": "examples.protocols.flood:Flood"}
    settings = scenario.load("protocols", small=True).combinations()[0] | changes
    measures = protocols.run(RunSettings(settings, 1), 1)
    for since_s, share in zip(measures["since_s"], measures["informed"], strict=True):
        assert share == (1 if since_s > 0.022 else 0)  # a write takes up to 2 ms


def test_figure_has_a_column_for_each_condition_and_names_what_never_arrives() -> None:
    protocols_figure = pytest.importorskip("bench.protocols_figure")  # needs matplotlib
    usual = {"world": "protocols", "seed": 1, "case": "calm", "since_s": [1, 2], "informed": [0, 1]}
    rows = [
        usual | {"push": push, "peers": peers, "all_s": [all_s], "bytes_per_delivery": 500}
        for push, all_s in (("default", 0.1), ("mine:Mute", inf))
        for peers in (8, 16)
    ]
    figure = protocols_figure.draw(rows, "title")
    first, second, *_ = figure.axes
    assert [first.get_title(), second.get_title()] == ["calm, peers = 8", "calm, peers = 16"]
    assert first.get_lines()[0].get_xydata().tolist() == [[0.1, 500]]
    assert [text.get_text() for text in first.texts] == ["Mute: never"]
    assert [text.get_text() for text in figure.legends[0].texts] == ["default", "Mute"]
