"""Restarts from stores that were corrupted, rolled back, deleted or duplicated.

Real peers with on-disk stores run on a memory network in virtual time. Two guarantees are tested:
lost entries of other authors are refetched and persisted again; and a peer whose own log may be
longer than its stored copy signs nothing until another peer has confirmed its head. Without
witnesses that wait has an end, and nothing forks (``test_several_logs.py``).
"""

import sqlite3
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest
import trio
from support.repetition import repeated
from support.scenario import limit
from support.store_files import PAGE_BYTES, folder_in_memory, overwrite, root_page, tamper
from support.stored_peers import (
    ONE_LOG_EACH,
    StoredPeers,
    back_up,
    delete,
    place_of,
    restore_backup,
    stored_peers,
)
from support.trio_peers import until
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.log.ids import located
from gossipbook.randomness import SeededRandom

pytestmark = virtual_time


@pytest.fixture
def tmp_path() -> Iterator[Path]:
    with folder_in_memory() as folder:
        yield folder


Corruption = Callable[[Path, gb.PeerId], None]

OF_AUTHOR = "author = (SELECT number FROM authors WHERE author = ?)"


# ------------------------------------------------------------------ corruptions


def lose_the_tail(store: Path, author: gb.PeerId) -> None:
    tamper(store, f"DELETE FROM entries WHERE {OF_AUTHOR} AND seq >= 2", author)


def lose_the_middle(store: Path, author: gb.PeerId) -> None:
    tamper(store, f"DELETE FROM entries WHERE {OF_AUTHOR} AND seq = 1", author)


def alter_an_entry(store: Path, author: gb.PeerId) -> None:
    tamper(store, f"UPDATE entries SET hlc = hlc + 1 WHERE {OF_AUTHOR} AND seq = 2", author)


def lose_the_author(store: Path, author: gb.PeerId) -> None:
    tamper(store, "DELETE FROM authors WHERE author = ?", author)


def zero_the_entries(store: Path, _: gb.PeerId) -> None:
    overwrite(store, root_page(store, "entries"), bytes(PAGE_BYTES))


def zero_the_authors(store: Path, _: gb.PeerId) -> None:
    overwrite(store, root_page(store, "authors"), bytes(PAGE_BYTES))


def zero_the_metadata(store: Path, author: gb.PeerId) -> None:
    lose_the_tail(store, author)
    overwrite(store, root_page(store, "meta"), bytes(PAGE_BYTES))


def delete_the_metadata(store: Path, _: gb.PeerId) -> None:
    """Leave our own log intact, but delete the record of its length."""
    tamper(store, "DELETE FROM meta")


def delete_metadata_and_own_log(store: Path, author: gb.PeerId) -> None:
    """Delete both our own log and the record of its length."""
    tamper(store, "DELETE FROM meta")
    tamper(store, f"DELETE FROM entries WHERE {OF_AUTHOR}", author)
    tamper(store, "DELETE FROM authors WHERE author = ?", author)


CORRUPTIONS: tuple[Corruption, ...] = (
    lose_the_tail,
    lose_the_middle,
    alter_an_entry,
    lose_the_author,
    zero_the_entries,
    zero_the_authors,
    zero_the_metadata,
)
OWN_CORRUPTIONS = (*CORRUPTIONS, delete_the_metadata, delete_metadata_and_own_log)


def rows(store: Path, table: str) -> int:
    """Return the number of rows in a table of a closed store."""
    with closing(sqlite3.connect(store)) as connection:
        ((count,),) = connection.execute(f"SELECT count(*) FROM {table}").fetchall()
    return int(count)


# ------------------------------------------------------------------ others' logs


