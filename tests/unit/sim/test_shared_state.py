"""State that gossipers share is refused once it changes, and constant tables stay usable."""

import sys
from types import ModuleType
from typing import Any

import pytest
from support.scenario import GENESIS, limit

import gossipbook as gb

PROGRAM = """
import collections, dataclasses, functools, itertools, logging, types
import gossipbook as gb

class Box:
    def __init__(self): self.count = 0

class Slotted:
    __slots__ = ("count",)

{before}

class Mine(gb.sim.Gossiper):
    {inside}
    def on_entry(self, entry, sender, hops):
        {on_entry}

factory = {factory}
"""
KEEPS = "def __init__(self, given): self.given = given"
STARTS = "def on_start(self): "


def cluster_of(
    on_entry: str = "pass", before: str = "", inside: str = "", factory: str = "Mine"
) -> tuple[gb.sim.Cluster, dict[str, Any]]:
    """Run a program as a notebook would, and return a cluster of its class, and its variables."""
    variables: dict[str, Any] = {"__name__": "__main__"}
    exec(PROGRAM.format_map(locals()), variables)
    return gb.sim.Cluster(GENESIS, peers=2, gossiper=variables["factory"]), variables


SHARED = {
    "all peers share Mine.seen": ("pass", "", "seen = set()"),
    "Mine.counts": ("self.counts[0] += 1", "", "counts = [0]"),
    "Mine.table": ("self.table[0].append(1)", "", "table = ([],)"),
    "an attribute of Mine,": ("Mine.count += 1", "", "count = 0"),
    "an attribute of Mine.box": ("self.box.count += 1", "", "box = Box()"),
    "SEEN": ("SEEN.add(entry)", "SEEN = set()"),
    "the variable total": ("global total; total += 1", "total = 0"),
    "the variable new": ("global new; new = entry",),
    "NESTED": ("NESTED['a'][0].count += 1", "NESTED = {'a': [Box()]}"),
    "LAZY": ("(lambda: LAZY[hops])()", "LAZY = collections.defaultdict(list)"),
    "QUEUE": ("helper()", "QUEUE = collections.deque()\ndef helper(): QUEUE.append(1)"),
    "record": ("record(entry)", "record = [].append"),
    "IDS": ("next(IDS)", "IDS = itertools.count()"),
    "BITS": ("BITS[0] = 1", "BITS = bytearray(8)"),
    "SLOTTED": ("SLOTTED.count = 1", "SLOTTED = Slotted()"),
    "SPACE": ("SPACE.count = 1", "SPACE = types.SimpleNamespace()"),
    "an attribute of helper": ("helper.count = 1", "def helper(): pass"),
    "a default argument of Mine.note": ("self.note()", "", "def note(self, a=[]): a.append(1)"),
    "peers share Mine.seen, which": (
        "self.seen.add(entry)",
        "",
        "def __init__(self, seen=set()): self.seen = seen",
    ),
    "the variable n,": (
        "count()",
        "def make(n=0):\n def count(): nonlocal n; n += 1\n return count\ncount = make()",
    ),
    "Mine.given": ("self.given.append(1)", "", KEEPS, "functools.partial(Mine, [])"),
    "an attribute of Mine.given": ("self.given.count = 1", "b = Box()", KEEPS, "lambda: Mine(b)"),
    "PEERS": ("pass", "PEERS = []", "def __init__(self): PEERS.append(self)"),
    "an attribute of Mine, which has changed;": (
        "pass",
        "",
        STARTS + "Mine.leader = getattr(Mine, 'leader', self.index)",
    ),
    "Mine.cached": (
        "self.cached.add(entry)",
        "one_set = functools.cache(set)",
        STARTS + "self.cached = one_set()",
    ),
}


@pytest.mark.parametrize("name", SHARED)
def test_shared_state_is_refused_by_its_name(name: str) -> None:
    with pytest.raises(gb.UsageError, match="share") as caught:
        cluster, _ = cluster_of(*SHARED[name])
        cluster.submit(0, limit())
    assert name in str(caught.value)


LEFTOVERS = [
    ("seen = set()", "entry in seen", "seen.add(entry)"),
    ("seen = set()", "tuple(entry) in seen", "seen.add(tuple(entry))"),
    ("seen = collections.Counter([5])", "seen != {5: 1}", "seen[entry.seq] += 1"),
    ("seen, more = [], collections.deque()", "seen or more", "seen.append(1); more.append(1)"),
    ("import array; seen = array.array('i', [0])", "seen[0]", "seen[0] = 1"),
    ("seen = False", "globals()['seen']", "global seen; seen = True"),
    ("", "'seen' in globals()", "global seen; seen = True"),
    ("box = Box()", "box.count", "box.count = 1"),
    ("box = Slotted()", "hasattr(box, 'count')", "box.count = 1"),
    ("", "hasattr(Mine, 'seen')", "Mine.seen = True"),
    (
        "def make(n=0):\n def f(by): nonlocal n; n += by; return n\n return f\nf = make()",
        "f(0)",
        "f(1)",
    ),
    ("seen = set()", "entry in seen", "seen.add(entry); 1 / 0"),
]


