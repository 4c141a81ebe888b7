"""Divergence detection: finds and repairs corrupt in-memory state by comparing order books.

Peers exchange the Merkle roots of their books at recent cuts. Matching is deterministic, so if two
peers have the same entries below a cut but different books, one of them is faulty. Each then
*audits* itself: it replays its own history up to that cut, and adopts the result. No state is taken
from the other peer.

The other peer may be Byzantine, so audits are rate-limited: a peer can trigger one per cut, and
none for ten minutes after a false alarm. All audits together use at most a quarter of a core.
"""

from collections.abc import Sequence
from dataclasses import replace

from gossipbook.gossip.config import GossipConfig
from gossipbook.gossip.events import Divergence
from gossipbook.gossip.link import Link, PerLink
from gossipbook.gossip.outbox import Outbox
from gossipbook.identity import PeerId
from gossipbook.replica.audit import Audit
from gossipbook.replica.cuts import Cut
from gossipbook.replica.market import REPLAY_COST_US, REPLAY_PAUSE_FACTOR
from gossipbook.replica.replica import Replica
from gossipbook.util.limits import drop_oldest

MAX_AUDIT_RECORDS = 1_024
"""The size limit of the tables that rate-limit audits. It is needed because an attacker can create
any number of peer ids in an open network.
"""


class Divergences:
    """Compares our order books with other peers' books at common cuts (log prefixes). If the books
    differ, we audit our own by replaying our history.
    """

    def __init__(self, *, replica: Replica, config: GossipConfig, outbox: Outbox) -> None:
        self._replica = replica
        self._config = config
        self._outbox = outbox
        self._claim: Divergence | None = None
        """The reported divergence that is being audited."""
        self._audits: list[Audit] = []
        """The remaining audits for ``_claim``, one per market."""
        self._cost_us = 0
        self._cooldown_until_us = 0
        self._not_before_us: dict[PeerId, int] = {}
        self._audited: dict[tuple[int, PeerId], None] = {}
        self._are_equal = PerLink[bool | None](lambda _: None)
        outbox.add_timer("audit", self.audit)

    def are_equal(self, link: Link) -> bool | None:
        """Return whether the linked peer's order books matched ours at the newest common cut (log
        prefix); None before the first comparison.
        """
        return self._are_equal[link]

    def compare(self, link: Link, theirs: Sequence[Cut]) -> tuple[bool, bool]:
        """Compare a peer's recent cuts (Merkle roots of log prefixes and of their books) with ours.

        Return two flags: whether both peers have the same entries up to their newest common cut,
        and whether an audit has started because their books differ there.
        """
        for cut in reversed(theirs):
            ours = self._replica.cuts.at(cut.number)
            if ours is not None:
                is_equal = ours.frontier_root == cut.frontier_root
                self._are_equal[link] = ours.book_root == cut.book_root
                differs = is_equal and not self._are_equal[link]
                return is_equal, differs and self._start_audit(link.peer_id, ours, cut)
        return False, False

    def _start_audit(self, peer_id: PeerId, ours: Cut, theirs: Cut) -> bool:
        not_before_us = max(self._cooldown_until_us, self._not_before_us.get(peer_id, 0))
        case = ours.number, peer_id
        if self._claim or self._outbox.now_us < not_before_us or case in self._audited:
            return False
        self._audited[case] = None
        drop_oldest(self._audited, MAX_AUDIT_RECORDS)
        roots = ours.book_root, theirs.book_root
        self._claim = Divergence("claimed", peer_id, ours.number, None, None, None, *roots)
        self._audits = self._replica.cuts.audits(ours.number)
        self._cost_us = 0
        self._outbox.statistics.audits += 1
        self._outbox.emit(self._claim)
        self._outbox.after("audit", self._config.audit_pause_us)
        return True

    def audit(self) -> None:
        """Continue the current audit, which checks our order books by replaying our history. Replay
        one batch of commands, and report the result if the audit is complete.
        """
        claim, audit = self._claim, self._audits[0]
        assert claim is not None and claim.peer_id is not None
        self._cost_us += self._config.audit_slice_commands * REPLAY_COST_US
        if audit.step(self._config.audit_slice_commands):
            damage = audit.damage()
            if damage is not None:
                self._claim = None
                update = self._replica.heal(audit)
                if update is not None:
                    self._outbox.emit(update)
                location = claim.cut, audit.market.symbol, *damage
                self._outbox.emit(Divergence("healed", claim.peer_id, *location))
                return
            del self._audits[0]
        if self._audits:
            self._outbox.after("audit", self._config.audit_pause_us)
        else:
            self._claim = None
            self._back_off(claim.peer_id)
            self._outbox.emit(replace(claim, status="unresolved"))

    def _back_off(self, peer_id: PeerId) -> None:
        """Rate-limit audits (replays of our history) after a peer has falsely reported divergence.
        An attacker may have many identities, so reports from all peers are ignored for three times
        the duration of the last audit.
        """
        now_us = self._outbox.now_us
        self._not_before_us.pop(peer_id, None)
        self._not_before_us[peer_id] = now_us + self._config.audit_per_link_us
        drop_oldest(self._not_before_us, MAX_AUDIT_RECORDS)
        self._cooldown_until_us = now_us + REPLAY_PAUSE_FACTOR * self._cost_us