@pytest.mark.long
@pytest.mark.parametrize("damage", CORRUPTIONS)
async def test_corrupt_logs_of_others_are_refetched_and_persisted(
    tmp_path: Path, damage: Corruption
) -> None:
    async with stored_peers(tmp_path, "alice", "bob", "carol") as peers:
        await peers.trade("alice", "bob", "carol", turns=5)
        await peers.converge()
        store = await peers.close("alice")
        damage(store, peers.id("bob"))
        alice = await peers.open("alice")
        assert alice.damage and str(store) in alice.damage[-1]
        assert peers.length("bob", at="alice") < 5
        await peers.converge()
        assert peers.length("bob", at="alice") == 5
        assert place_of(await alice.submit(limit())) == 5
        await peers.converge()
        assert peers.proofs() == []
        await peers.close("alice")
        assert rows(store, "entries") == 16
        alice = await peers.open("alice")
        assert alice.damage == () and alice.entry_count == 16


async def test_corrupt_fork_proof_is_refetched(tmp_path: Path) -> None:
    async with stored_peers(tmp_path, "alice", "bob", "carol", genesis=ONE_LOG_EACH) as peers:
        await fork(peers, "carol")
        await peers.crash("carol 2")
        store = await peers.close("alice")
        tamper(store, "UPDATE proofs SET proof = zeroblob(length(proof))")
        peers.network.partition(["alice"])
        alice = await peers.open("alice")
        assert (
            any("fork proof" in description for description in alice.damage)
            and alice.proofs() == []
        )
        peers.network.heal()
        await until(lambda: len(alice.proofs()) == 1, "the proof is back")
        await peers.converge()
        await peers.close("alice")
        assert rows(store, "proofs") == 1
        assert (await peers.open("alice")).damage == ()


async def test_corrupt_peer_address_is_relearned(tmp_path: Path) -> None:
    async with stored_peers(tmp_path, "alice", "bob") as peers:
        await peers.trade("alice", "bob")
        await peers.converge()
        store = await peers.close("alice")
        tamper(store, "UPDATE peers SET address = x'00'")
        alice = await peers.open("alice", contacts=["bob"])
        assert any("address" in description for description in alice.damage)
        await peers.converge()
        await peers.close("alice")
        alice = await peers.open("alice", contacts=[])
        assert alice.damage == ()
        await peers.converge()
        assert alice.peers() == [peers.id("bob")]


# ------------------------------------------------------------------ our own log


@pytest.mark.long
@pytest.mark.parametrize("damage", OWN_CORRUPTIONS)
@pytest.mark.parametrize("alone", [False, True], ids=["", "alone"])
async def test_corrupt_own_log_is_recovered_from_peers_before_signing(
    tmp_path: Path, damage: Corruption, alone: bool
) -> None:
    async with stored_peers(tmp_path, "alice", "bob", "carol", genesis=ONE_LOG_EACH) as peers:
        await peers.trade("alice", "bob", turns=5)
        await peers.converge()
        damage(await peers.close("alice"), peers.id("alice"))
        alice = await peers.open("alice", alone=alone)
        receipt = await alice.submit(limit())
        assert place_of(receipt) == 5
        await peers.converge()
        assert peers.proofs() == []
        store = await peers.close("alice")
        assert rows(store, "entries") == 11
        alice = await peers.open("alice", contacts=[], alone=True)
        assert alice.damage == ()
        assert place_of(await alice.submit(limit())) == 6


@pytest.mark.parametrize("damage", OWN_CORRUPTIONS)
async def test_peer_with_corrupt_own_log_signs_nothing_without_peers(
    tmp_path: Path, damage: Corruption
) -> None:
    """This holds even with ``alone``, and after another restart."""
    async with stored_peers(tmp_path, "alice", "bob", genesis=ONE_LOG_EACH) as peers:
        await peers.trade("alice", "bob", turns=5)
        await peers.converge()
        await peers.close("bob")
        damage(await peers.close("alice"), peers.id("alice"))
        for _ in range(2):
            alice = await peers.open("alice", contacts=[], alone=True)
            before_s = trio.current_time()
            with pytest.raises(gb.OwnHeadUnconfirmed, match="our own log in the store is corrupt"):
                await alice.submit(limit())
            assert trio.current_time() - before_s == pytest.approx(5, abs=0.01)
            assert alice.book("ONE").orders is not None  # reads still work
            assert alice.entry_count == len(alice.commands("ONE"))
            await peers.close("alice")


