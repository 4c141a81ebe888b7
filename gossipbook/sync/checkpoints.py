"""Lets the past be forgotten once the witnesses have signed what it came to.

Every peer sums up history after the same seals (``replica/checkpoint.py``). The witnesses sign the
root of such a checkpoint. With the signatures of a quorum it is *vouched for*, and what came a
checkpoint interval before it is pruned, from memory and disk. So a peer that was away for a moment
still gets entries; one that lacks what all others have dropped takes over a checkpoint
(``joining``).

If another witness signs another root, memory is damaged somewhere. Then a peer makes its checkpoint
again from the one before. If that comes out otherwise, it goes on from there.
"""

from collections.abc import Iterable
from itertools import pairwise, takewhile
from typing import Any, NamedTuple

from gossipbook.errors import BadSignature
from gossipbook.gossip.decoding import read_bytes, require
from gossipbook.gossip.events import Divergence
from gossipbook.gossip.link import Link, PerLink
from gossipbook.gossip.outbox import Outbox
from gossipbook.gossip.peering import Peering
from gossipbook.gossip.write_queue import Saver
from gossipbook.identity import Keypair, PeerId
from gossipbook.log.seal import STATE, SealId, Vote, pack_votes, unpack_votes, votes_needed
from gossipbook.replica.checkpoint import Checkpoint, Vouched
from gossipbook.replica.replica import Replica
from gossipbook.replica.stored import StoredState, Write
from gossipbook.sync.retention import PIN_US, Pins

MAX_STATE_VOTES = 900
MAX_ROOTS = 4
"""Different roots that one witness may sign for a checkpoint; a healed memory signs another. The
oldest of more is dropped: a liar may sign the true one, too, and others then count on that."""


class StateVotes(NamedTuple):
    """Signatures of checkpoints by witnesses."""

    votes: tuple[Vote, ...]

    def fields(self) -> Iterable[Any]:
        return (pack_votes(self.votes),)

    @classmethod
    def read(cls, votes: Any) -> "StateVotes":
        read = unpack_votes(read_bytes(votes))
        require(0 < len(read) <= MAX_STATE_VOTES, f"1 to {MAX_STATE_VOTES} votes a message")
        require(all(vote.kind == STATE for vote in read), "votes on states")
        return cls(read)


