"""NumPy values and enum members work wherever a number or a string does.

Each script calls part of the public API, once with plain arguments and once with their equivalents
of another type. Together the scripts must pass every parameter that takes a number or a string.
"""

import gc
import inspect
import re
from contextlib import chdir
from datetime import UTC, datetime, timedelta
from enum import Enum, IntEnum, StrEnum
from functools import cache, cached_property, partial
from importlib import import_module
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
import trio
from hypothesis import Phase, find, settings
from support.messages import message, news
from support.messages import run as run_of
from support.public_modules import MODULES, PRIVATE_CONSTRUCTORS

import gossipbook as gb
from gossipbook import experiments, market_data, testing
from gossipbook.services import metrics, web
from gossipbook.sim import adversaries, strategies
from gossipbook.sim.order_flow import OrderFlow
from gossipbook.testing.determinism import run_deterministically
from gossipbook.util.plain import plain

KEYPAIR = gb.Keypair.from_seed(bytes(32))
TEA = gb.Market("TEA")
GENESIS = gb.Genesis("club", [TEA])
STALL = gb.Genesis("stall", [gb.Market("ITEM/*", family=True)])
CLUB = GENESIS.changed(members=[KEYPAIR.peer_id], witnesses=[KEYPAIR.peer_id])
BUY, SELL = (gb.LimitOrder("TEA", side, price=5, quantity=1) for side in ("buy", "sell"))
RANGES = {"ticks": (1, 9), "lots": (1, 9)}

EXEMPT = {
    "users only receive these values": """
        BookOrder Distribution LedgerPage LinkStatus PeerStatistics Reachability Update Forgotten
        Arrival ClusterReport PeerReport SentMessage NetworkCounters GossipStatistics Receipt
        Checkpoint FillPage ForkProof Seal StoredState""",
    "only the library calls these": """
        SimulatedPeer.now Gossiper.on_entry Gossiper.on_duplicate Gossiper.on_message
        Gossiper.on_link_up Gossiper.on_link_down""",
    "it converts, but needs multicast": "announce_and_find",
}

# ---------------------------------------------------------------- scripts


def networks(call):
    market = call(gb.Market, "TEA", 100, "0.25", "cancel-both", max_open_orders=9)
    hour = timedelta(hours=1)
    slots = call(gb.Market, "CPU/*", family=True, every=hour, ahead=200)
    call(slots.slot, datetime(2026, 1, 1, tzinfo=UTC), 100)
    call(market.amending, TEA, clear=["funds"])
    call(market.price_to_ticks, "200")
    call(market.round_price, 250, "sell")
    call(market.funds_from_units, 200, 200)
    for method in ("quantity_to_lots", "round_quantity", "ticks_to_price", "lots_to_quantity"):
        call(getattr(market, method), 200)
    call(gb.Funds, 1, "2")
    call(gb.ListMarket, TEA, clear=["funds"])
    call(gb.Name, KEYPAIR.peer_id, "ann")
    members = {"ann": KEYPAIR.peer_id}
    terms = {"witnesses": [KEYPAIR.peer_id], "quorum": "majority", "checkpoint_every": 9}
    genesis = call(gb.Genesis, "x", [market], members, 7, 3, **terms)
    call(genesis.encode)
    for method in (genesis.lists, genesis.market, genesis.market_index, genesis.revision_of):
        call(method, "TEA")
    call(genesis.save, "network", replace=True)
    call(gb.Genesis.load, "network")
    for function in (KEYPAIR.save, gb.Keypair.load, gb.Keypair.load_or_create):
        call(function, "key")
    call(testing.peer_key, 1)


def values(call):
    call(gb.LimitOrder, "TEA", "buy", price="1.5", quantity=2, time_in_force="ioc", ref="job")
    call(gb.MarketOrder, "TEA", "sell", quantity=2, ref="job")
    order_id = call(gb.OrderId.parse, f"TEA/{KEYPAIR.peer_id.hex()}/1/2")
    call(gb.CancelOrder, order_id)
    call(gb.ReplaceOrder, order_id, price=1, quantity=2)
    call(gb.ReplaceOrder, order_id, reduce_by=1)
    call(gb.sim.Link, (1, 2), 0, 0, 0, 9_000)
    for length in ("1m", "1M", 60):
        call(market_data.Candles, length)
        call(market_data.Windows, length, set)
    for cls in (gb.GossipConfig, gb.ReplicaSettings):
        call(cls, **dict.fromkeys(scalar_parameters(cls), 1_000))


