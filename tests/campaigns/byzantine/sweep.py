"""The systematic cases: every mutation of every field, and every act at each size and step.

A rule has an effect only if the liar sends its message. So each field belongs to a *stage*, a case
that provokes the message. A run applies several rules, each to another message. The cases are
divided into *shards*, one for each test.
"""

from dataclasses import replace
from itertools import cycle, product
from typing import NamedTuple
from zlib import crc32

from campaigns.byzantine.acts import (
    BRANCHES,
    LIES,
    Branch,
    Burst,
    Crowd,
    Equivocate,
    Lag,
    Lure,
    Misgovern,
    Misstate,
    Relink,
    Restart,
    Squat,
    Twin,
    Usurp,
    Vanish,
)
from campaigns.byzantine.case import STEPS, TRADER, Case, Rule, World
from campaigns.byzantine.fields import EXEMPT, FIELDS, root_of
from campaigns.byzantine.limits import COUNTS, SIZES_BYTES
from campaigns.byzantine.motions import MOTIONS
from campaigns.byzantine.mutations import mutations_of
from campaigns.byzantine.next_logs import CLOSING_FORK, FORK_LIES, Refork
from campaigns.byzantine.scenario import play

from gossipbook.log.seal import MAX_LOGS, MAX_PROOFS

ROLES = ("witness", "member")
RULES_PER_RUN = 8
FIELDS_PER_SHARD = 50
ATTEMPTS = 100
"""How many runs may leave a field unchanged. The liar sends some fields only if it leads a certain
seal, which it does in one of eight runs.
"""

CLAIM_OTHER_HEADS = Rule("News.heads.*.head_id", "random")


class Stage(NamedTuple):
    """A case in which the liar sends the fields that begin with one of ``prefixes``."""

    prefixes: tuple[str, ...]
    case: Case


STAGES = {
    "trading": Stage(
        ("",), Case(0, World(changes=("admit", "promote")), acts=(Restart("restart", "lost"),))
    ),
    # These lies block or fork the liar's log, which would hide those about commands and votes.
    "signing": Stage(("Entry",), Case(0)),
    "forks": Stage(
        ("News.runs", "GetIds", "Ids", "ForkProofs", "KeyInUse"),
        Case(0, rules=(CLAIM_OTHER_HEADS,), acts=(Burst("join", fork_after_s=0.02), Twin("join"))),
    ),
    "closed logs": Stage(
        ("Votes.seals.*.proofs", "Seals.seals.*.0.proofs"),
        Case(0, World(is_open=True), acts=tuple(Crowd(at, forks=True) for at in STEPS[:5])),
    ),
    "before activation": Stage(
        ("GetSums", "SumsPart"),
        Case(0, World(store="lost", activates_late=True), acts=(Restart("join", "lost"),)),
    ),
    "names": Stage(
        ("NameSummary", "GetNames", "Names"), Case(0, World(is_open=True, has_names=True))
    ),
    "nat": Stage(("Seeking", "TunnelCall", "Peers"), Case(0, World(has_nat=True, restarted=1))),
}


def stage_of(path):
    """Return the name of the stage with the longest prefix of this path."""
    matches = [
        (len(prefix), name)
        for name, stage in STAGES.items()
        for prefix in stage.prefixes
        if not prefix or f"{path}.".startswith(f"{prefix}.")
    ]
    return max(matches)[1]


