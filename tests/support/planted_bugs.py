"""Rates the test kit: how soon it finds a planted bug, and how far it shrinks the failure."""

from typing import NamedTuple

from hypothesis import HealthCheck, Phase, seed, settings

from gossipbook import testing


class Finding(NamedTuple):
    examples: int
    shrink_runs: int
    drawn: testing.Schedule
    reported: testing.Schedule
    error: BaseException


def find_bug(play, schedules, error_type, draw_seed=0, *, examples=100, shrinks=False):
    """Return how ``play(schedule)`` came to raise this type of error; None if it never did."""
    calls = []
    phases = [Phase.generate, Phase.shrink] if shrinks else [Phase.generate]

    @seed(draw_seed)
    @settings(max_examples=examples, phases=phases, suppress_health_check=list(HealthCheck))
    @testing.given_schedules(schedules)
    def holds(schedule):
        calls.append(schedule)
        play(schedule)
        calls[-1] = None

    try:
        holds()
    except error_type as error:
        first = next(index for index, schedule in enumerate(calls) if schedule)
        return Finding(first + 1, len(calls) - first - 1, calls[first], pasted(error), error)
    return None


def rate(play, schedules, error_type, *, seeds=range(10), shrunk_count=3):
    """Print a line for each seed, and return the findings, of which the first few are shrunk."""
    findings = []
    for draw_seed in seeds:
        shrinks = len(findings) < shrunk_count
        found = find_bug(play, schedules, error_type, draw_seed, shrinks=shrinks)
        line = "missed"
        if found:
            findings.append(found)
            line = f"found by example {found.examples}"
        if found and shrinks:
            line += (
                f"; from {len(found.drawn.steps)} to {len(found.reported.steps)} steps in "
                f"{found.shrink_runs} runs; {len(timeline_of(found.error))} lines of timeline"
            )
        print(f"seed {draw_seed}: {line}")
    return findings


def pasted(error):
    """Return the schedule that a failure's report defines."""
    names = {}
    exec(_note_of(error, "To run it again"), names)
    return names["schedule"]


def timeline_of(error):
    return _note_of(error, "Timeline").splitlines()


def _note_of(error, title):
    (note,) = [note.strip() for note in error.__notes__ if note.strip().startswith(title)]
    return note.partition("\n")[2]
