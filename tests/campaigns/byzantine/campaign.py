"""The campaign of random Byzantine cases. Keep a failing case in ``test_regressions.py``."""

from collections import Counter

from campaigns.byzantine.acts import ACTS
from campaigns.byzantine.case import Case, Rule, World
from campaigns.byzantine.drawing import draw_case
from campaigns.byzantine.mutations import FLAGS
from campaigns.byzantine.reduction import reduce
from campaigns.byzantine.scenario import play


def play_case(seed, *, replay=None, shrink=1):
    """Play the seed's case and reduce it if it fails, or play the case ``replay`` as it is."""
    outcome = play(parse_case(replay) if replay else draw_case(seed))
    if replay:
        for rule in outcome.case.rules:
            print(f"{rule} was applied {outcome.changed[rule]} times")
    elif outcome.violation and shrink:
        outcome = reduce(outcome)
    outcome.check()
    flags = [rule.mutation for rule in outcome.changed if rule.mutation in FLAGS.get(rule.path, ())]
    ending = "complete" if outcome.is_complete else "ended without an honest quorum"
    return outcome.tally + Counter([ending, *[f"lies about {flag}" for flag in flags]])


def parse_case(text):
    """Return the case with this ``repr``."""
    return eval(text, {kind.__name__: kind for kind in (Case, World, Rule, *ACTS)})
