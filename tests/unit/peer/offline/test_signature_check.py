"""Offline verification of a store's signatures."""

import sqlite3
from contextlib import closing, nullcontext
from pathlib import Path

import pytest
import trio
from support.trio_peers import keypair
from trio.testing import MockClock

import gossipbook as gb
from gossipbook.peer.offline.signature_check import check_signatures, is_complete
from gossipbook.peer.offline.stored_peer import read_store
from gossipbook.storage.sqlite.schema import checksum_of
from gossipbook.util.progress import Report

GENESIS = gb.Genesis("audited", [gb.Market("ONE")])


@pytest.fixture
def store(tmp_path: Path) -> Path:
    """A store with three entries of one author."""

    async def write() -> None:
        async with gb.open_peer(GENESIS, keypair(1), store=path, alone=True) as peer:
            for price in (1, 2, 3):
                await peer.submit(gb.LimitOrder("ONE", "buy", price=price, quantity=1))

    path = tmp_path / "peer.db"
    trio.run(write, clock=MockClock(autojump_threshold=0))
    return path


def test_intact_store_is_complete_and_has_no_problems(store: Path) -> None:
    peer = read_store(store)
    assert check_signatures(peer) == ([], False)
    assert is_complete(peer)


def test_progress_is_reported_against_the_number_of_entries(store: Path) -> None:
    totals: dict[str, int | None] = {}

    def display(name: str, total: int | None) -> nullcontext[Report]:
        totals[name] = total
        return nullcontext(lambda _: None)

    check_signatures(read_store(store, progress=display), progress=display)
    assert totals == {
        "reading the store": 3,
        "replaying the orders": None,
        "verifying signatures": 3,
    }


def test_invalid_signature_is_reported_with_author_and_sequence_number(store: Path) -> None:
    entry, forged = read_store(store).loaded.entries[1], bytes(64)
    with closing(sqlite3.connect(store)) as connection, connection:
        connection.execute(
            "UPDATE entries SET signature = ?, checksum = ? WHERE seq = 1",
            (forged, checksum_of(entry.id, forged)),
        )
    expected = f"log of {entry.author.hex()[:8]}: entry 1: bad signature"
    assert check_signatures(read_store(store)).problems == [expected]
