"""The judge of a story: no final trade changes, and no honest log forks.

It watches every entry and seal that is signed. Two different ones with one number are a violation,
unless a row of ``EXCEPTIONS`` explains why their signers could not know of each other. The rows use
what the judge has observed, and never the product's own verdicts.
"""

from collections import Counter, defaultdict
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from math import inf
from typing import NamedTuple
from unittest.mock import patch

import trio
from campaigns.folders.machines import Process, current_process

from gossipbook.consensus.seal_push import SealPush
from gossipbook.signing.head_check import HeadCheck
from gossipbook.signing.own_log import OwnLog

MARKET = "TEA"
SEALS = "seals"

TELLING_S = 0.5
"""Ample for a linked member to report a longer history, or a second process."""
RECORDING_S = 1.1
"""The watermark is written once a second."""
RECOVERY_S = 20.0


class Violation(AssertionError):
    pass


@dataclass
class Run:
    """What the judge knows about one process."""

    is_untouched: bool
    """Whether its folder was left by the sole witness's own run, and shows no change since."""
    is_vouched_for: bool
    """Whether its user has passed ``alone=True``."""
    answers_s: dict[bytes, float] = field(default_factory=dict)
    """When each member first told it the length of its log."""
    reports_s: dict[bytes, float] = field(default_factory=dict)
    """When each member first told it of another process with its key."""
    has_sealed: bool = False
    refuted_s: float = inf
    """When it received another copy's seal, after it had relied on its own store."""

    def may_sign(self, now_s):
        """Return whether all that the process has been told permits it to sign."""
        if self.refuted_s + TELLING_S <= now_s:
            return False
        report_count = sum(at_s + TELLING_S <= now_s for at_s in self.reports_s.values())
        is_trusted = self.is_vouched_for or (self.is_untouched and report_count < 2)
        return is_trusted or bool(self.answers_s)


class Signature(NamedTuple):
    process: Process
    subject: tuple[object, int]
    """An author and a sequence number, or ``SEALS`` and a seal number."""
    value: bytes
    at_s: float
    was_permitted: bool
    had_twin: bool
    """Whether another process with the key was running."""


class Conflict(NamedTuple):
    """The circumstances in which a signature contradicts an earlier one."""

    earlier: Signature
    later: Signature
    run: Run
    """That of the later signer."""
    is_held: bool
    """Whether another member holds the earlier one, in a peer or in the folder that ran last."""
    is_holder_linked: bool
    """Whether such a member is linked to the later signer, and has had time to tell it."""
    is_recorded: bool
    """Whether the later signer's folder has had time to record the earlier one."""

    def exception(self):
        """Return the row that explains the conflict, or None."""
        if self.is_recorded or not (self.earlier.was_permitted and self.later.was_permitted):
            return None
        return next((row for row, applies in EXCEPTIONS.items() if applies(self)), None)


def _nobody_holds_it(conflict):
    return not conflict.is_held


def _only_absent_members_hold_it(conflict):
    if conflict.is_holder_linked or not conflict.run.answers_s:
        return False
    waited_s = conflict.later.at_s - min(conflict.run.answers_s.values())
    return conflict.later.subject[0] != SEALS or waited_s >= RECOVERY_S - 1


def _folder_looks_untouched(conflict):
    return conflict.run.is_untouched and not conflict.is_holder_linked


def _two_copies_run_at_once(conflict):
    earlier, later = conflict.earlier, conflict.later
    is_elsewhere = earlier.process.machine is not later.process.machine
    return is_elsewhere and later.had_twin and earlier.process.is_running


EXCEPTIONS = {
    "No other member holds it": _nobody_holds_it,
    "Only absent members hold it": _only_absent_members_hold_it,
    "A folder looks untouched": _folder_looks_untouched,
    "Two copies run at once": _two_copies_run_at_once,
}
"""The ways to lose a final trade or to fork a log."""

ALL_LOST = "Every store is lost"
"""The one way to lose the market. The recovery page states it, and each row above."""


