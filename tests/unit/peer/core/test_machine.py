"""The protocol state machine, driven directly: each test supplies inputs and checks the outputs."""

import pytest
from reference.authors import GENESIS, START_MS, TestAuthor, at, buy, fresh
from support.own_log import WITNESSED
from support.protocol_driver import CONFIG, Peer, key, outputs_of, ping, sent_messages

from gossipbook.book.payload import encode_payload
from gossipbook.finality.consensus.messages import GetSeals
from gossipbook.gossip.anti_entropy import AllHeads, Compare
from gossipbook.gossip.fetching import GetEntries, News
from gossipbook.gossip.forks import ForkProofs, GetIds
from gossipbook.gossip.framework.config import GossipConfig
from gossipbook.gossip.framework.events import PeerUp
from gossipbook.gossip.framework.interface import (
    Dial,
    DropLink,
    Emit,
    Learn,
    Leave,
    LinkDown,
    LinkId,
    LinkUp,
    Output,
    Persist,
    Persisted,
    Received,
    SetTimer,
    Submit,
    TimerFired,
    Verified,
    Verify,
)
from gossipbook.gossip.framework.outbox import Message
from gossipbook.gossip.overlay.peering import Goodbye, KeyInUse
from gossipbook.gossip.overlay.pings import Ping, Pong
from gossipbook.gossip.push import SAVED_ROUNDS
from gossipbook.gossip.signing.your_head import YourHead
from gossipbook.log.clock import Instant
from gossipbook.log.entry import (
    MAX_SEQ,
    NO_ENTRY,
    Entry,
    EntryId,
    SignedHeader,
    decode_run,
    encode_run,
    signed_header,
)
from gossipbook.log.fork import prove_fork
from gossipbook.log.frontier import Head
from gossipbook.log.ids import count_before, numbered
from gossipbook.log.verification import Verifier
from gossipbook.util.encoding import encode


def forged(entry: Entry) -> Entry:
    copy = fresh(entry)
    copy.signature = bytes(64)
    return copy


def test_newly_linked_peer_is_sent_the_head_of_its_own_log() -> None:
    peer = Peer()
    outputs = peer.link(1, 2, b"two", dialled=True)
    (head,) = sent_messages(outputs, YourHead)
    assert isinstance(head, YourHead) and head.head == Head(key(2).peer_id, 0, head.head.head_id)
    assert [emit.event for emit in outputs_of(outputs, Emit)] == [PeerUp(key(2).peer_id)]


def test_inbound_peer_cannot_claim_the_address_of_another_peer() -> None:
    peer = Peer()
    peer.link(1, 2, b"two", dialled=True)
    peer.link(2, 3, b"two", dialled=False)  # peer 3 claims the address of peer 2
    book = peer.protocol.address_book
    assert book.address_of(key(2).peer_id) == b"two"
    assert book.address_of(key(3).peer_id) is None
    peer.link(3, 4, b"four", dialled=False)  # an unclaimed address is accepted
    assert book.address_of(key(4).peer_id) == b"four"


def test_peer_backs_off_after_dialling_its_own_address() -> None:
    peer = Peer(b"me")
    assert [dial.address for dial in outputs_of(peer.outputs, Dial)] == [b"me"]
    refused = peer.handle(LinkUp(1, key(1).peer_id, b"me", dialled=True))
    assert [drop.link for drop in outputs_of(refused, DropLink)] == [1]
    dials = outputs_of(peer.wait(2_000_000), Dial)
    assert len(dials) <= 1


def test_second_link_to_same_peer_replaces_first_without_redial() -> None:
    peer = Peer(b"two", b"two again")
    peer.link(1, 2, b"two", dialled=True)
    outputs = peer.handle(LinkUp(2, key(2).peer_id, b"two again", dialled=True))
    assert [drop.link for drop in outputs_of(outputs, DropLink)] == [1]  # the older link
    assert not outputs_of(peer.wait(3_000_000), Dial)


