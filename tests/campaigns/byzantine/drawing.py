"""Draws a random case from a seed: a stage of the sweep, with other faults, rules and acts."""

from dataclasses import replace
from random import Random

from campaigns.byzantine.acts import (
    LIES,
    Burst,
    Crowd,
    Equivocate,
    Lag,
    Misgovern,
    Misstate,
    Relink,
    Restart,
    StepClock,
    Twin,
    Usurp,
    Vanish,
)
from campaigns.byzantine.case import NEWCOMER, STEPS, TRADER, Case, Rule, World
from campaigns.byzantine.fields import EXEMPT, FIELDS
from campaigns.byzantine.limits import COUNTS, SIZES_BYTES
from campaigns.byzantine.motions import MOTIONS
from campaigns.byzantine.mutations import FLAGS, mutations_of
from campaigns.byzantine.sweep import FAR_FUTURE_S, STAGES, stage_of

HONEST = (0, 1, 2, TRADER)
PATHS = [path for path in FIELDS if path not in EXEMPT]


def draw_case(seed):
    """Return the case of this seed."""
    random = Random(seed)
    focus = random.choice(PATHS)
    stage = STAGES[stage_of(focus)].case
    role = "witness" if FIELDS[focus].needs_witness or random.random() < 0.5 else "member"
    world = _draw_world(random, replace(stage.world, liar=role))
    paths = [focus, *random.sample(PATHS, random.randint(0, 7))]
    rules = [_draw_rule(random, path) for path in paths]
    acts = [_draw_act(random, world) for _ in range(random.choice([0, 1, 1, 2, 3]))]
    if random.random() < 0.2:
        acts.append(Misstate(random.choice(STEPS), random.choice(LIES)))
    if random.random() < 0.4:
        path, flag = random.choice([(path, flag) for path in FLAGS for flag in FLAGS[path]])
        rules.append(replace(_draw_rule(random, path), mutation=flag))
    acts += _draw_acts_on_level_and_clock(random)
    return Case(seed, _with_level(random, world), (*stage.rules, *rules), (*stage.acts, *acts))


def _with_level(random, world):
    level, upgraders = random.choice([(2, 0), (2, 0), (1, 1), (1, 2), *[(1, 3)] * 4])
    stores = [None, "kept"] if world.late_witness else [None, "kept", "lost"]
    return replace(
        world,
        level=level,
        upgraders=upgraders,
        outage=random.choice(stores) if upgraders == 3 else None,
        motions=tuple(name for name in MOTIONS if random.random() < 0.25),
        clock_step_s=random.choice([0, 0, 0, -1, 0.3, 1.5]),
    )


def _draw_acts_on_level_and_clock(random):
    acts = [
        Usurp(random.choice(STEPS[:3]), level=random.choice([1, 2, 2])),
        Misgovern(random.choice(STEPS)),
        StepClock(random.choice(STEPS), random.choice([-40, -1.5, 0.3, 1.5, 40])),
    ]
    return [act for act in acts if random.random() < 0.2]


def _draw_world(random, stage):
    def chance(probability):
        return random.random() < probability

    drawn = [name for name in ("admit", "promote", "list") if chance(0.25)] + ["expel"] * chance(
        0.1
    )
    # Besides a Byzantine witness, an honest one without its votes often ends a run early.
    caution = 0.5 if stage.liar == "witness" else 1
    return World(
        liar=stage.liar,
        is_open=stage.is_open or chance(0.2),
        has_nat=stage.has_nat or chance(0.15),
        loss=0.03 if chance(0.1) else 0,
        resting_orders=800 if chance(0.05) else 0,
        late_witness=chance(0.15 * caution),
        changes=tuple(dict.fromkeys([*stage.changes, *drawn])),
        restarted=random.choice(HONEST),
        store="lost" if chance(0.35 * caution) else stage.store,
        idle_s=70 if chance(0.02) else 1,
        lifts_bans=chance(0.7),
        activates_late=stage.activates_late or chance(0.15),
    )


def _draw_rule(random, path):
    recipients = random.sample([*HONEST, NEWCOMER], random.choice([0, 0, 0, 1, 2, 3]))
    return Rule(
        path,
        random.choice(mutations_of(path)),
        to=tuple(sorted(recipients)),
        since=random.choice([STEPS[0], random.choice(STEPS)]),
        once=random.random() < 0.2,
    )


def _draw_act(random, world):
    at = random.choice(STEPS)
    acts = [
        Restart(at, random.choice(["kept", "lost"])),
        Vanish(at, random.choice([0.02, 0.05, 0.2, 1])),
        Relink(at, random.choice([0.5, 3, 10])),
        Lag(at),
        Twin(at, tuple(sorted(random.sample(HONEST, random.randint(0, 2))))),
        Equivocate(at, tuple(sorted(random.sample(HONEST, random.randint(1, 3))))),
        _draw_burst(random, at),
        _draw_burst(random, at),
    ]
    if world.is_open:
        depends_on = random.choice(["nothing", "lowest", "highest", "previous"])
        authors = min(_over(random, COUNTS), _over(random, COUNTS), _over(random, COUNTS))
        acts.append(Crowd(at, authors, depends_on, forks=random.random() < 0.3))
    return random.choice(acts)


def _draw_burst(random, at):
    is_by_size = random.random() < 0.4
    due_s = random.choice([0, 0.5, 0.5, 5, FAR_FUTURE_S])
    return Burst(
        at,
        entries=1 if is_by_size else _over(random, COUNTS),
        size_bytes=_over(random, SIZES_BYTES) if is_by_size else 0,
        due_s=due_s,
        is_blocked=random.random() < 0.15,
        fork_after_s=round(random.uniform(0, 0.25), 2) if random.random() < 0.5 else None,
    )


def _over(random, limits):
    return random.choice(limits) + 1
