"""A packed store continues its network exactly as one whose history is decoded and sealed."""

from contextlib import closing
from pathlib import Path

import pytest
from support.aged_stores import AgedMarket
from support.repetition import repeated
from support.tiny_windows import tiny_windows

from gossipbook.finality.continuation import migration, packed_end
from gossipbook.finality.continuation.migration import (
    continue_store,
    first_checkpoint,
    follow,
    replica_of,
)
from gossipbook.finality.continuation.state import End, continued, seal_as_witnesses_would
from gossipbook.finality.replica.history import pruned
from gossipbook.finality.replica.replica import SealedReplica
from gossipbook.replica.stored import PagedState, StoredState
from gossipbook.storage.sqlite.database import LogFile

pytestmark = pytest.mark.long

SEEDS = range(12)


@pytest.fixture(autouse=True)
def small_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make a short history have more closed orders and calls than are kept."""
    monkeypatch.setattr(pruned, "MAX_CLOSED", 9)
    monkeypatch.setattr(packed_end, "MAX_CLOSED", 9)
    monkeypatch.setattr(packed_end, "SPARE_CALLS", 2)


def unforked(market: AgedMarket) -> int:
    """Return a trader whose log has not forked."""
    return 1 if any(proof.author == market.authors[0].author for proof in market.proofs) else 0


def contents(market: AgedMarket, path: Path, owner: int, lacks: int = 0) -> list[StoredState]:
    """Return a trader's store in decoded form, and packed."""
    market.store(path, owner, lacks=lacks)
    with closing(LogFile(path, market.genesis, market.authors[owner].author)) as file:
        both = [file.read(), file.read(packs=True)]
    assert isinstance(both[1], PagedState)
    return both


def encoded(network: migration.NextNetwork) -> tuple[object, ...]:
    assert network.write.checkpoint is not None
    return network, network.genesis.encode(), network.write.checkpoint.encode()


@pytest.mark.parametrize("checkpoint_every", [16, 16_384])
@pytest.mark.parametrize("seed", repeated(SEEDS, in_ci=2))
def test_packed_store_creates_the_same_network(tmp_path, seed, checkpoint_every):
    market = AgedMarket(seed, checkpoint_every=checkpoint_every)
    owner = market.authors[unforked(market)].author
    with tiny_windows():
        decoded, packed = (
            continue_store(market.genesis, stored, owner, market.terms)
            for stored in contents(market, tmp_path / "peer.db", unforked(market))
        )
    assert encoded(packed) == encoded(decoded)


@pytest.mark.parametrize("checkpoint_every", [16, 16_384])
@pytest.mark.parametrize("seed", repeated(SEEDS[:6], in_ci=1))
def test_all_stores_with_further_logs_compute_the_same_network(tmp_path, seed, checkpoint_every):
    market = AgedMarket(seed, entry_count=120, checkpoint_every=checkpoint_every, further=6)
    made = set()
    with tiny_windows():
        for owner, author in enumerate(market.authors):
            for stored in contents(market, tmp_path / f"{owner}.db", owner):
                network = continue_store(market.genesis, stored, author.author, market.terms)
                made.add(network.genesis.network_id)
        followed = follow(
            market.genesis, stored, author.author, network.genesis, has_certificate=True
        )
        old = replica_of(market.genesis, stored, author.author)
    assert len(made) == 1 and followed.write.checkpoint == network.write.checkpoint
    new = SealedReplica(network.genesis, checkpoint=network.write.checkpoint)
    assert sorted(new.logs) == sorted(author.author for author in market.authors)
    for symbol in "TEA", "JAM":
        assert new.market(symbol).engine.snapshot() == old.market(symbol).engine.snapshot()
    for log in market.further:
        ended = network.write.checkpoint.begin_of(log.author)
        assert (ended.length if ended else 0) == old.head(log.author).length


def test_store_of_a_forked_key_creates_the_same_network(tmp_path):
    market = next(market for market in map(AgedMarket, range(99)) if unforked(market) == 1)
    with tiny_windows():
        forked, other = (
            continue_store(market.genesis, stored, market.authors[owner].author, market.terms)
            for owner in (0, 1)
            for stored in contents(market, tmp_path / f"{owner}.db", owner)[:1]
        )
    assert forked.genesis == other.genesis


@pytest.mark.parametrize("spare", [0, 1, 2])
def test_checkpoint_follows_the_first_seal_from_the_same_length_on(tmp_path, spare):
    """A seal counts as one command, and so does each of these entries."""
    market = AgedMarket(0, entry_count=40, checkpoint_every=40 + spare)
    author = market.authors[0].branch(0)
    market.proofs, market.authors[0] = [], author
    market.authors[1:] = [other.branch(0) for other in market.authors[1:]]
    for _ in range(40):
        author.write()
    with tiny_windows():
        decoded, packed = (
            continue_store(market.genesis, stored, author.author, market.terms)
            for stored in contents(market, tmp_path / "peer.db", 0)
        )
    assert encoded(packed) == encoded(decoded)


@pytest.mark.parametrize("lacks", [0, 20])
@pytest.mark.parametrize("seed", repeated(SEEDS, in_ci=2))
def test_packed_store_follows_in_the_same_way_without_being_decoded(
    tmp_path, monkeypatch, seed, lacks
):
    market = AgedMarket(seed)
    founder, follower = market.authors[unforked(market)].author, market.authors[2].author
    with tiny_windows():
        stored, _ = contents(market, tmp_path / "founder.db", unforked(market))
        made = continue_store(market.genesis, stored, founder, market.terms).genesis
        decoded, packed = contents(market, tmp_path / "follower.db", 2, lacks)
        expected = follow(market.genesis, decoded, follower, made, has_certificate=True)
        seal = SealedReplica.seal

        def seal_nothing(replica, draft):
            assert not draft.logs, "the history was decoded"
            seal(replica, draft)

        monkeypatch.setattr(SealedReplica, "seal", seal_nothing)
        followed = follow(market.genesis, packed, follower, made, has_certificate=True)
    assert encoded(followed) == encoded(expected)
    if not market.proofs:
        assert followed.write.checkpoint.number == (0 if lacks else 2)


def test_packed_store_follows_a_network_that_release_0_12_has_ended(tmp_path):
    market = AgedMarket(0)
    owner = market.authors[unforked(market)].author
    with tiny_windows():
        decoded, packed = contents(market, tmp_path / "peer.db", unforked(market))
        replica = replica_of(market.genesis, decoded, owner)
        end = End(0, replica.sealed.id)
        seal_as_witnesses_would(replica)
        made, first = continued(replica, end, market.terms, commits_to_totals=True)
        followed = follow(market.genesis, packed, owner, made, has_certificate=True)
        assert followed.write.checkpoint == first_checkpoint(market.genesis, packed, owner, made)
    assert followed.write.checkpoint.encode() == first.encode()