def test_peer_still_dials_outbound_links_when_inbound_links_are_full() -> None:
    peer = Peer()
    for number in range(2, 18):
        peer.handle(LinkUp(number, key(number).peer_id, None, dialled=False))
    assert len(peer.protocol.links) == 16
    dials = outputs_of(peer.handle(Learn(b"known to me")), Dial)
    assert [dial.address for dial in dials] == [b"known to me"]
    outputs = peer.handle(LinkUp(99, key(99).peer_id, b"known to me", dialled=True))
    assert not outputs_of(outputs, DropLink)


@pytest.mark.long
def test_peer_at_its_link_limit_occasionally_makes_room_for_a_new_peer() -> None:
    peer = Peer(config=GossipConfig(crowd_limit=16))
    for number in range(2, 18):
        peer.handle(LinkUp(number, key(number).peer_id, None, dialled=False))
    assert outputs_of(peer.handle(LinkUp(98, key(98).peer_id, None, dialled=False)), DropLink)
    dropped: list[Output] = []
    for _ in range(50):
        for number in range(2, 18):
            peer.receive(number, ping(1))
        dropped += outputs_of(peer.wait(1_000_000), DropLink)
    assert [drop.reason for drop in dropped if isinstance(drop, DropLink)] == [
        "making room for another peer"
    ]


def test_idle_peer_wakes_only_for_pings_comparisons_and_addresses() -> None:
    wakes = len(outputs_of(Peer().fire_timers(100_000_000), SetTimer))
    assert 100 < wakes < 145  # one tick a second for pings and comparisons, and rarer timers


def test_submission_that_waits_for_the_clock_is_retried_within_a_quarter_second() -> None:
    peer = Peer(config=GossipConfig(ping_us=60_000_000, compare_us=60_000_000))
    peer.protocol.clock.update([0])  # as with a link
    peer.protocol.replica.clock.observe((START_MS + 2_100) << 16)  # 0.6 s beyond the tolerance
    assert not outputs_of(peer.handle(Submit(1, (buy(5),))), Persist)
    assert outputs_of(peer.fire_timers(850_000), Persist)


def test_own_entry_is_pushed_as_soon_as_it_is_persisted() -> None:
    peer = Peer()
    peer.link(1, 2, b"two", dialled=True)
    author = TestAuthor(9)
    entry = author.write(hlc=at(10))
    verify = outputs_of(peer.receive(1, News((encode_run([entry]),))), Verify)[0]
    assert isinstance(verify, Verify)
    peer.link(2, 3, b"three", dialled=True)
    outputs = peer.handle(Verified(verify.token, list(Verifier().check(verify.entries))))
    assert sent_messages(outputs, News, link=2)  # a gossip round with another author's entry
    outputs = peer.handle(Submit(1, (buy(5),)))
    assert not sent_messages(outputs, News)
    others, persist = outputs_of(outputs, Persist)  # earlier entries are persisted first
    assert isinstance(others, Persist) and [written.id for written in others.write.entries] == [
        entry.id
    ]
    assert isinstance(persist, Persist) and not sent_messages(peer.wait(5_000), News)
    pushed = sent_messages(peer.handle(Persisted(persist.token)), News)
    assert len(pushed) == 2  # immediately, although a gossip round has just been sent


def test_seen_by_is_thread_safe_while_a_link_is_added() -> None:
    peer = Peer()
    peer.link(1, 2, b"two", dialled=True)

    class Seq(int):
        """A sequence number whose comparison adds a link, as the peer's thread might do."""

        def __lt__(self, held: int) -> bool:
            peer.link(2, 3, b"three", dialled=True)
            return int(self) < held

    assert peer.protocol.seen_by(Seq(0)) == 0
    assert len(peer.protocol.links) == 2