class Judge:
    def __init__(self):
        self.runs: dict[Process, Run] = {}
        self.recorded = defaultdict(set)
        """The subjects that each machine's watermark has had time to record."""
        self.excused = Counter()
        self.split = set()
        """The authors, or ``SEALS``, that have two histories for a reason in ``EXCEPTIONS``."""
        self.membership = None
        """That of the seal that was made last."""
        self._signatures: dict[tuple[object, int], Signature] = {}
        self._final_runs = set()
        self._violation = None

    # ---------------------------------------------------------------- observing

    @contextmanager
    def watching(self):
        on_persisted, push = OwnLog.on_persisted, SealPush.push
        on_your_head, on_key_in_use = HeadCheck.on_your_head, HeadCheck.on_key_in_use

        def signed(own):
            entry = own.in_flight.entry
            self._on_signature((entry.author, entry.seq), entry.id)
            return on_persisted(own)

        def committed(pusher, seal):
            if (SEALS, seal.number) not in self._signatures:
                self.membership = pusher._replica.sealed.membership
            self._on_signature((SEALS, seal.number), seal.id)
            if pusher._replica.sealed.deciders == (pusher._own_id,):
                self._on_own_seal(self._signatures[SEALS, seal.number])
            push(pusher, seal)

        def answered(check, link, message):
            self._run().answers_s.setdefault(link.peer_id, trio.current_time())
            on_your_head(check, link, message)

        def reported(check, link, message):
            self._run().reports_s.setdefault(link.peer_id, trio.current_time())
            on_key_in_use(check, link, message)

        with ExitStack() as stack:
            stack.enter_context(patch.object(OwnLog, "on_persisted", signed))
            stack.enter_context(patch.object(SealPush, "push", committed))
            stack.enter_context(patch.object(HeadCheck, "on_your_head", answered))
            stack.enter_context(patch.object(HeadCheck, "on_key_in_use", reported))
            yield

    def _run(self):
        return self.runs[current_process.get()]

    def look_at(self, process, *, is_stopping=False):
        """Note a running process's final trades, and what its watermark must have recorded."""
        peer = process.peer
        self._final_runs.add(tuple(trade.id for trade in peer.trades(MARKET, final=True)))
        if peer.peers() and peer.membership.witnesses == (peer.peer_id,):
            until_s = trio.current_time() - (0 if is_stopping else RECORDING_S)
            has_been_linked = min(link.opened_us for link in peer.running.links) / 1e6 <= until_s
            for subject, signature in self._signatures.items():
                is_own = signature.process is process and signature.at_s <= until_s
                if is_own and has_been_linked:
                    self.recorded[process.machine].add(subject)

    def has_all_recorded(self, machine):
        """Return whether a machine's store has all that its watermark has had time to record."""
        replica = machine.history()
        return all(_holds(replica, subject) for subject in self.recorded[machine])

    def _on_signature(self, subject, value):
        process, run, now_s = current_process.get(), self._run(), trio.current_time()
        had_twin = any(
            other is not process
            and other.machine.member == process.machine.member
            and other.is_running
            for other in self.runs
        )
        later = Signature(process, subject, value, now_s, run.may_sign(now_s), had_twin)
        earlier = self._signatures.setdefault(subject, later)
        if earlier.value != value and subject[0] not in self.split:
            self._on_conflict(earlier, later)

    def _on_own_seal(self, first):
        run = self._run()
        if first.process is current_process.get() or SEALS in self.split:
            run.has_sealed = True
        elif run.is_untouched or run.has_sealed:
            run.refuted_s = min(run.refuted_s, trio.current_time())

    def _on_conflict(self, earlier, later):
        process, run = later.process, self._run()
        others = {other.machine.member: other.machine for other in self.runs if other.peer}
        others |= {other.machine: other.machine for other in self.runs if other.is_running}
        holders = [
            machine
            for machine in others.values()
            if machine.member != process.machine.member
            and _holds(machine.history(), earlier.subject)
        ]
        conflict = Conflict(
            earlier,
            later,
            run,
            is_held=bool(holders),
            is_holder_linked=any(_has_told(holder, later) for holder in holders),
            is_recorded=later.subject in self.recorded[process.machine],
        )
        self.split.add(later.subject[0])
        if row := conflict.exception():
            self.excused[row] += 1
        elif self._violation is None:
            kind = "seal" if later.subject[0] == SEALS else "entry"
            self._violation = Violation(
                f"second {kind}: at {later.at_s:.2f} s, {process} has signed {kind} "
                f"{later.subject[1]}, as {earlier.process} had at {earlier.at_s:.2f} s; "
                f"(held, holder linked, recorded) = {conflict[3:]}"
            )

    # ---------------------------------------------------------------- verdicts

    def check_signatures(self):
        if self._violation is not None:
            raise self._violation

    async def check_end(self, peers):
        """Check the members' ledgers against every final trade that any process has shown."""
        self.check_signatures()
        if not peers:
            self.excused[ALL_LOST] += 1
            return
        ledgers = [[trade.id for trade in await peer.ledger(MARKET)] for peer in peers]
        if any(ledger != ledgers[0] for ledger in ledgers):
            raise Violation(f"final trade: the ledgers differ, with {[*map(len, ledgers)]} trades")
        for run in self._final_runs:
            if SEALS not in self.split and " ".join(run) not in " ".join(ledgers[0]):
                raise Violation(f"final trade: {run} are not in the ledger")
        for peer in peers:
            if any(proof.author not in self.split for proof in peer.proofs()):
                raise Violation("fork: a proof has appeared without two signatures")


def _holds(replica, subject):
    author, number = subject
    if replica is None:
        return False
    if author == SEALS:
        return replica.sealed.number >= number
    return replica.head(author).length > number


def _has_told(holder, signature):
    """Return whether a machine is linked to a signer, and has been for long enough."""
    if not holder.is_running or signature.process.peer is None:
        return False
    protocol = signature.process.peer.running
    return any(
        link.process == holder.process.peer._driver.endpoint._process
        and link.opened_us / 1e6 + TELLING_S <= signature.at_s
        for link in protocol._peering.links.values()
    )