def faults_and_adversaries(call):
    samples = {"store": "lost", "kind": "Forger", "what": "book", "market": "TEA"}
    samples |= dict.fromkeys(("group", "lengths", "authors"), (1, 2))
    samples["until"] = "submit"
    others = {"cluster": gb.sim.Cluster(GENESIS), "intents": (BUY,), "order": BUY}
    special = (strategies.Schedule, strategies.ScheduleRun, strategies.MarketListing)
    for module in (strategies, adversaries, testing):
        for cls in [getattr(module, name) for name in module.__all__]:
            if hasattr(cls, "__dataclass_fields__") and cls not in (*special, gb.sim.Link):
                names = [name for name in others if name in cls.__dataclass_fields__]
                if scalars := scalar_parameters(cls):
                    call(cls, **{name: (samples | others).get(name, 2) for name in names + scalars})
    call(strategies.MarketListing, TEA, ("funds",))


def schedules(call):
    counts = {"min_peers": 2, "max_peers": 2, "markets": 1, "min_orders": 0, "min_faults": 0}
    options = {"peers": 3, "witnesses": 1, "faults": ["crash"], "max_episodes": 1}
    for strategy in (
        call(strategies.orders, call(strategies.make_genesis, 2), **RANGES),
        call(strategies.flows, GENESIS, peers=2, min_size=1, max_size=2, **RANGES),
        call(strategies.links, max_loss_percent=5),
        call(strategies.fault_schedules, dialable=[0], faults=["crash"], **counts, **RANGES),
        call(testing.schedules, GENESIS, dialable=[0], **options, **RANGES),
        call(testing.schedules, STALL, items=["ITEM/a"], **options),
    ):
        first = settings(database=None, phases=[Phase.generate], derandomize=True)
        call.note(find(strategy, lambda _: True, settings=first))
    schedule = call(
        strategies.Schedule,
        1,
        gb.sim.Link(),
        (0, 0),
        (0, 0),
        (),
        1,
        dialable=(0,),
        seed=1,
        reaction_ms=1,
    )
    call(call(strategies.ScheduleRun, schedule, GENESIS, 1, witnesses=1).calm, deadline=60)
    call(call(strategies.run_schedule, schedule, GENESIS, 1).transcript)
    call(gb.sim.messages_of, schedule, GENESIS, 1)
    call(
        testing.run_programs,
        schedule,
        GENESIS,
        {0: idle},
        seed=1,
        store="memory",
        grace=1,
        allow_idle=True,
        deadline=200,
        rest=True,
    )
    call(call(OrderFlow, GENESIS, 1).next, None)


def simulator(call):
    shape = {"peers": 2, "witnesses": 1, "dialable": [0], "topology": [(0, 1)]}
    cluster = call(
        gb.sim.Cluster, GENESIS, seed=1, store_delay=(0, 0), verify_delay=(0, 0), **shape
    )
    call(cluster.run_for, 1)
    call(cluster.submit, 0, BUY, 1)
    call(cluster.submit_nowait, 0, BUY, 2)
    call(cluster.peers[1].place, SELL, client_id=1, deadline=9)
    call(cluster.peers[1].ledger, "TEA", 0, limit=1, since=0)
    call(cluster.approve, 0, gb.ListMarket(gb.Market("RUM")))
    call(cluster.withdraw_approvals, 0, "TEA")
    call(cluster.run_until_converged, 9)
    call(cluster.report, since_us=1)
    call(cluster.settle, 1)
    ((link, _),) = call(cluster.links_of, 1)
    call(cluster.send_raw, 1, link, b"")
    call(cluster.call_at, 1, cluster.heal)
    call(cluster.log_call, "pass")
    call(cluster.corrupt, 1, "TEA", "book")
    call(cluster.equivocate, 1, 2)
    disturb(call, cluster)
    call(cluster.sleep, 1)
    call(cluster.wake, 1)
    call(cluster.is_cut, 0, 1)
    call(cluster.crash, 1)
    call(cluster.restart, 1, "lost")
    call(cluster.leave, 1)
    call(cluster.restart_with_new_key, 1)
    cluster.leave(0)
    call(cluster.continue_network, 0, words=[call(cluster.last_word, 0)])
    call(cluster.transcript)


