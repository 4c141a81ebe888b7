"""Short programs of public calls, for a host who is the sole witness and one guest.

Releases differ in when they seal, so a program keeps its calls away from every deadline. It is a
list of *turns*, each with a few steps, and all hours and expiries lie just before a turn::

    0 s              1.5 s                       3.3 s       3.5 s            4 s
    the steps ...    the last close is final     all read    a close          the next turn

So a turn that follows a close can give overtime, and the turn after it finds the close final.

Six turns of mixed calls are followed by two *episodes*: rounds that the guest bills, or an outage.
"""

from random import Random
from typing import Literal, NamedTuple

TURN_S = 4
READ_AT_S = 3.3
DEADLINE_LEAD_S = 0.5
"""How long before its turn a close, an opening or an expiry lies."""
HEAL_AT_S = 2
"""When a cut ends in its turn. Releases redial at different times, but all of them between the
seal of this turn's deadlines and that of the next turn's.
"""
AMPLE_LOTS = 100
"""Funds that cover any program's orders."""

Who = Literal["host", "guest"]
NAMES: tuple[Who, ...] = "host", "guest"


class Order(NamedTuple):
    who: Who
    symbol: str
    side: str
    price: int
    quantity: int = 1
    kind: Literal["gtc", "ioc", "fok", "post only", "market"] = "gtc"
    expires: int | Literal["in an hour"] | None = None
    """A turn, or a lifetime."""


class Retry(NamedTuple):
    """Repeats the peer's latest order with its client id, or misuses that id for another."""

    who: Who
    is_same: bool = True


class Amend(NamedTuple):
    """Changes the peer's latest order."""

    who: Who
    how: Literal["cancel", "price", "expiry"]


class Listing(NamedTuple):
    """A listing by the host. Its times are turns."""

    symbol: str
    closes: int | Literal["halt"] | None = None
    opens: int | None = None
    lots: int | None = None
    """Each member's funds: these lots, and cash for as many."""
    tick_size: str | None = None
    clear: tuple[str, ...] = ()
    next_step_s: float | None = None
    """How soon the next step follows the approval; None if it waits for the effect."""


class AwaitClose(NamedTuple):
    """Starts a task that waits for the close."""

    who: Who
    symbol: str


class Stop(NamedTuple):
    """Stops a peer. The host restarts at once, and the guest for its next step."""

    who: Who


class BillRound(NamedTuple):
    """Starts a task of the guest that awaits the close, and bills all since her last bill."""

    symbol: str


class Sleep(NamedTuple):
    duration_s: float


class Cut(NamedTuple):
    """Drops all frames between the peers. Until ``Heal``, the guest awaits no order's result."""


class Heal(NamedTuple):
    """Ends a cut. The guest has until the next turn to catch up."""


class Ban(NamedTuple):
    """The host removes or demotes a key that never joined."""

    how: Literal["remove", "demote"]


Step = Order | Retry | Amend | Listing | AwaitClose | Stop | BillRound | Sleep | Cut | Heal | Ban


class Program(NamedTuple):
    closes: int | None
    """The turn at which TEA, the market of the genesis, closes."""
    turns: list[list[Step]]

    def __str__(self) -> str:
        lines = [f"turn {turn}: {step}" for turn, steps in enumerate(self.turns) for step in steps]
        return "\n".join([f"TEA closes at turn {self.closes}", *lines])


def draw_program(seed: int) -> Program:
    random = Random(seed)
    closes = random.choice((None, 1, 2, 2, 3, 9))
    symbols = ["TEA"]
    turns = [_draw_turn(random, turn, symbols) for turn in range(6)]
    for _ in range(2):
        draw_episode = random.choice((_draw_rounds, _draw_outage))
        turns += draw_episode(random, len(turns), random.choice(symbols))
    if random.random() < 0.2:
        turns.append([Ban(random.choice(("remove", "demote")))])
    return Program(closes, turns)


def _draw_turn(random: Random, turn: int, symbols: list[str]) -> list[Step]:
    steps: list[Step] = []
    if random.random() < 0.25:
        steps.append(Stop(random.choice(NAMES)))
    if random.random() < 0.4:
        steps.append(AwaitClose(random.choice(NAMES), random.choice(symbols)))
    if random.random() < 0.65:
        *listings, last = _draw_listings(random, turn, symbols)
        # The next order shares the listing's seal, or follows it before the listing is applied.
        next_step_s = random.choice((None, None, 0, 0.05, 0.05))
        steps += [*listings, last._replace(next_step_s=next_step_s)]
        if next_step_s is not None:
            steps.append(_draw_order(random, turn, "host", last.symbol))
    return steps + [_draw_call(random, turn, symbols) for _ in range(random.randint(1, 3))]


