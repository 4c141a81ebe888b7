"""Backups: the steps in the manual restore every final trade, and cannot fork the key."""

import os
import re
import shlex
import shutil
import subprocess
import sys
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest
from support.crashed_files import interrupt_write
from support.programs import ROOT
from support.repetition import repeated
from support.store_files import folder_in_memory, tamper
from support.store_ledgers import MEMBER, WITNESS, block, numbers, trade
from support.trio_peers import at_address
from support.virtual_time import run_in_virtual_time
from unit.cli.ledgers import rows_of, run

import gossipbook as gb
from gossipbook.peer.offline import backup
from gossipbook.storage.sqlite import snapshot
from gossipbook.storage.sqlite.ledger_file import LedgerFile

pytestmark = pytest.mark.skipif(os.name != "posix", reason="the manual's steps need a POSIX shell")

CLUB = gb.Genesis(
    "club",
    [gb.Market("TEA", self_trade="allow")],
    {"alice": WITNESS.peer_id, "bob": MEMBER.peer_id},
    witnesses=[WITNESS.peer_id],
    checkpoint_every=10,
)
ORDER = gb.LimitOrder("TEA", "buy", price=1, quantity=1)
STORE, LEDGER, BACKUP = Path("alice.db"), Path("alice.db.ledger"), Path("backups/monday")

open_alice = partial(gb.open_peer, CLUB, WITNESS, store=STORE, alone=True)


@pytest.fixture(autouse=True)
def in_empty_folder(monkeypatch):
    with folder_in_memory() as folder, monkeypatch.context() as patch:
        patch.chdir(folder)
        yield


def steps(heading):
    """Return alice's commands in a section of the manual, block by block, without their output."""
    page = (ROOT / "docs/operations/storage.md").read_text()
    section = page.partition(f"## {heading}\n")[2].partition("\n## ")[0]
    blocks = re.findall(r"(?:^    .*\n)+", section, re.MULTILINE)
    return [re.findall(r"alice\$ (.*)", block) for block in blocks if "alice$ " in block]


def continuation_from_a_backup():
    """Return the manual's command, with the arguments that its table gives for lost stores."""
    page = (ROOT / "docs/operations/recovery.md").read_text()
    [arguments] = re.findall(r"^\| Every store is lost.*`(.*)`", page, re.MULTILINE)
    [command] = re.findall(r"alice\$ (gossipbook continue .*)", page)
    return re.sub(r"next\.toml --word \S+", arguments, command)


BACK_UP, READ_BACKUP = steps("Making a backup")
[RESTORE] = steps("Restoring a backup")
CONTINUE = [continuation_from_a_backup()]


def follow(lines):
    """Run these commands, which must succeed. Return the result of the last `gossipbook`."""
    for line in lines:
        program, *arguments = shlex.split(line)
        if program == "gossipbook":
            result = run(*arguments)
            assert result.exit_code == 0, result.output
        else:
            subprocess.run(line, shell=True, check=True)
    return result


def exported(result):
    return [int(row["quantity"]) - 1 for row in rows_of(result)]


def store_files():
    return {path.name: path.read_bytes() for path in Path().glob("alice.db*")}


def trade_alone(batches, *, then=lambda: None, crash=False, **options):
    """Make five trades per batch, and call ``then`` while the peer still runs."""

    async def main():
        async with open_alice(**options) as alice:
            await trade(alice, batches)
            then()
            return store_files() if crash else {}

    for name, content in run_in_virtual_time(main).items():
        Path(name).write_bytes(content)


def leave_crashed_files():
    """Replace the store with a shorter one, which has a write-ahead log and a journal."""
    for path in Path().glob("alice.db*"):
        path.unlink()
    trade_alone(3, crash=True)
    interrupt_write(LEDGER)


@pytest.mark.parametrize("source", repeated(["stopped", "running", "crashed"]))
@pytest.mark.parametrize("place", ["empty", "crashed"])
def test_documented_steps_restore_every_final_trade(source, place):
    if source == "running":
        trade_alone(6, then=lambda: follow(BACK_UP))
    else:
        trade_alone(6, crash=source == "crashed")
        if source == "crashed":
            interrupt_write(LEDGER)
        before = store_files()
        assert "final trades verified in the ledger: 30" in follow(BACK_UP).stdout
        assert store_files() == before
    assert sorted(os.listdir(BACKUP)) == ["alice.db", "alice.db.ledger", "alice.db.members"]
    assert exported(follow(READ_BACKUP)) == [*range(30)]
    for path in Path().glob("alice.db*"):
        path.unlink()
    if place == "crashed":
        leave_crashed_files()

    follow(RESTORE)

    async def read():
        async with open_alice(alone=None, rejoin=True) as alice:
            return await numbers(alice), alice.damage

    assert exported(run("trades", STORE)) == [*range(30)]
    assert run_in_virtual_time(read) == ([*range(30)], ())


