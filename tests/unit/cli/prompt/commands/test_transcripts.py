"""Plays each file in transcripts/ at the prompts of linked peers, in virtual time.

    Text before the first prompt is a comment.
    alice> buy 1 50 for 10m
    #1 buy 1.0 at 50.0 in BTC-USD: resting, until ... UTC
    alice> orders | orders.number orders.state
    ["1"] ["open"]

Each member who types gets a peer. Output must match exactly, except that "..." stands for any part
of a line: write it for whatever depends on timing. "|" selects JSON fields instead of the text.
With REWRITE_TRANSCRIPTS=1, a failing transcript is overwritten; "..." stays where it still matches.
The transcripts in families/ have a network with a family of items and one of slots.
"""

import json
import os
import re
from functools import reduce
from pathlib import Path
from typing import Any

import pytest
from support.virtual_time import virtual_time
from unit.cli.desks import ALICE, BOB, CAROL, FAMILIES, GENESIS, Desk, linked

import gossipbook as gb

KEYS = {"alice": ALICE, "bob": BOB, "carol": CAROL}
TRANSCRIPTS = sorted(Path(__file__).parent.glob("transcripts/**/*.txt"))
assert TRANSCRIPTS, "pytest would skip an empty list of cases"


@virtual_time
@pytest.mark.parametrize("path", TRANSCRIPTS, ids=lambda path: path.stem)
async def test_transcript(path: Path) -> None:
    recorded = path.read_text("utf-8")
    comment, *parts = re.split(r"^(\w+)> ", recorded, flags=re.MULTILINE)
    typists, steps = parts[::2], parts[1::2]
    assert steps, "the transcript has no command; begin a line with `alice> `"
    names, played = sorted(set(typists)), comment.splitlines()
    genesis = FAMILIES if path.parent.name == "families" else GENESIS
    async with linked(*(KEYS[name] for name in names), genesis=genesis) as desks:
        for name, step in zip(typists, steps, strict=True):
            typed, *expected = step.splitlines()
            output = await output_of(desks[names.index(name)], typed)
            played += [f"{name}> {typed}", *(with_wildcards(line, expected) for line in output)]
    actual = "\n".join(played) + "\n"
    if os.environ.get("REWRITE_TRANSCRIPTS") == "1":
        path.write_text(actual, "utf-8")
    assert actual == recorded


async def output_of(desk: Desk, typed: str) -> list[str]:
    command, _, selectors = typed.partition(" | ")
    try:
        lines, fields = await desk.do(command)
    except gb.GossipbookError as error:
        return f"{type(error).__name__}: {error}".splitlines()
    selected = [reduce(field_of, selector.split("."), fields) for selector in selectors.split()]
    return [" ".join(map(json.dumps, selected))] if selected else [line.text for line in lines]


def field_of(value: Any, name: str) -> Any:
    return [row[name] for row in value] if isinstance(value, list) else value[name]


def with_wildcards(line: str, expected: list[str]) -> str:
    """Consume and return the first expected line that matches; without one, return ``line``."""
    for index, pattern in enumerate(expected):
        if re.fullmatch(".*".join(map(re.escape, pattern.split("..."))), line):
            return expected.pop(index)
    return line
