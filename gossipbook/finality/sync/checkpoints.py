"""Checkpoint certification: signs checkpoints, and collects the witnesses' votes on them.

Every peer takes a snapshot of the replicated state after the same seals
(``replica/checkpoint.py``). Each witness signs the Merkle root of that checkpoint, and the
signatures of a quorum certify the checkpoint. Older history is then pruned (``pruning``).

A vote attests a seal, so a witness signs only once that seal is on its disk. A certificate thus
proves that a quorum can compute the checkpoint again after a power cut.

A vote for a root that differs from ours means that some peer is corrupt or Byzantine. We then
recheck our checkpoint (``checkpoint_recheck``), which repairs it if the fault is ours. If the
recheck confirms it but a quorum has signed another root, we raise an alert, and fetch the certified
checkpoint. A sole signer cannot be outvoted, so it rechecks every checkpoint before it signs.

The certificates of all handovers stay for ever, so neither a step nor a start may cost much for
each. Stored signatures are verified only when they are about to be served.
"""

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from itertools import pairwise, takewhile
from typing import Any, NamedTuple

from gossipbook.errors import BadSignature, UsageError
from gossipbook.finality.component import FinalityComponent
from gossipbook.finality.overlay.access import WitnessAccess
from gossipbook.finality.replica.trust_chain import (
    Gap,
    claims_to_follow,
    follows,
    is_placeholder,
    proven,
    recorded_gaps,
)
from gossipbook.finality.sync.checkpoint_recheck import CheckpointRecheck, divergence_at
from gossipbook.finality.sync.computed_trades import ComputedTrades
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.framework.decoding import read_bytes, require
from gossipbook.gossip.framework.events import CONTRADICTED
from gossipbook.gossip.framework.write_queue import WriteQueue
from gossipbook.gossip.overlay.link import Link, PerLink
from gossipbook.gossip.overlay.peering import Peering
from gossipbook.identity import Keypair, PeerId
from gossipbook.log.seal import FINAL, STATE, SealId, Vote, pack_votes, unpack_votes, votes_needed
from gossipbook.replica.checkpoint import (
    Checkpoint,
    CheckpointCertificate,
    root_of,
    unsigned_certificate,
)
from gossipbook.replica.stored import StoredState, Write

MAX_STATE_VOTES = 900

VOTES_PER_REQUEST = 16
"""This many new votes count as one further request against a link's rate limit."""

MAX_ROOTS = 4
"""The maximum number of votes for different Merkle roots that are kept per witness and checkpoint.
A witness signs a second root after repairing its state. Beyond this limit the oldest vote is
dropped, not the newest: a Byzantine witness may also sign the correct root, and other peers may
rely on that vote.
"""


class CheckpointId(NamedTuple):
    """A checkpoint's number and Merkle root."""

    number: int
    root: bytes


class StateVotes(NamedTuple):
    """A message with witnesses' signatures on the Merkle roots of checkpoints."""

    votes: tuple[Vote, ...]

    def fields(self) -> Iterable[Any]:
        return (pack_votes(self.votes),)

    @classmethod
    def read(cls, votes: Any) -> StateVotes:
        read = unpack_votes(read_bytes(votes))
        require(
            0 < len(read) <= MAX_STATE_VOTES, f"StateVotes must have 1 to {MAX_STATE_VOTES} votes"
        )
        require(
            all(vote.kind == STATE for vote in read), "StateVotes must have only checkpoint votes"
        )
        return cls(read)