@pytest.mark.long
def test_restored_peer_signs_only_after_its_later_entries_have_returned():
    async def main():
        network = gb.MemoryNetwork()
        open_linked = partial(at_address, network, 1, "alice", genesis=CLUB, store=STORE)
        async with open_linked(alone=True) as alice:
            await trade(alice, 2)
        follow(BACK_UP)
        async with at_address(network, 2, "bob", "alice", genesis=CLUB) as bob:
            async with open_linked(alone=True) as alice:
                await trade(alice, 2)
                await gb.wait_until_equal([alice, bob])
            follow(RESTORE)
            assert "has lost its votes" in run("last-word", STORE, "--key", "alice.key").stderr
            async with open_alice() as alice:
                with pytest.raises(gb.OwnHeadUnconfirmed, match="was lost, restored or copied"):
                    await alice.submit(ORDER)
            async with open_linked("bob", rejoin=True) as alice:
                await alice.place(ORDER)
                await trade(alice, 1)
                assert await numbers(alice) == await numbers(bob) == [*range(25)]
                assert not alice.proofs() and not bob.proofs()

    WITNESS.save("alice.key")
    run_in_virtual_time(main)


async def trade_in_next_network():
    genesis = gb.Genesis.load("next.network")
    async with gb.open_peer(genesis, WITNESS, store=STORE, alone=True) as alice:
        await alice.last_client_id()  # which raises if the key cannot sign
        await trade(alice, 1)
        return await numbers(alice)


@pytest.mark.long
@pytest.mark.parametrize("was_just_continued", [False, True])
def test_last_peer_trades_again_in_a_continued_network(was_just_continued):
    trade_alone(4)
    if was_just_continued:
        gb.continue_network(STORE, "second.network")
    follow(BACK_UP + RESTORE + CONTINUE)
    assert run_in_virtual_time(trade_in_next_network) == [*range(25)]


@pytest.mark.long
def test_backup_from_before_a_continuation_does_not_sign_in_the_next_network():
    trade_alone(4)
    follow(BACK_UP + CONTINUE)
    run_in_virtual_time(trade_in_next_network)
    follow(RESTORE)
    with pytest.raises(gb.OwnHeadUnconfirmed, match="was lost, restored or copied"):
        run_in_virtual_time(trade_in_next_network)


@pytest.mark.long
def test_second_restore_keeps_the_files_that_the_first_replaced():
    trade_alone(4)
    follow(BACK_UP)
    trade_alone(2)
    follow(RESTORE + RESTORE)
    counts = [len(exported(run("trades", store))) for store in Path().glob("replaced*/alice.db")]
    assert sorted(counts) == [20, 30]


def test_restored_files_are_private():
    trade_alone(4)
    follow(BACK_UP + RESTORE)
    assert {path.stat().st_mode & 0o777 for path in Path().glob("alice.db*")} == {0o600}


def test_backup_has_names_and_archives_but_no_secrets():
    trade_alone(4)
    trade_alone(4, keep="all")
    for suffix in ("names", "until-3", "token", "history", "damaged-1"):
        Path(f"{STORE}.{suffix}").write_text("[members]")
    follow(BACK_UP)
    (base,) = Path().glob("alice.db.base-*")
    suffixes = ["", base.suffix, ".ledger", ".members", ".names", ".until-3"]
    assert sorted(os.listdir(BACKUP)) == [f"{STORE}{suffix}" for suffix in suffixes]
    assert run("audit", BACKUP / STORE).exit_code == 0


@pytest.mark.long
def test_peer_that_prunes_between_the_two_copies_loses_no_trade(monkeypatch):
    copy_ledger = backup._copy_ledger

    def trade_and_copy(*paths):
        trade_alone(4)
        copy_ledger(*paths)

    trade_alone(4)
    monkeypatch.setattr(backup, "_copy_ledger", trade_and_copy)
    follow(BACK_UP)
    assert exported(follow(READ_BACKUP)) == [*range(20)]


# -------------------------------------------------------------------- refusals