def _draw_rounds(random: Random, first_turn: int, symbol: str) -> list[list[Step]]:
    """Draw turns in which the host halts a round with resting orders, and soon opens the next."""
    turns: list[list[Step]] = []
    for turn in range(first_turn, first_turn + random.randint(1, 2)):
        reopening = Listing(symbol, random.choice((turn + 2, turn + 10)), lots=AMPLE_LOTS + turn)
        halt = Listing(symbol, "halt", clear=("funds",))
        turns.append(
            [
                BillRound(symbol),
                *_draw_trade(random, symbol),
                halt,
                Sleep(random.choice((0, 0.3, 1))),
                reopening,
                *_draw_trade(random, symbol),
            ]
        )
    return [[Listing(symbol, clear=("closes",))], *turns]


def _draw_outage(random: Random, first_turn: int, symbol: str) -> list[list[Step]]:
    """Draw a cut of one turn, which a link may survive, or of two, after which it is closed."""
    turns: list[list[Step]] = []
    for turn in range(first_turn, first_turn + random.randint(1, 2)):
        steps: list[Step] = []
        if random.random() < 0.5:
            steps.append(random.choice((AwaitClose("guest", symbol), BillRound(symbol))))
        steps += [_draw_order(random, turn, random.choice(NAMES), symbol) for _ in range(3)]
        if isinstance(steps[0], BillRound):  # the round ends while she cannot hear of it
            steps.append(Listing(symbol, "halt"))
        elif random.random() < 0.5:
            steps += _draw_revisions(random, turn, symbol, turn + random.choice((1, 10)))
        turns.append(steps)
    turns[0].insert(0, Cut())
    return [*turns, [Sleep(HEAL_AT_S), Heal()], []]


def _draw_trade(random: Random, symbol: str) -> list[Order]:
    """Draw an offer of the host, and a purchase of the guest that leaves a part of it resting."""
    price = random.randint(9, 11)
    return [
        Order("host", symbol, "sell", price, 3),
        Order("guest", symbol, "buy", price, random.randint(1, 2)),
    ]


def _draw_listings(random: Random, turn: int, symbols: list[str]) -> list[Listing]:
    symbol, closes = random.choice(symbols), turn + random.choice((1, 1, 2, 3, 10))
    if len(symbols) == 1 and random.random() < 0.15:
        symbols.append("JAM")
        return [Listing("JAM", random.choice((None, closes)))]
    return _draw_revisions(random, turn, symbol, closes)


def _draw_revisions(random: Random, turn: int, symbol: str, closes: int) -> list[Listing]:
    new_round = [
        Listing(symbol, "halt", clear=("funds",)),
        Listing(symbol, closes, lots=AMPLE_LOTS + turn),
    ]
    return random.choice(
        (
            *[[Listing(symbol, closes)]] * 4,
            *[new_round] * 2,
            [Listing(symbol, clear=("closes",))],
            [Listing(symbol, "halt")],
            [Listing(symbol, closes + 1, opens=turn + 1)],
            [Listing(symbol, lots=random.randint(2, 9))],
            [Listing(symbol, tick_size="0.5")],
        )
    )


def _draw_call(random: Random, turn: int, symbols: list[str]) -> Step:
    who = random.choice(NAMES)
    return random.choice(
        (
            *[_draw_order(random, turn, who, random.choice(symbols))] * 4,
            Retry(who, is_same=random.random() < 0.8),
            Amend(who, random.choice(("cancel", "price", "expiry"))),
        )
    )


def _draw_order(random: Random, turn: int, who: Who, symbol: str) -> Order:
    kind = random.choice((*["gtc"] * 7, "ioc", "fok", "post only", "market"))
    expires = random.choice((None, None, None, "in an hour", turn + random.randint(0, 3)))
    side, price = random.choice((("buy", 10), ("buy", 11), ("sell", 9), ("sell", 10), ("sell", 11)))
    quantity = random.randint(1, 3)
    return Order(who, symbol, side, price, quantity, kind, expires if kind == "gtc" else None)