def test_relayed_entries_are_batched_to_keep_a_minimum_gap_between_frames() -> None:
    peer = Peer()
    peer.link(1, 2, b"two", dialled=True)
    peer.link(2, 3, b"three", dialled=True)
    author = TestAuthor(9)
    frames = 0
    for number in range(20):
        entry = author.write(hlc=at(10 + number))
        verify = outputs_of(peer.receive(1, News((encode_run([entry]),))), Verify)[0]
        assert isinstance(verify, Verify)
        outputs = peer.handle(Verified(verify.token, list(Verifier().check(verify.entries))))
        frames += len(sent_messages(outputs + peer.wait(2_000), News, link=2))
    assert frames <= 40_000 // CONFIG.frame_gap_us + 1 + SAVED_ROUNDS


@pytest.mark.parametrize(
    ("late_us", "senders", "gossip_rounds"),
    [(0, (1, 3, 4), 20), (20_000, (1, 3, 4), 20), (70_000, (1, 3, 4), 5), (70_000, (1,), 20)],
)
def test_gossip_rounds_are_eight_lags_apart_unless_one_link_causes_the_load(
    late_us, senders, gossip_rounds
) -> None:
    peer, author, frames = Peer(), TestAuthor(9), 0
    for link in range(1, 5):
        peer.link(link, link + 1, b"%d" % link, dialled=True)
    outbox = peer.protocol._outbox
    for number in range(25):  # an entry every 0.1 s; the lag is known after the first five
        entry = author.write(hlc=at(10 + number))
        sender = senders[number % len(senders)]
        (verify,) = outputs_of(peer.receive(sender, News((encode_run([entry]),))), Verify)
        outputs = peer.handle(Verified(verify.token, list(Verifier().check(verify.entries))))
        peer.now_us += 100_000
        outbox._expected_us = peer.now_us - late_us
        outputs += peer.handle(TimerFired())
        frames += len(sent_messages(outputs, News, link=2)) if number >= 5 else 0
    assert frames == gossip_rounds


def test_own_entries_are_batched_while_timers_fire_late() -> None:
    peer = Peer()
    peer.link(1, 2, b"two", dialled=True)

    def submit() -> list[Message]:
        persist = outputs_of(peer.handle(Submit(1, (buy(5),))), Persist)[-1]
        assert isinstance(persist, Persist)
        return sent_messages(peer.handle(Persisted(persist.token)), News)

    def wake_late(late_us: int) -> list[Message]:
        peer.now_us += CONFIG.coalesce_us + late_us
        return sent_messages(peer.handle(TimerFired()), News)

    peer.wait(100_000)
    assert submit(), "after a pause, an entry is sent immediately"
    assert not submit()
    assert wake_late(3_000)
    assert not submit()
    assert not sent_messages(peer.wait(CONFIG.coalesce_us), News)
    assert not submit()
    (gathered,) = sent_messages(peer.wait(CONFIG.gather_factor * 3_000), News)
    assert isinstance(gathered, News)
    assert [len(decode_run(run, GENESIS.network_id)) for run in gathered.runs] == [2]
    assert submit(), "timers fire on time again"
    assert not submit()
    assert wake_late(CONFIG.gather_limit_us)
    assert not submit()
    assert sent_messages(peer.handle(Leave()), News), "leaving flushes the batch"


def test_entry_is_refetched_after_forged_copy_fails_verification() -> None:
    peer = Peer()
    peer.link(1, 2, b"two", dialled=True)
    peer.link(2, 3, b"three", dialled=True)
    real = TestAuthor(9).write(hlc=at(10))
    (verify,) = outputs_of(peer.receive(1, News((encode_run([forged(real)]),))), Verify)
    assert isinstance(verify, Verify)
    assert not outputs_of(
        peer.receive(2, News((encode_run([real]),))), Verify
    )  # treated as a duplicate
    outputs = peer.handle(Verified(verify.token, [None]))
    assert [drop.link for drop in outputs_of(outputs, DropLink)] == [1]
    assert sent_messages(outputs, GetEntries, link=2) == [GetEntries(((real.author, 0, 1),))]


