"""Which entries count as void, and how many of them a peer keeps."""

import pytest
from reference.authors import GENESIS, TestAuthor, at, buy

from gossipbook.book.annotated import EntryCommands
from gossipbook.book.payload import Cancellation, encode_payload
from gossipbook.finality.replica.history import lost_entries
from gossipbook.finality.replica.history.lost_entries import (
    CarriedEntries,
    Lost,
    LostCommand,
    LostEntries,
    is_ruled_out,
)
from gossipbook.finality.replica.history.pruned import PrunedHistory
from gossipbook.finality.replica.history.reissue import ReissuedEntry
from gossipbook.finality.replica.sealable_log import SealableLog
from gossipbook.genesis import Market
from gossipbook.log.entry import KIND_COMMANDS
from gossipbook.util.encoding import decode, encode


def log_of(author):
    return SealableLog(author.author, network_id=GENESIS.network_id, start_ms=0, has_witnesses=True)


def pruned_log():
    """Return an author with an entry every 10 ms, and its log: 3 pruned, 2 sealed, 1 unsealed."""
    bob = TestAuthor(1)
    log = log_of(bob)
    log.extend([bob.write(hlc=at(10 * seq)) for seq in range(6)])
    log.seal(bob.entries[:5])
    log.prune_before(3)
    return bob, log


@pytest.mark.parametrize(
    ("seq", "time_ms", "is_void"),
    [
        (1, 20, False),  # pruned, and early enough to be the sealed entry
        (1, 21, True),
        (2, 0, True),  # the id of the last pruned entry is known
        (4, 0, True),
        (5, 0, False),  # a seal may yet choose it
    ],
)
def test_rival_is_void_if_the_sealed_log_excludes_it(seq, time_ms, is_void):
    bob, log = pruned_log()
    assert is_ruled_out(bob.branch(seq).write(buy(9), hlc=at(time_ms)), log) == is_void
    assert not any(is_ruled_out(entry, log) for entry in bob.entries)


def test_entry_after_another_head_or_beyond_the_end_is_void():
    bob, log = pruned_log()
    copy = bob.branch(4)
    copy.write(buy(9))
    assert is_ruled_out(copy.write(), log)
    log.close(None)
    assert [is_ruled_out(entry, log) for entry in bob.entries] == [False] * 5 + [True]


def test_lost_commands_in_a_family_have_their_full_symbols():
    genesis = GENESIS.changed(markets=[Market("ITEM/*", family=True)])
    entry = EntryCommands([buy(1)._replace(label=b"axe job"), Cancellation(0, 0, 3, b"bow")])
    lost = Lost.of(5, *entry.encode(), genesis, is_void=True)
    assert [command.market for command in lost.commands] == ["ITEM/axe", "ITEM/bow"]


def test_record_keeps_commands_until_they_are_reported_and_the_latest_ids_after(monkeypatch):
    monkeypatch.setattr(lost_entries, "MAX_KEPT", 2)
    bob = TestAuthor(1)
    record = LostEntries(bob.author)
    payload = encode_payload([buy(1), Cancellation(1, 0, 3)], [7, 0])
    for seq in range(3):
        record.add(bob.write().id, Lost.of(seq, KIND_COMMANDS, payload, GENESIS, is_void=seq > 0))
    restored = LostEntries(bob.author)
    restored.restore(decode(encode(record.encode()), max_size=1_000))
    assert restored.has_news and restored.void_logs == {bob.author}
    *_, last = reported = restored.take_unreported()
    assert len(reported) == 3
    assert last == Lost(2, True, (LostCommand("AAA", 0, 2, 0, 7), LostCommand("BBB", 1, 0, 3, 0)))
    assert [*restored.entries] == [entry.id for entry in bob.entries[1:]]
    restored.add(bob.entries[2].id, last)
    assert not restored.has_news and restored.take_unreported() == []


def test_unknown_entry_is_reported_again_once_it_is_void():
    entry = TestAuthor(1).write()
    record = LostEntries(entry.author)
    for is_void, report_count in [(False, 1), (False, 0), (True, 1), (False, 0)]:
        record.add(entry.id, Lost.of(0, entry.kind, entry.payload, GENESIS, is_void=is_void))
        assert len(record.take_unreported()) == report_count


def test_entries_to_sign_again_become_void_when_their_log_ends():
    bob = TestAuthor(1)
    history, log = PrunedHistory(GENESIS, bob.author), log_of(bob)
    payloads = [encode_payload([buy(price)]) for price in (1, 2)]
    entries = [ReissuedEntry(seq, KIND_COMMANDS, data) for seq, data in enumerate(payloads)]
    history.reissue(entries, {})
    log.offer(bob.write(payload=payloads[0]))
    history.follow_own_log(log)
    log.seal(bob.entries)
    log.close(None)
    history.follow_own_log(log)
    assert not history.to_reissue
    assert [(lost.number, lost.is_void) for lost in history.lost.take_unreported()] == [(1, True)]


def test_liar_cannot_displace_the_void_entries_of_another_key():
    carried, bob, liar = CarriedEntries(), TestAuthor(1), TestAuthor(2)
    for entry in [bob.write(), bob.write()][::-1] * 2:
        carried.add(entry, seal_number=5)
    for _ in range(5):
        carried.add(liar.write(payload=bytes(60_000)), seal_number=5)
    assert carried.take(bob.author, seal_number=4) == [], "Bob could not judge them yet"
    assert carried.take(bob.author, seal_number=5) == bob.entries
    assert carried.take(bob.author, seal_number=5) == []
    assert carried.take(liar.author, seal_number=5) == liar.entries[:2]


def test_all_keys_together_have_a_limit(monkeypatch):
    entries = [TestAuthor(number).write() for number in range(1, 5)]
    monkeypatch.setattr(lost_entries, "MAX_CARRIED_BYTES", 2 * entries[0].size_bytes)
    carried = CarriedEntries()
    for entry in entries[:3]:
        carried.add(entry, seal_number=1)
    assert [len(carried.take(entry.key, seal_number=1)) for entry in entries[:3]] == [1, 1, 0]
    carried.add(entries[3], seal_number=1)
    assert carried.holds(entries[3].key, entries[3].id)
