"""Back-off from a link whose branch of a log does not follow the newcomer's pruned entries."""

from itertools import pairwise

import pytest
from campaigns.fuzz.bounds import check_links
from reference.authors import TestAuthor
from support.lies import ORDER, Club

import gossipbook as gb
from gossipbook.finality.consensus.messages import Seals
from gossipbook.gossip.anti_entropy import AllHeads, Compare
from gossipbook.gossip.fetching import GetEntries, News
from gossipbook.log.clock import hlc_at
from gossipbook.log.entry import encode_run
from gossipbook.log.frontier import Head

WITNESS, LIAR, NEWCOMER = range(3)
ENTRY_BYTES = 16_000


class DeadBranch(Club):
    """The liar's entry 0 is pruned. It offers the newcomer the successor of another entry 0."""

    def __init__(self):
        super().__init__(3, witnesses=1, checkpoint_every=8, link=gb.Link(latency=(0.005, 0.005)))
        self.crash(NEWCOMER)
        self.run_for(2)
        self.peers[LIAR].place(ORDER)
        for _ in range(3):
            self.peers[WITNESS].place([ORDER] * 8)
        twin, hlc = TestAuthor(LIAR + 1, self.genesis), hlc_at(self.peers[LIAR].running.local_ms)
        _, self.dead = (twin.write(payload=bytes(ENTRY_BYTES), hlc=hlc) for _ in range(2))
        self.claim = (Head(twin.author, 2, self.dead.id),)
        self.asked_s = []
        self.lie(LIAR, Compare, lambda message, _: message._replace(frontier_root=bytes(32)))
        self.lie(LIAR, AllHeads, lambda _, to: AllHeads(self.claim) if to == NEWCOMER else None)
        self.lie(NEWCOMER, GetEntries, self._answer)
        # The newcomer returns the void entry. An honest author would then end its own log.
        self.lie(NEWCOMER, News, lambda news, to: None if to == LIAR and news.runs else news)
        self.restart(NEWCOMER)

    def _answer(self, request, recipient):
        if recipient != LIAR or (self.dead.author, 1, 1) not in request.ranges:
            return request
        self.asked_s.append(self.now)
        reply = News((encode_run([self.dead]),), reply=True)
        self.call_at(0.005, lambda: self.send(LIAR, reply, {NEWCOMER}))
        return None

    def announce_for(self, seconds):
        for _ in range(seconds * 20):
            self.send(LIAR, News((), self.claim), {NEWCOMER})
            self.run_for(0.05)
            check_links(self.peers[NEWCOMER].running)

    def fetches_at_once(self, author, *, source):
        """Return whether the newcomer soon has a new entry that ``source`` merely announces."""
        self.lie(NEWCOMER, GetEntries, lambda request, to: request if to == source else None)
        for index in (WITNESS, LIAR):
            self.lie(index, News, lambda news, to: news if news.reply or to != NEWCOMER else None)
            self.lie(index, Seals, lambda seals, to: seals if to != NEWCOMER else None)
        self.peers[author].place(ORDER)
        head = self.peers[author].replica.head(self.peers[author].peer_id)
        self.send(source, AllHeads((head,)), {NEWCOMER})
        self.run_for(0.05)
        return self.peers[NEWCOMER].replica.head(head.author) == head


@pytest.mark.long
def test_pause_doubles_up_to_a_limit_however_often_the_branch_is_announced():
    club = DeadBranch()
    club.announce_for(30)
    pauses_s = [later - earlier for earlier, later in pairwise(club.asked_s)]
    assert pauses_s == pytest.approx([0.25, 0.5, 1, 2, 4, 8, 8], abs=0.2)


def test_dead_branch_does_not_keep_a_newcomer_from_catching_up():
    club = DeadBranch()
    assert club.seconds_until(lambda: club.peers[NEWCOMER].running.caught_up, at_most=20)
    assert 5 <= len(club.asked_s) <= 6


def test_back_off_spares_other_logs_and_other_links_and_ends_when_the_log_grows():
    club = DeadBranch()
    club.announce_for(10)
    for author, source in [(WITNESS, LIAR), (LIAR, WITNESS), (LIAR, LIAR)]:
        assert club.fetches_at_once(author, source=source), (author, source)
