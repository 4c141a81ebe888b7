"""Reduces a failing case to the rules, acts and honest faults that the failure needs."""

from dataclasses import MISSING, fields, replace

from campaigns.byzantine.scenario import play


def reduce(outcome):
    """Return the outcome of a simpler case that violates the same guarantee."""
    rejected = set()
    while True:
        for case in _simpler(outcome.case):
            if case in rejected:
                continue
            attempt = play(case)
            if attempt.violation and attempt.violation.oracle == outcome.violation.oracle:
                outcome = attempt
                break
            rejected.add(case)
        else:
            return outcome


def _simpler(case):
    """Yield the cases that differ from this one by one simplification, the largest first."""
    for name in ("rules", "acts"):
        items = getattr(case, name)
        for kept in [(), *[(item,) for item in items], *_without_one(items)]:
            if len(kept) < len(items):
                yield replace(case, **{name: kept})
    for world in _with_one_default(case.world):
        # Other worlds have other liars and incidents.
        if (world.has_guests, world.liar) == (case.world.has_guests, case.world.liar) or not (
            case.world.has_guests or case.world.incidents
        ):
            yield replace(case, world=world)
    for name in ("changes", "motions", "incidents"):
        for kept in _without_one(getattr(case.world, name)):
            yield replace(case, world=replace(case.world, **{name: kept}))
    for name in ("rules", "acts"):
        items = getattr(case, name)
        for at, item in enumerate(items):
            for simpler in _with_one_default(item):
                yield replace(case, **{name: (*items[:at], simpler, *items[at + 1 :])})


def _without_one(items):
    return [items[:at] + items[at + 1 :] for at in range(len(items))]


def _with_one_default(value):
    for field in fields(value):
        if field.default is not MISSING and getattr(value, field.name) != field.default:
            yield replace(value, **{field.name: field.default})
