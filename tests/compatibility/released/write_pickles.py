"""Writes a release's pickles, each with the JSON of the values that the release reads from it.

    definitions   networks, markets, commands and membership changes
    results       every type that a peer returns
    events        book events, updates and peer events
    testing       a schedule with every step and fault of ``gossipbook.testing``
    simulation    settings, messages and counts of simulated runs
    aggregates    each class in the middle of a stream, and the rest of that stream

Each pickle is a dict of values by name. ``freeze.py`` runs this module with the release's code.
"""

from __future__ import annotations

import pickle
from collections.abc import Iterable
from contextlib import AsyncExitStack
from datetime import UTC, datetime, timedelta
from pathlib import Path
from tempfile import mkdtemp
from typing import Any, NamedTuple, get_args

import trio
from compatibility.released.examples import peer_events
from compatibility.released.readout import readout, resume
from compatibility.released.surface import one_line_each
from compatibility.released.users_aggregates import Turnover, Volume
from compatibility.released.write import (
    CLUB,
    IDS,
    KEYS,
    LONG,
    MARKETS,
    OPEN,
    Desk,
    limit,
    run,
    write_packed,
)
from compatibility.released.write_ledgers import AUCTION, LOTS, PENDING_MARKET, REVISIONS
from compatibility.released.write_levels import CAPPED, GUILD
from support.trio_peers import drain_events

import gossipbook as gb
from gossipbook import sim, testing
from gossipbook.market_data import Aggregate, Candles, Depth, Positions, Windows
from gossipbook.testing.timeline import ProgramCounts

MARKET = "BTC-USD"
START = datetime(2026, 1, 1, tzinfo=UTC)
GENESIS = gb.Genesis(
    "pickles",
    MARKETS,
    {name: IDS[name] for name in ("alice", "bob", "mallory")},
    witnesses=[IDS["alice"], IDS["bob"]],
    checkpoint_every=12,
)
SCHEDULED = gb.Genesis(
    "scheduled",
    [gb.Market("TEA")],
    [testing.peer_key(index) for index in range(4)],
    checkpoint_every=12,
)


class Recording(NamedTuple):
    """The results and updates of Alice's peer."""

    results: dict[str, Any]
    updates: list[gb.Update]
    pruned_history: gb.Update


def write_pickles(folder: Path, scratch: Path) -> None:
    folder = folder / "pickles"
    folder.mkdir()
    recording = run(record, scratch)
    while not any(map(busts_a_trade, recording.updates)):  # the trade has won the race to a seal
        scratch = Path(mkdtemp(dir=scratch))
        recording = run(record, scratch)
    terms = GENESIS.changed(members=GENESIS.witnesses)  # without Mallory, who has forked
    continued = gb.continue_network(scratch / "alice.db", scratch / "next.network", terms)
    groups = {
        "definitions": definitions() | {"continued genesis": continued},
        "results": recording.results | run(results_with_terms),
        "testing": {"schedule": schedule()},
        "simulation": simulation() | sent_messages(),
        "events": events(recording),
    }
    for name, values in groups.items():
        loaded = write_pickle(folder / f"{name}.pickle.gz", values)
        report = {key: readout(value) for key, value in loaded.items()}
        (folder / f"{name}.json").write_text(one_line_each(report))

    loaded = write_pickle(folder / "aggregates.pickle.gz", aggregates(recording))
    report = {key: resume(*saved) for key, saved in loaded.items()}
    (folder / "aggregates.json").write_text(one_line_each(report))


def write_pickle(path: Path, values: dict[str, Any]) -> dict[str, Any]:
    """Pickle the values to ``path``, and return them unpickled again."""
    data = pickle.dumps(values)
    write_packed(path, data)
    return pickle.loads(data)


def definitions() -> dict[str, Any]:
    """Return the values that users construct themselves."""
    order_id = gb.OrderId(MARKET, IDS["alice"], 0, 0)
    return {
        "genesis": CLUB,
        "open genesis": OPEN,
        "market": MARKETS[1],
        "order id": order_id,
        "limit order": limit("sell", "64000.01", "0.5", post_only=True, expires=timedelta(hours=1)),
        "limit order with a date": limit("buy", "60000", "1", expires=LONG),
        "immediate order": limit("buy", "100", "1", time_in_force="ioc"),
        "market order": gb.MarketOrder(MARKET, "buy", quantity="0.1"),
        "replacement": gb.ReplaceOrder(order_id, price="64001", reduce_by="0.1", expires=LONG),
        "cancellation": gb.CancelOrder(order_id),
        "admit": gb.Admit(IDS["dave"], witness=False),
        "remove": gb.Remove(IDS["carol"]),
        "replace key": gb.Replace(IDS["bob"], IDS["erin"]),
        "list market": gb.ListMarket(gb.Market("SOL-USD", tick_size="0.01")),
        "genesis with terms": AUCTION,
        "revised genesis": AUCTION.with_revisions([PENDING_MARKET]),
        "market with terms": LOTS,
        "funds": gb.Funds(quantity="0.5", cash=20),
        "revisions": REVISIONS,
        "upgrade": gb.Upgrade(),
        "name": gb.Name(IDS["dave"], "Dávid"),
        "upgrade to level 2": gb.Upgrade(level=2),
        "demote": gb.Demote(IDS["bob"]),
        "market with a cap": CAPPED,
        "genesis with a cap": GUILD,
    }


