"""`gossipbook peer NAME`: its files, its network, and a lost store."""

import json
import subprocess
import sys
from contextlib import ExitStack, nullcontext
from pathlib import Path

import pytest
from click.testing import CliRunner
from support.plain_market import lose_store, with_free_ports
from support.prompts import expect, prompts_of
from support.trio_peers import keypair
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.cli.app import gossipbook
from gossipbook.cli.commands import peer as peer_module
from gossipbook.cli.common.network_options import as_options
from gossipbook.services import lan

TEA = gb.Genesis("exchange", [gb.Market("TEA")])
LOCAL = "--listen", "127.0.0.1:0"
UNSORTED = gb.Genesis("exchange", [gb.Market("TEA"), gb.Market("JAM")])
DECOMPOSED = gb.Genesis("cafe\u0301", [gb.Market("TEA")])


@pytest.fixture(autouse=True)
def _in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def starts(monkeypatch):
    """The options and keyword arguments with which the command would have run a peer."""
    calls = []
    monkeypatch.setattr(
        peer_module, "run_with_options", lambda options, _, **rest: calls.append((options, rest))
    )
    return calls


@pytest.fixture
def opened(monkeypatch):
    """The arguments of each call of ``open_peer``. Peers run in this process, and end at once."""
    calls, open_peer = [], gb.open_peer

    def record(genesis, key, **options):
        calls.append({"genesis": genesis, "key": key, **options})
        return open_peer(genesis, key, **options)

    async def leave(*_):
        pass

    monkeypatch.setattr(gb, "open_peer", record)
    monkeypatch.setattr(peer_module.Pipe, "run", leave)
    monkeypatch.setattr(peer_module.logs, "configure", lambda *_, **__: None)
    monkeypatch.setattr(peer_module.logs, "name_peers", lambda _: None)
    monkeypatch.setattr(peer_module, "receive_signals", lambda **_: nullcontext())
    monkeypatch.setattr(peer_module, "wait_for_end", lambda *_: peer_module.trio.sleep_forever())
    monkeypatch.setattr(peer_module.gc, "freeze", lambda: None)
    monkeypatch.setattr(peer_module.gc, "collect", lambda: None)
    monkeypatch.setattr(sys, "setswitchinterval", lambda _: None)
    monkeypatch.setattr(lan, "announce_and_find", lambda *_, **__: nullcontext())
    return calls


def run(*arguments):
    result = CliRunner().invoke(gossipbook, ["peer", *arguments], catch_exceptions=False)
    return result.exit_code, " ".join(result.stderr.split())


def files():
    return sorted(path.name for path in Path().iterdir())


@pytest.mark.parametrize(
    ("options", "genesis"),
    [
        ("--market TEA", TEA),
        (
            "--market TEA --tick 0.01 --lot 0.1",
            gb.Genesis("exchange", [gb.Market("TEA", "0.01", "0.1")]),
        ),
        (
            "--market A --market B:1 --tick 0.00000001 --network-name attic",
            gb.Genesis("attic", [gb.Market(symbol, "0.00000001") for symbol in ("A", "B:1")]),
        ),
    ],
)
def test_options_and_genesis_spell_each_other(starts, options, genesis):
    assert run("ann", *options.split()) == (0, "")
    assert starts[0][1]["genesis"].network_id == genesis.network_id
    assert as_options(genesis) == options


@pytest.mark.parametrize(
    "genesis",
    [
        TEA.changed(witnesses=[keypair(1).peer_id]),
        TEA.changed(markets=[gb.Market("TEA"), gb.Market("JAM", "0.5")]),
        TEA.changed(markets=[gb.Market("TEA", max_open_orders=5)]),
        UNSORTED,
        DECOMPOSED,
    ],
)
def test_other_networks_need_a_file(genesis):
    assert as_options(genesis) is None


@pytest.mark.parametrize("name", ["caf\u00e9", "cafe\u0301"])
@pytest.mark.parametrize("markets", ["--market TEA --market JAM", "--market JAM --market TEA"])
def test_order_of_markets_and_form_of_name_make_no_other_network(starts, markets, name):
    assert run("ann", *markets.split(), "--network-name", name) == (0, "")
    assert starts[0][1]["genesis"] == gb.Genesis("caf\u00e9", [gb.Market("JAM"), gb.Market("TEA")])


@pytest.mark.parametrize(
    ("genesis", "options"),
    [
        (UNSORTED, "--market TEA --market JAM"),
        (UNSORTED, "--market JAM --market TEA"),
        (DECOMPOSED, "--market TEA --network-name cafe\u0301"),
        (DECOMPOSED, "--market TEA --network-name caf\u00e9"),
    ],
)
def test_existing_store_keeps_its_form_of_the_network(opened, genesis, options):
    genesis.save("old.network")
    assert run("ann", "--network", "old.network") == (0, "")
    assert run("ann", *options.split()) == (0, "")
    assert opened[1]["genesis"].network_id == genesis.network_id
    status, text = run("ann", *options.split(), "--tick", "2")
    assert status == 2 and "TEA has tick_size 1, not 2" in text and "give --market TEA" in text


