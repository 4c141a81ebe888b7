"""`audit`, `record`, `replay` of a tape and `keygen`, on stores that peers wrote."""

import csv
import json
import os
import shutil
import sqlite3
from functools import partial
from pathlib import Path
from typing import Any, cast

import pytest
import trio
from support.several_logs import ann_after_lost_stores
from support.trio_peers import at_address, keypair
from trio.testing import MockClock
from unit.cli.ledgers import run

import gossipbook as gb
from gossipbook.randomness import SeededRandom

KEYS = [keypair(1), keypair(2)]
MARKETS = [gb.Market("ONE", tick_size="0.5"), gb.Market("TWO")]
MEMBERS = [keypair.peer_id for keypair in KEYS]
NETWORKS = {
    "open": gb.Genesis("audited", MARKETS),
    "witnesses": gb.Genesis("audited", MARKETS, MEMBERS, witnesses=MEMBERS),
}


@pytest.fixture(scope="module", params=NETWORKS)
def written(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> tuple[Path, gb.Peer]:
    """The store of a peer that traded with a second peer, and the closed ``Peer`` object."""
    path = tmp_path_factory.mktemp("store") / "peer.db"
    return path, trade(NETWORKS[request.param], path)


def trade(genesis: gb.Genesis, path: Path, **options: Any) -> gb.Peer:
    """Fill a store: 60 orders, of which 12 are cancelled."""

    async def main() -> gb.Peer:
        network, random = gb.MemoryNetwork(), SeededRandom(1)
        opening = partial(at_address, network, genesis=genesis, alone=True)
        async with opening(1, "a", store=path, **options) as peer, opening(2, "b", "a") as other:
            receipts: list[gb.Receipt] = []
            for turn in range(60):
                trader = (peer, other)[turn % 2]
                side = random.choice(["buy", "sell"])
                price, quantity = random.between(98, 102), random.between(1, 9)
                market = random.choice(["ONE", "TWO"])
                order = gb.LimitOrder(market, side, price=price, quantity=quantity)  # type: ignore[arg-type]
                receipts.append(await trader.submit(order))
                if turn % 5 == 0:
                    await trader.submit(gb.CancelOrder(receipts[-1].order_id))
                await trio.sleep(0.01)
            await gb.wait_until_equal([peer, other])
            await trio.sleep(1)
        return peer

    return cast(gb.Peer, trio.run(main, clock=MockClock(autojump_threshold=0)))


@pytest.fixture
def store(written: tuple[Path, gb.Peer], tmp_path: Path) -> Path:
    return Path(shutil.copyfile(written[0], tmp_path / "peer.db"))


@pytest.mark.long
def test_audit_passes_intact_store_without_modifying_it(
    store: Path, written: tuple[Path, gb.Peer]
) -> None:
    before = store.read_bytes()
    result = run("audit", store)
    assert result.exit_code == 0, result.output
    assert "The store is intact" in result.output
    for peer_id in (KEYS[0].peer_id, KEYS[1].peer_id):
        assert peer_id.hex()[:8] in result.output
    peer = written[1]
    assert peer.root.hex() in result.output and peer.frontier_root.hex() in result.output
    assert store.read_bytes() == before and os.listdir(store.parent) == ["peer.db"]


@pytest.mark.long
def test_audit_json_matches_peer_state(store: Path, written: tuple[Path, gb.Peer]) -> None:
    report = json.loads(run("audit", store, "--json").output)
    peer = written[1]
    assert report["sound"] and report["book_root"] == peer.root.hex()
    assert [item["trades"] for item in report["markets"]] == [
        len(peer.trades("ONE")),
        len(peer.trades("TWO")),
    ]
    assert sum(item["entries"] for item in report["frontier"]) == peer.entry_count == 72
    if peer.genesis.witnesses:
        assert report["seals"] == len(peer.final_seals) > 2 and report["unsealed"] == 0
    else:
        assert report["seals"] is None


@pytest.mark.parametrize(
    ("statement", "message"),
    [
        ("UPDATE entries SET payload = x'00' WHERE seq = 3 AND author = 1", "entry 3"),
        ("UPDATE entries SET hlc = hlc + 1 WHERE seq = 5 AND author = 2", "entry 5"),
        ("DELETE FROM entries WHERE seq = 7 AND author = 1", "entry 7 is missing"),
        ("DELETE FROM entries WHERE seq > 30 AND author = 1", "31 entries are left of"),
        ("UPDATE meta SET clock_high_water = 5", "network, peer and clock"),
    ],
)
def test_audit_locates_corruption_without_modifying_store(
    store: Path, statement: str, message: str
) -> None:
    with sqlite3.connect(store) as connection:
        connection.execute(statement)
    connection.close()
    before = store.read_bytes()
    result = run("audit", store)
    if "meta" in statement:  # the store's owner cannot be identified
        assert result.exit_code == 2 and "cannot identify the owner" in result.output
    else:
        assert result.exit_code == 1 and f"{message}" in result.output, result.output
        assert "DAMAGED" in result.output
        refused = run("record", store)
        assert refused.exit_code == 2 and "is corrupt" in refused.output
    assert store.read_bytes() == before


def test_audit_detects_forged_signature_with_valid_checksum(
    store: Path, written: tuple[Path, gb.Peer]
) -> None:
    from gossipbook.storage.sqlite.database import LogFile
    from gossipbook.storage.sqlite.schema import checksum_of

    file = LogFile(store, written[1].genesis, KEYS[0].peer_id)
    entry = next(item for item in file.read().entries if item.seq == 4)
    file.close()
    forged = bytes(64)
    with sqlite3.connect(store) as connection:
        connection.execute(
            "UPDATE entries SET signature = ?, checksum = ? WHERE seq = 4 AND author = "
            "(SELECT number FROM authors WHERE author = ?)",
            (forged, checksum_of(entry.id, forged), entry.author),
        )
    connection.close()
    result = run("audit", store)
    assert result.exit_code == 1 and "entry 4: bad signature" in result.output


def test_audit_refuses_file_that_is_not_a_store(tmp_path: Path) -> None:
    (tmp_path / "notes.txt").write_text("not a store" * 100)
    result = run("audit", tmp_path / "notes.txt")
    assert result.exit_code == 2 and "notes.txt is not a gossipbook store" in result.output


def test_replayed_tape_reproduces_trades_and_merkle_root(
    store: Path, written: tuple[Path, gb.Peer], tmp_path: Path
) -> None:
    peer = written[1]
    tape, trades = tmp_path / "history.tape", tmp_path / "trades.csv"
    result = run("record", store, "--output", tape)
    assert result.exit_code == 0 and peer.root.hex() in result.output
    assert run("record", store, "--output", tape).exit_code == 2  # nothing is overwritten
    result = run("replay", tape, "--trades", trades)
    assert result.exit_code == 0 and "every signature is valid" in result.output
    assert ("a quorum signed each of" in result.output) == bool(peer.genesis.witnesses)
    assert peer.root.hex() in result.output
    with open(trades) as file:
        rows = list(csv.reader(file))[1:]
    expected = [
        [
            trade.time.isoformat(timespec="milliseconds"),
            *map(str, (trade.market, trade.taker, trade.maker, trade.price, trade.quantity)),
            *(trade.taker_side, "", ""),
        ]
        for symbol in ("ONE", "TWO")
        for trade in peer.trades(symbol)
    ]
    assert len(rows) > 10 and rows == expected
    report = json.loads(run("replay", tape, "--json", "--trust").output)
    assert report["ok"] and report["book_root"] == peer.root.hex() and not report["signatures"]


# ------------------------------------------------------------------ pruned history

PRUNING = gb.Genesis(
    "audited",
    MARKETS,
    NETWORKS["witnesses"].members,
    witnesses=NETWORKS["witnesses"].members,
    checkpoint_every=20,
)


@pytest.fixture(scope="module")
def pruned(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, gb.Peer]:
    """The store of a peer that has pruned the start of its history."""
    path = tmp_path_factory.mktemp("store") / "peer.db"
    return path, trade(PRUNING, path)


@pytest.mark.long
def test_audit_reports_first_checkpoint_of_pruned_store(pruned: tuple[Path, gb.Peer]) -> None:
    path, peer = pruned
    report = json.loads(run("audit", path, "--json").output)
    begins_with = report["begins_with"]
    with sqlite3.connect(path) as connection:
        ((held,),) = connection.execute("SELECT count(*) FROM entries")  # of one command each
    connection.close()
    assert 0 < held < 72 and begins_with["forgotten_commands"] == 72 - held
    assert sum(market["commands"] for market in report["markets"]) == 72
    number, root = begins_with["checkpoint"].split(":")
    shown = run("audit", path)
    assert shown.exit_code == 0 and f"begins with    checkpoint {number}:{root}\n" in shown.output
    assert f"the witnesses signed it; {72 - held} earlier commands are pruned" in shown.output
    assert peer.checkpoint is not None and int(number) < int(peer.checkpoint.split(":")[0])


@pytest.mark.long
@pytest.mark.parametrize(
    ("field", "message"),
    [("votes", "signature is invalid"), ("hash", "signed a different state")],
)
def test_audit_detects_forged_checkpoint_certificate(
    pruned: tuple[Path, gb.Peer], tmp_path: Path, field: str, message: str
) -> None:
    from gossipbook.replica.checkpoint import CheckpointCertificate
    from gossipbook.storage.sqlite.schema import checksum_of

    store = Path(shutil.copyfile(pruned[0], tmp_path / "peer.db"))
    with sqlite3.connect(store) as connection:
        query = "SELECT number, data FROM vouched ORDER BY number DESC LIMIT 2"
        (latest, data), (first, older) = connection.execute(query).fetchall()
        if field == "votes":  # only the latest certificate retains its votes
            certificate = CheckpointCertificate.decode(data)
            votes = [vote._replace(signature=bytes(64)) for vote in certificate.votes]
            forged, number = certificate._replace(votes=tuple(votes)).encode(), latest
        else:
            forged = CheckpointCertificate.decode(older)._replace(contents_hash=bytes(32)).encode()
            number = first
        connection.execute(
            "UPDATE vouched SET data = ?, checksum = ? WHERE number = ?",
            (forged, checksum_of(forged), number),
        )
    connection.close()
    result = run("audit", store)
    assert result.exit_code == 1 and f"DAMAGED: checkpoint {number}: " in result.output
    assert message in result.output


@pytest.mark.long
def test_tape_of_pruned_store_begins_with_checkpoint(
    pruned: tuple[Path, gb.Peer], tmp_path: Path
) -> None:
    path, peer = pruned
    tape = tmp_path / "recent.tape"
    assert run("record", path, "--output", tape).exit_code == 0
    result = run("replay", tape)
    assert result.exit_code == 0 and "every signature is valid" in result.output
    assert peer.root.hex() in result.output
    recorded = json.loads(run("replay", tape, "--json").output)
    audited = json.loads(run("audit", path, "--json").output)
    assert recorded["begins_with"] == audited["begins_with"] | {"on_trust": True}
    assert [market["trades"] for market in recorded["markets"]] == [
        market["trades"] for market in audited["markets"]
    ]


@pytest.mark.long
def test_audit_reports_checkpoint_whose_signers_cannot_be_verified(tmp_path: Path) -> None:
    """The witnesses have changed since the genesis, and the store has no proof of the change."""
    path = tmp_path / "peer.db"
    genesis = gb.Genesis("open", MARKETS, witnesses=[KEYS[0].peer_id], checkpoint_every=10)

    async def main() -> None:
        network = gb.MemoryNetwork()
        opening = [
            at_address(network, 1, "0", genesis=genesis),
            at_address(network, 2, "1", "0", genesis=genesis),
        ]
        async with opening[0] as peer, opening[1] as other:
            await other.wait_until_caught_up()
            await peer.approve(gb.Admit(other.peer_id))
            for _ in range(30):
                await peer.submit(gb.LimitOrder("ONE", "buy", price=1, quantity=1))
                await trio.sleep(0.1)
            await trio.sleep(1)
            options = {"genesis": genesis, "store": path, "checkpoint": peer.checkpoint}
            async with at_address(network, 3, "2", "0", **options) as third:
                await third.wait_until_caught_up()

    trio.run(main, clock=MockClock(autojump_threshold=0))
    result = run("audit", path)
    assert result.exit_code == 0, result.output
    assert "does not prove that its signers were the witnesses" in result.output


@pytest.mark.long
def test_audit_and_export_of_an_archive_begin_at_the_genesis(tmp_path: Path) -> None:
    path, tape = tmp_path / "peer.db", tmp_path / "whole.tape"
    peer = trade(PRUNING, path, keep="all")
    assert json.loads(run("audit", path, "--json").output)["begins_with"] is None
    assert "72 entries" in run("record", path, "--output", tape).output
    result = run("replay", tape)
    assert result.exit_code == 0 and peer.root.hex() in result.output


def test_members_command_lists_the_members_in_a_store(written: tuple[Path, gb.Peer]) -> None:
    path, peer = written
    shown, report = run("members", path), json.loads(run("members", path, "--json").output)
    assert shown.exit_code == 0 and report["store"] == str(path)
    if not peer.genesis.witnesses:
        assert shown.output.startswith("everybody may trade; without witnesses nothing is final")
        assert report["everybody_writes"] and report["members"] == []
    else:
        own, other = (key.peer_id.hex() for key in KEYS)
        assert {member["peer_id"] for member in report["members"]} == {own, other}
        assert f"{own[:8]}  yes      this peer  {own}" in shown.output


def test_replay_refuses_tape_with_forged_entry(store: Path, tmp_path: Path) -> None:
    tape = tmp_path / "history.tape"
    run("record", store, "--output", tape)
    data = bytearray(tape.read_bytes())
    at = data.rindex(b"\x58\x40") + 10  # within the last signature
    data[at] ^= 1
    tape.write_bytes(data)
    result = run("replay", tape)
    assert result.exit_code == 2 and "bad signature" in result.output


def test_replay_fails_if_merkle_root_differs_from_the_recorded_one(
    store: Path, tmp_path: Path
) -> None:
    tape = tmp_path / "history.tape"
    run("record", store, "--output", tape)
    data = bytearray(tape.read_bytes())
    data[-1] ^= 1
    tape.write_bytes(data)
    result = run("replay", tape)
    assert result.exit_code == 1 and "the root differs" in result.output


@pytest.mark.parametrize("options", [["--peers", "3"], ["another"]])
def test_replay_of_a_tape_refuses_options_meant_for_test_cases(
    store: Path, tmp_path: Path, options: list[str]
) -> None:
    tape = tmp_path / "history.tape"
    run("record", store, "--output", tape)
    if options == ["another"]:
        options = [str(tape)]
    assert run("replay", tape, *options).exit_code == 2


def test_keygen_writes_private_file_and_never_overwrites(tmp_path: Path) -> None:
    path = tmp_path / "peer.key"
    result = run("keygen", path)
    assert result.exit_code == 0
    assert gb.Keypair.load(path).peer_id.hex() == result.output.strip()
    assert path.stat().st_mode & 0o777 == 0o600
    again = run("keygen", path)
    assert again.exit_code == 2 and "never overwritten" in again.output
    assert gb.Keypair.load(path).peer_id.hex() == result.output.strip()


def test_keygen_show_prints_id_without_creating_key(tmp_path: Path) -> None:
    path = tmp_path / "peer.key"
    missing = run("keygen", "--show", path)
    assert missing.exit_code == 2 and "there is no key file" in missing.output
    made = run("keygen", path)
    assert run("keygen", "--show", path).output == made.output


def test_audit_shows_one_row_for_a_key_with_many_logs(tmp_path: Path) -> None:
    async def main() -> None:
        async with ann_after_lost_stores([1, 2], [3], [4], store=tmp_path / "ann.db"):
            pass

    trio.run(main, clock=MockClock(autojump_threshold=0))
    own, store = keypair(1).peer_id.hex(), str(tmp_path / "ann.db")
    rows = [line.split() for line in run("audit", store).stdout.splitlines() if "(own)" in line]
    assert rows == [[own[:8], "(own)", "4", "3", "logs"]]
    report = json.loads(run("audit", store, "--json").stdout)
    assert [head["author"] for head in report["frontier"]] == [own] * 3
    assert len({head["log"] for head in report["frontier"]}) == 3 and report["own_length"] == 4