def test_empty_reply_redirects_the_request_to_another_peer_at_once() -> None:
    peer = Peer()
    peer.link(1, 2, b"two", dialled=True)
    peer.link(2, 3, b"three", dialled=True)
    entries = [TestAuthor(9).write(hlc=at(10))]
    author = entries[0].author
    for link in (1, 2):
        peer.receive(link, News((), (Head(author, 1, entries[0].id),)))
    outputs = peer.wait(100_000)
    asked = [link for link in (1, 2) if sent_messages(outputs, GetEntries, link)]
    assert len(asked) == 1
    nothing = Head(author, 0, NO_ENTRY)
    outputs = peer.receive(asked[0], News((), (nothing,), reply=True)) + peer.wait(2_000)
    assert sent_messages(outputs, GetEntries, 3 - asked[0]) == [GetEntries(((author, 0, 1),))]


def test_only_earliest_timer_is_requested() -> None:
    peer = Peer()
    (first,) = outputs_of(peer.outputs, SetTimer)
    assert isinstance(first, SetTimer)
    outputs = peer.link(1, 2, b"two", dialled=True) + peer.submit(5)
    announced = [output.at_us for output in outputs_of(outputs, SetTimer)]  # type: ignore[union-attr]
    assert announced == sorted(announced, reverse=True)
    assert all(at_us >= peer.now_us for at_us in announced)


def test_banned_peer_is_refused_until_ban_expires() -> None:
    peer = Peer()
    peer.link(1, 2, b"two", dialled=True)
    outputs = peer.handle(Received(1, b"\xff"))
    assert [drop.link for drop in outputs_of(outputs, DropLink)] == [1]
    again = peer.link(2, 2, b"two", dialled=False)
    assert [drop.reason for drop in outputs_of(again, DropLink)] == [
        "it broke a rule a short while ago"
    ]
    peer.now_us += CONFIG.ban_us + 1
    assert not outputs_of(peer.link(3, 2, b"two", dialled=False), DropLink)


# ------------------------------------------------------------------ edge cases and Byzantine peers


def deliver(peer: Peer, link: LinkId, message: News) -> list[Output]:
    """Deliver entries, verify their signatures immediately, and return the outputs."""
    outputs = peer.receive(link, message)
    for verify in outputs_of(outputs, Verify):
        assert isinstance(verify, Verify)
        outputs += peer.handle(Verified(verify.token, list(Verifier().check(verify.entries))))
    return outputs


def own_entries(count: int) -> list[Entry]:
    author = TestAuthor(1)
    return [author.write(hlc=at(number)) for number in range(count)]


def dropped(outputs: list[Output]) -> list[LinkId]:
    return [drop.link for drop in outputs_of(outputs, DropLink)]  # type: ignore[union-attr]


def test_link_is_dropped_for_entries_beyond_maximum_sequence_number() -> None:
    peer = Peer()
    peer.link(1, 2, b"two", dialled=True)
    fields = (1, 0, b"\x80", bytes(64))
    run = encode([key(2).peer_id, MAX_SEQ, b"x" * 32, *fields, *fields])
    assert dropped(peer.receive(1, News((run,)))) == [1]


def test_valid_fork_proof_is_applied_even_if_invalid_one_follows() -> None:
    def conflicting_headers(number: int) -> tuple[SignedHeader, SignedHeader]:
        first, second = TestAuthor(number).write(buy(1)), TestAuthor(number).write(buy(2))
        return signed_header(first), signed_header(second)

    peer = Peer()
    peer.link(1, 2, b"two", dialled=True)
    good = prove_fork(GENESIS.network_id, *conflicting_headers(1))
    first, second = conflicting_headers(3)
    bad = prove_fork(GENESIS.network_id, SignedHeader(first.header, b"x" * 64), second)
    outputs = peer.receive(1, ForkProofs((good.encode(), bad.encode())))
    assert dropped(outputs) == [1]
    assert peer.protocol.replica.head(key(1).peer_id).forked_at == 0
    *_, persist = outputs_of(peer.handle(Submit(1, (buy(5),))), Persist)
    (entry,) = persist.write.entries
    assert entry.key == key(1).peer_id != entry.author, "the key goes on in another log"