def test_unsorted_network_needs_its_own_name_for_discovery_too(opened):
    UNSORTED.save("old.network")
    assert run("ann", "--network", "old.network") == (0, "")
    assert "add --network-name" in run("ann", "--lan")[1]


@virtual_time
async def test_peer_of_an_unsorted_network_says_that_newcomers_need_its_file():
    async with gb.open_peer(UNSORTED, keypair(1)) as peer, peer_module.show_spelling(peer) as text:
        assert "newcomers need --network" in text


@pytest.mark.long
def test_script_trades_in_the_first_market_that_was_typed_and_ask_names_its_own():
    command = [sys.executable, "-m", "gossipbook"]
    options = ["ann", "--market", "TEA", "--market", "JAM", "--json"]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen([*command, "peer", *options], **pipes) as ann:
        print("buy 1 9", file=ann.stdin, flush=True)
        assert '"id": "TEA/' in ann.stdout.readline()
        asked = CliRunner().invoke(gossipbook, ["ask", "ann.db", "buy", "1", "9"])
        assert asked.exit_code == 1 and "add `in SYMBOL`" in asked.stderr


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("", "Missing option '--key'. Begin with a name"),
        ("--key a.key --market TEA", "Missing option '--store'"),
        ("ann", "the store ann.db does not exist, so say what is traded"),
        ("--market TEA ann", "write a name right after `peer`"),
        ("ann --market TEA JAM", "repeat --market for each market"),
        ("ann.key --market TEA", "'ann.key' is a file, and not a name"),
        ("ANN.DB --market TEA", "is a file, and not a name"),
        ("data/ann --market TEA", "is a file, and not a name"),
        ("a*n --market TEA", "'a*n' is not allowed"),
        ("ann --market TEA --store a.db", "leave out one or the other"),
        ("ann --market TEA --network a.network", "leave out --market"),
        ("ann --tick 0.01", "need --market SYMBOL"),
        ("ann --market TEA --tick 0", "tick_size"),
        ("ann --market TEA --tick=", "tick_size"),
        ("ann --market TEA --market TEA", "TEA"),
        ("ann --market TEA --join 7002", "'7002' is not HOST:PORT"),
        ("ann --market TEA --web 8000", "'8000' is not HOST:PORT"),
        ("ann --market TEA --lan", "add --network-name with a word"),
    ],
)
def test_invalid_command_names_the_remedy_and_creates_no_file(starts, arguments, message):
    status, error = run(*arguments.split())
    assert (status, files()) == (2, []) and message in error, error


def test_address_in_the_first_place_is_still_an_address(starts):
    keypair(1).save("a.key")
    TEA.save("a.network")
    run(
        "127.0.0.1:1", "--join", "127.0.0.1:2", "--key=a.key", "--store=a.db", "--network=a.network"
    )
    assert starts[0][0].more_to_join == ("127.0.0.1:1",)


def test_named_peer_listens_for_discovery(starts):
    run("ann", "--market", "TEA", "--network-name", "attic", "--lan")
    assert starts[0][0].listen == "0.0.0.0:0"


@pytest.mark.long
def test_later_start_reads_the_network_and_would_await_its_log_with_witnesses(opened):
    assert run("ann", "--market", "TEA", "--tick", "0.25")[0] == 0
    assert run("ann")[0] == 0
    first, second = opened
    assert second["genesis"] == first["genesis"] and second["key"] == "ann.key"
    assert not second["config"].rejoin_times_out


@pytest.mark.long
def test_form_with_files_keeps_its_key_and_its_timeout(opened):
    keypair(1).save("a.key")
    assert run("--key", "a.key", "--store", "a.db", "--market", "TEA")[0] == 0
    assert isinstance(opened[0]["key"], gb.Keypair) and opened[0]["config"].rejoin_times_out


@pytest.mark.long
@pytest.mark.parametrize("is_witness", [False, True])
def test_listed_key_is_older_than_its_store_and_keeps_its_name(opened, is_witness):
    keypair(1).save("ann.key")
    members = {"Ann": keypair(1).peer_id}
    genesis = gb.Genesis(
        "club", TEA.markets, members, witnesses=members.values() if is_witness else []
    )
    genesis.save("club.network")
    assert run("ann", "--network", "club.network")[0] == run("ann")[0] == 0
    assert all(isinstance(call["key"], gb.Keypair) for call in opened)
    assert opened[1]["genesis"].names == genesis.names


def test_closed_group_creates_no_key_that_it_cannot_admit(starts):
    gb.Genesis("club", TEA.markets, [keypair(1).peer_id], witnesses=[]).save("club.network")
    status, error = run("bob", "--network", "club.network")
    assert (status, files()) == (2, ["club.network"]) and "bob.key" in error