class Checkpoints(FinalityComponent):
    """Signs checkpoints, and collects their certificates."""

    def __init__(
        self,
        context: Context,
        *,
        write_queue: WriteQueue,
        peering: Peering,
        access: WitnessAccess,
        keypair: Keypair,
    ) -> None:
        super().__init__(context)
        self._write_queue = write_queue
        self._saved_finals: list[Vote] = []  # of the latest durable write that had any
        write_queue.saved_callbacks.append(self._note_finals)
        self._peering = peering
        self._access = access
        self._keypair = keypair
        self.certificates: dict[int, CheckpointCertificate] = {}
        """The certified checkpoints, by ascending number. A checkpoint's votes are kept only if
        state sync may need those votes.
        """
        self._gaps: dict[int, Gap] = {}  # by their ends
        self.open_gap: Gap | None = None
        """The latest gap in the certificates whose handovers have not been fetched."""
        self._verified: dict[int, tuple[CheckpointCertificate, tuple[PeerId, ...]]] = {}
        """The certificates that have passed ``verify``, each with the witnesses before it."""
        self._invalid: dict[int, CheckpointCertificate] = {}  # those that have failed it
        self.mismatch: CheckpointId | None = None
        """A certified checkpoint that we must fetch, because our own version of it differs."""
        self.contradicted: int | None = None
        """The latest certified checkpoint that has contradicted our replay since the start."""
        self.computed_trades = ComputedTrades()
        self.recheck = CheckpointRecheck(context)
        self._votes: dict[int, dict[tuple[PeerId, SealId], Vote]] = {}
        """The votes on checkpoints that are not certified yet."""
        self._seen: Checkpoint | None = None
        self._counted: tuple[int, Checkpoint | None] = 0, None
        """The latest result of ``_certified_count``, and the last checkpoint that it counted."""
        self._saved_seal = self._replica.sealed.number  # this seal and all earlier ones are on disk
        self._saving_seal = 0  # the latest seal whose write a vote has waited for
        self.certified_callbacks: list[Callable[[], None]] = []
        """Called when a checkpoint that this peer has computed is certified."""
        self._outbox.add_timer("audit checkpoint", self._look_again)
        self.latest_of = PerLink(lambda _: 0)
        """The number of the checkpoint up to which all the remote peer's checkpoints are certified.
        """

    def _note_finals(self, write: Write) -> None:
        if write.votes and (finals := [vote for vote in write.votes if vote.kind == FINAL]):
            self._saved_finals = finals

    def restore(self, stored: StoredState) -> None:
        genesis = self._replica.genesis
        known = [
            unsigned_certificate(Checkpoint.of(genesis)),
            CheckpointCertificate.first(genesis),
            *[row for row in stored.vouched if not is_placeholder(row)],
        ]
        known.sort(key=lambda certificate: certificate.number)
        self.certificates = {certificate.number: certificate for certificate in known}
        for gap in recorded_gaps(stored.vouched).values():
            if gap.end in self.certificates:
                self._set_gap(gap)
        self._note_break(self.chain_since(0)[0].number)

    def _note_break(self, first: int) -> None:
        """Record a gap before a certificate that does not follow from the previous one."""
        if self._replica.genesis.first_seal < first <= self._replica.checkpoints[0].number:
            self._set_gap(self._gap_before(first))  # an older release has left no placeholder

    def compare_trusted(self, number: int, root: bytes) -> bool:
        """Raise UsageError if the stored history contradicts a checkpoint that the user trusts.

        Return False if that cannot be told: the checkpoint is older than the retained history, and
        is not among the certified ones, as after a state sync. A handover that was fetched into
        a gap is not our history, and proves nothing.
        """
        retained = {kept.number: unsigned_certificate(kept) for kept in self._replica.checkpoints}
        ours = self.certificates.get(number) or retained.get(number)
        if self.has_skipped(number) and number < min(retained):
            return False
        if ours is not None:
            own_root = ours.root(self._replica.genesis.network_id)
            if own_root == root:
                return True
            found = f"has {number}:{own_root.hex()}"
        elif min(retained) < number <= self._replica.sealed.number:
            found = f"has no checkpoint after seal {number}"
        else:
            return number > self._replica.sealed.number
        raise UsageError(
            f"the trusted checkpoint {number}:{root.hex()} contradicts the store, which {found}. "
            "Compare it with `status` at a peer that you trust. If it is right, the store has "
            "followed a forged history: move the store away, and start again"
        )

    @property
    def latest(self) -> CheckpointCertificate:
        """The latest certificate, which may be beyond our latest seal."""
        return next(reversed(self.certificates.values()))

    @property
    def number(self) -> int:
        """The number of the checkpoint up to which all our checkpoints are certified."""
        count = self._certified_count()
        return self._replica.checkpoints[count - 1].number if count else 0

    def _certified_count(self) -> int:
        """Return how many retained checkpoints precede the first one without a certificate."""
        retained = self._replica.checkpoints
        count, last = self._counted
        if count and (count > len(retained) or retained[count - 1] is not last):
            count = 0  # they have been pruned or replaced
        while count < len(retained) and retained[count].number in self.certificates:
            count += 1
        self._counted = count, retained[count - 1]
        return count

    def _uncertified(self) -> list[Checkpoint]:
        later = self._replica.checkpoints[self._certified_count() :]
        return [checkpoint for checkpoint in later if checkpoint.number not in self.certificates]

    def signers_of(self, number: int) -> tuple[PeerId, ...]:
        """Return the witnesses that finalized the seal of a certified checkpoint."""
        before = max((known for known in self.certificates if known < number), default=number)
        return self.certificates[before].witnesses

    def certificate_before(self, number: int) -> CheckpointCertificate:
        return self.certificates[max(known for known in self.certificates if known < number)]

    @property
    def unsigned_count(self) -> int:
        """The number of local checkpoints that are not certified yet."""
        return len(self._uncertified())

    @property
    def awaits_handover(self) -> bool:
        """Whether we have computed a handover that is later than all our certificates."""
        latest = self.latest.number
        return any(
            checkpoint.number > latest and checkpoint.witnesses != checkpoint.signers
            for checkpoint in self._uncertified()
        )

    @property
    def has_unsent_vote(self) -> bool:
        """Whether our vote on a checkpoint still waits for its seal to reach the disk."""
        return self._saving_seal > self._saved_seal

    def after_step(self) -> None:
        """Sign new checkpoints, or check them against known certificates. Runs after each step."""
        newest = self._replica.checkpoints[-1]
        if newest is self._seen:
            return
        self._seen = newest
        for checkpoint in list(self._replica.checkpoints):
            known = self.certificates.get(checkpoint.number)
            if known is None:
                self._sign(checkpoint)
            elif not self._matches_certificate(checkpoint):
                self._on_other_root(checkpoint, known.root(self._replica.genesis.network_id))
            elif self.number < checkpoint.number:
                self._certify(known)  # the certificate arrived first; it covers earlier ones too
        # Removed witnesses may be needed for a quorum, also after a restart.
        self._access.retain_witnesses(
            signer for checkpoint in self._uncertified() for signer in checkpoint.signers
        )

    def reset(self) -> None:
        """Discard the pending votes and repairs, because another checkpoint is being installed."""
        self.mismatch = self._seen = None
        self._votes.clear()
        self.recheck.reset()

    def _look_again(self) -> None:
        """Make ``after_step`` visit the checkpoints again, to continue a recheck or to sign."""
        self._seen = None

    # ---------------------------------------------------------------- signing

    def _sign(self, checkpoint: Checkpoint) -> None:
        network_id = self._replica.genesis.network_id
        may_sign = self._own_id in checkpoint.signers and self._save_seal(checkpoint.number)
        needs_recheck = may_sign and self._sole_witness.certifies_alone(checkpoint)
        if needs_recheck and not self._may_sign_alone(checkpoint):
            return
        if may_sign:
            root = SealId(root_of(checkpoint, network_id))
            vote = Vote(checkpoint.number, 0, STATE, root, self._own_id)
            signed = vote.signed_by(self._keypair, network_id)
            self._votes.setdefault(checkpoint.number, {})[self._own_id, root] = signed
            for link in list(self._peering.links.values()):
                if link.peer_id in checkpoint.signers:
                    self._outbox.send(link.id, StateVotes((signed,)))
        self._count(checkpoint)

    def _save_seal(self, number: int) -> bool:
        """Return whether a committed seal is on disk, with its entries and its certificate. If not,
        write it without delay, and look at the checkpoints again afterwards.

        A sole witness need not wait: its final vote is the certificate, and was written first.
        """
        if number > max(self._saved_seal, self._saving_seal):
            seals = self._replica.seals
            if seals and all(vote in self._saved_finals for vote in seals[-1].certificate):
                self._saved_seal = self._replica.sealed.number
            else:
                self._saving_seal = self._replica.sealed.number
                self._write_queue.save_now(Write(), partial(self._on_saved, self._saving_seal))
        return number <= self._saved_seal

    def _on_saved(self, number: int) -> None:
        self._saved_seal = max(self._saved_seal, number)
        self._look_again()

    def _may_sign_alone(self, checkpoint: Checkpoint) -> bool:
        """Recheck a checkpoint that our vote alone certifies, and return whether it is confirmed.

        The recheck is not spread over several steps once the next checkpoint exists, so that no
        backlog grows, nor at a handover, after which this peer may stop for good.
        """
        if self.mismatch is not None:
            return False  # it builds on a checkpoint that is about to be replaced
        is_newest = checkpoint is self._replica.checkpoints[-1]
        is_handover = checkpoint.witnesses != checkpoint.signers
        is_confirmed = self._recheck(checkpoint, at_once=is_handover or not is_newest)
        if self.recheck.is_running:
            self._outbox.after("audit checkpoint", self._config.audit_pause_us)
        return is_confirmed

    def on_state_votes(self, link: Link, message: StateVotes) -> None:
        checkpoints = {checkpoint.number: checkpoint for checkpoint in self._uncertified()}
        wanted = [
            vote
            for vote in message.votes
            if vote.number in checkpoints
            and vote.witness in checkpoints[vote.number].signers
            and (vote.witness, vote.value) not in self._votes.get(vote.number, ())
        ]
        if not wanted or not self._peering.allow_request(
            link, 1 + len(wanted) // VOTES_PER_REQUEST
        ):
            return
        if not all(vote.is_good(self._replica.genesis.network_id) for vote in wanted):
            raise BadSignature("it sent a checkpoint vote with an invalid signature")
        for vote in wanted:
            self._add_vote(vote)
        for number in dict.fromkeys(vote.number for vote in wanted):
            self._count(checkpoints[number])

    def on_certificate(self, certificate: CheckpointCertificate) -> None:
        """Count the votes of a received certificate, if we still await them for a local checkpoint.

        A state sync is about to replace that checkpoint. If it is a handover, our chain would have
        a gap without its certificate, and we could never prove a later checkpoint to a new peer.
        """
        if certificate.number in self.certificates or not certificate.votes:
            return
        for checkpoint in self._replica.checkpoints:
            if checkpoint.number != certificate.number:
                continue
            if not certificate.is_certified(self._replica.genesis, checkpoint.signers):
                raise BadSignature(
                    f"it sent checkpoint {certificate.number} without a quorum's signatures"
                )
            for vote in certificate.votes:
                self._add_vote(vote)
            self._count(checkpoint)
            return

    def _add_vote(self, vote: Vote) -> None:
        votes = self._votes.setdefault(vote.number, {})
        roots = [root for witness, root in votes if witness == vote.witness]  # oldest first
        if len(roots) == MAX_ROOTS:
            del votes[vote.witness, roots[0]]
        votes[vote.witness, vote.value] = vote

    def _count(self, checkpoint: Checkpoint) -> None:
        """Count the votes on a checkpoint. If a quorum has signed our Merkle root, certify the
        checkpoint. Otherwise, if a witness has signed a different root, check our state for
        corruption.
        """
        genesis, ours = self._replica.genesis, unsigned_certificate(checkpoint)
        root = ours.root(genesis.network_id)
        by_root: dict[SealId, list[Vote]] = {}
        for (_, value), vote in self._votes.get(checkpoint.number, {}).items():
            by_root.setdefault(value, []).append(vote)
        needed = votes_needed(genesis, checkpoint.signers)
        signed = [value for value, votes in by_root.items() if len(votes) >= needed]
        if root in signed:
            self._certify(ours._replace(votes=tuple(by_root[SealId(root)])))
        elif signed:
            self._on_other_root(checkpoint, signed[0])
        elif any(value != root for value in by_root):
            self._recheck(checkpoint, at_once=True)

    def _certify(self, certificate: CheckpointCertificate) -> None:
        """Record a checkpoint's certificate, and forward the certificate's votes.
        The certificate also covers earlier checkpoints, because each Merkle root depends on the
        previous one.
        """
        certified = [certificate]
        checkpoints = self._replica.checkpoints
        certified += [
            unsigned_certificate(earlier)
            for earlier in checkpoints
            if earlier.number < certificate.number
            and earlier.number not in self.certificates
            and earlier.witnesses == earlier.signers
        ]
        self.add_certified(certified)
        for callback in self.certified_callbacks:
            callback()
        for link in list(self._peering.links.values()):
            if self.latest_of[link] < certificate.number:
                self.send_votes(link)
        if self.unsigned_count == 0:
            self._access.retain_witnesses(())
            self._peering.drop_non_members()

    def add_certified(self, certified: Iterable[CheckpointCertificate]) -> None:
        """Record and persist certified checkpoints. Votes are kept only where state sync may need
        them: for each handover, and from the oldest retained checkpoint on. A store that loses its
        later history falls back to one of those, and must still be able to serve it.
        """
        is_sorted = True
        for certificate in certified:
            is_sorted = is_sorted and certificate.number >= self.latest.number
            self._votes.pop(certificate.number, None)
            self.certificates[certificate.number] = certificate
        if not is_sorted:
            self.certificates = dict(sorted(self.certificates.items()))
        dropped = self._superseded_at(self._replica.checkpoints[0].number)
        self.certificates |= dropped
        for number in dropped:
            self._verified.pop(number, None)
        self._write_queue.add_write(Write(vouched=[*certified, *dropped.values()]))

    def add_older(self, older: CheckpointCertificate) -> bool:
        """Record a received certificate that precedes our latest one, if it fits into our chain.
        Return whether its checkpoint is certified.

        We know all handovers of that chain, so an unknown checkpoint must keep the witnesses, and
        have their signatures. Nothing fits before handovers that a trusted checkpoint has skipped.
        """
        genesis, known = self._replica.genesis, self.certificates.get(older.number)
        if known is not None and known._replace(votes=()) != older._replace(votes=()):
            return False
        if known is not None and known.votes:
            return True
        before = self.certificate_before(older.number)
        after = self.certificates[min(n for n in self.certificates if n > older.number)]
        is_signed = bool(older.votes) and older.witnesses == before.witnesses
        if is_signed and len(proven([before, older, after], genesis)) == 3:
            self.add_certified([older])  # with its votes, we can serve it in turn
            return True
        return known is not None

    def chain_since(self, number: int) -> list[CheckpointCertificate]:
        """Return the certificates from the one in force at a seal, or from a later break in the
        chain. They have only the votes that prove our latest certified checkpoint, unverified.
        """
        chain = list((self.certificates | self._superseded_at(self.number)).values())
        first, genesis = len(chain) - 1, self._replica.genesis
        while first > 0 and chain[first].number > number:
            step = chain[first]
            is_invalid = self._invalid.get(step.number) == step
            if is_invalid or not claims_to_follow(step, chain[first - 1], genesis):
                break
            first -= 1
        return chain[first:]

    def verify(self, chain: Sequence[CheckpointCertificate], *, until: int) -> bool:
        """Verify the steps of a chain up to a checkpoint, each only once, and return whether all
        are valid. An invalid one would get us banned, so the chain breaks there from now on.
        """
        for before, step in pairwise(takewhile(lambda step: step.number <= until, chain)):
            if not step.votes or self._verified.get(step.number) == (step, before.witnesses):
                continue
            if not follows(step, before, self._replica.genesis):
                self._invalid[step.number] = step
                self._note_break(step.number)
                return False
            self._verified[step.number] = step, before.witnesses
        return True

    def _superseded_at(self, number: int) -> dict[int, CheckpointCertificate]:
        """Return, without their votes, the certificates that a later one up to checkpoint
        ``number`` supersedes. A handover is never superseded, and the end of a gap may be one.
        """
        signed = (known.number for known in reversed(self.certificates.values()) if known.votes)
        latest = next((known for known in signed if known <= number), 0)
        return {
            certificate.number: certificate._replace(votes=())
            for before, certificate in pairwise(self.certificates.values())
            if certificate.witnesses == before.witnesses
            and certificate.votes
            and certificate.number < latest
            and not self.ends_open_gap(certificate.number)
        }

    # ---------------------------------------------------------------- gaps

    def has_skipped(self, number: int) -> bool:
        """Return whether a seal lies in a gap, whether open or filled."""
        return any(number in gap.numbers for gap in self._gaps.values())

    def ends_open_gap(self, number: int) -> bool:
        return number in self._gaps and not self._gaps[number].is_filled

    def skip_to(self, number: int) -> None:
        """Record the gap before a checkpoint that is about to be accepted on trust."""
        gap = self._gap_before(number)
        if gap.numbers:
            self._set_gap(gap)
            self._write_queue.add_write(Write(vouched=[gap.placeholder(number - 1, ())]))

    def fill_gap(
        self, handovers: Iterable[CheckpointCertificate], end: CheckpointCertificate
    ) -> None:
        """Record and persist the verified handovers that lead to the end of a gap."""
        gap = self._gap_before(end.number)._replace(is_filled=True)
        self._set_gap(gap)
        self.add_certified([*handovers, end])
        unused = (number for number in reversed(gap.numbers) if number not in self.certificates)
        if (number := next(unused, None)) is not None:  # this or a handover replaces the open one
            placeholder = gap.placeholder(number, self.signers_of(number))
            self._write_queue.add_write(Write(vouched=[placeholder]))

    def _gap_before(self, number: int) -> Gap:
        return Gap(self.certificate_before(number).number, number)

    def _set_gap(self, gap: Gap) -> None:
        self._gaps[gap.end] = gap
        self.open_gap = max((gap for gap in self._gaps.values() if not gap.is_filled), default=None)

    # ---------------------------------------------------------------- sending votes

    def on_number(self, link: Link, latest: int) -> None:
        """Record the peer's latest certified checkpoint."""
        self.latest_of[link] = latest

    def send_votes(self, link: Link) -> None:
        """Send the checkpoint votes that the peer may lack."""
        theirs = self.latest_of[link]
        later = list(takewhile(lambda number: number > theirs, reversed(self.certificates)))
        known = [
            vote
            for number in reversed(later)
            if number <= link.seal_number
            for vote in self.certificates[number].votes
        ]
        known += [vote for votes in self._votes.values() for vote in votes.values()]
        if known:
            self._outbox.send(link.id, StateVotes(tuple(known[:MAX_STATE_VOTES])))

    # ---------------------------------------------------------------- corruption

    def _recheck(self, checkpoint: Checkpoint, *, at_once: bool) -> bool:
        """Continue the recheck of a checkpoint, and return whether a replay has confirmed it."""
        certified = [
            ours.number for ours in self._replica.checkpoints if self._matches_certificate(ours)
        ]
        return self.recheck.confirms(
            checkpoint, certified=max(certified, default=0), at_once=at_once
        )

    def _matches_certificate(self, ours: Checkpoint) -> bool:
        """Return whether our version of a checkpoint is the one that a known certificate has."""
        known = self.certificates.get(ours.number)
        return known is not None and known._replace(votes=()) == unsigned_certificate(ours)

    def _on_other_root(self, checkpoint: Checkpoint, certified_root: bytes) -> None:
        """Handle a checkpoint whose certified Merkle root differs from ours.

        Unless the recheck finds our memory corrupt, the witnesses are corrupt, lie, or run other
        software. Their checkpoint is fetched all the same, since all later ones build on it.
        """
        if self.mismatch is not None:
            return
        self._recheck(checkpoint, at_once=True)
        if self.recheck.repaired is None:
            self.mismatch = CheckpointId(checkpoint.number, certified_root)
            self.contradicted = checkpoint.number
            ours = root_of(checkpoint, self._replica.genesis.network_id)
            self._emit_unresolved(checkpoint.number, CONTRADICTED, ours=ours, theirs=certified_root)

    def compare_trades(self, symbol: str, encoded_rows: bytes) -> None:
        """Raise an alert if a block of the certified ledger changes one of our final trades."""
        if (number := self.computed_trades.first_changed(symbol, encoded_rows)) is not None:
            self.computed_trades.clear()  # one alert is enough
            self.contradicted = self._replica.checkpoints[0].number
            detail = f"it has changed the final trade {number} of {symbol}; {CONTRADICTED}"
            self._emit_unresolved(self.contradicted, detail)

    def report_unreadable(self, checkpoint: Checkpoint, error: str) -> None:
        """Emit a ``Divergence`` for a certified checkpoint that this peer cannot decode."""
        root = root_of(checkpoint, self._replica.genesis.network_id)
        detail = f"the witnesses certified it, but this peer cannot read it ({error})"
        self._emit_unresolved(checkpoint.number, detail, theirs=root)

    def _emit_unresolved(
        self, number: int, detail: str, *, ours: bytes = b"", theirs: bytes = b""
    ) -> None:
        self._outbox.emit(divergence_at(number, "unresolved", detail, ours=ours, theirs=theirs))
