"""The judge of a story: no final trade changes, no honest log forks, and no bill is short.

It watches every entry and seal that is signed, and the sole witness's bills. One that ignores an
earlier signature is a violation, unless a row of ``EXCEPTIONS`` explains why its process could not
know better. Each split is judged by itself, so one that is excused hides no later one.
"""

from collections import Counter, defaultdict
from contextlib import ExitStack, contextmanager
from typing import NamedTuple
from unittest.mock import patch

import trio
from campaigns.folders.conflicts import ALL_LOST, Conflict, Run
from campaigns.folders.machines import Process, current_process
from campaigns.folders.signatures import SEALS, Act, Signature, Signatures

from gossipbook.finality.consensus.seal_push import SealPush
from gossipbook.finality.continuation import state
from gossipbook.finality.signing.head_check import HeadCheck
from gossipbook.gossip.signing.own_log import OwnLog

MARKET = "TEA"

RECORDING_S = 1.1
"""The watermark is written once a second."""


class Violation(AssertionError):
    pass


class Shown(NamedTuple):
    """The trades that a process has shown as final, and its latest seal at that time."""

    seal_id: bytes
    trades: tuple


class Judge:
    def __init__(self):
        self.runs: dict[Process, Run] = {}
        self.recorded = defaultdict(set)
        """The subjects that each machine's watermark has had time to record."""
        self.counts = Counter()
        """How often each exception has applied, and the number of bills."""
        self.membership = None
        """That of the seal that was made last."""
        self.signatures = Signatures()
        self.shown: list[Shown] = []
        self._seals = {}  # by id
        self._violation = None

    # ---------------------------------------------------------------- observing

    @contextmanager
    def watching(self):
        on_persisted, push = OwnLog.on_persisted, SealPush.push
        on_your_head, on_key_in_use = HeadCheck.on_your_head, HeadCheck.on_key_in_use

        def signed(own):
            entry = own.in_flight.entry
            act = self._act(own._replica.sealed.membership.witnesses == (entry.author,))
            if entry.id not in self.signatures.by_id:
                self._on_signature(Signature(entry.author, entry.seq, entry.id, entry.prev, act))
            return on_persisted(own)

        def committed(pusher, seal):
            is_own = pusher._replica.sealed.deciders == (pusher._own_id,)
            if seal.id not in self.signatures.by_id:
                self.membership = pusher._replica.sealed.membership
                self._on_seal(seal, self._act(is_own))
            if is_own:
                self._on_own_seal(self.signatures.by_id[seal.id])
            push(pusher, seal)

        def answered(check, link, message):
            self._run().answers_s.setdefault(link.peer_id, trio.current_time())
            current_process.get().machine.met.add(link.peer_id)
            on_your_head(check, link, message)

        def reported(check, link):
            self._run().reports_s.setdefault(link.peer_id, trio.current_time())
            on_key_in_use(check, link)

        with ExitStack() as stack:
            stack.enter_context(patch.object(OwnLog, "on_persisted", signed))
            stack.enter_context(patch.object(SealPush, "push", committed))
            stack.enter_context(patch.object(HeadCheck, "on_your_head", answered))
            stack.enter_context(patch.object(HeadCheck, "on_key_in_use", reported))
            yield

    @contextmanager
    def watching_continuation(self, process):
        """Judge the seals that `gossipbook continue` makes in the store of a stopped process."""
        commit_seal = state.commit_seal

        def committed(replica, seal):
            if seal.id not in self.signatures.by_id:
                # The user's command is the permission.
                self._on_seal(seal, self._act(process.is_sole_witness)._replace(was_permitted=True))
            commit_seal(replica, seal)

        token = current_process.set(process)
        try:
            with patch.object(state, "commit_seal", committed):
                yield
        finally:
            current_process.reset(token)

    def _run(self):
        return self.runs[current_process.get()]

    def _act(self, is_sole_witness):
        process, now_s = current_process.get(), trio.current_time()
        had_twin = any(
            other is not process
            and other.machine.member == process.machine.member
            and other.is_running
            for other in self.runs
        )
        return Act(process, now_s, self._run().may_sign(now_s), is_sole_witness, had_twin)

    def look_at(self, process, *, is_stopping=False):
        """Note a running process's final trades, and what its watermark must have recorded."""
        peer = process.peer
        shown = Shown(peer.running.replica.sealed.id, tuple(peer.trades(MARKET, final=True)))
        if shown not in self.shown:
            self.shown.append(shown)
        if peer.peers() and process.is_sole_witness:
            until_s = trio.current_time() - (0 if is_stopping else RECORDING_S)
            has_been_linked = min(link.opened_us for link in peer.running.links) / 1e6 <= until_s
            for signature in self.signatures.by_id.values():
                is_own = signature.act.process is process and signature.act.at_s <= until_s
                if is_own and has_been_linked:
                    self.recorded[process.machine].add(signature.subject)

    def has_all_recorded(self, machine):
        """Return whether a machine's store has all that its watermark has had time to record."""
        replica = machine.history()
        return all(_reaches(replica, subject) for subject in self.recorded[machine])

    def last_entries_of(self, seal_id):
        """Return the signature of the last entry that a seal covers in each of its logs."""
        return [self.signatures.by_id[head_id] for _, _, head_id in self._seals[seal_id].logs]

    def may_have_recovered(self, process):
        """Return whether a process has run long enough to vouch for its folder at the next start.
        A restart must not cut a recovery short.
        """
        run, signatures = self.runs[process], self.signatures.by_id.values()
        has_signed = any(signature.act.process is process for signature in signatures)
        if has_signed or run.is_vouched_for:
            return True
        if process.is_sole_witness:
            return run.has_waited(trio.current_time())
        return bool(run.answers_s)

    def _on_own_seal(self, first):
        run = self._run()
        if first.act.process is current_process.get():
            run.has_sealed = True
        elif run.is_untouched or run.has_sealed:
            run.refuted_s = min(run.refuted_s, trio.current_time())

    # ---------------------------------------------------------------- conflicts

    def _on_seal(self, seal, act):
        self._seals[seal.id] = seal
        self._on_signature(Signature(SEALS, seal.number, seal.id, seal.parent, act))

    def _on_signature(self, signature):
        kind = "second seal" if signature.author == SEALS else "second entry"
        process = signature.act.process
        is_continued = process.peer is None or process.peer.genesis.continues is not None
        is_unasked = process.is_running and self._run().awaits_operator and not is_continued
        if is_unasked and signature.act.is_sole_witness:
            self._fail(f"operator: {process} signs before it is told to rejoin")
        for earlier in self.signatures.add(signature):
            self._on_conflict(kind, earlier, signature.act)

    def on_bill(self, key, bought, shown):
        """Judge the sole witness's bill for a key, by the trades ``shown`` before her call."""
        self.counts["bills"] += 1
        replica = current_process.get().peer.running.replica
        for seal_id, trades in shown:
            owed = sum(trade.taker.author == key for trade in trades)
            if bought >= owed or self.signatures.have_split(seal_id, replica.sealed.id):
                continue
            history = self.signatures.history(seal_id)
            lacking = [seal for seal in history if seal.number > replica.sealed.number]
            if lacking:
                self._on_conflict("short bill", lacking[-1], self._act(is_sole_witness=True))
            else:
                self._fail(f"short bill: {current_process.get()} counts {bought} of {owed} trades")

    def _on_conflict(self, kind, earlier, later):
        machine = later.process.machine
        started = [process for process in self.runs if process.peer]
        last = {process.machine.member: process.machine for process in started}
        running = [process.machine for process in started if process.is_running]
        holders = [
            other
            for other in dict.fromkeys([*last.values(), *running])
            if other.member != machine.member and self.signatures.is_held(earlier, other.history())
        ]
        is_recorded = earlier.subject in self.recorded[machine]
        conflict = Conflict(earlier, later, self._run(), holders, is_recorded)
        if row := conflict.exception():
            self.counts[f"{row} ({kind})"] += 1
        else:
            self._fail(f"{kind}: {conflict}")

    def _fail(self, text):
        """Keep the first violation. Raising it here would only end a peer's task."""
        self._violation = self._violation or Violation(text)

    # ---------------------------------------------------------------- verdicts

    def check_conflicts(self):
        if self._violation is not None:
            raise self._violation

    async def check_end(self, peers):
        """Check the members' ledgers against every final trade that any process has shown."""
        self.check_conflicts()
        if not peers:
            self.counts[ALL_LOST] += 1
            return
        ledgers = [[trade.id for trade in await peer.ledger(MARKET)] for peer in peers]
        if any(ledger != ledgers[0] for ledger in ledgers):
            raise Violation(f"final trade: the ledgers differ, with {[*map(len, ledgers)]} trades")
        for seal_id, trades in self.shown:
            ids = [trade.id for trade in trades]
            is_abandoned = self.signatures.have_split(seal_id, peers[0].running.replica.sealed.id)
            if not is_abandoned and " ".join(ids) not in " ".join(ledgers[0]):
                raise Violation(f"final trade: {ids} are not in the ledger")
        for peer in peers:
            if any(proof.author not in self.signatures.split_authors for proof in peer.proofs()):
                raise Violation("fork: a proof has appeared without two signatures")


def _reaches(replica, subject):
    author, number = subject
    if replica is None:
        return False
    if author == SEALS:
        return replica.sealed.number >= number
    return replica.head(author).length > number
