"""Checks that no vote leaves a peer before what it rests on is on disk.

The judge is a crash: when a vote leaves, a replica is rebuilt from the store, as at a restart::

    vote on seal n    the store must yield
    any but STATE     the vote itself, and seal n - 1
    ACCEPT            also the seal; in view 0, which follows no other quorum, its entries too
    FINAL             also the ACCEPT votes of a quorum
    STATE             seal n, from which the checkpoint is computed

Every message that can carry a vote counts: resent votes, certificates and handovers too. A vote
that has left once, perhaps before its store was damaged, is public, and is not checked again.
"""

from collections import Counter
from collections.abc import Iterator

from gossipbook.finality.consensus.messages import Seals, Votes
from gossipbook.finality.sync.checkpoints import StateVotes
from gossipbook.finality.sync.state_sync import Handovers
from gossipbook.genesis import Genesis
from gossipbook.gossip.framework.outbox import Message
from gossipbook.identity import PeerId
from gossipbook.log.clock import hlc_milliseconds
from gossipbook.log.seal import ACCEPT, FINAL, STATE, Vote, unpack_votes
from gossipbook.replica.stored import StoredState
from gossipbook.storage.restoring import restored


class DurableVotes:
    """Watches the messages that one peer sends, across its restarts."""

    def __init__(self, genesis: Genesis, own_id: PeerId) -> None:
        self._genesis = genesis
        self._own_id = own_id
        self._public: set[Vote] = set()

    def check(self, message: Message, store: StoredState) -> None:
        """Check the own votes in a message that the peer is sending."""
        for vote in votes_in(message):
            if vote.witness == self._own_id and vote not in self._public:
                lacking = self._lacking(vote, store)
                assert not lacking, f"a vote leaves before {lacking} is on disk: {vote[:3]}"
                self._public.add(vote)

    def _lacking(self, vote: Vote, store: StoredState) -> str | None:
        local_ms = hlc_milliseconds(store.clock_high_water)
        replica = restored(self._genesis, store.copy(), local_ms=local_ms, owner=self._own_id)
        if replica.sealed.number >= vote.number:
            return None
        if vote.kind == STATE:
            return "its seal"
        if vote not in store.votes:
            return "the vote itself"
        if replica.sealed.number < vote.number - 1:
            return "the previous seal"
        subject = vote.number, ACCEPT, vote.value
        accepts = {v for v in store.votes if (v.number, v.kind, v.value) == subject}
        counts = Counter(accept.view for accept in accepts)
        if vote.kind == FINAL and counts[vote.view] < replica.sealed.membership.quorum:
            return "its justification"
        if vote.kind == ACCEPT:
            seals = [seal for seal in store.seals if seal.id == vote.value]
            if not seals:
                return "its proposal"
            stored_ids = {entry.id for entry in (*store.entries, *store.asides)}
            has_entries = all(log.head_id in stored_ids for log in seals[0].logs)
            if vote.view == 0 and not (has_entries or replica.holds(seals[0])):
                return "an entry of its proposal"
        return None


def votes_in(message: Message) -> Iterator[Vote]:
    """Yield every vote that a message carries."""
    if isinstance(message, Votes | StateVotes):
        yield from message.votes
    elif isinstance(message, Seals):
        for _, certificate in message.seals:
            yield from unpack_votes(certificate)
    elif isinstance(message, Handovers):
        for checkpoint in message.certificates:
            yield from checkpoint.votes