@pytest.mark.long
async def test_partially_recovered_own_log_does_not_allow_signing(tmp_path: Path) -> None:
    """Bob was partitioned, so he can return only a prefix of the peer's own log, shorter than the
    length that its store records.
    """
    async with stored_peers(tmp_path, "alice", "bob", "carol", genesis=ONE_LOG_EACH) as peers:
        await peers.trade("alice", turns=2)
        await peers.converge()
        peers.network.partition(["bob"])
        await peers.trade("alice", turns=3)
        await until(lambda: peers.length("alice", at="carol") == 5, "carol has seen all")
        store = await peers.close("alice")
        await peers.close("carol")
        peers.network.heal()
        tamper(store, f"DELETE FROM entries WHERE {OF_AUTHOR}", peers.id("alice"))
        alice = await peers.open("alice", contacts=["bob"], alone=True)
        await until(lambda: peers.length("alice", at="alice") == 2, "bob has returned his prefix")
        for _ in range(2):
            with pytest.raises(gb.OwnHeadUnconfirmed, match="is corrupt"):
                await alice.submit(limit())
        # The same holds after another restart, when the prefix has been persisted again.
        await peers.close("alice")
        alice = await peers.open("alice", contacts=["bob"], alone=True)
        assert alice.damage == () and peers.length("alice", at="alice") == 2
        with pytest.raises(gb.OwnHeadUnconfirmed, match="is corrupt"):
            await alice.submit(limit())
        await peers.open("carol")
        assert place_of(await alice.submit(limit())) == 5
        await peers.converge()
        assert peers.proofs() == []


async def test_corruption_outside_own_log_does_not_prevent_signing_without_peers(
    tmp_path: Path,
) -> None:
    """The corruption affects neither the peer's own log nor the record of its length."""
    async with stored_peers(tmp_path, "alice") as peers:
        await peers.trade("alice", turns=3)
        store = await peers.close("alice")
        overwrite(store, root_page(store, "sqlite_autoindex_proofs_1"), bytes(PAGE_BYTES))
        alice = await peers.open("alice", contacts=[], alone=True)
        assert alice.damage
        assert place_of(await alice.submit(limit())) == 3


# ------------------------------------------------------------------ old stores


@pytest.mark.parametrize("while_running", [False, True], ids=["closed", "running"])
async def test_peer_restored_from_old_backup_recovers_its_log_before_signing(
    tmp_path: Path, while_running: bool
) -> None:
    async with stored_peers(tmp_path, "alice", "bob", "carol") as peers:
        await peers.trade("alice", "bob", turns=3)
        await peers.converge()
        if while_running:
            backup = back_up(peers.store("alice"))
        else:
            backup = back_up(await peers.close("alice"))
            await peers.open("alice")
        await peers.trade("alice", "bob", turns=5)
        await peers.converge()
        restore_backup(backup, await peers.crash("alice"))
        alice = await peers.open("alice")
        assert alice.damage == () and peers.length("alice", at="alice") == 3, "it looks intact"
        assert place_of(await alice.submit(limit())) == 8
        await peers.converge()
        assert peers.proofs() == []


async def test_restored_peer_waits_for_its_known_peers_before_signing(
    tmp_path: Path,
) -> None:
    async with stored_peers(tmp_path, "alice", "bob", genesis=ONE_LOG_EACH) as peers:
        await peers.trade("alice", "bob", turns=2)
        await peers.converge()
        backup = back_up(peers.store("alice"))
        await peers.trade("alice", turns=2)
        await peers.converge()
        await peers.close("bob")
        restore_backup(backup, await peers.close("alice"))
        alice = await peers.open("alice", contacts=[])
        before_s = trio.current_time()
        with pytest.raises(gb.OwnHeadUnconfirmed, match="nobody listens at 'bob'"):
            await alice.submit(limit())
        assert trio.current_time() - before_s == pytest.approx(5, abs=0.01)
        assert alice.entry_count == 4, "reads still work"
        await peers.open("bob", contacts=[])  # alice has stored bob's address
        await until(lambda: alice.peers() != [], "alice has found bob")
        assert place_of(await alice.submit(limit())) == 4
        await peers.converge()
        assert peers.proofs() == []


