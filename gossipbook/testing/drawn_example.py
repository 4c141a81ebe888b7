"""One call of a property test, kept so that it can be repeated with other schedules."""

from collections.abc import Callable, Mapping
from copy import deepcopy
from dataclasses import replace
from typing import Any

from hypothesis import assume
from hypothesis import strategies as st

from gossipbook.errors import UsageError
from gossipbook.sim.run_records import RunRecord, recording_runs
from gossipbook.sim.schedule import Schedule
from gossipbook.testing.recipe import source_of


class Example:
    """A test that has its fixtures, and the values that were drawn for its other arguments."""

    def __init__(
        self, test: Callable[..., None], drawn: Mapping[str, Any], *, copies: bool = True
    ) -> None:
        self.schedules = {name: drawn[name] for name in drawn if isinstance(drawn[name], Schedule)}
        if not self.schedules:
            raise UsageError(
                f"given_schedules drew {', '.join(drawn)}, but no Schedule; pass it a strategy "
                "such as testing.schedules(genesis), or use Hypothesis's given"
            )
        self._test = test
        self._arguments = dict(drawn)
        self._copies = copies
        self._further: dict[str, Any] = {}
        """The other values as they were drawn, since the test may change its arguments."""
        self._runs: list[RunRecord] = []
        for name, value in drawn.items():
            if isinstance(value, st.DataObject):
                self._further[name] = _Replay()
                self._arguments[name] = _Recorder(value, self._further[name])
            elif name not in self.schedules:
                self._further[name] = self._kept(value)

    @property
    def step_count(self) -> int:
        return sum(len(schedule.steps) for schedule in self.schedules.values())

    @property
    def programs(self) -> set[int] | None:
        """The peers at which the latest call has run programs; None if it played no schedule."""
        return {peer for run in self._runs for peer in run.programs} if self._runs else None

    def run(self) -> None:
        """Call the test. Any exception gets the timeline of the test's latest run as a note."""
        __tracebackhide__ = True
        with recording_runs() as self._runs:
            try:
                return self._test(**self._arguments)
            except BaseException as error:
                if self._runs:
                    error.add_note(f"\nTimeline:\n{self._runs[-1].timeline()}")
                raise

    def with_schedules(self, schedules: Mapping[str, Schedule]) -> Example:
        further = {name: self._kept(value) for name, value in self._further.items()}
        return Example(self._test, {**further, **self.schedules, **schedules}, copies=self._copies)

    def sharing_values(self) -> Example:
        """Return an example whose runs all get the drawn objects themselves, and not copies."""
        replays = {name: kept for name, kept in self._further.items() if isinstance(kept, _Replay)}
        return Example(self._test, self._arguments | replays, copies=False)

    def _kept(self, value: Any) -> Any:
        return _copied(value) if self._copies or isinstance(value, _Replay) else value

    def played_schedules(self) -> dict[str, Schedule]:
        """Return the schedules without the steps that their latest runs did not reach."""
        played = {}
        for name, schedule in self.schedules.items():
            runs = [run for run in self._runs if run.schedule.steps == schedule.steps]
            steps = runs[-1].begun_steps() if runs else schedule.steps
            played[name] = replace(schedule, steps=tuple(steps))
        return played

    def add_recipe(self, error: BaseException) -> None:
        """Add the schedules as Python source, and the other values, to an exception's notes."""
        error.add_note(f"\nTo run it again, paste this:\n\n{source_of(self.schedules)}")
        if self._further:
            values = ", ".join(f"{name}={value!r}" for name, value in self._further.items())
            error.add_note(f"\nThe test's other arguments: {values}")


def _copied(value: Any) -> Any:
    try:
        return deepcopy(value)
    except Exception:  # such as a module or a lock, which the runs then share
        return value


class _Replay:
    """Stands in for ``st.data()`` in a repeat, which is rejected if it makes other draws."""

    def __init__(self) -> None:
        self.draws: list[tuple[str, Any]] = []

    def __repr__(self) -> str:
        return f"<draws {[value for _, value in self.draws]!r}>"

    def draw(self, strategy: st.SearchStrategy[Any], label: object = None) -> Any:
        assume(self.draws)
        drawn_from, value = self.draws.pop(0)
        assume(drawn_from == repr(strategy))
        return value


class _Recorder:
    """Stands in for ``st.data()`` in the first run, and keeps its draws."""

    def __init__(self, data: st.DataObject, replay: _Replay) -> None:
        self._data = data
        self._replay = replay

    def draw(self, strategy: st.SearchStrategy[Any], label: object = None) -> Any:
        value = self._data.draw(strategy, label=label)
        self._replay.draws.append((repr(strategy), _copied(value)))
        return value
