"""The components that turn submissions into entries of a peer's own log."""

from gossipbook.gossip.components import Gossip
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.signing.first_state import Findings
from gossipbook.gossip.signing.guard import ClockCheck, KeyState, SigningGuard
from gossipbook.gossip.signing.head_check import HeadCheck
from gossipbook.gossip.signing.own_log import OwnLog
from gossipbook.gossip.signing.pens import Pens, Writer
from gossipbook.gossip.signing.redial_wait import RedialWait
from gossipbook.gossip.signing.signer import Signer
from gossipbook.gossip.signing.store_recovery import StoreRecovery
from gossipbook.identity import Keypair
from gossipbook.replica.stored import StoredState


class Signing:
    """Constructs them, for a key that begins as ``findings`` say."""

    def __init__(
        self,
        context: Context,
        gossip: Gossip,
        findings: Findings,
        *,
        stored: StoredState,
        keypair: Keypair,
        pens: Pens,
    ) -> None:
        own_id, replica = context.own_id, context.replica
        self.keypair = keypair
        self.findings = findings
        guard = SigningGuard(
            own_id,
            replica,
            KeyState.CONFIRMED if findings.first_state.signs_at_once else KeyState.UNCONFIRMED,
            findings.is_log_damaged,
        )
        may_step_back = gossip.peering.clock_sync.may_step_back
        clock_check = ClockCheck(own_id, replica, context.outbox.clock, may_step_back)
        writer = Writer(keypair, replica, pens)
        self.own = OwnLog(keypair, replica, clock_check, context.config, guard, writer)
        self.redial_wait = RedialWait(context, gossip.peering, findings)
        self.head_check = HeadCheck(
            context, gossip, findings=findings, own=self.own, redial_wait=self.redial_wait
        )
        self.store_recovery = StoreRecovery(
            context,
            write_queue=gossip.write_queue,
            stored=stored,
            findings=findings,
            guard=guard,
            head_check=self.head_check,
            redial_wait=self.redial_wait,
        )
        self.signer = Signer(
            context,
            gossip,
            own=self.own,
            head_check=self.head_check,
            store_recovery=self.store_recovery,
        )
        self.redial_wait.end_callbacks.append(self.signer.on_obstacle_changed)
