"""Finds out whether our memory is damaged, if another peer has the same entries and other books.

Peers tell each other what their books came to at recent cuts. If the entries below a cut are equal
and the books are not, one of the two is wrong. So each replays its own history up to that cut, and
goes on from what comes out; neither asks the other for details.

The other peer may lie, so its claim buys little: one replay for each cut, and none within ten
minutes of one that found us right. All replays together take a quarter of a core at most.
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

MOST_REMEMBERED = 1_024
"""Peers, and cuts, of which it is known what they have cost; in an open network ids are free."""


class Divergences:
    """Compares the books at cuts, and replays ours if they differ."""

    def __init__(self, *, replica: Replica, config: GossipConfig, outbox: Outbox) -> None:
        self._replica = replica
        self._config = config
        self._outbox = outbox
        self._claim: Divergence | None = None
        """The claim that is looked into."""
        self._audits: list[Audit] = []
        """The checks that are left for it: one a market."""
        self._cost_us = 0
        self._rest_until_us = 0
        self._not_before_us: dict[PeerId, int] = {}
        self._audited: dict[tuple[int, PeerId], None] = {}
        self._are_equal = PerLink[bool | None](lambda _: None)
        outbox.add_timer("audit", self.audit)

    def are_equal(self, link: Link) -> bool | None:
        """Whether the link's books were like ours at the newest cut that both have noted; None
        before the first."""
        return self._are_equal[link]

    def compare(self, link: Link, theirs: Sequence[Cut]) -> tuple[bool, bool]:
        """Compare a link's cuts with ours.

        Returns whether the newest common cut has equal entries (then nothing older is missing on
        either side), and whether a replay begins because the books differ there.
        """
        for cut in reversed(theirs):
            ours = self._replica.cuts.at(cut.number)
            if ours is not None:
                is_equal = ours.frontier_root == cut.frontier_root
                self._are_equal[link] = ours.book_root == cut.book_root
                differs = is_equal and not self._are_equal[link]
                return is_equal, differs and self._look_into(link.peer_id, ours, cut)
        return False, False

    def _look_into(self, peer_id: PeerId, ours: Cut, theirs: Cut) -> bool:
        not_before_us = max(self._rest_until_us, self._not_before_us.get(peer_id, 0))
        case = ours.number, peer_id
        if self._claim or self._outbox.now_us < not_before_us or case in self._audited:
            return False
        self._audited[case] = None
        drop_oldest(self._audited, MOST_REMEMBERED)
        roots = ours.book_root, theirs.book_root
        self._claim = Divergence("claimed", peer_id, ours.number, None, None, None, *roots)
        self._audits = self._replica.cuts.audits(ours.number)
        self._cost_us = 0
        self._outbox.statistics.audits += 1
        self._outbox.emit(self._claim)
        self._outbox.after("audit", self._config.audit_pause_us)
        return True

    def audit(self) -> None:
        """One slice of the replay by which we judge ourselves."""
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
                place = claim.cut, audit.market.symbol, *damage
                self._outbox.emit(Divergence("healed", claim.peer_id, *place))
                return
            del self._audits[0]
        if self._audits:
            self._outbox.after("audit", self._config.audit_pause_us)
        else:
            self._claim = None
            self._leave_alone(claim.peer_id)
            self._outbox.emit(replace(claim, status="unresolved"))

    def _leave_alone(self, peer_id: PeerId) -> None:
        """Our books are right. Many identities could each buy a replay, so all claims rest for
        three times what this one cost."""
        now_us = self._outbox.now_us
        self._not_before_us.pop(peer_id, None)
        self._not_before_us[peer_id] = now_us + self._config.audit_per_link_us
        drop_oldest(self._not_before_us, MOST_REMEMBERED)
        self._rest_until_us = now_us + REPLAY_PAUSE_FACTOR * self._cost_us
