"""A member's copies cost it only void orders, and the judge of such stories finds planted bugs."""

import pytest
import trio
from campaigns.blackbox.copies import play, play_seed
from campaigns.blackbox.history import Violation
from campaigns.blackbox.scenes import until
from support.edits import Edit, plant
from support.repetition import release_except

pytestmark = pytest.mark.long

ONE_WITNESS = 0
"""A seed with which the story has a sole witness."""


async def sign_from_two_copies(story):
    """Two bids of one copy are sealed. Another bids thrice offline, and sees the fork pruned."""
    first, second, _ = story.bobs
    await story.start(first)
    await trio.sleep(3)
    for _ in range(2):
        await story.bid(first)
    await trio.sleep(1)
    await story.stop(first)
    story.network.partition([str(second)])
    await story.start(second, alone=True)
    for _ in range(3):
        await story.bid(second)
    story.network.heal()
    await trio.sleep(10)
    await story.prune()
    await trio.sleep(10)


def test_only_the_offline_bids_are_void():
    counts = play(sign_from_two_copies, ONE_WITNESS)
    assert (counts["forks"], counts["void receipts"]) == (1, 6)  # each is checked in two runs


async def sync_state_after_a_fork(story):
    """A copy hears of its fork, fetches a checkpoint, and is killed before the fork is sealed."""
    for _ in range(2):
        await story.prune()
        await trio.sleep(2)
    await story.kill(story.witnesses[0])
    for bob in story.bobs:
        await story.start(bob, alone=True)
        await story.bid(bob)
        await trio.sleep(4)
        await story.kill(bob)


def test_void_bid_is_reported_after_a_state_sync_and_a_kill():
    """At most one of the three bids is sealed, and each of the others is checked in two runs."""
    counts = play(sync_state_after_a_fork, ONE_WITNESS)
    assert counts["forks"] == 1 and counts["void receipts"] in (4, 6)


async def hear_of_a_fork_while_closing(story):
    """A copy bids offline in the place of a sealed bid. Its program ends as soon as it has linked,
    and a silent link prolongs the stop until the fork is sealed.
    """
    first, second, _ = story.bobs
    await story.start(first)
    await trio.sleep(3)
    await story.bid(first)
    await trio.sleep(1)
    await story.stop(first)
    story.network.partition([str(second)])
    await story.start(second, alone=True)
    await story.bid(second)
    story.network.heal()
    await until(lambda: len(second.peer.peers()) == 2, "it links", poll_s=0.001)
    story.network.partition([str(story.cat)])
    await story.stop(second)


def test_bid_that_proves_void_while_its_peer_closes_is_reported_at_the_next_start():
    assert play(hear_of_a_fork_while_closing, ONE_WITNESS)["void receipts"] == 2


@pytest.mark.release
def test_drawn_stories_have_forks_and_kills():
    counts = play_seed(0) + play_seed(1)
    assert counts["forks"] and counts["kills"] and counts["void receipts"], counts


BUGS = {
    "no void receipt is final": Edit("LostEntries.restore", ..., "return"),
    "void orders are reported": Edit("VoidReports._report", ..., "return"),
    "each call counts once": Edit("PrunedCalls.find", ..., "return None"),
    "a surviving key signs again": Edit("NextLog.follow_present_log", ..., "return"),
    "an intact store is not corrupt": Edit("reader._disputed_logs", ..., "return {}"),
    "an intact store is not lost": Edit("evidence.held_length", ..., "return stored.own_length"),
}


@pytest.mark.parametrize("rule", release_except(BUGS, "an intact store is not corrupt"))
def test_planted_bug_breaks_its_rule(rule, monkeypatch):
    plant(BUGS[rule], monkeypatch)
    with pytest.raises(Violation, match=f"^{rule}"):
        play(sign_from_two_copies, ONE_WITNESS)