def test_continue_beside_a_peer_in_this_process_leaves_its_locks():
    def try_to_continue():
        with pytest.raises(gb.StoreError, match="in use"):
            gb.continue_network(STORE, "next.network")
        connect = f"sqlite3.connect('{STORE}', timeout=0)"
        read = f"import sqlite3; {connect}.execute('SELECT * FROM meta')"
        reader = subprocess.run([sys.executable, "-c", read], capture_output=True, text=True)
        assert "database is locked" in reader.stderr

    trade_alone(1, then=try_to_continue)


def test_existing_folder_is_not_overwritten():
    trade_alone(1)
    follow(BACK_UP)
    result = run("backup", STORE, BACKUP)
    assert result.exit_code == 2 and "name a new folder" in result.stderr


def test_corrupt_store_leaves_no_backup():
    trade_alone(4)
    tamper(STORE, "UPDATE entries SET checksum = x'00'")
    result = run("backup", STORE, BACKUP)
    assert result.exit_code == 1 and "no backup was made" in result.stderr
    assert os.listdir(BACKUP.parent) == []


@pytest.mark.long
def test_corrupt_block_fails_the_backup():
    trade_alone(6)
    tamper(LEDGER, "UPDATE blocks SET data = x'00' WHERE rowid = 1")
    result = run("backup", STORE, BACKUP)
    assert result.exit_code == 1 and "no backup was made" in result.stderr
    assert "backed up" not in result.stdout and os.listdir(BACKUP.parent) == []


def test_missing_ledger_fails_the_backup():
    trade_alone(6)
    LEDGER.unlink()
    result = run("backup", STORE, BACKUP)
    assert result.exit_code == 1 and "alice.db.ledger is missing" in result.stderr
    assert os.listdir(BACKUP.parent) == []


# -------------------------------------------------------------------- files that do not match


@pytest.mark.long
def test_backup_copied_over_crashed_files_is_not_destroyed(caplog):
    trade_alone(8)
    with closing(LedgerFile(LEDGER)) as ledger:
        ledger.put([block(1, 90_000)])  # so that the two files differ in size
    follow(BACK_UP)
    leave_crashed_files()
    shutil.copytree(BACKUP, ".", dirs_exist_ok=True)

    refusal = "alice.db-wal does not belong to"
    for command in ("audit", "trades", "members", "continue"):
        result = run(command, STORE)
        assert result.exit_code == 2 and refusal in result.stderr
    with pytest.raises(gb.StoreError, match=refusal):
        trade_alone(0)
    assert STORE.read_bytes() == (BACKUP / STORE).read_bytes()
    Path("alice.db-wal").unlink()
    caplog.clear()

    async def read():
        async with open_alice() as alice:
            return await numbers(alice), alice.damage

    assert exported(run("trades", STORE)) == [*range(40)]
    assert run_in_virtual_time(read) == ([*range(40)], ())
    assert caplog.text.count("alice.db.ledger-journal is not applied") == 2
    assert LEDGER.stat().st_size >= (BACKUP / LEDGER).stat().st_size


@pytest.mark.long
def test_ledger_older_than_its_store_is_reported():
    trade_alone(4, then=lambda: follow(BACK_UP))
    trade_alone(6)
    shutil.copy(BACKUP / LEDGER, LEDGER)
    result = run("trades", STORE)
    assert result.exit_code == 1 and "restore a newer ledger file" in result.stderr
    assert "may be older than the store" in run("audit", STORE).stdout


@pytest.mark.long
@pytest.mark.parametrize("command", ["trades", "audit"])
def test_peer_that_trades_during_a_read_causes_no_mismatch(monkeypatch, command):
    copy_database = snapshot.copy_database

    def copy_and_trade(*paths):
        copy_database(*paths)
        trade_alone(4)

    trade_alone(4, crash=True)
    monkeypatch.setattr(snapshot, "copy_database", copy_and_trade)
    result = run(command, STORE)
    assert result.exit_code == 0 and "older than" not in result.stdout + result.stderr


def test_ledger_newer_than_its_store_is_reported(caplog):
    trade_alone(4)
    assert "older than" not in run("trades", STORE).stderr + run("audit", STORE).stdout
    STORE.unlink()
    trade_alone(0, alone=False)
    assert "alice.db.ledger has no store" in caplog.text
    warning = "it leads to 0 final trades of TEA, but there are at least 20"
    assert warning in run("trades", STORE).stderr and warning in run("audit", STORE).stdout