def field_shards():
    """Return the paths of each shard, by its name. Each field that is not exempt is in one."""
    shards = {}
    for name in STAGES:
        paths = [path for path in FIELDS if stage_of(path) == name and path not in EXEMPT]
        count = -(-len(paths) // FIELDS_PER_SHARD)
        shards |= {f"{name} {at + 1}": paths[at::count] for at in range(count)}
    return shards


def play_fields(paths):
    """Play each mutation of these fields of one stage, in both roles, and yield the outcomes."""
    for role in ROLES:
        rules = [Rule(path, mutation) for path in paths for mutation in mutations_of(path)]
        for group in _packed(rules, role):
            yield play(staged(group, role))


def play_until_changed(paths):
    """Play one mutation of each of these fields of one stage, and yield the outcomes. A field that
    stays unchanged is tried again, with the other role and the next mutations.
    """
    for attempt, role in zip(range(ATTEMPTS), cycle(ROLES)):
        rules = [_nth_rule(path, crc32(path.encode()) + attempt // 2) for path in paths]
        for group in _packed(rules, role):
            yield (outcome := play(staged(group, role, attempt)))
            changed = {rule.path for rule in outcome.changed}
            paths = [path for path in paths if path not in changed]


def staged(rules, role, attempt=0):
    """Return the case that applies rules of one stage."""
    case = STAGES[stage_of(rules[0].path)].case
    seed = crc32(repr((rules, role, attempt)).encode()) % 1_000_000
    return Case(seed, replace(case.world, liar=role), (*case.rules, *rules), case.acts)


def _nth_rule(path, number):
    mutations = mutations_of(path)
    return Rule(path, mutations[number % len(mutations)])


def _packed(rules, role):
    """Return the rules that a role can apply, in groups that change each message in one way."""
    groups = []
    for rule in rules:
        if FIELDS[rule.path].needs_witness and role != "witness":
            continue
        for group in groups:
            roots = [root_of(other.path) for other in group]
            if len(group) < RULES_PER_RUN and root_of(rule.path) not in roots:
                group.append(rule)
                break
        else:
            groups.append([rule])
    return groups


# -------------------------------------------------------------------- acts and honest faults

LARGE_COUNTS = [count for count in COUNTS if count >= 256]
LARGE_SIZES_BYTES = [size for size in SIZES_BYTES if size >= 65_536]
FAR_FUTURE_S = 1_000_000
FORK_DELAYS_S = (0, 0.04, 0.08, 0.12, 0.16, 0.2)
"""They span the consensus on one seal."""
CLAIMS = [
    Rule(path, "+1000")
    for path, field in FIELDS.items()
    if field.shape == "number"
    and root_of(path) in ("YourHead", "Compare", "AllHeads")
    and not path.endswith("forked_at")
    and not path.startswith("YourHead.further")  # with witnesses, these get the liar banned
]
"""The rules that overstate a number in the first messages on a link."""


def _bursts():
    for count in LARGE_COUNTS:
        yield Case(0, acts=(Burst(entries=count + 1, due_s=0.5),))
    for size in LARGE_SIZES_BYTES:
        yield Case(0, acts=(Burst(size_bytes=size + 1, due_s=0.5),))


def _held_back():
    for size in (SIZES_BYTES[-1] + 1, 3 * SIZES_BYTES[-1]):
        yield Case(0, acts=(Burst(size_bytes=size, due_s=FAR_FUTURE_S),))
        yield Case(0, acts=(Burst(size_bytes=size, is_blocked=True),))
    yield Case(0, acts=(Burst(entries=COUNTS[-1] + 1, due_s=FAR_FUTURE_S),))


def _forked_bursts(**size):
    for delay_s in FORK_DELAYS_S:
        yield Case(0, acts=(Burst(**size, due_s=0.5, fork_after_s=delay_s),))


def _crowds():
    world = World(is_open=True)
    for depends_on in ("lowest", "highest"):
        yield Case(0, world, acts=(Crowd(authors=MAX_LOGS + 1, depends_on=depends_on),))
    yield Case(0, world, acts=(Crowd(authors=2, depends_on="previous"),))
    yield Case(0, world, acts=(Crowd(authors=MAX_PROOFS + 1, forks=True),))


def _twins():
    for at, side in product(STEPS[:5], [(), (0,), (1, TRADER)]):
        yield Case(0, acts=(Twin(at, side),))
    for at, side in product(["trade", "change"], [(0,), (0, 1, 2)]):
        yield Case(0, acts=(Equivocate(at, side),))


def _misstatements():
    for lie, changes in zip(LIES, cycle([(), ("promote",)])):
        yield Case(0, World(changes=changes), acts=(Misstate(lie=lie),))


def _fresh_links():
    for at, rule in product(["change", "start"], CLAIMS):
        yield Case(0, rules=(replace(rule, since=at, once=True),), acts=(Relink(at),))


def _departures():
    for rule, at in zip(CLAIMS, cycle(["start", "restart", "join"])):
        yield Case(0, World(restarted=1), (rule,), (Vanish(at),))


def _lost_stores():
    for rule, restarted in zip(CLAIMS, cycle([1, TRADER, 0])):
        yield Case(0, World(restarted=restarted, store="lost"), (rule,))


def _slow_downloads():
    for name, mutation in product(
        ["Handovers", "Chunk", "Seals", "Block"], ["trickle", "withhold"]
    ):
        yield Case(0, World(resting_orders=1_500), (Rule(name, mutation),), (Lag(),))


def _honest_faults():
    changes = [(), ("admit", "promote", "list"), ("expel",)]
    for has_nat, is_late, changed in product([False, True], [False, True], changes):
        world = World(has_nat=has_nat, late_witness=is_late, changes=changed, restarted=1)
        yield Case(0, world if is_late else replace(world, store="lost"))


def _late_activations():
    lies = [Rule("Votes", "withhold"), Rule("Ping.token", "zero"), Rule("SumsPart", "trickle")]
    for rule, restarted in product(lies, [1, TRADER]):
        yield Case(0, World(restarted=restarted, store="lost", activates_late=True), (rule,))


def _levels():
    upgrading = World(level=1, upgrades=True)
    yield Case(0, upgrading, acts=(Usurp(), Misgovern("trade")))
    yield Case(0, World(motions=MOTIONS), acts=(Usurp(level=1), Misgovern()))
    yield Case(0, replace(upgrading, outage="kept"), (Rule("Votes", "withhold"),))
    yield Case(0, replace(upgrading, outage="lost", motions=("halt",)))


def _long_runs():
    for rule in (Rule("Peers.peers.*.0", "random"), Rule("Votes", "volunteer"), *CLAIMS[:2]):
        yield Case(0, World(idle_s=70, lifts_bans=False), (rule,))
    for rule in (Rule("Ping.token", "IDLE"), Rule("Pong", "withhold", since="idle")):
        yield Case(0, World(idle_s=25), (rule,))


def _lures():
    for has_guests in (False, True):
        yield Case(0, World(is_open=True, has_guests=has_guests), acts=(Lure(),))


def _branches():
    for sends, is_open in product(BRANCHES, [False, True]):
        yield Case(0, World(is_open=is_open), acts=(Branch(sends=sends),))


def _reforks():
    for lie in FORK_LIES:
        yield Case(0, acts=(Refork(lie=lie), Refork("restart", lie=lie)))
    yield Case(0, World(store="lost"), acts=(Refork(times=CLOSING_FORK),))
    yield Case(0, World(level=1, upgrades=True), acts=(Refork(),))
    yield Case(0, World(incidents=("trader_forks",), rounds=1, changes=("promote", "list")))


def _squats():
    yield Case(0, World(is_open=True), acts=(Squat(),))
    yield Case(0, World(has_nat=True, store="lost"), acts=(Squat(),))
    yield Case(0, World(has_guests=True), acts=(Squat(stay_s=13),))


def act_shards():
    """Return the cases with acts and honest faults, by the name of their shard."""
    families = {
        "bursts": _bursts(),
        "held back": _held_back(),
        "forked long bursts": _forked_bursts(entries=COUNTS[-1] + 1),
        "forked large bursts": _forked_bursts(size_bytes=SIZES_BYTES[-1] + 1),
        "twins": _twins(),
        "branches": _branches(),
        "reforks": _reforks(),
        "misstatements": _misstatements(),
        "fresh links": _fresh_links(),
        "departures": _departures(),
        "lost stores": _lost_stores(),
        "honest faults": _honest_faults(),
        "late activations": _late_activations(),
        "levels": _levels(),
        "long runs": _long_runs(),
    }
    shards = {}
    for name, family in families.items():
        cases = list(family)
        shards |= {f"{name}, {role}": _cast(cases, role) for role in ROLES}
    # These are slow, and need no vote.
    shards["crowds, member"] = _cast(_crowds(), "member")
    shards["lures, member"] = _cast(_lures(), "member")
    shards["squats, member"] = _cast(_squats(), "member")
    shards["slow downloads, member"] = _cast(_slow_downloads(), "member")
    return shards


def _cast(cases, role):
    return [
        replace(case, seed=seed, world=replace(case.world, liar=role))
        for seed, case in enumerate(cases, 1)
    ]
