"""Makes one HTML file that plays a recorded story by itself: without server, library or network.

The sentences are for readers who do not know gossipbook. All numbers in them come from the
recording.
"""

from __future__ import annotations

import json
import re
from base64 import b64encode
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from hashlib import sha256
from html import escape
from importlib.resources import files
from typing import Any, TypeAlias

from gossipbook.cli.demo.recorder import LEVELS, Recorder
from gossipbook.cli.demo.scenario import Story, Turn, join_words
from gossipbook.sim.faults import Crash, Equivocate, Fault, Join, Partition

MOST_NAMES = 3


@dataclass(frozen=True, slots=True)
class Chapter:
    """A part of the story, with the two sentences that the page shows meanwhile."""

    at_s: float
    label: str
    says: str
    more: str
    peer: int
    """The peer whose book is shown beside that of the first peer."""


def make_page(
    story: Story, recorder: Recorder, ending: dict[str, Any], *, names: Sequence[str], command: str
) -> str:
    """The page, for a story that has been played. ``command`` makes another one."""
    chapters = tell(story, recorder, ending, names)
    fields = recording(recorder, names) | {
        "chapters": [fields_of(chapter) for chapter in chapters],
        "command": command,
    }
    data = json.dumps(fields, separators=(",", ":"))
    template = read_template()
    parts = {
        "policy": policy_of(template),
        "description": escape(f"{chapters[0].says} {chapters[0].more}"),
        "sentences": "\n".join(f"<p>{escape(f'{one.says} {one.more}')}</p>" for one in chapters),
        "story": data.replace("<", "\\u003c"),  # no tag and no comment can begin in it
    }
    return re.sub(r"\{\{(\w+)\}\}", lambda part: parts[part[1]], template)


def read_template() -> str:
    """Return page.html with the script of page.js inlined."""
    folder = files("gossipbook.cli.demo")
    html, script = [(folder / name).read_text("utf-8") for name in ("page.html", "page.js")]
    return html.replace("{{script}}", script)


def policy_of(template: str) -> str:
    """A Content-Security-Policy that allows the page's own script and styles, and no connection."""
    sources = {
        tag: b64encode(sha256(text.encode()).digest()).decode()
        for tag, text in re.findall(r"<(style|script)>(.*?)</\1>", template, re.DOTALL)
    }
    return (
        f"default-src 'none'; script-src 'sha256-{sources['script']}'; "
        f"style-src 'sha256-{sources['style']}'; img-src data:; base-uri 'none'; form-action 'none'"
    )


def fields_of(chapter: Chapter) -> dict[str, Any]:
    return {
        "at": round(chapter.at_s * 1000),
        "label": chapter.label,
        "says": chapter.says,
        "more": chapter.more,
        "peer": chapter.peer,
    }


def recording(recorder: Recorder, names: Sequence[str]) -> dict[str, Any]:
    """The fields of a recording, as the page reads them. Every [frames, values] is a `Track`."""
    tracks = zip(recorder.states, recorder.letters, recorder.counts, recorder.views, strict=True)
    return {
        "levels": LEVELS,
        "markets": [
            {"symbol": one.symbol, "tick": f"{one.tick_size:f}", "lot": f"{one.lot_size:f}"}
            for one in recorder.cluster.genesis.markets
        ],
        "times": recorder.times_ms,
        "peers": [
            {
                "name": name,
                "states": states.fields(),
                "letters": letters.fields(),
                "counts": counts.fields(),
                "views": [view.fields() for view in views],
            }
            for name, (states, letters, counts, views) in zip(names, tracks, strict=False)
        ],
        "taken_back": recorder.taken_back().fields(),
        "links": recorder.links.fields(),
        "ways": recorder.ways(),
        "lost": recorder.lost.items,
        "votes": recorder.votes.items,
        "views": list(recorder.view_table),
        "sides": list(recorder.side_table),
        "tapes": list(recorder.tape_table),
        "trades": list(recorder.trade_table),
    }


# ---------------------------------------------------------------- the sentences