def schedule() -> testing.Schedule:
    """Return a schedule for four witnesses of ``SCHEDULED``, in which each fault ends before the
    next begins. Peer 0 sells 3 at 7, reduces that to 2, and cancels what peer 1 leaves of it.
    """
    sell, buy = (
        gb.LimitOrder("TEA", side, price=7, quantity=quantity)
        for side, quantity in (("sell", 3), ("buy", 1))
    )
    steps: list[Any] = [
        testing.Submit(0, (sell,)),
        testing.Submit(0, (testing.ReplaceNth(0, reduce_by=1),)),
        testing.RunFor(1_000),
        testing.SubmitNowait(1, (buy,)),
        testing.RunFor(1_000),
        testing.Submit(0, (testing.CancelNth(0),)),
    ]
    faults = (
        testing.LinkQuality(gb.Link(latency=(0.01, 0.02), loss=0.1)),
        testing.Partition((3,), one_way=True),
        testing.Undialable(3),
        testing.Crash(3),
        testing.Leave(3),
        testing.ClockOffset(3, 1),
        testing.DiskFull(3),
        testing.Sleep(3),
        testing.Pause(3),
        testing.MarketListing(PENDING_MARKET),
        testing.Absence(3),
        testing.Join(),
        testing.Admission(5),
        testing.KeyLoss(3),
    )
    for number, fault in enumerate(faults):
        steps += [testing.Begin(fault), testing.RunFor(300)]
        steps += [testing.End(number)] if fault.lasts else []
    return testing.Schedule(4, gb.Link(), (0.001, 0.002), (0, 0), tuple(steps), witnesses=4)


def simulation() -> dict[str, Any]:
    return {
        "default config": gb.GossipConfig(),
        "config with a fanout": gb.GossipConfig(fanout=5, fair_share_delay_us=0),
        "TCP link": gb.Link(latency=(0.01, 0.02), loss=0.1, tcp=True),
        "trade with a rival": testing.TradeWithProgram(1, 2, 50, rival_percent=30),
        "schedule with a seed": testing.Schedule(3, seed=7),
        "schedule with a reaction time": testing.Schedule(3, reaction_ms=5_000),
        "run until a submit": testing.RunFor(300, until="submit", program=1),
        "race for new orders": testing.RaceProgram(1, 2, percent=50, new_orders=True),
        "end with a catch-up": testing.End(0, catch_up=True),
        "program counts": ProgramCounts(fills=4, final_fills=3, rollbacks=2, lost_fills=1),
    }


def sent_messages() -> dict[str, sim.SentMessage]:
    """Return the push of peer 1's first entry, and a gossiper's message that names this entry."""

    class Announcer(sim.Gossiper):
        def on_entry(self, entry: sim.EntryRef, sender: int | None, hops: int) -> None:
            self.push(self.links, entry)
            self.send(self.links, "have", (entry, hops))

        def on_message(self, sender: int, kind: str, value: Any) -> None:
            pass

    cluster = sim.Cluster(OPEN, peers=2, gossiper=Announcer)
    cluster.run_for(2)
    sent: list[sim.SentMessage] = []
    cluster.on_message(sent.append)
    cluster.submit(1, limit("buy", "100", "1"))
    cluster.run_until_converged()
    return {
        "push": next(message for message in sent if message.entries),
        "message of a gossiper": next(message for message in sent if message.value),
    }


async def record(scratch: Path) -> Recording:
    """Record a session with every order outcome, a fork, a busted trade, and enough checkpoints to
    prune history.
    """
    async with AsyncExitStack() as stack:
        desk = Desk(GENESIS, scratch, stack)
        alice = await desk.open("alice", store=scratch / "alice.db")
        bob = await desk.open("bob")
        stream = await stack.enter_async_context(alice.subscribe(MARKET))
        await desk.fork("mallory", alice)
        await desk.all_kinds(alice, bob)

        await desk.submit(alice, limit("sell", "63000", "1"))
        await gb.wait_until_equal([alice, bob])
        desk.network.partition(["alice"], ["bob"])
        await desk.submit(bob, limit("buy", "63000", "0.75"))
        await trio.sleep(0.1)
        await desk.submit(alice, limit("buy", "63000", "1", time_in_force="ioc"))
        desk.network.heal()
        await gb.wait_until_equal([alice, bob])
        await desk.all_kinds(alice, bob)

        results = await results_of(alice)
        return Recording(results, await drain_events(stream), alice.history(MARKET))