def gossipers(call):
    cluster = call(gb.sim.Cluster, GENESIS, peers=2, gossiper=gb.sim.Gossiper, repair=False)
    cluster.run_for(1)
    cluster.submit(0, BUY)
    gossiper = call(cluster.gossiper_of, 0)
    sent = []
    cluster.on_message(sent.append)
    call(gossiper.push, 1, gb.sim.EntryRef(0, 0))
    call(gossiper.send, [1], "hello", [2, "three"])
    call(gossiper.after, 1, int)
    call.note([(message.receiver, message.kind, message.data) for message in sent])


async def live_cluster(call):
    options = {"dialable": [0], "store": "memory", "store_delay": (0, 0), "seed": 1}
    async with call(
        testing.open_cluster, GENESIS, 2, witnesses=1, programs={0: idle}, **options
    ) as cluster:
        call(cluster.runs_program, 0)
        call(cluster.start_soon, 0, idle, None)
        await call(cluster.wait_until_recovered, 9)
        await call(cluster.wait_until_converged, 9)
        call(cluster.sleep, 1)
        call(cluster.wake, 1)
        await call(cluster.crash, 1)
        await call(cluster.restart, 1, "lost")
        await call(cluster.leave, 1)
        await call(cluster.restart_with_new_key, 1)
        call(cluster.remove, 1)
        disturb(call, cluster)
        call.note(str(cluster.timeline))


def disturb(call, cluster):
    call(cluster.partition, [0], [1])
    call(cluster.set_dialable, 1, False)
    call(cluster.set_clock_offset, 1, 2)
    call(cluster.set_store_failing, 1, False)


async def idle(peer):
    pass


async def peers(call):
    async with call(gb.open_peers, GENESIS, 1, seed=1, witnesses=1) as (peer,):
        receipt = await call(peer.submit, BUY, client_id=1)
        await call(peer.place, [SELL, SELL], client_id=2)
        await call(peer.receipts, 1)
        await call(peer.ledger, "TEA", 0, limit=1, since=0)
        await call(peer.final_fills, (await peer.final_fills(limit=1)).cursor, limit=1)
        call(peer.order, receipt.order_id)
        call(peer.outcome, receipt.command_id)
        call(call(peer.book, "TEA").depth, 9)
        call(peer.depth, "TEA", 9)
        call(peer.trades, "TEA", 9)
        call(peer.fills, "TEA", 9, since=0)
        call(peer.orders, "TEA", closed=True, last=9)
        for read in (peer.commands, peer.history, peer.exposure, peer.available):
            call(read, "TEA")
        for read in (peer.position, peer.position_since, peer.final_position):
            call(read, "TEA")
        for read in (peer.position, peer.available):
            call(read, "TEA", peer.peer_id.hex())
        async with call(peer.subscribe, "TEA", buffer=9, since=0) as updates:
            call.note(await anext(updates))
        async with call(peer.events, buffer=9) as events:
            call.note(events)
        await call(peer.cancel_orders, "TEA")
        await call(peer.withdraw_approvals, "TEA")
        await peer.approve(gb.ListMarket(gb.Market("TEA", closes=gb.HALTED)))
        await call(peer.wait_until_closed, "TEA")
        await call(peer.wait_until_listed, "TEA")
        await call(peer.bill, "TEA", 0, end=0, member=peer.peer_id.hex())
        call(peer.join, "elsewhere")
    async with gb.open_peers(STALL, 1, seed=1) as (peer,):
        await peer.submit(gb.LimitOrder("ITEM/a", "buy", price=1, quantity=1))
        call(peer.symbols, "ITEM/*")


