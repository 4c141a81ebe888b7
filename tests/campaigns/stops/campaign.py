"""The sweep of stops: stop a peer at every step of a procedure, and repeat its command. That must
be no less safe than a run without a stop. Keep a failing story in ``test_stops.py``.

Every step gets a kill, except where an earlier step has left the same state. The seed draws the
steps that also get a cancellation or Ctrl-C, and the stops that are followed by a second one. For
the README's app, which gives a key's path in an open network, those are all.
"""

import random
from collections import Counter
from fnmatch import fnmatch

from campaigns.crash.scratch import scratch
from campaigns.stops.cases import COMMANDS, OPEN, RECOVERIES, Form, all_cases
from campaigns.stops.judge import Fault
from campaigns.stops.steps import Stop, Way
from campaigns.stops.story import last_run, live_past, stopped_run
from campaigns.stops.world import World
from support.tiny_windows import with_tiny_windows

CASES = {str(case): case for case in all_cases()}
WITNESSLESS_CASES = {
    name: case for name, case in CASES.items() if not (case.kind.witnesses or case.kind.host)
}
GENTLE_SHARE = 0.1
"""The steps that get a cancellation, and those that get Ctrl-C."""
SECOND_STOP_SHARE = 0.2
"""The stops that a second one follows."""
DELAY_S = 30
"""A last run that a stop delays by this much has taken its store for a lost one."""


class Violation(AssertionError):
    """Some stories have faults."""


def play_sweep(seed, *, only="", replay=None):
    """Sweep the seed's case, or those whose names begin with the pattern ``only``, or play the
    story ``replay``. Consecutive seeds go through all cases. Print and return the counts. Raises
    Violation, after the last case.
    """
    return _sweep(seed, CASES, only, replay)


@with_tiny_windows
def play_tiny(seed, *, only="", replay=None):
    return _sweep(seed, WITNESSLESS_CASES, only, replay)


def _sweep(seed, named_cases, only, replay):
    # The cases are shuffled, so that a few consecutive seeds meet many kinds of network.
    names = random.Random(0).sample([*named_cases], len(named_cases))
    only = only or names[seed % len(names)]
    pattern, *stops = replay.split() if replay else [f"{only}*"]
    cases = [case for name, case in named_cases.items() if fnmatch(name, pattern)]
    assert cases, f"no case matches {pattern}; there are {', '.join(named_cases)}"
    counts, failures = Counter(), []
    for case in cases:
        with scratch() as folder:
            sweep = Sweep(case, seed, folder.resolve())
            if stops:
                sweep.play(*map(Stop.parse, stops))
            elif not (replay or sweep.failures):
                sweep.play_all()
        print(f"{case}: {_describe(sweep.counts, sweep.counts)}", flush=True)
        counts += sweep.counts
        failures += sweep.failures
    total = _describe(counts, ["steps", "stops", "second stops", "last runs", *Fault])
    print(f"total of {len(cases)} cases: {total}")
    if failures:
        raise Violation("\n".join([total, *failures]))
    return counts


class Sweep:
    """The stories of one case. They share its past, and begin with the one that has no stop."""

    def __init__(self, case, seed, folder):
        self.counts, self.failures = Counter(), []
        self._case, self._seed, self._folder = case, seed, folder
        self._draw = random.Random(f"{seed} {case}")
        self._judged_states = set()
        self._usual_s = None
        self._past = World(case, seed, folder / "past")
        self._past.play(live_past)
        assert not self._past.judge.faults, f"in the past of {case}: {self._past.judge.faults}"
        self.play()

    def play_all(self):
        whole = self._new_world().play(lambda world: stopped_run(world, None))
        self.counts["steps"] = len(whole.steps)
        ways = [Way.KILL, Way.CTRL_C] if self._case.procedure in COMMANDS else list(Way)
        for step, state in enumerate(whole.states):
            for way in ways:
                if way == Way.KILL:
                    is_due = state not in whole.states[:step]
                else:
                    is_due = self._is_drawn(GENTLE_SHARE)
                if is_due and self.play(Stop(way, step)) and self._is_drawn(SECOND_STOP_SHARE):
                    steps_left = len(whole.steps) - step
                    second = Stop(self._draw.choice(ways), self._draw.randrange(steps_left))
                    self.play(Stop(way, step), second)

    def play(self, *stops):
        """Play a story. Return False if it was cut short, because its stops left a known state."""
        world, labels = self._new_world(), []
        replay = f"--seed {self._seed} --replay '{' '.join(map(str, [self._case, *stops]))}'"
        try:
            is_new = world.play(lambda world: self._live(world, stops, labels))
        except Exception as error:
            error.add_note(replay)
            raise
        self.counts.update(list(world.judge.faults))
        for fault, evidence in world.judge.faults.items():
            self.failures.append(f"{replay} ({'; '.join(labels)}): {fault}: {evidence}")
        return is_new

    async def _live(self, world, stops, labels):
        for stop in stops:
            run = await stopped_run(world, stop)
            labels.append(run.steps[-1] if run.stopped_by else "not reached")
        if stops and run.stopped_by:
            self.counts["stops" if len(stops) == 1 else "second stops"] += 1
        state = len(stops), world.state()
        if state in self._judged_states:
            return False
        self._judged_states.add(state)
        self.counts["last runs"] += 1
        took_s = await last_run(world)
        if not stops:
            self._usual_s = took_s
        elif took_s > self._usual_s + DELAY_S and not (self._may_wait or world.judge.faults):
            world.judge.report(Fault.DELAY, f"{took_s:.0f} s, not {self._usual_s:.0f} s")
        return True

    @property
    def _may_wait(self):
        """Whether the key has no usage record, so that an unused store may pass for a lost one."""
        return self._case.form == Form.KEYPAIR and self._case.procedure not in RECOVERIES

    def _is_drawn(self, share):
        is_readme_app = self._case.kind == OPEN and self._case.form == Form.PATH
        return is_readme_app or self._draw.random() < share

    def _new_world(self):
        return World(self._case, self._seed, self._folder / "now", self._past)


def _describe(counts, names):
    return ", ".join(f"{name} {counts[name]:,}" for name in names)
