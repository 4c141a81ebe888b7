"""Restoring a replica from a store."""

from reference.authors import START_MS, TestAuthor, at, buy

from gossipbook.genesis import Genesis, Market
from gossipbook.log.seal import FINAL, NO_SEAL, Seal, SealedLog, Vote
from gossipbook.replica.stored import StoredState
from gossipbook.storage.restoring import restored

WITNESS = TestAuthor(1).author
GENESIS = Genesis("stored", [Market("AAA")], witnesses=[WITNESS], start=START_MS)


def test_sealed_branch_replaces_the_stored_branch_of_a_forked_log() -> None:
    author = TestAuthor(2, GENESIS)
    logged = author.write(buy(1), hlc=at(1))
    sealed = author.branch(0).write(buy(2), hlc=at(1))
    heads = [SealedLog(author.author, 1, sealed.id)]
    seal = Seal.make(GENESIS.network_id, 1, NO_SEAL, START_MS + 100, heads)
    vote = Vote(1, 0, FINAL, seal.id, WITNESS)
    stored = StoredState(entries=[logged], asides=[sealed], seals=[seal], votes=[vote])
    replica = restored(GENESIS, stored, local_ms=START_MS + 1_000)
    assert replica.sealed.id == seal.id
    assert replica.logs[author.author].entries == [sealed]