def refuse_twice(before: str, is_done: str, change: str, callback: str = "on_entry") -> None:
    """Run a class that makes a change only once, as a notebook's cell that is run again."""
    body = f"def {callback}(self, entry=None, *_):\n        if not ({is_done}): {change}"
    variables: dict[str, Any] = {"__name__": "__main__"}
    exec(
        PROGRAM.format(before=before, inside="", on_entry=f"pass\n    {body}", factory=0), variables
    )
    for _ in range(2):
        with pytest.raises(gb.UsageError, match=r"peers share|ZeroDivisionError"):
            gb.sim.Cluster(GENESIS, peers=2, gossiper=variables["Mine"]).submit(0, limit())


@pytest.mark.parametrize("parts", LEFTOVERS)
def test_second_run_is_refused_like_the_first(parts: tuple[str, str, str]) -> None:
    refuse_twice(*parts)


def test_all_changes_of_the_first_peer_are_undone() -> None:
    refuse_twice("a, b = [], []", "a or b", "a.append(1); b.append(1)", "on_start")


@pytest.mark.long
@pytest.mark.parametrize("dtype", ["float", "object"])
def test_change_of_an_array_is_undone(dtype: str) -> None:
    pytest.importorskip("numpy")
    before = f"import numpy; seen = numpy.zeros((2, 3), {dtype}).T"
    refuse_twice(before, "seen[1, 0]", "seen[1, 0] = 1")


@pytest.mark.long
def test_array_may_be_read_but_not_written() -> None:
    pytest.importorskip("numpy")
    before = "import numpy; DELAYS = numpy.full((2, 2), numpy.nan)"
    cluster_of("DELAYS[0, 1]", before)[0].submit(0, limit())
    for change in "DELAYS[0, 1] = 1", "global DELAYS; DELAYS = DELAYS + 1":
        with pytest.raises(gb.UsageError, match=r"peers share (the variable )?DELAYS"):
            cluster_of(change, before)[0].submit(0, limit())


@pytest.mark.parametrize("where", ["before", "inside the method"])
def test_variable_of_another_own_module_is_refused(
    where: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    module = ModuleType("my_tables")
    vars(module)["seen"] = set()
    monkeypatch.setitem(sys.modules, "my_tables", module)
    before, first = ("import my_tables", "") if where == "before" else ("", "import my_tables; ")
    with pytest.raises(gb.UsageError, match="peers share seen"):
        cluster_of(f"{first}my_tables.seen.add(1)", before)[0].submit(0, limit())


@pytest.mark.parametrize(
    "parts",
    [
        ("self.FANOUT[hops], TABLE['a'][0].count", "TABLE = {'a': [Box()]}", "FANOUT = [3, 2]"),
        ("self.given[0]", "", KEEPS, "functools.partial(Mine, [1])"),
        ("self.given.append(1)", "", KEEPS, "lambda: Mine([])"),
        ("self.box.count += 1", "", STARTS + "self.box = Box(); self.box.owner = self"),
        ("LOG.debug('a logger caches its level')", "LOG = logging.getLogger('mine')"),
        ("square(hops)", "@functools.cache\ndef square(number): return number**2"),
        ("import copy; repr(copy.copy(Point(1)))", "Point = dataclasses.make_dataclass('P', 'x')"),
        ("self.seen = 1", "made = []", "", "lambda: made.append(Mine()) or made[-1]"),
    ],
)
def test_constant_and_private_state_is_accepted(parts: tuple[str, ...]) -> None:
    cluster, _ = cluster_of(*parts)
    cluster.submit(0, limit())
    cluster.crash(1)
    cluster.restart(1)
    cluster.submit(0, limit())


def test_experiment_may_replace_a_table_which_is_then_guarded() -> None:
    cluster, variables = cluster_of("entry.seq and TABLE.append(1)", "TABLE = [1]")
    variables["TABLE"] = [2]
    cluster.submit(0, limit())
    with pytest.raises(gb.UsageError, match=r"on_entry of peer 0.*share TABLE, which has changed"):
        cluster.submit(0, limit())


def test_change_of_a_large_table_is_found_within_a_few_callbacks() -> None:
    cluster, _ = cluster_of("if entry.seq == 1: TABLE[0] = 1", "TABLE = [0] * 20_000")
    with pytest.raises(gb.UsageError, match="peers share TABLE"):
        for _ in range(2 + 20_000 // 5_000):
            cluster.submit(0, limit())


def test_state_cannot_outlive_a_crash_of_the_only_peer() -> None:
    class Persistent(gb.sim.Gossiper):
        def on_entry(self, *_: Any) -> None:
            kept.append(1)

    kept: list[int] = []
    cluster = gb.sim.Cluster(GENESIS, peers=1, gossiper=Persistent)
    cluster.submit(0, limit())
    cluster.crash(0)
    with pytest.raises(gb.UsageError, match="peers share kept"):
        cluster.restart(0)
