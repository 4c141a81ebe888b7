"""What the proofs in a seal do to a key, at a replica and on a tape."""

import io
from contextlib import nullcontext

import pytest
from reference.authors import GENESIS, START_MS, TestAuthor, at, buy, fresh, sell

from gossipbook.errors import InvalidEntry, StoreError
from gossipbook.finality.replica.replica import SealedReplica
from gossipbook.finality.replica.seal_builder import SealBuilder
from gossipbook.finality.signing.evidence import held_length
from gossipbook.log.entry import Header, decode_run, encode_run, signed_header
from gossipbook.log.fork import prove_fork
from gossipbook.log.seal import FinalSeal, Seal, SealedLog, UpgradeSeal
from gossipbook.replica.stored import StoredState
from gossipbook.storage.restoring import new_replica
from gossipbook.storage.tape import TapeReader, TapeSeal, write_tape

NETWORK = GENESIS.changed(witnesses=[TestAuthor(9).author])
NOW_MS = START_MS + 10_000


def in_log(author, generation):
    """Return the author of the empty log that follows this many forks of a key."""
    other = author.branch(0)
    tag = (generation << 30).to_bytes(6, "little") if generation else b""
    other.author = tag + author.keypair.peer_id
    return other


def proof_against(author):
    """Return a proof of a fork at the end of a log."""
    length = len(author.entries)
    versions = [author.branch(length).write(hlc=at(step)) for step in (1, 2)]
    return prove_fork(NETWORK.network_id, *map(signed_header, versions))


class Chain:
    """A replica, and a witness that seals whatever it is told."""

    def __init__(self, level=3):
        self.replica = SealedReplica(NETWORK)
        seal = Seal.make(NETWORK.network_id, 1, self.replica.sealed.id, START_MS, [])
        totals = self.replica.pruned_history.digest_at(0)
        self.seals = []
        self.commit(UpgradeSeal.of(seal, NETWORK.network_id, *totals, level))

    def add(self, *entries):
        return self.replica.add(map(fresh, entries), local_ms=NOW_MS)

    def proposal(self, *authors, proofs=()):
        logs = [SealedLog(log.author, len(log.entries), log.entries[-1].id) for log in authors]
        sealed, encoded = self.replica.sealed, [proof.encode() for proof in proofs]
        return Seal.make(NETWORK.network_id, sealed.number + 1, sealed.id, NOW_MS, logs, encoded)

    def seal(self, *authors, proofs=()):
        for author in authors:
            self.add(*author.entries)
        self.commit(self.proposal(*authors, proofs=proofs))

    def commit(self, seal):
        seal = Seal.decode(seal.encode(), NETWORK.network_id)
        self.seals.append(FinalSeal(seal, ()))
        self.replica.seal(seal)
        self.replica.apply_pending(now_us=0, local_ms=NOW_MS, at_once=True)

    def checkpoint(self):
        self.replica.sealed.require_checkpoint()
        self.replica.apply_pending(now_us=0, local_ms=NOW_MS, at_once=True)
        return self.replica.checkpoints[-1]

    def prices(self):
        return sorted(int(order.price) for order in self.replica.final_book("AAA").orders)

    def closed_on_tape(self, *unsealed):
        """Return the keys that a reader of this history finds closed."""
        file, entries = io.BytesIO(), [*self.replica.merged_entries(), *unsealed]
        write_tape(file, NETWORK, entries, seals=self.seals, book_root=bytes(32))
        items = TapeReader(io.BytesIO(file.getvalue())).read()
        return [key for item in items if isinstance(item, TapeSeal) for key in item.closed]


def forked_once():
    """Return a chain in which Bob has a final bid at 1 in his first log, and at 2 in his second."""
    chain, bob = Chain(), TestAuthor(1, NETWORK)
    bob.write(buy(1), hlc=at(500))
    chain.seal(bob, proofs=[proof_against(bob)])
    second = in_log(bob, 1)
    second.write(buy(2), hlc=at(100))
    chain.seal(second)
    return chain, bob, second


