"""Draws small scenarios as users write them: with most settings left out."""

from random import Random

from campaigns.measures.traders import TRADERS

WATCHERS = "deliveries", "finality", "links", "joins", "forks", "repairs", "roots", "trades"
WATCHERS += "work", "pauses", "priority"
GOSSIPERS = [f"campaigns.measures.gossipers:{name}" for name in ("Flood", "Batching", "Announcing")]

OF_ANY_RUN = {
    "link.latency_ms": [[1, 2], [20, 80], [200, 200]],
    "link.loss": [0.05, 0.2],
    "link.kb_per_s": [4, 50],
    "disk_ms": [[5, 30]],
    "warm_s": [2.5],
    "topology": ["ring", "grid"],
    "gossip.fanout": [1, 2],
    "resting": [20],
    "markets": [2],
}
OF_A_LOAD = {
    "load.orders_per_s": [4, 15, 80],
    "load.batch": [3],
    "load.authors": [1, 2, 50],
    "load.prices": [1],
    "load.poisson": [True],
    "load.lead_s": [1],
    "load.rest_s": [0.5, 2],
    "sample_s": [0.05, 0.25],
}
STORIES = [
    ("links", [{"do": "crash"}]),
    ("links", [{"do": "leave"}]),
    ("joins", [{"do": "crash"}, {"do": "restart"}]),
    ("joins", [{"do": "crash"}, {"do": "restart", "store": "lost"}]),
    ("joins", [{"do": "join"}]),
    ("joins", [{"do": "churn", "share_per_s": 0.2, "down_s": 0.4, "seconds": 1}]),
    ("roots", [{"do": "split"}]),
    ("trades", [{"do": "split"}, {"do": "heal"}]),
    ("priority", [{"do": "clock", "ms": 150}]),
    ("deliveries", [{"do": "slow", "ms": 600}]),
    ("forks", [{"do": "fork"}]),
    ("repairs", [{"do": "corrupt"}]),
    ("roots", [{"do": "heal"}]),
    ("joins", [{"do": "restart"}]),
]
"""Events, each with the watcher that a user would choose for them. The last two do nothing."""

OF_PROGRAMS = {
    "link.latency_ms": [[1, 2], [100, 300]],
    "link.loss": [0.05],
    "link.tcp": [True],
    "disk_ms": [[5, 30], [100, 200]],
    "warm_s": [0.1],
    "load.rest_s": [0.5, 2],
}
CUT_OFF = [{"do": "split"}, {"do": "crash", "share": 1.0}, {"do": "restart"}]
"""A peer that restarts alone in its part cannot sign."""
PROGRAM_STORIES = [
    [],
    *(events for _, events in STORIES if events[0]["do"] not in ("join", "fork", "corrupt")),
    [{"do": "leave"}, {"do": "restart"}],
    [{"do": "crash"}, {"do": "restart", "store": "stale"}],
    [{"do": "split"}, {"do": "crash"}, {"do": "restart", "store": "lost"}, {"do": "heal"}],
    [{"do": "split"}, {"do": "heal"}, {"do": "leave"}, {"do": "restart"}],
    [{"do": "churn", "share_per_s": 0.3, "down_s": 0.7}],
    CUT_OFF,
    [*CUT_OFF, {"do": "heal"}],
    [*CUT_OFF, {"do": "crash"}, {"do": "restart"}],
    [*CUT_OFF, {"do": "leave"}, {"do": "restart"}],
]


def draw_scenario(random: Random, *, may_have_witnesses: bool = True) -> dict:
    if random.random() < 0.04:
        return _burst(random)
    drawn = {"peers": random.choice([2, 3, 4, 5, 5, 6, 8, 11])} | _some_of(OF_ANY_RUN, random)
    if drawn.get("topology") == "ring":
        drawn |= {"peers": max(drawn["peers"], 4), "degree": 2}
    if "link.loss" in drawn:
        drawn |= random.choice([{}, {"link.tcp": True}, {"link.duplication": 0.2}])
    if random.random() < 0.2:
        drawn |= _regions(random)
    if random.random() < 0.25:
        drawn |= {"push": random.choice(GOSSIPERS)} | random.choice([{}, {"repair": False}])
    elif may_have_witnesses and random.random() < 0.5:
        witnesses = {"witnesses": min(drawn["peers"], random.choice([1, 4]))}
        drawn |= random.choice([witnesses, witnesses, {"members": True, "witnesses": "all"}])
    if random.random() < 0.15:
        return drawn | {"follow": random.randint(1, 4)}
    return drawn | _load(drawn, random)


def draw_program_scenario(random: Random) -> dict:
    peers = random.choice([2, 2, 3, 3, 4])
    events = random.choice(PROGRAM_STORIES)
    seconds = random.choice([1, 2, 4]) + len(events)
    tenths = sorted(random.sample(range(1, 10 * seconds + 1), len(events)))
    return {
        "peers": peers,
        "witnesses": random.choice([0, 1, 1, peers]),
        "genesis": "campaigns.measures.traders:market",
        "load.programs": "campaigns.measures.traders:programs",
        "load.seconds": seconds,
        "params.traders": random.choices(list(TRADERS), k=random.randint(2, peers)),
        "watch": random.choice([["finality"], ["trades"], *[["finality", "trades"]] * 2]),
        "at": [{"s": tenth / 10} | event for tenth, event in zip(tenths, events, strict=True)],
    } | _some_of(OF_PROGRAMS, random)


def _burst(random):
    """Return a scenario in which more authors than fit a short CBOR array write at once."""
    burst = {"peers": 26, "load.seconds": 0.1, "load.orders_per_s": 700, "watch": ["deliveries"]}
    hub = {"push": GOSSIPERS[1], "repair": False, "topology": "campaigns.measures.gossipers:star"}
    return burst | random.choice([{}, hub])


def _regions(random):
    there = {"regions": [0, 1], "latency_ms": [90, 95]}
    back = {"regions": [1, 0], "latency_ms": [30, 35]}
    rules = random.choice([[], [there], [there, back], [there, back | {"regions": [0, 1]}]])
    drawn = {"regions": random.choice([2, 3])} | random.choice([{}, {"apart_ms": 60}])
    return drawn | ({"between": rules} if rules else {})


def _load(network, random):
    seconds = random.choice([0.5, 1, 2])
    drawn = {"load.seconds": seconds} | _some_of(OF_A_LOAD, random)
    watchers = random.sample(WATCHERS, random.randint(0, 2))
    has_witnesses = "witnesses" in network or "members" in network
    if random.random() < 0.7:
        watchers.append("finality" if has_witnesses else "deliveries")
    if network["peers"] > 2 and random.random() < 0.6:
        watcher, events = random.choice(STORIES)
        end_s = seconds + drawn.get("load.lead_s", 0)
        times_s = sorted(random.sample([0.25, end_s - 0.13, end_s - 0.01, end_s], len(events)))
        drawn["at"] = [{"s": at_s} | event for at_s, event in zip(times_s, events, strict=True)]
        watchers.append(watcher)
    return drawn | ({"watch": list(dict.fromkeys(watchers))} if watchers else {})


def _some_of(choices, random):
    return {
        name: random.choice(values) for name, values in choices.items() if random.random() < 0.13
    }