async def results_of(peer: gb.Peer) -> dict[str, Any]:
    """Return a sample result of each ``Peer`` method and property whose result is not made only of
    built-in types.
    """
    placed = await peer.place(limit("buy", "64100", "5", expires=LONG))
    await peer.approve(gb.Admit(IDS["dave"], witness=False))
    await peer.approve(gb.ListMarket(gb.Market("SOL-USD")))
    await trio.sleep(2)
    results = {
        "place": placed,
        "submit": placed.receipt,
        "order": peer.order(placed.order.order_id),
        "orders": peer.orders(closed=True, last=3),
        "outcome": peer.outcome(placed.receipt.command_id),
        "book": peer.book(MARKET),
        "final book": peer.book("ETH-USD", final=True),
        "depth": peer.depth(MARKET, 2),
        "trades": peer.trades(MARKET, 2),
        "fills": peer.fills(MARKET, 2),
        "commands": peer.commands(MARKET)[-4:],
        "position": peer.position(MARKET),
        "finality": peer.finality,
        "final_seals": list(peer.final_seals[-1:]),
        "witnesses": peer.witnesses,
        "membership": peer.membership,
        "listings": peer.listings,
        "proofs": peer.proofs(),
        "links": peer.links(),
        "statistics": peer.statistics(),
    }
    assert all(results.values()) and placed.fills and peer.membership.proposals, results
    return results


async def results_with_terms() -> dict[str, Any]:
    """Return the results that concern the ledger, market terms, approvals and a stall."""
    genesis = gb.Genesis("terms", [LOTS, CAPPED], {name: IDS[name] for name in ("alice", "bob")})
    async with gb.open_peers(genesis, 2, keypairs=[KEYS["alice"], KEYS["bob"]]) as (alice, bob):
        for peer, side in ((alice, "sell"), (bob, "buy")):
            await peer.place(gb.LimitOrder("LOTS", side, price=90, quantity=2))
        results = {
            "rejection": await bob.place(gb.LimitOrder("LOTS", "sell", price=90, quantity=3)),
            "rejection by a cap": await bob.place(
                [gb.LimitOrder("CAPPED", "sell", price=9, quantity=1)] * 3
            ),
            "available": bob.available("LOTS"),
            "book with terms": bob.book("LOTS"),
            "ledger": await bob.ledger("LOTS"),
            "ledger of a member": await bob.ledger("LOTS", member=bob.peer_id),
            "upgrade": bob.upgrade,
            "reachability": alice.reachability,
            "sync_progress": gb.SyncProgress(12, received_bytes=1_000, total_bytes=4_000),
        }
        async with bob.events() as events:
            await alice.approve(gb.Demote(bob.peer_id))
            await trio.sleep(1)
            results["request for approval"] = next(
                event
                for event in await drain_events(events)
                if isinstance(event, gb.ApprovalRequested)
            )
    async with gb.open_peer(genesis, KEYS["alice"], alone=True) as alice:
        await trio.sleep(15)
        results["stall"] = alice.stall
    assert all(results.values()), results
    return results


def events(recording: Recording) -> dict[str, Any]:
    updates = [*recording.updates, recording.pruned_history]
    examples = [event for update in updates for event in update.events] + peer_events(GENESIS)
    by_class = {type(event): event for event in examples}
    assert by_class.keys() == {*get_args(gb.Event), *get_args(gb.PeerEvent)}
    assert recording.pruned_history.forgotten is not None
    return {kind.__name__: event for kind, event in by_class.items()} | {
        "Update with a busted trade": next(filter(busts_a_trade, updates)),
        "Update with final events": next(update for update in updates if update.final),
        "Update after pruning": recording.pruned_history,
    }


def aggregates(recording: Recording) -> dict[str, tuple[Aggregate[Any], list[gb.Update]]]:
    """Return each aggregate just before one of its trades is busted, with the remaining updates."""
    updates = recording.updates
    cut = next(index for index, update in enumerate(updates) if busts_a_trade(update))
    last_trade = max(index for index in range(cut) if trades_in(updates[index].events))
    recent_candles = Candles("1s")
    trades = [trade for update in updates for trade in trades_in(update.events)]
    recent_candles.forget(trades[0].time)
    saved: dict[str, Aggregate[Any]] = {
        "Candles": Candles("1m"),
        "Candles after forget": recent_candles,
        "Depth": Depth(),
        "Positions": Positions(),
        "Windows": Windows(timedelta(seconds=2), Turnover),
        "subclass of Aggregate": Volume(),
    }
    for aggregate in saved.values():
        aggregate.set_time(START)
        for update in updates[:last_trade]:
            aggregate.feed(update)
        # Unlike ``feed``, this leaves changes pending, which the pickle has to preserve.
        for update in updates[last_trade:cut]:
            assert not update.undone
            for event in update.events:
                aggregate.add(event)
    return {name: (aggregate, updates[cut:]) for name, aggregate in saved.items()}


def busts_a_trade(update: gb.Update) -> bool:
    return bool(trades_in(update.undone))


def trades_in(events: Iterable[gb.Event]) -> list[gb.Trade]:
    return [event for event in events if isinstance(event, gb.Trade)]
