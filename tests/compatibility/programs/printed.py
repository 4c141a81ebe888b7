"""The schema of the command line's JSON output: the keys of each answer, and their types.

``printed`` makes two peers trade, runs every prompt command and every subcommand that prints JSON,
and describes each kind of answer: ``{"> buy": {"order.price": "string", ...}, ...}``.
"""

from __future__ import annotations

import io
import json
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping
from contextlib import chdir, redirect_stdout
from dataclasses import replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import trio
from click.testing import CliRunner
from compatibility.programs.peer_events import peer_events
from compatibility.released.write import command, run

import gossipbook as gb
from gossipbook.cli.app import gossipbook
from gossipbook.cli.prompt.control_socket import answer_clients
from gossipbook.cli.prompt.pipe import Pipe
from gossipbook.cli.prompt.session import Session

Keys = dict[str, str]
"""The type of the value at each path, such as ``trades[].price``."""

ALICE, BOB, CAROL, DAVE = (gb.Keypair.from_seed(bytes([number]) * 32) for number in (1, 2, 3, 4))
GENESIS = gb.Genesis(
    "printed",
    [gb.Market("ONE"), gb.Market("TWO")],
    {"alice": ALICE.peer_id, "bob": BOB.peer_id},
    witnesses=[ALICE.peer_id],
    checkpoint_every=4,
)
SIDES = "sell", "buy"
CASE = """\
{"op": "case", "name": "two orders"}
{"op": "limit", "id": 1, "side": "sell", "price": 5, "qty": 3, "tif": "gtc"}
{"op": "limit", "id": 2, "side": "buy", "price": 5, "qty": 1, "tif": "gtc"}
{"op": "check", "new_trades": [[2, 1, 5, 1]]}
"""
CONVERSATION = f"""\
bob    wait peers 1
alice  sell 10 50
alice  buy 1 40 in TWO for 10m id 7
bob    wait entries 2
bob    buy 4 51
alice  wait trades 1
alice  wait equal
alice  health
alice  wait seconds 0.5
alice  order 1
alice  orders
alice  orders all
alice  trades
alice  ledger
alice  position
alice  position final in ONE
alice  fills
alice  final-fills
alice  bill
alice  last-id
alice  symbols
alice  market ONE
alice  markets
bob    buy 1 45
alice  wait entries 4
alice  book
alice  replace 1 price 52
alice  cancel all
alice  peers
alice  admit {CAROL.peer_id.hex()} no-witness
alice  members
alice  remove {CAROL.peer_id.hex()}
alice  replace-key bob {DAVE.peer_id.hex()}
alice  wait seconds 1
alice  news
alice  join nowhere
alice  rejoin
alice  status
alice  whoami
alice  help buy
alice  buy nothing
alice  name {DAVE.peer_id.hex()} dave
"""
AFTER_CONTINUATION = "alice  network current.network"
TWO_WITNESSES = GENESIS.changed(witnesses=[ALICE.peer_id, BOB.peer_id], checkpoint_every=1_000)
APPROVALS = f"""\
bob    wait caught-up
alice  sell 1 50 ioc
alice  wait closed 1
alice  admit {CAROL.peer_id.hex()} no-witness
alice  list THREE tick 0.5 lot 2
alice  wait seconds 1
bob    members
bob    news
bob    list THREE tick 0.5 lot 2
alice  demote bob
"""
TERMS = """\
alice  list TWO quantity 5 cash 500 opens 2000-01-31T09:00Z closes 2130-01-31T09:00Z
alice  terms TWO
alice  funds
alice  sell 6 50 in TWO
alice  halt TWO
alice  sell 1 50 in TWO
alice  markets
alice  reopen TWO
alice  withdraw TWO
alice  news
"""
WITNESS_OFFLINE = """\
alice  buy 1 40
alice  wait seconds 20
alice  status
alice  members
alice  health
"""
INVITATIONS = """\
alice  invite fay
alice  invite bob lost-key
alice  revoke
alice  revoke all
"""


def printed() -> dict[str, Keys]:
    """Return the keys of each prompt answer, each notification, and each subcommand's report."""
    found = dict[str, list[Any]]()
    with TemporaryDirectory() as folder, chdir(folder):
        store = Path("alice.db")
        answers = run(_converse, GENESIS, CONVERSATION, store)
        found |= _reports(store)
        continued = gb.continue_network(store, "next.network")
        answers += run(_converse, continued, AFTER_CONTINUATION, store)
        answers += run(_converse, TWO_WITNESSES, APPROVALS, Path("approvals.db"))
        answers += run(_converse, GENESIS, TERMS, Path("terms.db"))
        answers += run(_converse_alone)
        answers += trio.run(_invite)
        found |= trio.run(_ask)
    news = [notice for answer in answers for notice in answer.pop("news", ())] + run(_rare_news)
    for notice in news:
        found.setdefault(f"news: {notice['kind']}", []).append(notice)
    for answer in answers:
        found.setdefault(f"> {answer.get('command', 'what is wrong')}", []).append(answer)
    return {name: keys(answers) for name, answers in found.items()}