def tell(
    story: Story, recorder: Recorder, ending: dict[str, Any], names: Sequence[str]
) -> list[Chapter]:
    """The chapters of a story, for readers who see an order book without a server for the first
    time."""
    traders = sum(track.frames[0] == 0 for track in recorder.states)
    says = f"{traders} traders, one order book, no server."
    more = (
        "Each has a copy of the book, and passes new orders on to the others. Equal copies have "
        "the same colour and letter."
    )
    struck = [turn.struck[-1] for turn in story.turns] or [1]
    chapters = [Chapter(0.0, "they trade", says, more, struck[0])]
    for turn in story.turns:
        who = join_words([names[index] for index in turn.struck])
        if len(turn.struck) > MOST_NAMES:
            who = f"{len(turn.struck)} traders"
        label, says, more = SENTENCES[type(turn.fault), turn.ends](turn, recorder, who)
        says = says[0].upper() + says[1:]
        chapters.append(Chapter(turn.at_s, label, says, more, turn.struck[-1]))
    return [*chapters, Chapter(recorder.agreed_s, *how_it_ended(ending), struck[0])]


Words: TypeAlias = tuple[str, str, str]
"""A chapter's label and its two sentences."""


def cut_off(turn: Turn, recorder: Recorder, who: str) -> Words:
    is_one = len(turn.struck) == 1
    more = "Both sides go on trading, so there are different books now."
    here, there = [recorder.can_make_final(turn, index) for index in (0, turn.struck[-1])]
    if here and not there:
        more += " Only the larger side can make trades final."
    elif not here and not there:
        more += " Neither side can make trades final."
    return "cut off", f"{who} {'is' if is_one else 'are'} cut off from the others.", more


def together(turn: Turn, recorder: Recorder, who: str) -> Words:
    apart_s = recorder.equal_after(turn.at_s, turn.struck)
    clashed = recorder.taken_back_after(turn.at_s, apart_s)
    more = f"{within(apart_s)} there is one book again."
    if clashed:
        more += f" {clashed:,} trades clashed and are taken back"
        _, when_final = recorder.taken_back().values[-1]
        more += "." if when_final else "; none of them was final."
    return "connected", "The connection is back.", more


def joins(turn: Turn, recorder: Recorder, who: str) -> Words:
    wait = within(recorder.equal_after(turn.at_s, turn.struck))
    more = f"The others send their book, and go on trading. {wait} it is the same."
    return "a newcomer", f"{who} joins with an empty book.", more


def loses_power(turn: Turn, recorder: Recorder, who: str) -> Words:
    more = "The others go on trading. There is no computer that everybody needs."
    return "no power", f"{who} loses power.", more


def starts_again(turn: Turn, recorder: Recorder, who: str) -> Words:
    wait = within(recorder.equal_after(turn.at_s, turn.struck))
    more = f"The others send what {who} missed. {wait} the book is the same."
    return "power is back", f"{who} is back.", more


def cheats(turn: Turn, recorder: Recorder, who: str) -> Words:
    more = f"{who} signs two different histories, and shows each to some of the others."
    if recorder.proven_s is not None:
        wait = within(recorder.proven_s - turn.at_s)
        more += f" {wait} all hold the proof, and ignore {who} from now on."
    return "a cheat", f"{who} cheats.", more


# Every fault of the story has its words here.
SENTENCES: dict[tuple[type[Fault], bool], Callable[[Turn, Recorder, str], Words]] = {
    (Partition, False): cut_off,
    (Partition, True): together,
    (Join, False): joins,
    (Crash, False): loses_power,
    (Crash, True): starts_again,
    (Equivocate, False): cheats,
}


def how_it_ended(ending: dict[str, Any]) -> Words:
    if ending["failure"]:
        return "the end", "This time the traders did not agree.", ending["failure"]
    more = (
        f"{ending['trades']:,} trades stand. {ending['trades_taken_back']:,} were taken back on "
        "the way, but none that was final."
    )
    return "one book", f"All {len(ending['proofs'])} honest traders hold the same book.", more


def within(seconds: float | None) -> str:
    if seconds is None:
        return "In the end"
    return f"After {max(0.1, seconds):.1f} seconds"
