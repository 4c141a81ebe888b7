"""Without witnesses, a start waits for a link and its own entries, and a liar only delays it."""

import pytest
from reference.authors import GENESIS, TestAuthor, at
from support.protocol_driver import Peer, key, outputs_of, ping

from gossipbook.gossip.fetching import News
from gossipbook.gossip.framework.interface import (
    DropLink,
    LinkDown,
    TimerFired,
    Verified,
    Verify,
)
from gossipbook.gossip.overlay.peering import KeyInUse
from gossipbook.gossip.overlay.pings import Ping
from gossipbook.gossip.overlay.status_flags import StatusFlag, ping_token
from gossipbook.gossip.signing.your_head import YourHead
from gossipbook.log.entry import NO_ENTRY, encode_run
from gossipbook.log.frontier import Head
from gossipbook.log.verification import Verifier

NOTHING = YourHead(Head(key(1).peer_id, 0, NO_ENTRY))
FIVE_ENTRIES = YourHead(Head(key(1).peer_id, 5, b"x" * 32))


def answered(*answers):
    """Return a waiting peer with a link for each answer. The links give no clock samples."""
    peer = Peer(alone=False)
    for link, answer in enumerate(answers, 1):
        add_link(peer, link, answer)
    return peer


def add_link(peer, link, answer):
    peer.link(link, link + 1, b"at-%d" % link, dialled=True)
    if answer is not None:
        peer.receive(link, answer)


def seconds_until_confirmed(peer, *, at_most=60):
    for tenths in range(10 * at_most):
        if peer.protocol.own.guard.is_confirmed:
            return tenths / 10
        pass_tenth(peer, tenths)
    return None


def pass_tenth(peer, tenths):
    """Let a tenth of a second pass. The links ping twice a second."""
    peer.now_us += 100_000
    for link in peer.protocol.links if tenths % 5 == 0 else ():
        peer.receive(link.id, ping())
    peer.handle(TimerFired())


def deliver_first_entry(peer, link):
    entry = TestAuthor(1, GENESIS).write(hlc=at(0))
    for verify in outputs_of(peer.receive(link, News((encode_run([entry]),))), Verify):
        peer.handle(Verified(verify.token, list(Verifier().check(verify.entries))))


def test_one_answer_suffices_after_the_grace_period():
    assert seconds_until_confirmed(answered(NOTHING, None)) == 1


@pytest.mark.parametrize("answers", [[None], [FIVE_ENTRIES], [NOTHING, KeyInUse()]], ids=str)
def test_wait_has_no_end_without_an_undisputed_confirmation(answers):
    assert seconds_until_confirmed(answered(*answers), at_most=25) is None


@pytest.mark.parametrize("does_leave", [False, True])
def test_claim_counts_for_twenty_seconds_even_if_its_link_closes(does_leave):
    peer = answered(FIVE_ENTRIES, NOTHING)
    if does_leave:
        peer.handle(LinkDown(1))
        assert "no longer linked has claimed" in str(peer.protocol.submit_obstacle())
    assert 20 <= seconds_until_confirmed(peer) < 22


def test_claim_that_its_link_denies_ends_at_once():
    peer = answered(FIVE_ENTRIES, NOTHING)
    peer.receive(1, News((), heads=(NOTHING.head,), reply=True))
    assert seconds_until_confirmed(peer) < 2.5


def test_denied_claim_counts_again_once_its_link_delivers():
    peer = answered(FIVE_ENTRIES, NOTHING)
    peer.receive(1, News((), heads=(NOTHING.head,), reply=True))
    deliver_first_entry(peer, 1)
    assert 20 <= seconds_until_confirmed(peer) < 22


def test_late_claim_begins_the_wait_anew_but_only_once_for_all_keys():
    peer = answered(NOTHING)
    assert seconds_until_confirmed(peer) == 1
    add_link(peer, 2, FIVE_ENTRIES)
    assert seconds_until_confirmed(peer, at_most=10) is None
    add_link(peer, 3, FIVE_ENTRIES)
    assert 10 <= seconds_until_confirmed(peer) < 12
    add_link(peer, 4, FIVE_ENTRIES)
    assert peer.protocol.own.guard.is_confirmed


def test_own_entry_gives_an_expired_claim_its_time_again():
    peer = answered(FIVE_ENTRIES, NOTHING)
    assert seconds_until_confirmed(peer) is not None
    deliver_first_entry(peer, 1)
    assert 20 <= seconds_until_confirmed(peer) < 22


def test_time_of_a_claim_runs_only_while_another_link_confirms():
    peer = answered(FIVE_ENTRIES)
    assert seconds_until_confirmed(peer, at_most=25) is None
    add_link(peer, 2, NOTHING)
    assert 20 <= seconds_until_confirmed(peer) < 22


def test_claim_that_was_delivered_does_not_use_up_the_time_of_a_later_one():
    peer = answered(YourHead(Head(key(1).peer_id, 1, b"x" * 32)), NOTHING)
    deliver_first_entry(peer, 1)
    assert seconds_until_confirmed(peer) == 1
    for tenths in range(250):
        pass_tenth(peer, tenths)
    add_link(peer, 3, FIVE_ENTRIES)
    assert 20 <= seconds_until_confirmed(peer) < 22


def test_link_that_fetches_our_entries_after_its_answer_is_awaited_until_it_has_sent_all():
    peer = answered(NOTHING)
    peer.receive(1, News((), heads=(FIVE_ENTRIES.head,)))
    deliver_first_entry(peer, 1)
    assert seconds_until_confirmed(peer, at_most=10) is None
    assert "holds 4 missing entries" in str(peer.protocol.submit_obstacle())


def test_answer_that_lists_a_log_of_another_key_ends_the_link():
    foreign = NOTHING.head._replace(author=TestAuthor(9).further(1).author)
    assert outputs_of(answered(None).receive(1, YourHead(NOTHING.head, (foreign,))), DropLink)


def test_remedy_prefers_missing_entries_to_a_full_peer_to_the_addresses():
    peer = answered(None, None)
    assert "or join a running peer." in str(peer.protocol.submit_obstacle())
    peer.receive(1, Ping(ping_token(StatusFlag.FULL, 1), 0))
    assert "This peer keeps trying." in str(peer.protocol.submit_obstacle())
    peer.receive(2, FIVE_ENTRIES)
    assert "Wait until they are fetched." in str(peer.protocol.submit_obstacle())