async def stores_and_transports(call):
    network = call(gb.MemoryNetwork, seed=1)
    call(call(network.transport, "ann").parse_address, "ben")
    call(network.set_dialable, "ann", False)
    call(network.partition, ["ann"], ["ben"])
    call(call(gb.TlsTransport, "127.0.0.1:0", advertise="127.0.0.1:1").parse_address, "[::1]:1")
    call(gb.MemoryStore, write_s=1)
    checkpoint = f"1:{bytes(32).hex()}"
    call(gb.SqliteStore, "store", keep="all", checkpoint=checkpoint)
    joining = {"transport": network.transport(), "bootstrap": ["ben"], "checkpoint": checkpoint}
    async with call(gb.open_peer, CLUB, KEYPAIR, **joining) as peer:
        call.note(peer)
    async with call(gb.open_peer, GENESIS, KEYPAIR, name="ann") as peer:
        call.note(peer.name_of(peer.peer_id))
    async with call(
        gb.open_peer, CLUB, KEYPAIR, store="store", keep="all", seed=1, alone=True
    ) as peer:
        await peer.place(BUY)
    call(gb.continue_network, "store", "next", words=[call(gb.last_word, "store", KEYPAIR)])
    call.note(sorted(Path().iterdir()))


async def services(call):
    Path("token").write_text("secret")
    token = call(web.load_token, "token")
    allowed = {"allowed_hosts": ["localhost"], "allowed_origins": ["http://localhost"]}
    async with (
        gb.open_peer(CLUB, KEYPAIR) as peer,
        call(web.serve, peer, "127.0.0.1", 0, token=token, **allowed) as url,
        call(metrics.serve, peer, "127.0.0.1", 0) as address,
    ):
        call.note(re.sub(r":\d+", "", f"{url} {address}"))


async def folders(call):
    addresses = {"listen": "127.0.0.1:0", "advertise": None}
    async with call(gb.start_market, "ann", name="ann", **addresses) as ann:
        invitation = call(ann.invite, uses=1, name="bob")
        call.results.pop()  # it is random
        async with call(gb.join_market, invitation, "bob", listen="127.0.0.1:0", name="bob") as bob:
            call.note(sorted(bob.all_names.values()))
        call(ann.revoke, invitation)
    async with call(gb.open_folder, "bob", listen="127.0.0.1:0") as bob:
        call.note(sorted(bob.all_names.values()))


def studies(call):
    scenario = {"peers": 2, "follow": 1, "seeds": 1}
    found = call(experiments.run, scenario, results="results", jobs=1, dask=None)
    call(found.summary, "all_s")
    call(found.summary, "all_s", x="hops")
    call(found.figure, "all.svg", y="all_s")
    call(experiments.diagram, [message(news(run_of(0, 0)))], "run.svg", entry=(0, 0))


SCRIPTS = (
    studies,
    folders,
    networks,
    values,
    faults_and_adversaries,
    schedules,
    simulator,
    gossipers,
    live_cluster,
    peers,
    stores_and_transports,
    services,
)

# ---------------------------------------------------------------- tests


def as_enum(value):
    """Unlike in StrEnum and IntEnum, such a member does not even format as its value."""
    return Enum("Choice", {"ONLY": value}, type=type(value), module=__name__).ONLY


def as_numpy(value):
    """An integer gets the smallest type, so that arithmetic on it overflows."""
    return pytest.importorskip("numpy").min_scalar_type(value).type(value)


@pytest.mark.long
@pytest.mark.parametrize("convert", [as_enum, as_numpy])
@pytest.mark.parametrize("script", SCRIPTS)
def test_other_types_give_the_same_results_and_are_not_stored(script, convert):
    assert run(script, convert).results == run(script, None).results


@pytest.mark.long
def test_scripts_pass_every_public_number_and_string():
    exempt = set(" ".join(EXEMPT.values()).split())
    expected = {
        (function.__qualname__, name)
        for function in public_functions()
        if not exempt & {function.__qualname__, function.__qualname__.partition(".")[0]}
        for name in scalar_parameters(function)
    }
    assert {("Cluster", "peers"), ("PeerView.fills", "since"), ("Funds", "cash")} <= expected
    assert expected.difference(*[run(script, None).passed for script in SCRIPTS]) == set()


def test_standard_enums_become_plain_and_bools_stay_bools():
    given = [IntEnum("Number", "ONE").ONE, {StrEnum("Side", "BUY").BUY}, (True, 1.0)]
    assert repr(plain(given)) == "[1, {'buy'}, (True, 1.0)]"


