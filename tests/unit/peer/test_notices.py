"""What a program prints unasked: whom to call in a stall, a missing autopilot, and a fork."""

import io
import json
import logging
import shutil
import subprocess
from contextlib import asynccontextmanager, redirect_stderr
from functools import partial
from itertools import product
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import get_args

import pytest
import trio
from support.protocol_driver import key
from support.task_backends import TaskTransport
from support.trio_peers import as_generated, drain_events
from support.unconfigured import use_log_handlers
from support.virtual_time import run_in_virtual_time, virtual_time

import gossipbook as gb
from gossipbook.cli.prompt.session import Session
from gossipbook.gossip.interface import StallCause
from gossipbook.peer import causes
from gossipbook.services.health import warnings
from gossipbook.services.json_fields import stall_fields

pytestmark = pytest.mark.long

KEYS = {name: key(number) for number, name in enumerate(["ann", "bob", "dan", "eve"], 1)}
MEMBERS = {name: keypair.peer_id for name, keypair in KEYS.items()}
TEA = gb.Market("TEA")
GENESIS = gb.Genesis("club", [TEA], MEMBERS, witnesses=[MEMBERS["dan"]], quorum="majority")
ORDER = gb.LimitOrder("TEA", "buy", price=5, quantity=1)
OMITTED = "restart it with --autopilot"


def member(transport, name, *bootstrap, genesis=GENESIS, **options):
    options |= {"transport": transport(name), "bootstrap": bootstrap, "alone": True}
    return gb.open_peer(genesis, KEYS[name], **options)


def users_transport():
    return partial(TaskTransport, gb.MemoryNetwork())


@asynccontextmanager
async def morning(transport, stderr=None, *, handlers=(), **options):
    """Yield Bob, whose order has waited for a minute beside Ann. No witness has returned."""
    use_log_handlers(*handlers)
    with redirect_stderr(stderr):
        async with (
            member(transport, "ann", **options),
            member(transport, "bob", "ann", **options) as bob,
        ):
            with trio.move_on_after(60):
                await bob.place(ORDER)
            yield bob


@virtual_time
async def test_only_the_waiting_program_is_told_once_for_each_stall():
    transport, stderr = users_transport(), io.StringIO()
    async with morning(transport, stderr) as bob:
        assert stderr.getvalue().count("\n") == 1
        async with member(transport, "dan", "ann"):
            await bob.place(ORDER)
        await bob.submit(ORDER)
        await trio.sleep(60)
        first, second = stderr.getvalue().splitlines()
    assert "dan is away" in first and "dan is away" in second


@virtual_time
async def test_program_that_finds_nobody_and_cannot_sign_is_told_after_a_while():
    transport, stderr = users_transport()("bob"), io.StringIO()
    use_log_handlers()
    with redirect_stderr(stderr):
        async with gb.open_peer(GENESIS, KEYS["bob"], transport=transport, alone=False) as bob:
            for wait_s, line_count in [(10, 0), (60, 1)]:
                with trio.move_on_after(wait_s):
                    await bob.place(ORDER, client_id=1, retry=True)
                assert stderr.getvalue().count("dan is away") == line_count


@virtual_time
async def test_stall_is_not_printed_with_logging_or_on_a_simulated_network():
    stderr = io.StringIO()
    async with morning(gb.MemoryNetwork().transport, stderr) as bob:
        assert bob.stall
    handlers = [logging.StreamHandler(io.StringIO())]
    async with morning(users_transport(), stderr, handlers=handlers) as bob:
        assert bob.stall
    assert not stderr.getvalue()


@virtual_time
async def test_peer_survives_a_closed_or_missing_stderr(capsys):
    closed = io.StringIO()
    closed.close()
    for stderr in (closed, None):
        async with morning(users_transport(), stderr) as bob:
            assert await bob.submit(ORDER)
    assert not capsys.readouterr().out


@virtual_time
async def test_status_names_the_missing_witnesses_and_blames_no_link():
    genesis = GENESIS.changed(witnesses=[MEMBERS["dan"], MEMBERS["eve"]])
    async with morning(users_transport(), genesis=genesis) as bob:
        lines = [line.text for line in (await Session(bob).answer("status")).lines]
        named = [line.split()[2] for line in lines if line.startswith("not voting")]
        assert sorted(named) == ["dan", "eve"]
        assert not warnings(bob)


@pytest.mark.skipif(shutil.which("node") is None, reason="needs Node.js")
def test_page_names_the_missing_witness_with_or_without_a_link():
    async def stall():
        async with morning(users_transport()) as bob:
            return stall_fields(bob)

    linked = {"caught_up": True, "links": [{}], "finality": {}, "stall": run_in_virtual_time(stall)}
    peers = [linked, linked | {"caught_up": False}, linked | {"caught_up": False, "links": []}]
    for text, is_warning in page_standings(peers):
        assert is_warning and "Not final: " in text and "the host dan is away" in text
        assert "`join`" not in text


@pytest.mark.skipif(shutil.which("node") is None, reason="needs Node.js")
def test_page_says_that_the_host_is_away_where_that_is_no_stall():
    finality = {"present": 0, "unlinked": 0, "needed": 1}
    ((text, _),) = page_standings([{"caught_up": True, "links": [{}], "finality": finality}])
    assert text.startswith("Not final: the host is away, and orders count when it returns.")


@pytest.mark.skipif(shutil.which("node") is None, reason="needs Node.js")
def test_page_tells_a_lone_guest_that_the_host_is_away():
    alone = {"links": [], "finality": {"present": 0, "witnesses": 1}}
    for text, _ in page_standings([alone, alone | {"stall": {"message": "0 witnesses"}}]):
        assert text.startswith("Cut off: the host is away, and orders count when it returns.")
        assert "witness" not in text


