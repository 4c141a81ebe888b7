"""The description of one run with a Byzantine peer, the *liar*. Its ``repr`` replays the run.

The liar runs the real protocol. *Rules* rewrite what it sends and signs, and *acts* are what it
does besides. The *world* is the network around it, with the faults of the honest peers.
"""

from dataclasses import dataclass, fields
from typing import Literal

from gossipbook.log.seal import LEVEL

# The peers of every run, by index. The member runs only if it is the liar.
WITNESSES = (0, 1, 2, 3)
TRADER, MEMBER, NEWCOMER, LATECOMER, TWIN = 4, 5, 6, 7, 8
LATE_WITNESS = 2
HOST = 0
"""The sole witness of a world with guests. Peers 1 and 2 are then guests, and peer 3 never runs."""
GATEWAY = 1
"""The guest through which all peers reach a host whose clock is wrong."""

CHECKPOINT_EVERY = 32
"""In commands. A run then passes several checkpoints, and newcomers need state sync."""

TRADER_NAME = "trader"
"""The only name that honest witnesses ever give."""

STEPS = ("start", "trade", "change", "restart", "join", "idle")
"""The steps of ``scenario.py`` in which the liar takes part. Rules and acts begin with a step."""


class Brief:
    """A base for dataclasses whose ``repr`` omits default values."""

    def __repr__(self):
        given = [
            f"{field.name}={getattr(self, field.name)!r}"
            for field in fields(self)
            if getattr(self, field.name) != field.default
        ]
        return f"{type(self).__name__}({', '.join(given)})"


@dataclass(frozen=True, repr=False)
class World(Brief):
    """The network, and what happens to its honest peers."""

    liar: Literal["witness", "member"] = "witness"
    is_open: bool = False
    """Whether any key may write."""
    has_nat: bool = False
    """Whether only witness 0, the trader and the member can be dialled."""
    loss: float = 0
    resting_orders: int = 0
    """The depth of the book. A deep book makes checkpoints of several chunks."""
    late_witness: bool = False
    """Whether witness 2 first starts after the others have traded."""
    changes: tuple[Literal["admit", "promote", "list", "expel"], ...] = ()
    """What the witnesses approve: the newcomer as a member, the trader as a witness, a new market,
    and the removal of the liar.
    """
    restarted: int = TRADER
    """The honest peer that crashes and restarts."""
    store: Literal["kept", "lost"] = "kept"
    activates_late: bool = False
    """Whether no witness accepts an upgrade seal until the end of the step "restart". The
    stores are then like those of a release without a ledger.
    """
    idle_s: int = 1
    """How long the network idles while the liar is active."""
    lifts_bans: bool = True
    """Whether the ban for a rewritten frame ends at once, so that it hides no other rule."""
    level: int = LEVEL
    """The highest protocol level that the honest witnesses know at first: 1, or the current one."""
    upgrades: bool = False
    """Whether they get the current rules in the step "change"."""
    outage: Literal["kept", "lost"] | None = None
    """The store of an honest witness that crashes just after its first vote for that level."""
    motions: tuple[Literal["halt", "withdraw", "cap", "demote"], ...] = ()
    """The rules of level 2 that the witnesses then use, if the network has that level."""
    clock_step_s: float = 0
    """A step of the trader's clock, in the step "trade"."""
    witness_clocks_s: tuple[float, ...] = ()
    """The errors of the clocks of the honest witnesses 0 to 2."""
    has_guests: bool = False
    """Whether the genesis lists only the host, who admits all others as plain members."""
    host_clock_s: float = 0
    """The error of the host's clock. If there is one, only the gateway can be dialled."""
    incidents: tuple[str, ...] = ()
    """The mishaps of ``incidents.py``, in the steps "start" and "change"."""
    sleep_s: float = 10
    """How long a sleep in an incident lasts."""
    pause_s: float = 10
    """How long a pause lasts: a sleep in which the monotonic clock runs on."""
    copy_lacks: Literal["seals", "entries", "checkpoint"] = "seals"
    """What an old copy of the host's store lacks: seals, also entries of hers, or also so much that
    the guests have pruned its history.
    """
    liar_lags: bool = False
    """Whether the liar lacks the same, and so confirms that copy."""
    seal_loss_s: float = 0
    """For how long after her restart from it all seals are lost, so that only claims warn her."""
    has_names: bool = False
    """Whether each peer announces a name, and another at each start. The network must be open."""
    rounds: int = 0
    """How many rounds with fresh funds the witnesses play, in the step "change"."""
    has_week: bool = False
    """Whether the witnesses then run a patient market, if the network has level 2."""
    heavy_author: int | None = None
    """The honest peer that writes much for some seconds, at the beginning of that step."""
    liar_floods: bool = False
    """Whether the liar writes as much meanwhile, even if it is asked to slow down."""
    checkpoint_every: int = CHECKPOINT_EVERY
    has_tcp_links: bool = False
    stopped_runs_s: tuple[float, ...] = ()
    """The lengths of the runs that end in a crash, after the step "restart" has lost a store."""


@dataclass(frozen=True, repr=False)
class Rule(Brief):
    """Apply a mutation of ``mutations.py`` to a field of ``fields.py``."""

    path: str
    mutation: str
    to: tuple[int, ...] = ()
    """The peers that are lied to; empty for all."""
    since: str = "start"
    once: bool = False
    """Whether only the first such message on each link is rewritten."""


@dataclass(frozen=True, repr=False)
class Case(Brief):
    """Everything that determines a run."""

    seed: int
    world: World = World()
    rules: tuple[Rule, ...] = ()
    acts: tuple = ()

    @property
    def liar(self):
        """The index of the liar."""
        return WITNESSES[-1] if self.world.liar == "witness" else MEMBER

    @property
    def command(self):
        """The shell command that replays this case."""
        return f'python -m tests.campaigns byzantine --replay "{self!r}"'