@pytest.mark.long  # only the long tests have NumPy
def test_numpy_bools_floats_and_times_are_refused_as_integers():
    numpy = pytest.importorskip("numpy")
    assert repr(plain([numpy.arange(2), numpy.float32(0.5)])) == "[[0, 1], 0.5]"
    for value in (True, numpy.True_, numpy.float64(1), numpy.timedelta64(1, "ns")):
        with pytest.raises(gb.UsageError, match="give the index of a peer"):
            testing.peer_key(value)
        with pytest.raises(gb.InvalidCommand, match="quantity is"):
            gb.MarketOrder("TEA", "buy", quantity=value)


# ---------------------------------------------------------------- harness


class Caller:
    """Calls functions with converted arguments, and records the parameters and the results."""

    def __init__(self, convert):
        self.convert = convert
        self.passed, self.results, self.objects = set(), [], []

    def __call__(self, function, /, *arguments, **options):
        names = inspect.signature(function).bind(*arguments, **options).arguments
        self.passed |= {(function.__qualname__, name) for name in names}
        self.objects.append(getattr(function, "__self__", None))
        options = {name: self._converted(value) for name, value in options.items()}
        result = function(*self._converted(arguments), **options)
        return self._awaited(result) if inspect.iscoroutine(result) else self.note(result)

    def note(self, result):
        self.objects.append(result)
        if not type(result).__module__.startswith("hypothesis"):  # those are drawn from instead
            self.results.append(re.sub(r" at 0x\w+", "", repr(result)))
        return result

    async def _awaited(self, coroutine):
        return self.note(await coroutine)

    def _converted(self, value):
        if isinstance(value, gb.OrderId):
            return gb.OrderId(*map(self._converted, value))
        if type(value) in (list, tuple):
            return type(value)(map(self._converted, value))
        if type(value) is dict:
            return dict(map(self._converted, value.items()))
        return self.convert(value) if self.convert and type(value) in (int, str) else value


@cache
def run(script, convert):
    call = Caller(convert)
    with TemporaryDirectory() as folder, chdir(folder):
        if script in (services, folders):  # their threads need real time
            trio.run(script, call)
        elif inspect.iscoroutinefunction(script):
            assert run_deterministically(partial(script, call), seed=0, limit_s=600)
        else:
            script(call)
    check_plain(call.objects)
    call.objects.clear()
    return call


def check_plain(objects):
    """Check that no converted value is reachable through containers and gossipbook's objects."""
    waiting, seen = [(objects, "results")], set()
    while waiting:
        value, path = waiting.pop()
        module = type(value).__module__
        assert module not in (__name__, "numpy"), f"{path} holds {value!r}"
        is_container = isinstance(value, list | tuple | dict | set | frozenset)
        if id(value) not in seen and (is_container or module.startswith("gossipbook")):
            seen.add(id(value))
            path += f" > {type(value).__name__}"
            waiting += [(item, path) for item in gc.get_referents(value)]


def public_functions():
    """Yield the functions, constructors and methods that users call. Those of `aio` are omitted,
    since they pass their arguments on to these.
    """
    for module in set(MODULES) - {"gossipbook.aio"}:
        for name in import_module(module).__all__:
            value = getattr(import_module(module), name)
            if inspect.isfunction(value):
                yield value
            elif inspect.isclass(value) and not getattr(value, "_is_protocol", False):
                is_received = (
                    issubclass(value, Exception)
                    or tuple in value.__bases__
                    or value.__module__.endswith("events")
                    or any(path.endswith(f".{name}") for path in PRIVATE_CONSTRUCTORS)
                )
                if not is_received:
                    yield value
                for member, method in inspect.getmembers(value, inspect.isroutine):
                    if isinstance(method, cached_property):
                        continue  # a routine to `inspect`, but it takes no argument
                    if member[0] != "_" and "gossipbook" in (
                        getattr(method, "__module__", "") or ""
                    ):
                        yield method


def scalar_parameters(function):
    """Return the names of the parameters whose type includes a number or a string."""
    scalar = r"\b(int|float|str|Literal|DecimalLike|Side|TimeInForce|StoreKind)\b"
    return [
        name
        for name, parameter in inspect.signature(function).parameters.items()
        if re.search(scalar, str(parameter.annotation).partition("Callable")[0])
    ]
