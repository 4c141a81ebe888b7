"""`last-word` and `continue`, run in sequence by two operators."""

from pathlib import Path

import pytest
import trio
from support.trio_peers import keypair
from support.virtual_time import real_time, virtual_time
from unit.cli.ledgers import run

import gossipbook as gb
from gossipbook.cli.common.alone import ALONE_RULE
from gossipbook.peer.offline.stored_peer import read_store
from gossipbook.replica.stored import Write
from gossipbook.storage.sqlite.database import LogFile

KEYS = [gb.Keypair.from_seed(bytes([number]) * 32) for number in range(4)]
MEMBERS = {f"p{number}": key.peer_id for number, key in enumerate(KEYS)}
HEAD = f'name = "club"\nwitnesses = {list(MEMBERS)}'
CLUB = gb.Genesis("club", [gb.Market("TEA")], MEMBERS, witnesses=MEMBERS.values())


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Keys and empty stores of four witnesses: k0 and 0.db belong to the first, and so on."""
    monkeypatch.chdir(tmp_path)
    CLUB.save("club.network")
    for number, key in enumerate(KEYS):
        key.save(f"k{number}")
        file = LogFile(Path(f"{number}.db"), CLUB, key.peer_id)
        file.append(Write(votes_from=1))
        file.close()
    return tmp_path


def test_continuation_creates_network_file_from_final_vote_states(folder: Path) -> None:
    signed = run("last-word", "1.db", "--key", "k1")
    assert signed.exit_code == 0 and len(signed.stdout.strip()) == 232
    assert "never votes in this network again" in signed.stderr
    made = run("continue", "0.db", "club.network", "--word", signed.stdout)
    assert made.exit_code == 0, made.output
    network = gb.Genesis.load("next.network")
    assert made.stdout.strip() == network.network_id.hex()
    assert "Start the peer of 0.db first, with --network next.network" in made.stderr
    assert ALONE_RULE in made.stderr
    assert network.follows(CLUB.network_id) and network.names == CLUB.names
    assert Path("0.db.until-0").exists()
    again = run("continue", "0.db", "club.network", "--word", signed.stdout)
    assert (again.exit_code, again.stdout) == (0, made.stdout)
    assert "network 6" in Path("next.network").read_text()


def test_continuation_reads_new_market_terms_from_toml(folder: Path) -> None:
    markets = "\n".join(f'[[markets]]\nsymbol = "{symbol}"' for symbol in ("TEA", "SOL"))
    members = "\n".join(f'{name} = "{key.hex()}"' for name, key in MEMBERS.items())
    Path("terms.toml").write_text(f"{HEAD}\n{markets}\n[members]\n{members}")
    word = run("last-word", "1.db", "--key", "k1").stdout
    assert run("continue", "0.db", "terms.toml", "--word", word).exit_code == 0
    network = gb.Genesis.load("terms.network")
    assert [market.symbol for market in network.markets] == ["TEA", "SOL"]


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["last-word", "1.db", "--key", "k0"], "this is the key of"),
        (["continue", "0.db"], "more last words are needed"),
        (["continue", "0.db", "--word", "x"], "copy the whole line of 232 characters"),
        (["continue", "0.db", "club.toml"], "there is no file 'club.toml'"),
        (["continue", "none.db"], "does not exist"),
    ],
)
def test_refused_continuation_creates_no_file(
    folder: Path, arguments: list[str], message: str
) -> None:
    before = {path.name for path in folder.iterdir()}
    result = run(*arguments)
    assert result.exit_code == 2 and message in result.stderr
    assert {path.name for path in folder.iterdir()} == before


def test_continuation_keeps_funds_and_hours_omitted_from_toml(folder: Path) -> None:
    first, second = KEYS[0].peer_id, KEYS[1].peer_id
    tea = gb.Market("TEA", funds={None: gb.Funds(5, 50), first: gb.Funds(1)}, closes=gb.HALTED)
    file = LogFile(Path("funded.db"), CLUB.changed(markets=[tea], witnesses=[first]), first)
    file.append(Write(votes_from=1))
    file.close()
    members = "\n".join(f'{name} = "{key.hex()}"' for name, key in MEMBERS.items())
    market = '[[markets]]\nsymbol = "TEA"\nmember_funds.p1.cash = 7'
    Path("terms.toml").write_text(f"{HEAD}\n{market}\n[members]\n{members}")
    made = run("continue", "funded.db", "terms.toml")
    assert "TEA changes funds of p1: not set -> quantity 5, cash 7\nTEA is halted" in made.stderr
    funds = {None: gb.Funds(5, 50), first: gb.Funds(1), second: gb.Funds(5, 7)}
    assert gb.Genesis.load("terms.network").markets == (
        gb.Market("TEA", funds=funds, closes=gb.HALTED),
    )
    again = run("continue", "funded.db", "terms.toml")
    assert (again.exit_code, again.stdout) == (0, made.stdout)


def test_equal_peers_get_a_host_and_a_patient_market_from_toml(folder: Path) -> None:
    host = KEYS[0].peer_id
    LogFile(Path("equal.db"), CLUB.changed(witnesses=[]), host).close()
    market = '[[markets]]\nsymbol = "TEA"\npatient = true'
    Path("terms.toml").write_text(f'name = "club"\nwitnesses = ["{host.hex()}"]\n{market}')
    made = run("continue", "equal.db", "terms.toml")
    assert "TEA changes patient: no -> yes" in made.stderr
    assert gb.Genesis.load("terms.network").markets == (gb.Market("TEA", patient=True),)
    again = run("continue", "equal.db", "terms.toml")
    assert (again.exit_code, again.stdout) == (0, made.stdout)


@pytest.mark.long
@virtual_time
async def test_continuation_carries_names_and_successions(folder: Path) -> None:
    """A new store has them from the network file, and a stopped one without the file."""
    old, heir, guest = KEYS[1].peer_id, keypair(11).peer_id, keypair(12).peer_id
    club = CLUB.changed(witnesses=[KEYS[0].peer_id], checkpoint_every=3)
    async with gb.open_peer(club, KEYS[0], store="named.db", alone=True) as peer:
        for change in (gb.Admit(guest), gb.Name(guest, "gina"), gb.Replace(old, heir)):
            await peer.approve(change)
            await trio.sleep(1)
    expected = {**CLUB.names, heir: "p1", guest: "gina"}
    for _ in range(2):  # as after a crash before the file was written
        Path("next.network").unlink(missing_ok=True)
        assert run("continue", "named.db").exit_code == 0
        async with gb.open_peer(gb.Genesis.load("next.network"), KEYS[2]) as peer:
            assert (peer.all_names, peer.keys_of(old)) == (expected, (heir, old))
    stopped = read_store("named.db")
    assert (stopped.all_names, stopped.keys_of(old)) == ({guest: "gina"}, (heir, old))


@virtual_time
async def test_key_that_a_continuation_leaves_out_can_get_a_successor(folder: Path) -> None:
    first, heir = KEYS[0].peer_id, keypair(11)
    club = CLUB.changed(witnesses=[first])
    async with gb.open_peer(club, KEYS[0], store="lost.db", alone=True) as peer:
        await peer.place(gb.LimitOrder("TEA", "buy", price=1, quantity=1))
    terms = gb.Genesis("club", club.markets, [heir.peer_id], witnesses=[heir.peer_id])
    following = gb.continue_network("lost.db", "next.network", terms)
    stopped = read_store("lost.db")
    assert stopped.replica.unstated_keys() == [first]
    store = gb.MemoryStore()
    async with store.open(following, heir.peer_id) as opened:
        await opened.write(stopped.loaded.as_write()._replace(votes_from=1))
    async with gb.open_peer(following, heir, store=store, alone=True) as peer:
        await peer.approve(gb.Replace(first, heir.peer_id))
        await trio.sleep(1)
        assert peer.all_names[heir.peer_id] == "p0" and peer.replica.unstated_keys() == []


@pytest.mark.long
@real_time
async def test_majority_is_kept_unless_the_file_states_another_quorum(folder: Path) -> None:
    old = CLUB.changed(witnesses=[KEYS[0].peer_id], quorum="majority")
    order = gb.LimitOrder("TEA", "buy", price=5, quantity=1)

    async def trade(genesis: gb.Genesis) -> int:
        transport = gb.MemoryNetwork().transport
        async with (
            gb.open_peer(genesis, KEYS[0], store="a.db", transport=transport("a"), alone=True),
            gb.open_peer(
                genesis, KEYS[1], store="b.db", transport=transport("b"), bootstrap=["a"]
            ) as member,
        ):
            with trio.fail_after(60):
                await member.place(order, client_id=1 if genesis is old else 2, retry=True)
            return int(member.depth("TEA")[0][0].quantity)

    await trade(old)
    members = "\n".join(f'{name} = "{key.hex()}"' for name, key in MEMBERS.items())
    terms = f'name = "club"\nwitnesses = ["p0"]\n[[markets]]\nsymbol = "TEA"\n[members]\n{members}'
    await trio.Path("next.toml").write_text(terms)
    kept = run("continue", "a.db", "next.toml")
    assert kept.exit_code == 0 and "quorum" not in kept.stderr
    network = gb.Genesis.load("next.network")
    assert network.quorum == "majority" and await trade(network) == 2
    await trio.Path("last.toml").write_text(f'quorum = "two-thirds"\n{terms}')
    changed = run("continue", "a.db", "last.toml")
    assert "the network changes quorum: majority -> two-thirds" in changed.stderr