def _reports(store: Path) -> dict[str, list[Any]]:
    """Run the commands that need no running peer, in the current folder."""
    Path("case").write_text(CASE)
    _run("record", store, "--output", "tape")
    scenario = ("--peers", "4", "--orders", "20")
    # In a subprocess, because it installs signal handlers.
    demo = command("demo", "--json", "--page", "story.html", *scenario)
    return {
        "$ gossipbook audit": [_run("audit", store, "--json")],
        "$ gossipbook trades": [_run("trades", store, "--json")],
        "$ gossipbook trades --net": [_run("trades", store, "--json", "--net", "--member", "bob")],
        "$ gossipbook members": [_run("members", store, "--json")],
        "$ gossipbook replay TAPE": [_run("replay", "tape", "--json")],
        "$ gossipbook replay CASES": [_run("replay", "case", "--json", "--peers", 3)],
        "$ gossipbook simulate": [_run("simulate", "--json", *scenario)],
        "$ gossipbook demo": [json.loads(demo)],
    }


def _run(*arguments: object, exit_code: int = 0) -> Any:
    """Run a subcommand, and return its parsed output if it has --json."""
    result = CliRunner().invoke(gossipbook, [str(argument) for argument in arguments])
    assert result.exit_code == exit_code, result.output
    return json.loads(result.stdout) if "--json" in arguments else None


async def _converse(genesis: gb.Genesis, conversation: str, store: Path) -> list[dict[str, Any]]:
    """Type a list of commands at the prompts of two linked peers, and return every answer."""
    network = gb.MemoryNetwork()
    to_alice, to_bob = network.transport("alice"), network.transport("bob")
    async with (
        gb.open_peer(genesis, ALICE, store=store, transport=to_alice, alone=True) as alice,
        gb.open_peer(genesis, BOB, transport=to_bob, bootstrap=["alice"], alone=True) as bob,
    ):
        prompts = {"alice": Session(alice, str(store)), "bob": Session(bob)}
        return await _answers(prompts, conversation)


async def _converse_alone() -> list[dict[str, Any]]:
    """Return the answers of a peer whose fellow witness is offline."""
    async with gb.open_peer(TWO_WITNESSES, ALICE) as alice:
        return await _answers({"alice": Session(alice)}, WITNESS_OFFLINE)


async def _invite() -> list[dict[str, Any]]:
    """Return the answers of a witness that guests could dial. It listens, so time is real."""
    async with (
        gb.open_peer(GENESIS, ALICE, transport=gb.TlsTransport("127.0.0.1:0")) as alice,
    ):
        return await _answers({"alice": Session(alice)}, INVITATIONS)


async def _answers(prompts: Mapping[str, Session], conversation: str) -> list[dict[str, Any]]:
    """Give each line to the prompt that it names, and return the JSON that is printed."""
    answers = list[dict[str, Any]]()
    async with trio.open_nursery() as nursery:
        for prompt in prompts.values():
            nursery.start_soon(prompt.news.watch)
        for line in conversation.splitlines():
            speaker, _, words = line.partition(" ")
            with redirect_stdout(io.StringIO()) as stdout:
                await Pipe(None, as_json=True).answer(prompts[speaker], _single_line(words.strip()))
            answers.append(json.loads(stdout.getvalue()))
        nursery.cancel_scope.cancel()
    return answers


async def _ask() -> dict[str, list[Any]]:
    """Return the answers of ``gossipbook ask``. It uses a socket, so this runs in real time."""
    store = "asked.db"
    ask = partial(_run, "ask", store, "--json")
    async with (
        gb.open_peer(GENESIS, ALICE, store=store, alone=True) as peer,
        answer_clients(peer, store),
    ):
        placed = await trio.to_thread.run_sync(ask, "buy", 1, 40, "in", "ONE")
        refused = await trio.to_thread.run_sync(partial(ask, "buy", "nothing", exit_code=1))
    return {"$ gossipbook ask": [placed], "$ gossipbook ask, failing": [refused]}


async def _rare_news() -> list[dict[str, Any]]:
    """Return the prompt's notifications for events that the scripted commands do not cause."""
    async with gb.open_peer(GENESIS, ALICE) as peer:
        await peer.place([gb.LimitOrder("ONE", side, price=5, quantity=1) for side in SIDES])
        unknown = await peer.submit(gb.CancelOrder(gb.OrderId("ONE", peer.peer_id, 99, 0)))
        (trade,) = peer.trades("ONE")
        pruned_trade = replace(trade, command_id=trade.command_id._replace(index=99))
        accepted = peer.outcome(trade.maker)
        updates = [
            gb.Update("ONE", 0, undone=(trade,), events=()),
            gb.Update("ONE", 0, undone=(), events=(peer.outcome(unknown.command_id),)),
            gb.Update("ONE", 0, undone=(), events=(trade,) * 100),
            gb.Update("ONE", 0, undone=(pruned_trade,), events=()),
            gb.Update("ONE", 0, undone=(accepted,), events=(accepted,)),
        ]
        news = Session(peer).news
        notices = [notice for update in updates for notice in news.of_market(update)]
        notices += [notice for event in peer_events(GENESIS) for notice in news.of_peer(event)]
    return [{"kind": notice.kind, **notice.fields} for notice in notices]


async def _single_line(line: str) -> AsyncIterator[str]:
    yield line


def keys(answers: Iterable[Any]) -> Keys:
    """Return the type at every path of these answers. List indexes are omitted from paths."""
    found = Keys()
    for answer in answers:
        for path, kind in _paths(answer, ""):
            if kind != "null" or path not in found:
                found[path] = kind
    return found


def _paths(value: Any, path: str) -> Iterator[tuple[str, str]]:
    match value:
        case dict():
            for key, item in value.items():
                yield from _paths(item, f"{path}.{key}".removeprefix("."))
        case list():
            yield path, "list"
            for item in value:
                yield from _paths(item, f"{path}[]")
        case None:
            yield path, "null"
        case bool():
            yield path, "true or false"
        case str():
            yield path, "string"
        case _:
            yield path, "number"
