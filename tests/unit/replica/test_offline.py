"""A packed store gives the entries and the books of the decoded one."""

from contextlib import closing

import pytest
from reference.authors import START_MS, TestAuthor, at
from support.aged_stores import AgedMarket
from support.repetition import repeated
from support.store_files import tamper
from support.tiny_windows import tiny_windows

from gossipbook.replica.offline import replayed, stored_count, stored_entries
from gossipbook.replica.packed_replica import PackedReplica
from gossipbook.storage.sqlite.database import LogFile

pytestmark = pytest.mark.long


def read_packed(market, path):
    with closing(LogFile(path, market.genesis, market.authors[0].author)) as file:
        return file.read(packs=True)


def replica_from(market, stored):
    owner, local_ms = market.authors[0].author, START_MS + market.end_ms
    return replayed(PackedReplica, market.genesis, stored, local_ms=local_ms, owner=owner)


def test_entries_keep_their_order_if_the_first_log_has_no_pages(tmp_path):
    market = AgedMarket(0)
    newcomer = TestAuthor(4, market.genesis)
    entries = [newcomer.write(hlc=at(market.end_ms))]
    entries += [entry for author in market.authors for entry in author.entries]
    with tiny_windows():
        stored = read_packed(market, market.store_of(tmp_path / "peer.db", entries))
    assert len(stored.entries) < stored_count(stored) == len(entries)
    found = stored_entries(market.genesis, stored)
    assert [entry.id for entry in found] == [entry.id for entry in entries]


def test_corrupt_store_is_read_in_pages_but_repaired_with_all_its_entries(tmp_path):
    market = AgedMarket(0)
    path = market.store(tmp_path / "peer.db")
    tamper(path, "UPDATE entries SET payload = x'00' WHERE seq = 11")
    with tiny_windows():
        stored = read_packed(market, path)
        assert stored.damage and (len(stored.entries), stored_count(stored)) == (0, 33)
        with closing(LogFile(path, market.genesis, market.authors[0].author)) as file:
            file.load(packs=True)
            assert len(file.read().entries) == 33


@pytest.mark.parametrize("seed", repeated(range(4), in_ci=1))
def test_packed_content_can_be_replayed_twice(tmp_path, seed):
    market = AgedMarket(seed)
    with tiny_windows():
        stored = read_packed(market, market.store(tmp_path / "peer.db"))
        replicas = [replica_from(market, stored) for _ in range(2)]
    for replica in replicas:
        for log in replica.logs.values():
            assert log.size_from(0) == sum(entry.size_bytes for entry in log.stream())
    assert replicas[0].book_root() == replicas[1].book_root()


@pytest.mark.parametrize("is_closed", [False, True])
def test_packed_entries_that_no_peer_accepts_are_ignored(tmp_path, is_closed):
    """A stranger's log has an entry before the network's start, or is not a member's."""
    markets = map(AgedMarket, range(20))
    market = next(market for market in markets if bool(market.genesis.members) == is_closed)
    stranger = TestAuthor(4, market.genesis)
    for time_ms in 5, (6 if is_closed else -5), 7:
        stranger.write(hlc=at(time_ms))
    with tiny_windows():
        path = market.store_of(tmp_path / "peer.db", market.authors[0].entries + stranger.entries)
        replica = replica_from(market, read_packed(market, path))
    assert replica.head(stranger.author).length == (0 if is_closed else 1)