def test_our_log_stays_unconfirmed_while_a_peer_claims_it_is_longer() -> None:
    peer = Peer(b"two", b"three", alone=False)
    peer.link(1, 2, b"two", dialled=True)
    peer.link(2, 3, b"three", dialled=True)
    entries = own_entries(30)
    peer.receive(2, YourHead(Head(key(1).peer_id, 30, entries[-1].id)))
    peer.receive(1, YourHead(Head(key(1).peer_id, 0, NO_ENTRY)))
    peer.handle(Submit(1, (buy(5),)))
    assert not any(
        persist.write.entries
        for persist in outputs_of(peer.wait(2 * CONFIG.confirm_grace_us), Persist)
    )
    peer.receive(2, YourHead(Head(key(1).peer_id, 0, NO_ENTRY)))  # the claim cannot be retracted
    assert not outputs_of(peer.wait(100_000), Persist)
    outputs = deliver(peer, 2, News((encode_run(entries),), reply=True))
    written = [persist for persist in outputs_of(outputs, Persist) if isinstance(persist, Persist)]
    (entry,) = written[-1].write.entries
    assert count_before(numbered(entry.author, entry.seq)[1]) == 30


def test_fetched_authors_do_not_count_towards_the_unknown_author_limit() -> None:
    peer = Peer(config=GossipConfig(unknown_authors_limit=4))
    peer.link(1, 2, b"two", dialled=True)
    entries = [TestAuthor(20 + number).write(hlc=at(10)) for number in range(16)]
    for first in range(0, 16, 4):
        batch = entries[first : first + 4]
        peer.receive(1, News((), tuple(Head(entry.author, 1, entry.id) for entry in batch)))
        wanted = sent_messages(peer.wait(300_000), GetEntries)
        assert {span[0] for want in wanted for span in want.ranges} == {
            entry.author for entry in batch
        }  # type: ignore[attr-defined]
        deliver(peer, 1, News(tuple(encode_run([entry]) for entry in batch), reply=True))
        peer.wait(300_000)
    assert len(peer.protocol.replica.logs) == 16


def test_banned_address_does_not_cause_busy_timer_loop() -> None:
    peer = Peer()
    outputs = peer.outputs + peer.link(1, 2, b"two", dialled=False)
    outputs += peer.handle(Received(1, b"\xff"))
    until_us, fired = peer.now_us + 10_000_000, 0
    while announced := outputs_of(outputs, SetTimer):
        peer.now_us = max(peer.now_us, announced[-1].at_us)  # type: ignore[union-attr]
        if peer.now_us > until_us or fired > 500:
            break
        outputs = peer.handle(TimerFired())
        fired += 1
    assert peer.now_us > until_us and 0 < fired < 200


@pytest.mark.long
def test_replay_pause_in_one_market_does_not_delay_another() -> None:
    peer = Peer()
    peer.now_us = 100_000_000
    replica = peer.protocol.replica
    replica.watched = True
    peer.link(1, 2, b"two", dialled=True)
    author = TestAuthor(9)
    payload = encode_payload([buy(5)] * 50)
    old = [author.write(hlc=at(1_000 + number), payload=payload) for number in range(400)]
    for first in range(0, 400, 100):
        deliver(peer, 1, News((encode_run(old[first : first + 100]),)))
    peer.wait(20_000)
    for number in (2, 1):  # each rolls back the whole first market
        deliver(peer, 1, News((encode_run([TestAuthor(60 + number).write(hlc=at(number))]),)))
        peer.wait(10_000)
    paused_us, before = replica.next_apply_us(), replica.applied_count
    assert paused_us is not None and paused_us > peer.now_us + 20_000
    deliver(peer, 1, News((encode_run([TestAuthor(70).write(buy(5, market=1), hlc=at(99_000))]),)))
    peer.wait(2 * CONFIG.settle_us)
    assert replica.applied_count == before + 1


