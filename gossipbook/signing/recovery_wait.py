"""The recovery wait: the time in which a recovering sole witness neither signs nor votes.

Only members hold what her store has lost. She cannot know who they are, because the member list is
part of that history, and the first member to answer may be out of date too. So she asks neither
whom to wait for. She waits one full time, and accepts links from unknown keys::

    recovery begins --> a member links --> RECOVERY_WAIT_US --> she signs, votes and is caught up

Her own network may be down, and a seal would shut a member out for good. So until every member that
she does know has reported, her votes count only the time in which she hears from some member.
Without ``rejoin`` or a folder, the time after the last member has said goodbye counts too.

The double-sign check (``head_check.py``) and the vote recovery run meanwhile, and end no sooner.
"""

from collections.abc import Callable

from gossipbook.framework.component import Component, Context
from gossipbook.framework.events import FellBehind
from gossipbook.gossip.access import Access
from gossipbook.gossip.capabilities import Capability
from gossipbook.gossip.link import Link
from gossipbook.gossip.peering import Peering
from gossipbook.identity import PeerId

RECOVERY_WAIT_US = 20_000_000
"""Long enough for every running member to dial her again, and for people to start a laptop."""

REDIAL_US = 3_000_000
"""The least time that the other members get to link, after a silence."""

ADMISSION_SLACK_US = 3 * RECOVERY_WAIT_US
"""The further time for a newcomer's submission, since she admits nobody while she recovers."""

MAX_EXTENSIONS = 3
"""The number of short standstills that do not count, and likewise of silences. Her program or a
member's may keep blocking its event loop.
"""

AWAITS_MEMBERS = (
    f"this sole witness is recovering, and waits {RECOVERY_WAIT_US // 1_000_000} s for members "
    "that hold later orders or seals of hers; have all members run their peers now"
)

AWAITS_LINK = (
    "this sole witness is still recovering, because a member that may hold later seals has not "
    "answered, and no other is linked. Her seals and bills wait until any member runs its peer"
)