@pytest.mark.parametrize("names", [("alice", "bob"), ("alice", "bob", "carol")])
async def test_peer_with_deleted_store_recovers_its_log_before_signing(
    tmp_path: Path, names: tuple[str, ...]
) -> None:
    async with stored_peers(tmp_path, *names) as peers:
        await peers.trade(*names, turns=40)
        await peers.converge()
        delete(await peers.close("alice"))
        alice = await peers.open("alice")
        assert (alice.damage, alice.entry_count) == ((), 0)
        assert place_of(await alice.submit(limit())) == 40
        await peers.converge()
        assert alice.entry_count == 40 * len(names) + 1
        assert peers.proofs() == []


@pytest.mark.parametrize("asked", ["before it found anybody", "after"])
async def test_wiped_peer_recovers_its_log_even_if_it_finds_peers_late(
    tmp_path: Path, asked: str
) -> None:
    """As with LAN discovery, no peer is known at startup, although the key has signed before."""
    async with stored_peers(tmp_path, "alice", "bob") as peers:
        await peers.trade("alice", "bob", turns=4)
        await peers.converge()
        peers.network.set_dialable(peers.running["alice"], False)  # or bob would redial her
        delete(await peers.close("alice"))
        alice = await peers.open("alice", contacts=[], alone=False)
        receipts: list[gb.Receipt] = []

        async def submit() -> None:
            receipts.append(await alice.submit(limit()))

        async with trio.open_nursery() as nursery:
            if asked == "before it found anybody":
                nursery.start_soon(submit)
                await trio.sleep(1)
                assert receipts == [] and alice.entry_count == 0
            alice.join(str(peers.running["bob"].address))
            if asked == "after":
                nursery.start_soon(submit)
        assert place_of(receipts[0]) == 4
        await peers.converge()
        assert peers.proofs() == []


async def test_calling_join_triggers_the_double_sign_check(tmp_path: Path) -> None:
    """The check applies even to a peer that was started without a bootstrap address."""
    async with stored_peers(tmp_path, "alice", "bob") as peers:
        await peers.trade("alice", "bob", turns=4)
        await peers.converge()
        delete(await peers.close("alice"))
        alice = await peers.open("alice", contacts=[])
        alice.join(str(peers.running["bob"].address))
        assert place_of(await alice.submit(limit())) == 4
        await peers.converge()
        assert peers.proofs() == []


async def test_recovered_own_log_is_fully_persisted(tmp_path: Path) -> None:
    async with stored_peers(tmp_path, "alice", "bob") as peers:
        await peers.trade("alice", "bob", turns=10)
        await peers.converge()
        delete(await peers.close("alice"))
        await peers.open("alice")
        await peers.converge()
        await peers.close("alice")
        await peers.close("bob")
        alice = await peers.open("alice", contacts=[], alone=True)
        assert alice.entry_count == 20
        assert place_of(await alice.submit(limit())) == 10


# ------------------------------------------------------------------ duplicated stores


async def fork(peers: StoredPeers, name: str) -> None:
    """Run a second peer on a copy of the store, so that both sign the same seqs."""
    clone = f"{name} 2"
    await peers.trade(name, turns=2)
    await peers.converge()
    restore_backup(back_up(peers.store(name)), peers.store(clone))
    peers.network.partition([clone])
    await peers.open(clone, contacts=[], alone=True)
    await peers.trade(name, clone, turns=2)
    peers.network.heal()
    await until(
        lambda: all(len(peer.proofs()) == 1 for peer in peers.running.values()),
        "everybody holds the proof",
        within_s=90,
    )


