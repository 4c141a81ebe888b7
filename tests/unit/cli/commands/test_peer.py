"""`gossipbook peer`: options, startup, shutdown, services, and trading between processes."""

import gc
import logging
import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import ExitStack, asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio
from click.testing import CliRunner, Result
from support.repetition import distinct
from support.several_logs import TEA, bid
from support.trio_peers import keypair
from support.virtual_time import real_time, virtual_time

import gossipbook as gb
from gossipbook.cli.app import gossipbook
from gossipbook.cli.commands.join import join
from gossipbook.cli.commands.peer import metrics_at, page_at, run_peer
from gossipbook.cli.common.bot import trade_randomly
from gossipbook.cli.demo.processes import PeerProcess
from gossipbook.cli.prompt.control_socket import exchange, is_listening
from gossipbook.cli.prompt.pipe import Pipe

ROOT = Path(__file__).parents[4]
GENESIS = gb.Genesis("machines", [gb.Market("BTC-USD", tick_size="0.01")])
SOON_S = 20.0


@dataclass
class Files:
    """The options of `gossipbook peer` with a new network file and key."""

    folder: Path
    network: Path
    key: Path

    def run(self, *arguments: str) -> Result:
        store = str(self.folder / "one.db")
        given = ["--network", str(self.network), "--key", str(self.key), "--store", store]
        return CliRunner().invoke(gossipbook, ["peer", *given, *arguments])


@pytest.fixture
def files(tmp_path: Path) -> Files:
    network, key = tmp_path / "m.network", tmp_path / "one.key"
    GENESIS.save(network)
    keypair(1).save(key)
    return Files(tmp_path, network, key)


# ------------------------------------------------------------------ options


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--key", "nowhere.key"], "make one with `gossipbook keygen nowhere.key`"),
        (["--network", "nowhere"], "there is no network file 'nowhere'"),
        (["--rate", "5"], "--rate and --bot-seed require --bot random"),
        (["10.0.0.1:7000"], "to dial a peer, write --join before it"),
        (["--join", "10.0.0.1"], "'10.0.0.1' is not HOST:PORT"),
        (["--join", "a:1", "b"], "'b' is not HOST:PORT"),
        (["--listen", "7000"], "'7000' is not HOST:PORT"),
        (["--metrics", "nonsense"], "'nonsense' is not HOST:PORT"),
        (["--web-host", "market.test"], "need --web HOST:PORT"),
        (["--web-origin", "http://localhost:5173"], "need --web HOST:PORT"),
        (["--web-private"], "need --web HOST:PORT"),
        (["--advertise", "a:1"], "without listen"),
        (["--log-file", "no/such/folder/log"], "cannot be written"),
        (["--keep", "some"], "'some' is not one of 'recent', 'all'"),
        (["--keep-trades", "90"], "'90' is not a duration; write 30s, 10m, 2h or 1d"),
        (["--checkpoint", "latest"], "checkpoint='latest': give the `checkpoint` of another peer"),
        (["--log-level", "loud"], "'loud' is not one of 'debug', 'info', 'warning', 'error'"),
    ],
)
def test_invalid_option_exits_with_2_and_remedy(
    files: Files, arguments: list[str], message: str
) -> None:
    result = files.run(*arguments)
    assert result.exit_code == 2, result.output
    assert message in " ".join(result.stderr.split())


def test_join_warns_of_a_passed_on_option_whose_package_is_missing(monkeypatch) -> None:
    monkeypatch.setitem(sys.modules, "zeroconf", None)
    result = CliRunner().invoke(join, ["nonsense", "--as", "bob", "--lan"])
    assert "joins without discovery" in result.stderr and "invitation" in result.stderr