class RecoveryWait(Component):
    """Times each recovery of a sole witness. ``is_recovering`` says whether one is in progress."""

    def __init__(
        self,
        context: Context,
        *,
        peering: Peering,
        access: Access,
        is_recovering: Callable[[], bool],
        rejoin: bool,
    ) -> None:
        super().__init__(context)
        self._peering = peering
        self._access = access
        self._is_recovering = is_recovering
        self._rejoin = rejoin
        self._until_us: int | None = None  # set once a member has linked
        self._extension_count = 0
        self._reported: set[PeerId] = set()  # the known members that have had no later seal
        self._was_left = False  # whether the latest member to unlink has said goodbye
        self._silence_count = 0
        self._heard_us = 0  # when a member's frame last arrived
        self._heard_until_us = 0  # the end of the time, without the silences
        self._is_overtime_announced = False
        self._patient_until_us = 0  # at a newcomer; it outlasts a pause or a lost link
        self.change_callbacks: list[Callable[[], None]] = []
        """Called when the time begins to run, and when it has ended."""
        self._outbox.add_timer("recovery wait", self._notify)
        self._outbox.standstill_callbacks.append(self._on_standstill)
        peering.link_lost_callbacks.append(self._on_link_lost)
        peering.pings.ping_round_callbacks.append(self._follow_witness)

    @property
    def is_waiting(self) -> bool:
        """Whether this peer is a recovering sole witness whose time has not ended."""
        return self._is_recovering() and (self._until_us is None or self.remaining_us > 0)

    @property
    def delays_votes(self) -> bool:
        """Whether this peer is waiting, or still owes a missing member some of the time."""
        if self._until_us is None or self.is_waiting:
            return self.is_waiting
        if self._was_left and not (self._rejoin or self._peering.member_links()):
            return False
        missing = {*(self._replica.sealed.members or ())} - self._reported - {self._own_id}
        return bool(missing) and self._heard_us < self._heard_until_us

    @property
    def remaining_us(self) -> int:
        """The time that is left; 0 unless it is running."""
        return 0 if self._until_us is None else max(self._until_us - self._outbox.now_us, 0)

    @property
    def is_running(self) -> bool:
        """Whether the time has begun, and its end is yet to be reported. After a standstill, that
        can be later than ``remaining_us`` reaches 0.
        """
        return self._outbox.due_us("recovery wait") is not None

    @property
    def is_unfinished(self) -> bool:
        """Whether the time has begun, and the recovery has not ended."""
        return self._until_us is not None

    @property
    def admission_slack_us(self) -> int:
        """The further time for submissions; 0 unless a newcomer has lately seen her recover."""
        return ADMISSION_SLACK_US if self._outbox.now_us < self._patient_until_us else 0

    def after_step(self) -> None:
        """Start the time once a member has linked, and forget it once the recovery has ended."""
        if self._access.is_witness_recovering and (link := self._witness_link) and link.has_pinged:
            self._follow_witness()  # her end must not wait for our next ping round
        if not self._is_recovering():
            if self._until_us is not None:
                self._finish()
            return
        self._access.accept_unknown_keys()
        if self._until_us is None and self._peering.member_links():
            self._set_end(self._outbox.now_us + RECOVERY_WAIT_US)
            self._extension_count = self._silence_count = 0
            self._reported.clear()
            self._is_overtime_announced = False
            self._heard_us = self._outbox.now_us
            self._heard_until_us = self._heard_us + RECOVERY_WAIT_US
            self._outbox.emit(FellBehind(AWAITS_MEMBERS))
            self._notify()
        for link in self._peering.member_links():
            self._listen_to(link)
        self._announce_overtime()

    def _finish(self) -> None:
        """Tell the guests at once: an unknown key could now bring them a conflicting history."""
        self._set_end(None)
        for link in self._peering.member_links():
            self._peering.pings.send(link)
        self._notify()

    def _announce_overtime(self) -> None:
        """Emit one notice if the time has ended, and her votes await a link."""
        if self._is_overtime_announced or self.is_waiting or self._peering.member_links():
            return
        if self.delays_votes:
            self._is_overtime_announced = True
            self._outbox.emit(FellBehind(AWAITS_LINK))

    def _listen_to(self, link: Link) -> None:
        sealed = self._replica.sealed
        if 0 <= link.seal_number <= sealed.number and link.peer_id in (sealed.members or ()):
            self._reported.add(link.peer_id)
        silence_us = link.heard_us - self._heard_us
        may_skip = self._heard_us < self._heard_until_us and self._silence_count < MAX_EXTENSIONS
        if may_skip and silence_us > self._config.patience_us:
            self._silence_count += 1
            self._heard_until_us = max(self._heard_until_us + silence_us, link.heard_us + REDIAL_US)
        self._heard_us = max(self._heard_us, link.heard_us)

    def _on_link_lost(self, link: Link) -> None:
        if self._access.may_read(link.peer_id):
            self._was_left = link.has_said_goodbye

    @property
    def _witness_link(self) -> Link | None:
        key = self._sole_witness.key
        return None if key is None else self._peering.by_peer.get(key)

    def _follow_witness(self) -> None:
        """At a guest, accept unknown keys too while the sole witness says that she recovers."""
        link = self._witness_link
        is_recovering = link is not None and link.has(Capability.LOST_VOTES)
        self._access.set_witness_recovering(is_recovering)
        if is_recovering and not self._replica.may_write(self._own_id):
            self._patient_until_us = self._outbox.now_us + ADMISSION_SLACK_US

    def _on_standstill(self, gap_us: int) -> None:
        """Add the time in which no member could link."""
        if self._until_us is None or self._until_us + gap_us <= self._outbox.now_us:
            return
        is_short = gap_us < RECOVERY_WAIT_US // 2
        if not is_short or self._extension_count < MAX_EXTENSIONS:
            self._extension_count += 1
            self._set_end(self._until_us + gap_us)

    def _set_end(self, until_us: int | None) -> None:
        self._until_us = until_us
        self._outbox.reset("recovery wait", until_us)

    def _notify(self) -> None:
        for callback in self.change_callbacks:
            callback()