async def test_running_two_copies_of_one_store_yields_a_fork_proof(tmp_path: Path) -> None:
    async with stored_peers(tmp_path, "alice", "bob", "carol", genesis=ONE_LOG_EACH) as peers:
        await fork(peers, "carol")
        for proof in peers.proofs():
            assert (proof.author, proof.seq) == (peers.id("carol"), 2)
        for name in ("carol", "carol 2"):
            with pytest.raises(gb.OwnHeadUnconfirmed, match="two copies"):
                await peers.running[name].submit(limit())
        await peers.trade("alice", "bob")  # other peers are unaffected
        await peers.crash("carol 2")
        await peers.converge()
        await peers.close("carol")
        carol = await peers.open("carol", contacts=[], alone=True)
        with pytest.raises(gb.OwnHeadUnconfirmed, match="two copies"):  # the proof is in the store
            await carol.submit(limit())


async def test_signing_alone_from_an_old_backup_waits_for_the_next_log(tmp_path: Path) -> None:
    """The peer is still writing its new entry to a slow disk when its earlier entries arrive."""
    async with stored_peers(tmp_path, "alice", "bob", genesis=ONE_LOG_EACH) as peers:
        await peers.trade("alice", "bob", turns=3)
        await peers.converge()
        backup = back_up(peers.store("alice"))
        await peers.trade("alice", turns=3)
        await peers.converge()
        restore_backup(backup, await peers.close("alice"))
        peers.store("alice").with_suffix(".watermark").unlink()  # which would refuse the start
        alice = await peers.open("alice", alone=True, write_s=1.0)
        with pytest.raises(gb.OwnHeadUnconfirmed, match="two copies"):
            await alice.submit(limit())
        await until(lambda: len(peers.proofs()) == 2, "both peers have the proof")
        await trio.sleep(3)
        await peers.close("alice")
        alice = await peers.open("alice", contacts=[], alone=True)
        with pytest.raises(gb.OwnHeadUnconfirmed, match="two copies"):
            await alice.submit(limit())


# ------------------------------------------------------------------ random store faults


def inject_store_fault(store: Path, author: gb.PeerId, random: SeededRandom) -> str:
    """Apply a random fault, or none, to a closed store, and return its name."""
    description = random.choice(["damage", "damage", "flips", "backup", "deletion", "nothing"])
    if description == "damage":
        random.choice(OWN_CORRUPTIONS)(store, author)
    elif description == "flips":
        content = bytearray(store.read_bytes())
        for _ in range(4):
            content[random.between(100, len(content) - 1)] ^= 1 << random.below(8)
        store.write_bytes(content)
    elif description == "backup":
        restore_backup(store.with_suffix(".backup"), store)
    elif description == "deletion":
        delete(store)
    return description


@pytest.mark.long
@pytest.mark.parametrize("number", repeated(range(10), in_ci=1))
async def test_random_store_faults_cause_no_fork_and_lose_no_entry(
    tmp_path: Path, number: int
) -> None:
    """Repeatedly stop a peer, inject a fault into its store, and restart it at once."""
    random = SeededRandom(number)
    names = ["alice", "bob", "carol"]
    tally: Counter[str] = Counter()
    async with stored_peers(tmp_path, *names, seed=number) as peers:
        receipts = await peers.trade(*names, turns=3)
        await peers.converge()
        for name in names:
            back_up(peers.store(name))
        for _ in range(8):
            name = random.choice(names)
            store = await (peers.close if random.below(2) else peers.crash)(name)
            tally[inject_store_fault(store, peers.id(random.choice(names)), random)] += 1
            try:
                await peers.open(name, alone=None)
            except gb.StoreError as error:
                assert str(store) in str(error)
                tally["refused"] += 1
                delete(store)  # the remedy that the error suggests
                await peers.open(name, alone=None)
            receipts += await peers.trade(name, *names)
            await peers.converge()
            if random.below(2):
                back_up(store)
        assert peers.proofs() == []
        entries = {
            (receipt.command_id.author, receipt.command_id.seq): receipt.entry_id
            for receipt in receipts
        }
        assert len(entries) == len(receipts), "a seq was used twice"
        for peer in peers.running.values():
            logs = peer.running.replica.logs
            for (author, number), entry_id in entries.items():
                log, seq = located(author, number)
                assert logs[log].id_at(seq) == entry_id
    assert sum(tally.values()) - tally["nothing"] >= 3