def test_own_entry_is_never_dated_before_network_start() -> None:
    peer = Peer()
    peer.now_us = 1_000_000
    early = Instant(peer.now_us, START_MS * 1_000 - 500_000)
    outputs = peer.protocol.handle(Submit(1, (buy(5),)), early)
    (persist,) = outputs_of(outputs, Persist)
    assert isinstance(persist, Persist) and persist.write.entries[0].hlc >= at(0)
    peer.protocol.handle(Persisted(persist.token), early)
    assert peer.protocol.replica.head(key(1).peer_id).length == 1


def test_reply_with_partly_duplicate_entries_completes_request() -> None:
    peer = Peer()
    peer.link(1, 2, b"two", dialled=True)
    peer.link(2, 3, b"three", dialled=True)
    author = TestAuthor(9)
    entries = [author.write(hlc=at(10 + number)) for number in range(12)]
    peer.receive(1, News((), (Head(author.author, 12, entries[-1].id),)))
    assert sent_messages(peer.wait(100_000), GetEntries, 1) == [
        GetEntries(((author.author, 0, 12),))
    ]
    deliver(peer, 2, News((encode_run(entries[:5]),)))
    deliver(peer, 1, News((encode_run(entries),), reply=True))
    peer.wait(CONFIG.fetch_timeout_us + 100_000)
    assert peer.protocol.replica.head(author.author).length == 12
    assert peer.protocol.statistics.fetch_timeouts == 0


def test_unsolicited_pongs_do_not_adjust_clock() -> None:
    peer = Peer()
    outputs = peer.link(1, 2, b"two", dialled=True)
    (token,) = [ping.token for ping in sent_messages(outputs, Ping)]  # type: ignore[attr-defined]
    peer.receive(1, Pong(token, peer.now().wall_us))
    before = peer.protocol.clock.correction_us
    for number in range(1, 20):
        false_us = peer.now().wall_us + (number % 2 + 1) * 1_000_000_000
        assert not outputs_of(peer.receive(1, Pong(0, false_us)), Emit)
    assert peer.protocol.clock.correction_us == before


def test_peer_that_withholds_advertised_entries_is_retried_after_a_delay() -> None:
    peer = Peer()
    peer.link(1, 2, b"two", dialled=True)
    claim = Head(key(77).peer_id, 1_000, EntryId(b"q" * 32))
    peer.receive(1, News((), (claim,)))
    asked = 0
    for _ in range(1_000):
        peer.now_us += 1_000
        wants = sent_messages(peer.handle(TimerFired()), GetEntries)
        asked += len(wants)
        if wants:
            peer.receive(1, News((), (claim,), reply=True))
    assert 0 < asked <= 1_000_000 // CONFIG.pull_us


def test_byzantine_link_cannot_monopolize_fork_search() -> None:
    peer = Peer()
    peer.link(1, 2, b"two", dialled=True)
    peer.link(2, 3, b"three", dialled=True)
    author = TestAuthor(9)
    entries = [author.write(hlc=at(10 + number)) for number in range(8)]
    deliver(peer, 1, News((encode_run(entries),)))
    false_head, other = (Head(author.author, 8, EntryId(letter * 32)) for letter in (b"l", b"h"))
    assert sent_messages(peer.receive(1, News((), (false_head,))), GetIds, 1)
    assert sent_messages(peer.receive(2, AllHeads((other,))), GetIds, 2)
    again = [sent_messages(peer.receive(1, News((), (false_head,))), GetIds) for _ in range(20)]
    assert not any(again)  # the Byzantine link gets no second search


def test_peers_differing_only_in_recent_entries_sometimes_exchange_heads() -> None:
    peer = Peer(config=GossipConfig(small_frontier_limit=0))
    peer.link(1, 2, b"two", dialled=True)
    deliver(peer, 1, News((encode_run([TestAuthor(9).write(hlc=at(10))]),)))
    peer.now_us += 10_000_000
    exchanged = []
    for _ in range(20):
        peer.now_us += 1_000_000
        cuts = peer.protocol.replica.cuts.recent(local_ms=peer.protocol.local_ms, count=16)
        outputs = peer.receive(1, Compare(b"z" * 32, 2, 0, 0, 0, 0, tuple(cuts)))
        exchanged.append(bool(sent_messages(outputs, AllHeads)))
    assert any(exchanged) and not all(exchanged)