def test_next_log_continues_the_keys_numbers_and_times():
    chain, bob, second = forked_once()
    replica = chain.replica
    assert replica.has_ended(bob.author) and not replica.is_closed(bob.author)
    assert replica.length_of(bob.author) == 2**48 + 1
    assert replica.logs[second.author].entries[0].merge_key == (at(500, 1), bob.author, 2**48)
    assert chain.prices() == [1, 2] and chain.closed_on_tape() == []


@pytest.mark.parametrize(("level", "number"), [(2, 1), (3, 9)], ids=["level 2", "a witness"])
def test_fork_closes_the_key(level, number):
    chain, author = Chain(level), TestAuthor(number, NETWORK)
    author.write(buy(1))
    chain.seal(author, proofs=[proof_against(author)])
    assert chain.replica.is_closed(author.author) and not chain.replica.later_logs
    assert chain.prices() == [] and chain.closed_on_tape() == [author.author]


def test_seventeenth_fork_closes_the_key():
    chain, bob = Chain(), TestAuthor(1, NETWORK)
    for generation in range(17):
        assert len(chain.prices()) == generation
        log = in_log(bob, generation)
        log.write(buy(1))
        chain.seal(log, proofs=[proof_against(log)])
    assert chain.prices() == [] and chain.closed_on_tape() == [bob.author]
    assert SealedReplica(NETWORK, checkpoint=chain.checkpoint()).is_closed(bob.author)


@pytest.mark.parametrize("generation", [0, 2, 9, "further"])
def test_proof_of_any_log_but_the_present_one_has_no_effect(generation):
    chain, bob, second = forked_once()
    other = bob.further(1) if generation == "further" else in_log(bob, generation)
    proposal = chain.proposal(proofs=[proof_against(other)])
    assert "invalid or redundant" in SealBuilder(chain.replica).objection(proposal, NOW_MS)
    chain.commit(proposal)
    assert chain.replica.length_of(bob.author) == 2**48 + 1
    second.write(buy(3))
    chain.seal(second)
    assert chain.prices() == [1, 2, 3] and chain.closed_on_tape() == []


def test_several_proofs_in_one_seal_end_one_log():
    chain, bob, second = forked_once()
    logs = second, second.branch(0), in_log(bob, 2)
    chain.seal(proofs=[*map(proof_against, logs)])
    assert chain.replica.length_of(bob.author) == 2 * 2**48
    assert chain.closed_on_tape() == []


def test_checkpoint_has_each_log_in_order_and_restores_an_empty_one():
    chain, bob, second = forked_once()
    chain.seal(proofs=[proof_against(second)])
    others = [TestAuthor(number, NETWORK) for number in (2, 3, 4)]
    for other in others:
        other.write(sell(50))
    chain.seal(*others)
    checkpoint = chain.checkpoint()
    rows = [(log.author[-32:], log.author[:-32]) for log in checkpoint.state(NETWORK).logs]
    assert [key for key, _ in rows] == sorted([bob.author] * 3 + [o.author for o in others])
    assert [tag.hex() for key, tag in rows if key == bob.author] == [
        "",
        "000000400000",
        "000000800000",
    ]
    restored = SealedReplica(NETWORK, checkpoint=checkpoint)
    assert restored.frontier.root() == chain.replica.frontier.root()
    (entry,) = restored.add([in_log(bob, 2).write(hlc=at(0))], local_ms=NOW_MS).entries
    assert entry.merge_key == (at(500, 2), bob.author, 2 * 2**48)


def test_store_that_records_only_its_first_log_still_reaches_its_watermark():
    chain, bob, second = forked_once()
    voided = second.branch(1).write()
    stored = StoredState([*second.entries, voided], own_length=1)
    assert held_length(bob.author, stored, chain.replica) == 2**48 + 2
    chain.seal(proofs=[proof_against(second)])
    assert held_length(bob.author, stored, chain.replica) == 2 * 2**48


