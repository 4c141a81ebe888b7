"""The exceptions: when a process may sign or bill in ignorance of an earlier signature.

The rows use what the judge has observed, and never the product's own verdicts.
"""

from dataclasses import dataclass, field
from math import inf
from typing import NamedTuple

from campaigns.folders.machines import Process
from campaigns.folders.signatures import Act, Signature

TELLING_S = 0.5
"""Ample for a linked member to report a longer history, or a second process."""
DIALLING_S = 1.5
"""Ample for a member to dial an address that it has just been given, and then to report."""
RECOVERY_S = 20.0
ASKING_S = 3.0
"""How long a former sole witness waits for any answer."""


@dataclass
class Run:
    """What the judge knows about one process."""

    is_untouched: bool
    """Whether its folder was left by the sole witness's own run, and shows no change since."""
    is_untouched_former: bool
    """The same for a member who has been the sole witness, and has another role by now."""
    is_vouched_for: bool
    """Whether its user has passed ``alone=True``."""
    accepts_loss: bool
    must_hear_all: bool
    """Whether its folder has visibly changed, and its user has not accepted a loss."""
    awaits_operator: bool
    """Whether that is the sole witness's folder, and its user has not said `rejoin` yet."""
    began_s: float
    answers_s: dict[bytes, float] = field(default_factory=dict)
    """When each member first told it the length of its log."""
    reports_s: dict[bytes, float] = field(default_factory=dict)
    """When each member first told it of another process with its key."""
    callers_s: dict[Process, float] = field(default_factory=dict)
    """When each other process was first given an address at which this one answers."""
    told_s: float = 0.0
    """When its user first said `rejoin`."""
    has_sealed: bool = False
    refuted_s: float = inf
    """When it received another copy's seal, after it had relied on its own store."""

    def may_sign(self, now_s):
        """Return whether all that the process has been told permits it to sign."""
        if self.refuted_s + TELLING_S <= now_s:
            return False
        report_count = sum(at_s + TELLING_S <= now_s for at_s in self.reports_s.values())
        is_trusted = self.is_vouched_for or (self.is_untouched and report_count < 2)
        if is_trusted or self.answers_s:
            return True
        return self.has_asked_in_vain(now_s) or self.has_given_up(now_s)

    def has_given_up(self, now_s):
        """Return whether the user has accepted a loss, and members have had the time to answer."""
        return self.accepts_loss and now_s >= self.began_s + RECOVERY_S

    def has_asked_in_vain(self, now_s):
        """Return whether a former sole witness has had to rely on her folder."""
        asked_until_s = self.began_s + ASKING_S
        first_word_s = min([self.first_answer_s, *self.reports_s.values()])
        return self.is_untouched_former and asked_until_s <= min(now_s, first_word_s)

    def has_waited(self, now_s):
        """Return whether members have had the full time of a sole witness's recovery."""
        began_s = inf if self.awaits_operator else max(self.first_answer_s, self.told_s)
        return now_s >= began_s + RECOVERY_S - TELLING_S

    @property
    def first_answer_s(self):
        return min(self.answers_s.values(), default=inf)


class Conflict(NamedTuple):
    """The circumstances in which a signature or a bill ignores an earlier signature."""

    earlier: Signature
    later: Act
    run: Run
    """That of the later process."""
    holders: list
    """The machines of other members that hold the earlier one, and run or have run last."""
    is_recorded: bool
    """Whether the later process's folder has had time to record the earlier one."""

    def exception(self):
        """Return the row that explains the conflict, or None."""
        if self.is_recorded or not (self.earlier.act.was_permitted and self.later.was_permitted):
            return None
        return next((row for row, applies in EXCEPTIONS.items() if applies(self)), None)

    @property
    def is_holder_linked(self):
        """Whether a holder is linked to the later process, and has had time to tell it."""
        return any(_has_told(holder, self.later) for holder in self.holders)

    @property
    def is_holder_known(self):
        """Whether the later process has a holder on its list, and has never been linked to it."""
        peer = self.later.process.peer
        if peer is None or peer.genesis.continues is not None:
            return False
        keys = {holder.process.peer.peer_id for holder in self.holders}
        known = {key for key in peer.membership.members if not peer.running.replica.is_closed(key)}
        return bool(keys & known - self.later.process.machine.met)

    @property
    def has_holder_called(self):
        """Whether a holder that runs has had time to dial the later process during its recovery.
        Such a member is not absent, even if it was refused. But nobody dials a removed key.
        """
        until_s = min(self.later.at_s, self.run.first_answer_s + RECOVERY_S) - DIALLING_S
        peer = self.later.process.peer  # None while it opens
        running = [
            holder.process
            for holder in self.holders
            if holder.is_running
            and not (peer is not None and holder.history().is_closed(peer.peer_id))
        ]
        return any(self.run.callers_s.get(process, inf) <= until_s for process in running)

    def __str__(self):
        return (
            f"at {self.later.at_s:.2f} s, {self.later.process} ignores {self.earlier}; "
            f"holders: {[holder.folder.name for holder in self.holders]}, "
            f"linked: {self.is_holder_linked}, called: {self.has_holder_called}, "
            f"recorded: {self.is_recorded}, first answer: {self.run.first_answer_s:.2f} s"
        )


def _nobody_holds_it(conflict):
    """A key that was removed is no member. Giving up on it still takes the user's consent."""
    if not conflict.holders:
        return True
    if not conflict.run.has_given_up(conflict.later.at_s):
        return False
    replica = conflict.later.process.peer.running.replica
    return all(replica.is_closed(holder.process.peer.peer_id) for holder in conflict.holders)


def _only_absent_members_hold_it(conflict):
    """A sole witness must first give them the full time, whatever she signs or reads. After a
    restore, she may only miss those that she does not know as members.
    """
    if conflict.is_holder_linked or not conflict.run.answers_s:
        return False
    if not conflict.later.is_sole_witness:
        return True
    if conflict.run.must_hear_all and conflict.is_holder_known:
        return False
    return conflict.run.has_waited(conflict.later.at_s) and not conflict.has_holder_called


def _folder_looks_untouched(conflict):
    run = conflict.run
    is_trusted = run.is_untouched or run.has_asked_in_vain(conflict.later.at_s)
    return is_trusted and not conflict.is_holder_linked


def _two_copies_run_at_once(conflict):
    earlier, later = conflict.earlier.act, conflict.later
    is_elsewhere = earlier.process.machine is not later.process.machine
    return is_elsewhere and later.had_twin and earlier.process.is_running


EXCEPTIONS = {
    "No other member holds it": _nobody_holds_it,
    "Only absent members hold it": _only_absent_members_hold_it,
    "A folder looks unchanged": _folder_looks_untouched,
    "Two copies run at once": _two_copies_run_at_once,
}
"""The ways to lose a final trade or to fork a log."""

ALL_LOST = "Every store is lost"
"""The one way to lose the market. The recovery page states it, and each row above."""


def _has_told(holder, act):
    """Return whether a machine is linked to the acting process, and has been for long enough."""
    if not holder.is_running or act.process.peer is None:
        return False
    protocol = act.process.peer.running
    return any(
        link.process == holder.process.peer._driver.endpoint._process
        and link.opened_us / 1e6 + TELLING_S <= act.at_s
        for link in protocol._peering.links.values()
    )