@pytest.mark.long
def test_corrected_spelling_names_the_difference_and_both_files(opened):
    run("bob", "--market", "TAE")
    status, error = run("bob", "--market", "TEA")
    assert status == 2 and "it lists TAE, not TEA. To resume it, give --market TAE" in error
    assert "delete both bob.key and bob.db*" in error


@pytest.mark.long
def test_lan_needs_a_chosen_name_also_at_a_later_start(opened):
    run("ann", "--market", "TEA")
    status, error = run("ann", "--lan", *LOCAL)
    assert status == 2 and "give --market TEA --network-name exchange" in error
    assert run("ann", "--lan", *LOCAL, "--market", "TEA", "--network-name", "exchange")[0] == 0


@pytest.mark.long
@pytest.mark.parametrize("content", [b"", b"no database" * 100], ids=["empty", "corrupt"])
def test_store_without_a_network_asks_for_the_first_command(starts, content):
    Path("ann.db").write_bytes(content)
    status, error = run("ann")
    assert status == 2 and "repeat its first command" in error
    assert Path("ann.db").read_bytes().startswith(content)


class Terminal:
    """A named peer in a process of its own."""

    def __init__(self, stack, name, *options):
        self.log = Path(f"{name}.log")
        command = [sys.executable, "-m", "gossipbook", "peer", name, "--json", *LOCAL, *options]
        with self.log.open("w") as log:
            self.process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True
            )
        stack.enter_context(self.process)
        stack.callback(self.process.kill)
        self.address = self.ask("whoami")["address"]

    def ask(self, line):
        print(line, file=self.process.stdin, flush=True)
        return json.loads(self.process.stdout.readline())

    def do(self, *lines):
        for line in lines:
            assert "error" not in (answer := self.ask(line)), answer

    def leave(self):
        self.process.communicate()


@pytest.mark.long
def test_names_trade_and_a_lost_store_first_asks_for_its_orders():
    with ExitStack() as stack:
        ann = Terminal(stack, "ann", "--market", "TEA")
        ann.do("buy 100 50")
        bob = Terminal(stack, "bob", "--market", "TEA", "--join", ann.address)
        bob.do("wait entries 1 within 30", "sell 40 50")
        ann.do("wait trades 1 within 30")
        ann.leave()
        assert "others need exactly --market TEA" in ann.log.read_text()
        assert "fork" not in ann.log.read_text()

        for path in Path().glob("ann.db*"):
            path.unlink()
        ann = Terminal(stack, "ann", "--market", "TEA")
        refusal = ann.ask("buy 1 10")["error"]
        assert (
            "this key's earlier orders" in refusal and "--join" in refusal and "--alone" in refusal
        )
        ann.leave()

        ann = Terminal(stack, "ann", "--join", bob.address)
        ann.do("wait caught-up within 30", "buy 2 11", "wait equal within 30")
        status = bob.ask("status")
        assert (status["entries"], status["trades"], status["fork_proofs"]) == (3, 1, 0)


@pytest.mark.long
def test_numbers_cancel_their_orders_after_a_kill_and_a_lost_store(tmp_path):
    commands = "    ann$ gossipbook peer ann --market TEA --listen 127.0.0.1:7001\n"
    commands += "    bob$ gossipbook peer bob --market TEA --join 127.0.0.1:7001\n"
    commands = with_free_ports(commands)
    options = commands.splitlines()[0].split()[4:]
    with prompts_of(commands, tmp_path) as terminals:
        for number in 1, 2, 3:
            expect(terminals, "ann", f"buy 1 {number}", [f"#{number} buy 1 at {number} in TEA"])
            expect(terminals, "bob", f"wait entries {number}", [])
            terminals.kill("ann")
            if number == 3:
                lose_store(tmp_path, "ann")
            terminals.start("ann", *options)
            terminals.type("ann", "wait caught-up")
        for number in 3, 1, 2:
            cancelled = f"#{number} buy 1 at {number} in TEA: cancelled"
            expect(terminals, "ann", f"cancel {number}", [cancelled])


@pytest.mark.long
def test_name_is_shown_with_its_key_also_after_a_restart_alone(tmp_path):
    commands = "    ann$ gossipbook peer ann --market TEA --listen 127.0.0.1:7001\n"
    commands += "    bob$ gossipbook peer bob --market TEA --join 127.0.0.1:7001\n"
    with prompts_of(with_free_ports(commands), tmp_path) as terminals:
        expect(terminals, "ann", "buy 100 50", ["#1 buy 100 at 50 in TEA"])
        expect(terminals, "bob", "wait entries 1", [])
        ann = f"ann ({gb.Keypair.load('ann.key').peer_id.hex()[:8]})"
        expect(terminals, "bob", "sell 40 50", [f"#1 sold 40 at 50 to {ann}"])
        terminals.kill("ann")
        terminals.type("bob", "quit")
    export = CliRunner().invoke(gossipbook, ["trades", "bob.db", "--tentative"])
    assert f",{ann}," in export.stdout