class Checkpoints:
    """The signatures that checkpoints have."""

    def __init__(
        self,
        *,
        own_id: PeerId,
        replica: Replica,
        outbox: Outbox,
        saver: Saver,
        peering: Peering,
        keypair: Keypair,
    ) -> None:
        self._own_id = own_id
        self._replica = replica
        self._outbox = outbox
        self._saver = saver
        self._peering = peering
        self._keypair = keypair
        self.vouched: dict[int, Vouched] = {}
        """Those known to be right, by number. Votes are kept if a newcomer needs them."""
        self.wrong: tuple[int, bytes] | None = None
        """A checkpoint that we have wrong, and its right root: it is to be taken over."""
        self.mended: Checkpoint | None = None
        """One that turned out to be wrong here, as it should have been."""
        self._votes: dict[int, dict[tuple[PeerId, SealId], Vote]] = {}
        """On checkpoints that are not vouched for yet."""
        self._checked: dict[int, None] = {}
        """Those that we have made again."""
        self._seen: Checkpoint | None = None
        self.pins = Pins()
        outbox.add_timer("prune", self.prune)
        self.latest_of = PerLink(lambda _: 0)
        """The checkpoint up to which the link knows all to be right."""

    def restore(self, stored: StoredState) -> None:
        genesis = self._replica.genesis
        known = [Checkpoint.of(genesis).vouched, Vouched.first(genesis), *stored.vouched]
        self.vouched = {vouched.number: vouched for vouched in known}

    @property
    def number(self) -> int:
        """The latest checkpoint up to which all that we have are vouched for."""
        latest = 0
        for checkpoint in self._replica.checkpoints:
            if checkpoint.number not in self.vouched:
                break
            latest = checkpoint.number
        return latest

    def signers_of(self, number: int) -> tuple[PeerId, ...]:
        """The witnesses that decided on the seal of a vouched checkpoint."""
        before = max((known for known in self.vouched if known < number), default=number)
        return self.vouched[before].witnesses

    @property
    def unsigned_count(self) -> int:
        """The number of checkpoints that wait for signatures."""
        return sum(c.number not in self.vouched for c in self._replica.checkpoints)

    def look(self) -> None:
        """At the end of each step: is there a new checkpoint to sign?"""
        newest = self._replica.checkpoints[-1]
        if newest is self._seen:
            return
        self._seen = newest
        for checkpoint in list(self._replica.checkpoints):
            known = self.vouched.get(checkpoint.number)
            if known is None:
                self._sign(checkpoint)
            elif known._replace(votes=()) != checkpoint.vouched:
                self._notice_damage(checkpoint, known.root(self._replica.genesis.network_id))
            elif self.number < checkpoint.number:
                self._vouch(known)  # we heard of it before we had it, and those before it
        # After a restart, too: without those who were removed there may be no quorum.
        self._peering.still_need(
            signer
            for checkpoint in self._replica.checkpoints
            if checkpoint.number not in self.vouched
            for signer in checkpoint.signers
        )

    def begin_anew(self) -> None:
        """History goes on from another checkpoint."""
        self.wrong = self.mended = self._seen = None
        self._votes.clear()

    # ---------------------------------------------------------------- signing

    def _sign(self, checkpoint: Checkpoint) -> None:
        network_id = self._replica.genesis.network_id
        if self._own_id in checkpoint.signers:
            root = SealId(checkpoint.vouched.root(network_id))
            vote = Vote(checkpoint.number, 0, STATE, root, self._own_id)
            signed = vote.signed_by(self._keypair, network_id)
            self._votes.setdefault(checkpoint.number, {})[self._own_id, root] = signed
            for link in list(self._peering.links.values()):
                if link.peer_id in checkpoint.signers:
                    self._outbox.send(link.id, StateVotes((signed,)))
        self._count(checkpoint)

    def on_state_votes(self, link: Link, message: StateVotes) -> None:
        checkpoints = {
            checkpoint.number: checkpoint
            for checkpoint in self._replica.checkpoints
            if checkpoint.number not in self.vouched
        }
        wanted = [
            vote
            for vote in message.votes
            if vote.number in checkpoints
            and vote.witness in checkpoints[vote.number].signers
            and (vote.witness, vote.value) not in self._votes.get(vote.number, ())
        ]
        if not wanted or not self._peering.may_ask(link, 1 + len(wanted) // 16):
            return
        if not all(vote.is_good(self._replica.genesis.network_id) for vote in wanted):
            raise BadSignature("it sent a vote that its witness did not sign")
        for vote in wanted:
            votes = self._votes.setdefault(vote.number, {})
            known = [key for key in votes if key[0] == vote.witness]
            if len(known) == MAX_ROOTS:
                del votes[known[0]]
            votes[vote.witness, vote.value] = vote
        for number in dict.fromkeys(vote.number for vote in wanted):
            self._count(checkpoints[number])

    def _count(self, checkpoint: Checkpoint) -> None:
        """Has a quorum signed one root? Has a witness signed another than ours?"""
        genesis, ours = self._replica.genesis, checkpoint.vouched
        root = ours.root(genesis.network_id)
        by_root: dict[SealId, list[Vote]] = {}
        for (_, value), vote in self._votes.get(checkpoint.number, {}).items():
            by_root.setdefault(value, []).append(vote)
        needed = votes_needed(genesis, checkpoint.signers)
        signed = [value for value, votes in by_root.items() if len(votes) >= needed]
        if root in signed:
            self._vouch(ours._replace(votes=tuple(by_root[SealId(root)])))
        elif any(value != root for value in by_root):
            if checkpoint.number not in self._checked:
                self._checked[checkpoint.number] = None
                self._make_again(checkpoint)
            elif signed:
                self._notice_damage(checkpoint, signed[0])

    def _vouch(self, vouched: Vouched) -> None:
        """A checkpoint is right; so are those before it, on whose roots it rests."""
        news = [vouched]
        checkpoints = self._replica.checkpoints
        news += [
            earlier.vouched
            for earlier in checkpoints
            if earlier.number < vouched.number
            and earlier.number not in self.vouched
            and earlier.witnesses == earlier.signers
        ]
        self.keep(news)
        self.prune()
        for link in list(self._peering.links.values()):
            if self.latest_of[link] < vouched.number:
                self._tell_votes(link)
        if self.unsigned_count == 0:
            self._peering.still_need(())
            self._peering.part_with_strangers()

    def prune(self) -> None:
        """Drop the history that certified checkpoints replace, once its trades are in the
        ledger and no syncing peer needs it."""
        replica = self._replica
        first, *later = replica.checkpoints
        certified = takewhile(lambda checkpoint: checkpoint.number in self.vouched, later)
        begin = replica.history_begin([first, *certified])
        by_number = {checkpoint.number: checkpoint for checkpoint in replica.checkpoints}
        needed = self.pins.oldest_needed(list(by_number), self._outbox.now_us)
        if needed is not None and needed < begin.number:
            begin = by_number[needed]
            self._outbox.after("prune", PIN_US)
        if begin is not first and not replica.unwritten.until(begin.number):
            replica.forget_before(begin)
            self.save_beginning()

    def on_seal_number(self, link: Link, number: int) -> None:
        """Prune what a syncing peer no longer needs, now that this is its latest seal."""
        if self.pins.advance(link.peer_id, number, self._outbox.now_us, latest=self.number):
            self.prune()

    def save_beginning(self) -> None:
        """Our history begins with another checkpoint, or we remember more beside it."""
        beginning = self._replica.to_store(self._replica.checkpoints[0])
        self._saver.add_write(Write(checkpoint=beginning))

    def keep(self, news: Iterable[Vouched]) -> None:
        """These are right. A newcomer needs the votes on the latest, and on those at which the
        witnesses changed."""
        for vouched in news:
            self._votes.pop(vouched.number, None)
            self.vouched[vouched.number] = vouched
        numbers = sorted(self.vouched)
        self.vouched = {number: self.vouched[number] for number in numbers}
        dropped: list[Vouched] = []
        for before, number in pairwise(numbers[:-1]):
            vouched = self.vouched[number]
            if vouched.votes and vouched.witnesses == self.vouched[before].witnesses:
                self.vouched[number] = vouched._replace(votes=())
                dropped.append(self.vouched[number])
        self._saver.add_write(Write(vouched=[*news, *dropped]))

    # ---------------------------------------------------------------- telling

    def on_number(self, link: Link, latest: int) -> None:
        """The link tells up to which checkpoint it knows all to be right."""
        self.latest_of[link] = latest
        self._tell_votes(link)

    def _tell_votes(self, link: Link) -> None:
        """The signatures that the link lacks, as far as we know."""
        known = [
            vote
            for number, vouched in self.vouched.items()
            if self.latest_of[link] < number <= link.seal_number
            for vote in vouched.votes
        ]
        known += [vote for votes in self._votes.values() for vote in votes.values()]
        if known:
            self._outbox.send(link.id, StateVotes(tuple(known[:MAX_STATE_VOTES])))

    # ---------------------------------------------------------------- damage

    def _make_again(self, checkpoint: Checkpoint) -> None:
        """A witness signed another state. It may lie, so make ours again: if that comes out
        otherwise, our memory was damaged."""
        again = self._replica.made_again(checkpoint)
        if again.vouched != checkpoint.vouched:
            right = again.vouched.root(self._replica.genesis.network_id)
            self._tell_difference(checkpoint, right, "it has been worked out anew")
            self.mended = again

    def _notice_damage(self, checkpoint: Checkpoint, right: bytes) -> None:
        """The witnesses signed another state than ours: our memory is wrong, or our program."""
        if self.wrong is None:
            self.wrong = checkpoint.number, right
            signed = "the witnesses signed another state, which is taken over"
            self._tell_difference(checkpoint, right, signed)

    def tell_unreadable(self, checkpoint: Checkpoint, detail: str) -> None:
        """Tell the user that the witnesses signed a state that we cannot read."""
        root = checkpoint.vouched.root(self._replica.genesis.network_id)
        self._tell("unresolved", checkpoint.number, b"", root, detail)

    def _tell_difference(self, checkpoint: Checkpoint, right: bytes, detail: str) -> None:
        ours = checkpoint.vouched.root(self._replica.genesis.network_id)
        self._tell("healed", checkpoint.number, ours, right, detail)

    def _tell(self, status: str, cut: int, ours: bytes, right: bytes, detail: str) -> None:
        self._outbox.emit(Divergence(status, None, cut, None, None, None, ours, right, detail))