# -------------------------------------------------------------------- one key, two processes


def link_up(peer: Peer, link: LinkId, number: int, process: bytes) -> list[Output]:
    return peer.handle(LinkUp(link, key(number).peer_id, None, dialled=False, process=process))


def test_duplicate_process_is_refused_once_the_original_proves_alive() -> None:
    peer = Peer()
    (ping,) = sent_messages(link_up(peer, 1, 2, b"first"), Ping)
    outputs = link_up(peer, 2, 2, b"second")
    assert (
        not sent_messages(outputs, YourHead)
        and not outputs_of(outputs, DropLink)
        and not outputs_of(outputs, Emit)
    )
    assert isinstance(ping, Ping)
    assert not sent_messages(peer.receive(1, Pong(ping.token, 0)), KeyInUse), (
        "that ping predates the second link"
    )
    (ping,) = sent_messages(outputs, Ping, 1)
    assert isinstance(ping, Ping)
    assert sent_messages(peer.receive(1, Pong(ping.token, 0)), KeyInUse, 2)
    assert not sent_messages(peer.receive(2, GetIds(key(2).peer_id, (0, 1))), YourHead)
    assert not outputs_of(peer.receive(1, Goodbye()), Emit), "the key still has a link"
    assert sent_messages(peer.receive(2, GetIds(key(2).peer_id, (0, 1))), YourHead, 2)


def test_further_processes_with_same_key_are_told_so_and_disconnected() -> None:
    peer = Peer()
    link_up(peer, 1, 2, b"first")
    link_up(peer, 2, 2, b"second")
    for link in range(3, 10):
        outputs = link_up(peer, link, 2, bytes([link]))
        assert sent_messages(outputs, KeyInUse, link) and dropped(outputs) == [link]
    assert set(peer.protocol._peering.links) == {1, 2}


def test_third_process_replaces_a_silent_second_one_but_does_not_get_the_key() -> None:
    peer = Peer()
    link_up(peer, 1, 2, b"first")
    link_up(peer, 2, 2, b"second")
    peer.fire_timers(2_000_000)
    outputs = link_up(peer, 3, 2, b"third")
    assert dropped(outputs) == [2] and not sent_messages(outputs, YourHead)
    assert set(peer.protocol._peering.links) == {1, 3}


def test_only_one_process_waits_while_the_first_reconnects() -> None:
    peer = Peer()
    link_up(peer, 1, 2, b"first")
    (ping,) = sent_messages(link_up(peer, 2, 2, b"second"), Ping, 1)
    peer.receive(1, Pong(ping.token, 0))
    peer.handle(LinkDown(1))
    assert dropped(link_up(peer, 3, 2, b"third")) == [3]
    outputs = link_up(peer, 4, 2, b"first")
    assert sent_messages(outputs, YourHead, 4) and not dropped(outputs)


def test_reconnecting_process_replaces_its_own_link() -> None:
    peer = Peer()
    link_up(peer, 1, 2, b"first")
    link_up(peer, 2, 2, b"second")
    outputs = link_up(peer, 3, 2, b"first")
    assert dropped(outputs) == [1] and sent_messages(outputs, YourHead, 3)
    assert dropped(link_up(peer, 4, 2, b"second")) == [2]
    assert set(peer.protocol._peering.links) == {3, 4}


