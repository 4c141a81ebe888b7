"""The components of signing with witnesses, where a key has one log at a time."""

from gossipbook.finality.gossip.components import WitnessGossip
from gossipbook.finality.replica.replica import SealedReplica, as_sealed
from gossipbook.finality.signing.consent import Consent
from gossipbook.finality.signing.evidence import Evidence, FileEvidence, FileState
from gossipbook.finality.signing.first_state import KeyFindings, examine
from gossipbook.finality.signing.fork_policy import OneLogPolicy
from gossipbook.finality.signing.head_check import HeadCheck
from gossipbook.finality.signing.pruned_orders import PrunedCalls
from gossipbook.finality.signing.queries import Queries
from gossipbook.finality.signing.redial_policy import redial_policy
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.signing.components import Signing
from gossipbook.gossip.signing.guard import ClockCheck, SigningGuard
from gossipbook.gossip.signing.own_log import Backpressure, OwnLog, Reissues
from gossipbook.gossip.signing.pens import Writer
from gossipbook.gossip.signing.redial_wait import RedialWait
from gossipbook.gossip.wiring import Setup
from gossipbook.identity import PeerId
from gossipbook.log.entry import Entry
from gossipbook.log.frontier import Head


class WitnessSigning(Signing):
    """Constructs them. Raises UsageError if the start could fork the key."""

    findings: KeyFindings

    def __init__(
        self,
        setup: Setup,
        context: Context,
        gossip: WitnessGossip,
        *,
        files: FileEvidence | None,
        backpressure: Backpressure,
        queries: Queries,
    ) -> None:
        own_id, replica, peering = context.own_id, as_sealed(context.replica), gossip.peering
        self.keypair, stored = setup.keypair, setup.stored
        start, files = setup.start, files or FileEvidence(FileState.UNMARKED)
        evidence = Evidence(start=start, files=files, key=own_id, stored=stored, replica=replica)
        findings = examine(evidence, has_addresses=len(peering.address_book) > 0)
        self.consent = Consent(start.rejoin or start.accept_loss, start.accept_loss)
        self.guard = SigningGuard(
            own_id,
            replica,
            is_confirmed=findings.signs_at_once,
            policy=OneLogPolicy(own_id, replica),
            is_excluded=queries.is_excluded,
        )
        own = OwnLog(
            setup.keypair,
            replica,
            ClockCheck(own_id, replica, context.outbox.clock, peering.clock_sync.may_step_back),
            context.config,
            self.guard,
            OneLogWriter(setup.keypair, replica, setup.pens),
            PrunedCalls(replica, own_id),
            backpressure,
            queries.expected_market,
            Reissues() if replica.genesis.continues is None else UnsealedEntries(replica, own_id),
        )
        policy = redial_policy(context, peering, findings, self.consent, queries)
        redial_wait = RedialWait(context, peering, findings, policy)
        self.head_check = HeadCheck(
            context,
            gossip,
            findings=findings,
            guard=self.guard,
            redial_wait=redial_wait,
            consent=self.consent,
            queries=queries,
        )
        redial_wait.end_callbacks.append(self.head_check.follow_waits)
        super().__init__(
            context,
            gossip,
            findings,
            stored,
            own=own,
            redial_wait=redial_wait,
            policy=self.head_check,
            are_votes_unknown=queries.are_votes_unknown,
        )


class OneLogWriter(Writer):
    """Writes the key's present log, which the double-sign check protects in place of a pen."""

    def next_head(self, hlc: int, payload: bytes) -> Head:
        return self._replica.head(self._replica.writing.log)

    def on_persisted(self, entry: Entry) -> None:
        pass

    def leave_pen(self) -> None:
        pass


class UnsealedEntries(Reissues):
    """Our entries that the previous network of a continuation has left unsealed."""

    def __init__(self, replica: SealedReplica, own_id: PeerId) -> None:
        self._replica = replica
        self._own_id = own_id

    def next(self) -> tuple[int, bytes] | None:
        entry = self._replica.pruned_history.to_reissue.next(self._replica.length_of(self._own_id))
        return None if entry is None else (entry.kind, entry.payload)

    def by_seq(self) -> dict[int, tuple[int, bytes]]:
        entries = self._replica.pruned_history.to_reissue.entries()
        return {entry.seq: (entry.kind, entry.payload) for entry in entries}
