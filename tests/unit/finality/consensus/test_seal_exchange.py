"""Seal exchange: what a peer sends to, and requests from, a link that is behind or ahead."""

import pytest
from support.lies import ORDER, Club

from gossipbook.finality.consensus.messages import SEALS_AT_ONCE, Votes
from gossipbook.finality.consensus.seal_exchange import EarlySeal
from gossipbook.log.seal import FINAL, SKIP, Vote


def voting_on_second_seal():
    """Return the engine of a witness whose votes on seal 2 are lost, and its only link."""
    club = Club(2, witnesses=2)
    club.run_for(1)
    witness = club.peers[0]
    witness.place(ORDER)
    club.withhold(0, Votes)
    club.submit(0, ORDER)
    club.run_for(0.5)
    (link,) = witness.running.links
    return witness.running.finality.consensus, link


@pytest.mark.parametrize(
    ("number", "is_throttled", "answers"),
    [
        (0, False, ["Seals"]),
        (1, False, ["Votes"]),
        (2, False, ["GetSeals"]),
        (0, True, []),
        (1, True, []),
    ],
)
def test_witness_is_sent_only_what_it_lacks_within_its_rate_limit(number, is_throttled, answers):
    engine, link = voting_on_second_seal()
    if is_throttled:
        link.serving.take(1 << 40, engine._outbox.now_us)
    sent = []
    engine._outbox.send = lambda _, message: sent.append(type(message).__name__)
    engine.on_number(link, number, view=0)
    assert sent == answers


@pytest.mark.parametrize(
    ("count", "size_bytes", "is_full"),
    [
        (SEALS_AT_ONCE, 1, True),
        (SEALS_AT_ONCE - 1, 1, False),
        (1, 16_385, True),
        (1, 16_384, False),
    ],
)
def test_only_a_link_that_sent_a_full_batch_is_asked_for_seals_ahead(count, size_bytes, is_full):
    engine, link = voting_on_second_seal()
    backlog, link.seal_number = engine._exchange._backlog, 100
    assert list(backlog.plan(link, has_next=False)) == [1]
    backlog.add(link, dict.fromkeys(range(2, 2 + count), EarlySeal(bytes(size_bytes), b"")))
    assert next(backlog.plan(link, has_next=False), None) == (1 + count if is_full else None)


@pytest.mark.parametrize(("kind", "answers"), [(SKIP, ["Seals"]), (FINAL, [])])
def test_seal_is_resent_to_a_witness_that_is_not_about_to_commit_it(kind, answers):
    engine, link = voting_on_second_seal()
    sent, link.seal_number = [], 1
    engine._outbox.send = lambda _, message: sent.append(type(message).__name__)
    votes = tuple(Vote(1, view, kind, bytes(32), link.peer_id) for view in (0, 1))
    engine._exchange.help_lagging(link, Votes(votes), 1)
    assert sent == answers


@pytest.mark.parametrize(("latest", "allowance_s", "repeated"), [(5, 0, [1]), (17, 8, [])])
def test_request_for_many_seals_gets_an_allowance_and_is_not_repeated(
    latest, allowance_s, repeated
):
    engine, link = voting_on_second_seal()
    backlog, link.seal_number = engine._exchange._backlog, latest
    assert list(backlog.plan(link, has_next=False)) == [1]
    assert link.transfer_us == allowance_s * 1_000_000
    engine._outbox.now_us += 500_000
    assert list(backlog.plan(link, has_next=False)) == repeated
    engine._outbox.now_us += 60_000_000
    assert list(backlog.plan(link, has_next=False)) == [1]


@pytest.mark.parametrize(("is_requested", "count"), [(True, 16), (False, 4)])
def test_batch_of_seals_that_was_not_requested_fits_a_small_frame(is_requested, count):
    club = Club(2, witnesses=1)
    club.run_for(1)
    for _ in range(16):
        club.peers[0].place(ORDER)
    exchange, (link,) = (
        club.peers[0].running.finality.consensus._exchange,
        club.peers[0].running.links,
    )
    sent, link.seal_number = [], 0
    exchange._encode = lambda final: (bytes(2_000), b"")
    exchange._outbox.send = lambda _, message: sent.append(len(message.seals))
    exchange.send_seals(link, is_requested=is_requested)
    assert sent == [count]


def test_latest_seal_is_not_sent_again_while_it_may_queue_behind_a_large_frame():
    engine, link = voting_on_second_seal()
    sent, link.seal_number = [], 1
    engine._outbox.send = lambda _, message: sent.append(message)
    link.expect_frame(32_768, engine._outbox.now_us)
    engine.on_number(link, 0, view=0)
    assert not sent


def test_buffered_seal_is_taken_once_and_its_buffer_is_released():
    engine, link = voting_on_second_seal()
    backlog, seal = engine._exchange._backlog, EarlySeal(b"seal", b"")
    backlog.add(link, {2: seal})
    assert [backlog.take_next(), backlog.take_next()] == [(link, seal), None]
    assert not backlog._buffers