@pytest.mark.skipif(shutil.which("node") is None, reason="needs Node.js")
def test_page_keeps_a_name_with_dots_and_leaves_out_every_remedy():
    name, peers, expected = "Dr. J. Waite Jr.", [], []
    for cause in get_args(StallCause):
        for problem in "away", "lost votes", "last word":
            witness = gb.WitnessStatus(MEMBERS["dan"], problem)
            stall = gb.FinalityStalled(0, 1, (witness,), cause)
            fields = {"message": stall.tell(lambda _: name)}
            peers.append({"caught_up": True, "finality": {}, "stall": fields})
            diagnosis = f"{stall.cause_in_words}; {name} {witness.problem_in_words}"
            if problem == "away" and cause in ("offline", "no links"):
                diagnosis = f"the host {name} {witness.problem_in_words}"
            expected.append([f"Not final: {diagnosis}. New trades may be rolled back.", True])
    assert page_standings(peers) == expected


def page_standings(peers):
    program = 'import { describeStanding } from "./standing.js";'
    program += f"console.log(JSON.stringify({json.dumps(peers)}.map(describeStanding)))"
    command = ["node", "--input-type=module", "--eval", program]
    with TemporaryDirectory() as folder:
        shutil.copytree(Path(gb.__file__).parent / "services/web/page", folder, dirs_exist_ok=True)
        Path(folder, "package.json").write_text('{"type": "module"}')
        return json.loads(subprocess.check_output(command, cwd=folder, timeout=60))


@virtual_time
async def test_seals_from_before_a_stall_do_not_report_its_end():
    transport, store = gb.MemoryNetwork().transport, gb.MemoryStore()
    async with member(transport, "ann") as ann:
        async with member(transport, "dan", "ann", store=store):
            await ann.place(ORDER)
        await trio.sleep(5)
        async with member(transport, "bob") as bob, bob.events() as events:
            await bob.submit(ORDER)
            await trio.sleep(10)
            assert bob.stall
            bob.join("ann")
            await trio.sleep(2)
            assert bob.finality.seal == ann.finality.seal > 0
            assert not await drain_events(events, gb.FinalityResumed)
            async with member(transport, "dan", "ann", store=store):
                await bob.place(ORDER)
            assert len(await drain_events(events, gb.FinalityResumed)) == 1


@pytest.mark.parametrize("has_volunteer", [False, True])
@virtual_time
async def test_only_the_sole_witness_is_told_once_of_a_linked_volunteer(has_volunteer, caplog):
    transport = users_transport()
    async with (
        member(transport, "dan"),
        member(transport, "ann", "dan"),
        member(transport, "bob", "dan", autopilot=has_volunteer),
    ):
        await trio.sleep(30)
    assert caplog.text.count(OMITTED) == has_volunteer


async def see_two_forks(transport, witnesses=(), handlers=()):
    """Return what Ann's program prints when Bob and then Eve sign their first entries twice."""
    genesis, stderr = gb.Genesis("open", [TEA], witnesses=witnesses), io.StringIO()
    use_log_handlers(*handlers)
    with redirect_stderr(stderr):
        async with member(transport, "ann", genesis=genesis) as ann:
            for name, price in product(["bob", "eve"], [1, 2]):
                options = {"transport": transport(f"{name} {price}"), "alone": True}
                async with gb.open_peer(genesis, as_generated(KEYS[name]), **options) as forker:
                    forker._driver.log.explains_next_fork = False  # it shares Ann's stderr
                    await forker.submit(gb.LimitOrder("TEA", "buy", price=price, quantity=1))
                    forker.join("ann")
                    await trio.sleep(3)
            assert len(ann.proofs()) == 2
    return stderr.getvalue()


@virtual_time
async def test_first_fork_without_witnesses_is_printed():
    assert await see_two_forks(users_transport()) == (
        f"gossipbook: {MEMBERS['bob'].hex()[:8]} signed two conflicting versions of its log; its "
        "orders from number 1 on are void. This network has no witnesses, so anybody's past "
        "trades may have changed\n"
    )


@virtual_time
async def test_fork_is_only_logged_if_logging_is_configured():
    log = io.StringIO()
    assert not await see_two_forks(users_transport(), handlers=[logging.StreamHandler(log)])
    assert log.getvalue().count("past trades may have changed") == 1


@virtual_time
async def test_fork_is_not_printed_with_witnesses_or_in_a_simulation():
    assert "void" not in await see_two_forks(users_transport(), witnesses=[MEMBERS["dan"]])
    assert not await see_two_forks(gb.MemoryNetwork().transport)


@pytest.mark.parametrize(
    ("witnesses", "remedies"), [([], ["add a witness"]), (["dan"], ["Bring them"]), (["ann"], [])]
)
@virtual_time
async def test_large_unpruned_history_is_reported_once(witnesses, remedies, monkeypatch):
    monkeypatch.setattr(causes, "LARGE_HISTORY_BYTES", 100_000)
    genesis = gb.Genesis("club", [TEA], MEMBERS, witnesses=[MEMBERS[name] for name in witnesses])
    stderr = io.StringIO()
    use_log_handlers()
    with redirect_stderr(stderr):
        async with member(users_transport(), "ann", genesis=genesis) as ann:
            for expected in ([], remedies, remedies):
                await ann.submit([ORDER] * 100)
                await trio.sleep(45)
                lines = [line for line in stderr.getvalue().splitlines() if "GB of memory" in line]
                for line, remedy in zip(lines, expected, strict=True):
                    assert remedy in line and "docs/guides/witnesses.md" in line