def test_log_that_no_seal_has_opened_takes_no_entry():
    chain, bob, _ = forked_once()
    early = in_log(bob, 2).write()
    assert isinstance(chain.add(early).invalid, InvalidEntry)
    assert chain.replica.may_write_later(early.author), "its sender may have a later seal"
    plain = new_replica(GENESIS)
    assert not (plain.may_write(early.author) or plain.may_write_later(early.author))


@pytest.mark.parametrize("generation", [0, 2])
def test_tape_refuses_an_entry_of_an_ended_or_unopened_log(generation):
    chain, bob, _ = forked_once()
    entry = (in_log(bob, generation) if generation else bob).write(hlc=at(900))
    with pytest.raises(StoreError, match="its log has ended, or no seal has opened it"):
        chain.closed_on_tape(entry)


@pytest.mark.parametrize(("number", "covered"), [(1, [2]), (9, [])], ids=["member", "witness"])
def test_proposal_covers_the_entries_below_a_members_fork(number, covered):
    chain, author = Chain(), TestAuthor(number, NETWORK)
    author.write()
    author.write(hlc=at(10_000))  # too young for any other log
    chain.add(*author.entries)
    chain.replica.add_proof(proof_against(author), local_ms=NOW_MS)
    builder = SealBuilder(chain.replica)
    draft = builder.draft(NOW_MS)
    assert [log.length for log in draft.logs] == covered and len(draft.proofs) == 1
    assert builder.objection(draft, NOW_MS) is None
    assert (builder.objection(chain.proposal(author), NOW_MS) is None) == bool(covered)
    assert SealBuilder(chain.replica, keys_survive=False).draft(NOW_MS).logs == ()


def test_dependencies_name_each_key_once_and_in_order():
    """A void entry makes its dependencies tips again, among them the head of an ended log."""
    chain, authors = Chain(), [TestAuthor(number, NETWORK) for number in range(1, 6)]
    bob, cat, *others = sorted(authors, key=lambda author: author.author, reverse=True)
    chain.add(bob.write(), cat.write(dependencies=((bob.author, 1),)))
    chain.seal(proofs=[proof_against(bob)])
    chain.seal(proofs=[proof_against(cat)])
    second = in_log(bob, 1)
    chain.add(second.write(), *[other.write() for other in others])
    writer = TestAuthor(7, NETWORK)
    dependencies = chain.replica.next_dependencies(writer.author)
    assert dependencies == tuple((author.author, 1) for author in [*others[::-1], second])
    (entry,) = decode_run(encode_run([writer.write(dependencies=dependencies)]), NETWORK.network_id)
    assert entry.names == dependencies


@pytest.mark.parametrize("length", [2**48, 2**48 + 1, 17 * 2**48, 2**62, 2**62 + 1, 2**64 - 1])
def test_dependency_of_any_length_stays_valid(length):
    bob, cat = TestAuthor(1, NETWORK), TestAuthor(2, NETWORK)
    entry = cat.write(dependencies=((bob.author, length),))
    decode_run.cache_clear()
    (decoded,) = decode_run(encode_run([entry]), NETWORK.network_id)
    assert decoded.id == entry.id
    is_located = length == 2**48 + 1
    assert decoded.names == ((in_log(bob, 1).author, 1) if is_located else (bob.author, length),)


@pytest.mark.parametrize(("seq", "is_valid"), [(2**48 - 2, True), (2**48 - 1, False)])
def test_numbers_of_one_generation_stay_below_the_next(seq, is_valid):
    header = Header(in_log(TestAuthor(1), 1).author, seq, b"p" * 32, at(0), 0, 0, bytes(32))
    with nullcontext() if is_valid else pytest.raises(InvalidEntry, match="seq beyond"):
        Header.decode(header.encode())


def test_call_in_the_next_log_is_no_repeat():
    """The signer finds retries. The engine must not, or it would have to remember every call."""
    chain, bob = Chain(), TestAuthor(1, NETWORK)
    bob.write(buy(1), client_id=5)
    chain.seal(bob, proofs=[proof_against(bob)])
    second = in_log(bob, 1)
    second.write(buy(1), client_id=5)
    chain.seal(second)
    assert chain.prices() == [1, 1]
