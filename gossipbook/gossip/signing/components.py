"""The components that turn submissions into entries of a peer's own log."""

from collections.abc import Callable

from gossipbook.gossip.components import Gossip
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.signing.first_link import FirstLink
from gossipbook.gossip.signing.guard import ClockCheck, SigningGuard
from gossipbook.gossip.signing.idempotency import OwnCalls
from gossipbook.gossip.signing.own_log import OwnLog
from gossipbook.gossip.signing.pens import Pens, Writer
from gossipbook.gossip.signing.redial_wait import RedialPolicy, RedialWait
from gossipbook.gossip.signing.signer import Signer
from gossipbook.gossip.signing.start import Findings, Start, examine
from gossipbook.gossip.signing.start_policy import StartPolicy
from gossipbook.gossip.signing.store_recovery import StoreRecovery
from gossipbook.identity import Keypair
from gossipbook.replica.stored import StoredState


class Signing:
    """Puts the signer on top of the other components."""

    def __init__(
        self,
        context: Context,
        gossip: Gossip,
        findings: Findings,
        stored: StoredState,
        *,
        own: OwnLog,
        redial_wait: RedialWait,
        policy: StartPolicy,
        are_votes_unknown: Callable[[], bool] = lambda: False,
    ) -> None:
        self.findings = findings
        self.own = own
        self.redial_wait = redial_wait
        self.policy = policy
        self.store_recovery = StoreRecovery(
            context,
            write_queue=gossip.write_queue,
            stored=stored,
            findings=findings,
            guard=own.guard,
            policy=policy,
            redial_wait=redial_wait,
            are_votes_unknown=are_votes_unknown,
        )
        self.signer = Signer(
            context, gossip, own=own, policy=policy, store_recovery=self.store_recovery
        )
        redial_wait.end_callbacks.append(self.signer.on_wait_changed)


def plain_signing(
    context: Context,
    gossip: Gossip,
    start: Start,
    stored: StoredState,
    keypair: Keypair,
    pens: Pens,
) -> Signing:
    """Construct those of a peer without witnesses. Raises UsageError."""
    own_id, replica, peering = context.own_id, context.replica, gossip.peering
    findings = examine(start, own_id, stored, replica, has_addresses=len(peering.address_book) > 0)
    guard = SigningGuard(own_id, replica, is_confirmed=findings.signs_at_once)
    own = OwnLog(
        keypair,
        replica,
        ClockCheck(own_id, replica, context.outbox.clock, peering.clock_sync.may_step_back),
        context.config,
        guard,
        Writer(keypair, replica, pens),
        OwnCalls(replica, own_id),
    )
    redial_wait = RedialWait(
        context, peering, findings, RedialPolicy(is_needed=findings.is_store_lost)
    )
    policy = FirstLink(context, gossip, findings=findings, own=own, redial_wait=redial_wait)
    return Signing(
        context, gossip, findings, stored, own=own, redial_wait=redial_wait, policy=policy
    )