@pytest.mark.parametrize("confirming", [0, 1, 2])
def test_signing_needs_more_confirmations_than_duplicate_key_reports(
    confirming: int,
) -> None:
    peer = Peer(alone=False)
    nothing = YourHead(Head(key(1).peer_id, 0, NO_ENTRY))
    for link in range(1, 4):
        peer.link(link, link + 1, b"", dialled=False)
        peer.receive(link, nothing if link <= confirming else KeyInUse())
    peer.handle(Submit(1, (buy(1),)))
    outputs = peer.wait(CONFIG.confirm_grace_us)
    signed = [output for output in outputs if isinstance(output, Persist) and output.write.signed]
    assert len(signed) == (confirming == 2)
    obstacle = peer.protocol.submit_obstacle()
    assert ("another process uses this key" in str(obstacle)) == (confirming < 2)


@pytest.mark.parametrize(("length", "is_confirming"), [(None, False), (1, True), (2, False)])
def test_new_link_has_time_to_object_before_a_signer_signs_unasked(
    length: int | None, is_confirming: bool
) -> None:
    peer = Peer(genesis=WITNESSED)
    peer.submit(1)
    head_check, head = (
        peer.protocol.finality.signing.head_check,
        peer.protocol.replica.head(key(1).peer_id),
    )
    assert head_check.may_sign_unasked()
    peer.link(1, 2, b"", dialled=False)
    if length is not None:
        peer.receive(1, YourHead(head._replace(length=length)))
    assert head_check.may_sign_unasked() == is_confirming
    peer.now_us += CONFIG.confirm_timeout_us
    peer.protocol.apply_now(peer.now())
    assert head_check.may_sign_unasked()


def test_duplicate_key_report_blocks_only_a_peer_that_has_not_signed() -> None:
    peer = Peer(alone=False)
    peer.link(1, 2, b"", dialled=False)
    peer.receive(1, YourHead(Head(key(1).peer_id, 0, NO_ENTRY)))
    peer.wait(CONFIG.confirm_grace_us)
    assert peer.protocol.own.guard.is_confirmed
    peer.link(2, 3, b"", dialled=False)
    peer.receive(2, KeyInUse())
    assert not peer.protocol.own.guard.is_confirmed
    peer.receive(2, YourHead(Head(key(1).peer_id, 0, NO_ENTRY)))  # the other process has exited
    peer.wait(CONFIG.confirm_grace_us)
    peer.submit(1)
    peer.link(3, 4, b"", dialled=False)
    peer.receive(3, KeyInUse())
    assert peer.protocol.own.guard.is_confirmed


@pytest.mark.parametrize(
    ("frame", "kind"),
    [
        (encode([8, 1, 1])[:-1], "Ping"),  # truncated
        (encode([8, 1]), "Ping"),  # a field is missing
        (encode([0, 0, b"", [1]]), "News"),  # a field of the wrong type
        (encode([0, 0, b"", b"no run"]), "News"),  # only the handler decodes runs and proofs
        (encode([7, b"no proof"]), "ForkProofs"),
    ],
)
def test_ban_names_the_kind_of_message_once(frame: bytes, kind: str) -> None:
    peer = Peer()
    peer.link(LinkId(1), 2, b"two", dialled=False)
    (drop,) = outputs_of(peer.handle(Received(LinkId(1), frame)), DropLink)
    assert drop.violation and drop.reason.count(f"(in its {kind} message)") == 1


def test_ban_for_a_forged_entry_names_the_kind_of_message() -> None:
    peer = Peer()
    peer.link(LinkId(1), 2, b"two", dialled=False)
    news = News((encode_run([TestAuthor(2).write()]),), ())
    (verify,) = outputs_of(peer.receive(LinkId(1), news), Verify)
    (drop,) = outputs_of(peer.handle(Verified(verify.token, (None,))), DropLink)
    assert drop.reason.endswith("did not sign (in its News message)")


def test_message_of_finality_closes_only_its_link_in_a_network_without_witnesses() -> None:
    peer = Peer()
    assert peer.protocol.finality is None
    for link in 2, 3:
        peer.link(link, link, b"peer%d" % link, dialled=False)
    peer.receive(2, GetSeals(1))
    assert peer.protocol.linked_peers == [key(3).peer_id]
    assert peer.protocol.statistics.refused_messages == 1