def test_error_for_missing_package_mentions_the_pip_extra(
    files: Files, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delitem(sys.modules, "gossipbook.services.lan", raising=False)
    monkeypatch.setitem(sys.modules, "zeroconf", None)
    result = files.run("--lan")
    assert result.exit_code == 2 and "zeroconf" in result.stderr and "'.[lan]'" in result.stderr


def test_non_member_error_includes_peer_id(files: Files) -> None:
    club = gb.Genesis("club", GENESIS.markets, members=[keypair(2).peer_id], witnesses=[])
    club.save(files.network, replace=True)
    result = files.run()
    assert result.exit_code == 2 and keypair(1).peer_id.hex() in result.stderr


# ------------------------------------------------------------------ start and end


def opening(**options: Any) -> Any:
    return gb.open_peer(GENESIS, keypair(1), transport=gb.MemoryNetwork().transport(), **options)


@pytest.mark.long
@real_time
async def test_sighup_stops_peer_unless_handled() -> None:
    async def front_end(peer: gb.Peer, startup_messages: Sequence[str]) -> None:
        for _ in range(2):
            os.kill(os.getpid(), signal.SIGHUP)
            await trio.sleep(0.05)

    hangups: list[str] = []
    with trio.fail_after(10):
        assert await run_peer(opening(), front_end) == signal.SIGHUP
        assert await run_peer(opening(), front_end, on_hangup=lambda: hangups.append("moved")) == 0
    assert hangups == ["moved", "moved"]


@pytest.mark.long
@virtual_time
async def test_bot_trades_while_prompt_runs() -> None:
    async def front_end(peer: gb.Peer, startup_messages: Sequence[str]) -> None:
        await trio.sleep(4)
        counts.append(peer.entry_count)

    counts: list[int] = []
    bot = partial(trade_randomly, rate_per_s=20.0, seed=3)
    assert await run_peer(opening(), front_end, bot=bot) == 0
    assert 40 < counts[0] < 130


@virtual_time
async def test_startup_output_shows_services_and_why_peer_cannot_sign() -> None:
    @asynccontextmanager
    async def metrics(peer: gb.Peer) -> AsyncIterator[str]:
        yield "metrics  http://127.0.0.1:9/metrics"

    async def front_end(peer: gb.Peer, startup_messages: Sequence[str]) -> None:
        messages.extend(startup_messages)

    messages: list[str] = []
    await run_peer(opening(bootstrap=["nobody"]), front_end, [metrics])
    assert messages[0] == "metrics  http://127.0.0.1:9/metrics"
    assert messages[1].startswith("orders wait until another peer has reported")


@virtual_time
async def test_non_member_prints_admit_command_and_logs_admission(
    caplog: pytest.LogCaptureFixture,
) -> None:
    members, network = {"alice": keypair(2).peer_id}, gb.MemoryNetwork()
    club = gb.Genesis("club", GENESIS.markets, members=members, witnesses=members.values())
    alice_opens = gb.open_peer(club, keypair(2), transport=network.transport("alice"), alone=True)
    newcomer = gb.open_peer(
        club, keypair(1), transport=network.transport("new"), bootstrap=["alice"]
    )
    messages: list[str] = []

    async def front_end(peer: gb.Peer, startup_messages: Sequence[str]) -> None:
        messages.extend(startup_messages)
        await alice.approve(gb.Admit(peer.peer_id, witness=False))
        await peer.wait_until_caught_up()
        await trio.sleep(1)

    with caplog.at_level(logging.INFO, "gossipbook.peer"):
        async with alice_opens as alice:
            await run_peer(newcomer, front_end)
    advice = f"`admit {keypair(1).peer_id.hex()} no-witness`"
    assert [advice in remark for remark in messages] == [True]
    assert "this peer was admitted: it may trade now" in caplog.messages


@virtual_time
async def test_garbage_collector_is_frozen_after_startup() -> None:
    async def front_end(peer: gb.Peer, startup_messages: Sequence[str]) -> None:
        assert gc.isenabled() and gc.get_threshold() == (50_000, 20, 100)
        assert not any(tracked is front_end for tracked in gc.get_objects())

    gc.set_threshold(700, 10, 10)
    CliRunner().invoke(gossipbook, ["peer", "--help"])  # the command sets the thresholds
    await run_peer(opening(), front_end)


# ------------------------------------------------------------------ services


@pytest.mark.long
@real_time
async def test_page_link_has_the_token_and_the_market_only_on_request(tmp_path: Path) -> None:
    store = str(tmp_path / "alice.db")
    async with gb.open_peer(GENESIS, keypair(1)) as peer:
        async with page_at("127.0.0.1:0", store, with_token=True)(peer) as line:
            token = Path(f"{store}.token").read_text().strip()
            assert re.fullmatch(rf"page     http://127\.0\.0\.1:\d+/#token={token}", line)
        async with page_at("127.0.0.1:0", store, with_token=False)(peer) as line:
            assert re.match(r"page     http://127\.0\.0\.1:\d+/ ", line)
            assert f"{store}.token" in line and token not in line
        async with page_at("127.0.0.1:0", store, with_token=True, market="B:1")(peer) as line:
            assert line.endswith(f"/#token={token}&market=B%3A1")
        async with page_at("127.0.0.1:0", store, with_token=False, market="TEA")(peer) as line:
            assert "/#market=TEA " in line and token not in line
        async with metrics_at("127.0.0.1:0")(peer) as line:
            assert re.fullmatch(r"metrics  http://127\.0\.0\.1:\d+/metrics", line)


@pytest.mark.parametrize("address", ["8080", "nowhere", "127.0.0.1:x"])
def test_invalid_service_address_fails_before_peer_opens(address: str) -> None:
    with pytest.raises(gb.UsageError, match="HOST:PORT"):
        page_at(address, "alice.db", with_token=False)


# ------------------------------------------------------------------ two processes


@contextmanager
def process(files: Files, name: str, number: int, *more: str) -> Iterator[PeerProcess]:
    key, store = files.folder / f"{name}.key", files.folder / f"{name}.db"
    keypair(number).save(key)
    started = PeerProcess(name, network=files.network, key=key, store=store)
    started.start(*more)
    with started.process:
        try:
            yield started
        finally:
            started.process.kill()


def status_after(number: int, started: PeerProcess) -> int:
    """Send a signal to the process, and return its exit status."""
    started.process.send_signal(number)
    return started.process.wait(SOON_S)


@pytest.mark.long
def test_admitted_peer_syncs_from_trusted_checkpoint(files: Files) -> None:
    witnesses = [keypair(1).peer_id]
    members = [*witnesses, keypair(3).peer_id]
    club = gb.Genesis("club", GENESIS.markets, members, witnesses=witnesses, checkpoint_every=10)
    club.save(files.network, replace=True)
    listening = "--listen", "127.0.0.1:0"
    with process(files, "alice", 1, *listening, "--keep", "all", "--alone") as alice:
        address = alice.ask("whoami")["address"]
        for _ in range(4):
            for _ in range(10):
                alice.ask("buy 1 50")
            alice.ask("wait seconds 0.3")
        checkpoint = alice.ask("status")["checkpoint"]
        trusted = ["--join", address, "--checkpoint", checkpoint]
        with process(files, "dave", 2, *trusted) as dave:
            assert alice.ask(f"admit {keypair(2).peer_id.hex()}")["done"]
            assert dave.ask("wait equal")["command"] == "wait"
            assert dave.ask("sell 40 50")["order"]["state"] == "filled"
            assert dave.ask("status")["forgotten_commands"] >= 20
            assert [member["linked"] for member in dave.ask("members")["members"]].count(True) == 1


@pytest.mark.long
def test_two_processes_driven_through_pipes_reach_the_same_state(files: Files) -> None:
    with ExitStack() as stack:
        alice = stack.enter_context(process(files, "alice", 1, "--listen", "127.0.0.1:0"))
        address = alice.ask("whoami")["address"]
        bob = stack.enter_context(process(files, "bob", 2, "--join", address, "--serve"))
        assert alice.ask("sell 10 50")["order"]["state"] == "open"
        assert bob.ask("wait entries 1")["command"] == "wait"
        bought = bob.ask("buy 4 51")
        assert [(item["price"], item["quantity"]) for item in bought["trades"]] == [("50.00", "4")]
        assert alice.ask("wait trades 1")["command"] == "wait"
        assert alice.ask("orders")["orders"][0]["remaining"] == "6"
        with pytest.raises(gb.UsageError, match="is not a multiple"):
            alice.ask("sell 1 0.001")
        for trader in (alice, bob):
            assert trader.ask("wait equal")["command"] == "wait"
        assert alice.ask("status")["root"] == bob.ask("status")["root"]

        bob.process.stdin.close()  # with --serve, it runs until a signal arrives
        assert alice.ask("wait seconds 0.3") and bob.process.poll() is None
        began_s = time.monotonic()
        assert status_after(signal.SIGTERM, bob) == 0
        assert time.monotonic() - began_s < 5
        assert [item["kind"] for item in alice.ask("news")["news"]] == [
            "peer-up",
            "trade",
            "peer-down",
        ]
        alice.leave()
        assert alice.process.returncode == 1 and "line 5: price 0.001" in alice.logged()


@pytest.mark.long
@pytest.mark.parametrize(
    ("number", "status"), distinct([(signal.SIGTERM, 143), (signal.SIGINT, 130)], in_ci=1)
)
def test_signal_before_end_of_input_sets_exit_status(
    files: Files, number: int, status: int
) -> None:
    with process(files, "alice", 1, "--alone") as alice:
        assert alice.ask("status")["command"] == "status"
        assert status_after(number, alice) == status


SIGNAL_WHILE_LOADING = """
import os, sys, time
from gossipbook.__main__ import main
from gossipbook.storage.sqlite.database import LogFile

number, load = int(sys.argv.pop(1)), LogFile.load

def load_slowly(file, **options):
    os.kill(os.getpid(), number)
    time.sleep(1)
    print("loaded", flush=True)
    return load(file, **options)

LogFile.load = load_slowly
main()
"""


@pytest.mark.long
@pytest.mark.parametrize(
    ("number", "options", "is_new", "status"),
    distinct(
        [
            (signal.SIGINT, [], False, 130),
            (signal.SIGTERM, ["--serve"], False, 0),
            (signal.SIGTERM, ["--serve"], True, 0),
        ],
        in_ci=1,
    ),
)
def test_signal_ends_the_load_of_an_existing_store(
    tmp_path: Path, number: int, options: list[str], is_new: bool, status: int
) -> None:
    run = partial(subprocess.run, cwd=tmp_path, capture_output=True, text=True, timeout=60)
    words = ["peer", "ann", "--market", "TEA", "--alone"]
    trade = partial(run, [sys.executable, "-m", "gossipbook", *words], input="buy 1 50\n")
    if not is_new:
        assert trade().returncode == 0
    stopped = run(
        [sys.executable, "-c", SIGNAL_WHILE_LOADING, f"{number:d}", *words, *options], input=""
    )
    assert (stopped.returncode, "loaded" in stopped.stdout) == (status, is_new)
    assert trade().returncode == 0


@pytest.mark.long
def test_peer_exits_when_stdout_is_closed(files: Files) -> None:
    with process(files, "alice", 1, "--alone") as alice:
        alice.process.stdout.close()
        alice.send_line("help\nbuy 1 50")
        assert alice.process.wait(SOON_S) == 1


def wait_until(condition: Callable[[], bool]) -> None:
    deadline_s = time.monotonic() + SOON_S
    while not condition():
        assert time.monotonic() < deadline_s, condition
        time.sleep(0.01)


@pytest.fixture
def without_nohup() -> Iterator[None]:
    """Ensure that SIGHUP is not ignored, since a peer's process would inherit that setting."""
    before = signal.signal(signal.SIGHUP, signal.SIG_DFL)
    yield
    signal.signal(signal.SIGHUP, before)


@pytest.mark.long
@pytest.mark.usefixtures("without_nohup")
def test_service_answers_on_control_socket_and_reopens_log(files: Files) -> None:
    """Run as under a service manager: stdin is closed, and the log file is rotated."""
    store, log = files.folder / "alice.db", files.folder / "log"
    with process(files, "alice", 1, "--alone", "--serve", "--log-file", str(log)) as alice:
        alice.process.stdin.close()
        wait_until(partial(is_listening, str(store)))  # the socket's file exists a moment earlier
        log.rename(files.folder / "log.1")
        alice.process.send_signal(signal.SIGHUP)
        assert exchange(str(store), "health")["fields"]["healthy"]
        wait_until(log.exists)
        assert status_after(signal.SIGTERM, alice) == 0
    assert "is closed" in log.read_text()
    with pytest.raises(gb.UsageError, match="has no open control socket"):
        exchange(str(store), "health")


@real_time
async def test_warning_about_empty_stdin_suggests_the_serve_option(
    caplog: pytest.LogCaptureFixture,
) -> None:
    with open(os.devnull) as nothing:
        pipe = Pipe(nothing)
        assert await run_peer(opening(), pipe.run, [pipe.open]) == 0
    assert "use --serve to keep it running" in caplog.text


def test_keep_trades_option_is_passed_to_the_peer(
    files: Files, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*arguments: object, keep_trades: object, **options: object) -> None:
        raise gb.UsageError(f"keeps {keep_trades}")

    monkeypatch.setattr(gb, "open_peer", refuse)
    assert "keeps 90 days, 0:00:00" in files.run("--keep-trades", "90d").stderr
    assert "keeps None" in files.run().stderr


@virtual_time
async def test_startup_output_says_that_a_used_store_without_witnesses_will_order_alone() -> None:
    async def front_end(peer: gb.Peer, startup_messages: Sequence[str]) -> None:
        messages.extend(startup_messages)
        with suppress(gb.OwnHeadUnconfirmed):
            messages.append((await peer.submit(bid(1))).command_id.market)

    def start(**options: Any) -> Any:
        transport = gb.MemoryNetwork().transport("ann")
        return gb.open_peer(TEA, key, transport=transport, store=store, **options)

    key, store, messages = gb.Keypair.generate(), gb.MemoryStore(), list[str]()
    for options in {"bootstrap": ["typo"]}, {"alone": True}, {"bootstrap": ["away"]}:
        await run_peer(start(**options), front_end)
    assert messages == [
        "orders wait until another peer has reported this key's earlier orders, if any",
        "TEA",
        "orders wait up to 10 s for a link to another peer, and are then signed without one",
        "TEA",
    ]
