"""The members' users, who do what their peers' messages say until the market has resumed."""

import itertools
import re

import trio
from campaigns.folders.judge import Violation

import gossipbook as gb
from gossipbook.services import health

TURN_S = 3.0
PATIENCE_S = 30.0
"""How long a user waits before taking a drastic remedy. That outlasts a recovery."""
RESUME_S = 300.0
NOT_A_MEMBER = re.compile("is not a member|as a non-member")
IF_LATEST_COPY = re.compile(
    r"(?:start once with |latest store or its first start, .*?)(?P<option>alone|accept_loss)=True"
)
OR_ALL_TRADE = "or else that a new order of each becomes final"
WITNESS_REFUSED = "keeps refusing this sole witness"


def give_addresses(market):
    """Give the witness's address to every guest that has no link to her, as an invitation does."""
    for name in market.witness_names:
        for witness in market.running_of(name)[-1:]:
            for process in market.running:
                if process.machine.member != name:
                    market.introduce(process, witness)


class Users:
    def __init__(self, market):
        self._market = market
        self._given_up = set()  # the machines that are never started again
        self._served = set()  # the processes whose order has become final

    async def resume(self):
        """Bring everybody back, the absent guests last. Return the peers of the present members;
        none if every store is lost.
        """
        market = self._market
        for name in market.names:
            await self._keep_one_copy(name)
        if market.absent:
            await self._work(limit_s=PATIENCE_S)
            market.absent.clear()
            market.note("the absent guests return")
        if await self._work(limit_s=RESUME_S):
            return [process.peer for process in self._members]
        if not any(process.peer.finality.seal for process in market.running):
            return []
        stuck = {str(process): self._messages(process) for process in self._stuck}
        raise Violation(f"resume: the market has not resumed for {stuck}")

    @property
    def _members(self):
        """The processes whose keys have not ended. The others run too, to pass on their history.

        The last witness stays one if its log forks. It cannot trade, but has to vote.
        """
        running = self._market.running

        def has_ended(key):
            replicas = [process.peer.running.replica for process in running]
            latest = max(replicas, key=lambda replica: replica.sealed.number)
            return latest.is_closed(key) and key not in latest.sealed.membership.witnesses

        return [process for process in running if not has_ended(process.peer.peer_id)]

    async def _keep_one_copy(self, name):
        running = self._market.running_of(name)
        if len(running) > 1:
            self._market.draw.shuffle(running)
            for process in running[1:]:
                await self._market.close(process.machine)

    async def _work(self, *, limit_s):
        """Follow advice until an order of every present member is final. Return whether it is."""
        market, deadline_s = self._market, trio.current_time() + limit_s
        self._served.clear()
        ordering = set()
        while trio.current_time() < deadline_s:
            for name in market.names:
                if name not in market.absent and not market.running_of(name):
                    await market.open(market.machine_in_use(name))
            self._introduce_all()
            for process in self._members:
                if process not in ordering:
                    ordering.add(process)
                    process.start_soon(self._order, process)
            await self._wait_a_turn()
            market.judge.check_conflicts()
            if not self._stuck:
                return True
            for process in self._members:
                if process.is_running:  # a continuation stops all members
                    await self._follow_advice(process)
        return False

    def _introduce_all(self):
        """Join the other members' peers, as the messages about missing links advise."""
        for process, other in itertools.permutations(self._market.running, 2):
            self._market.introduce(process, other)

    async def _wait_a_turn(self):
        for _ in range(6):
            await trio.sleep(TURN_S / 6)
            if not self._stuck:
                return

    @property
    def _stuck(self):
        """The processes whose order is not final, or that lack another's."""
        running = self._members
        latest = max((process.peer.finality.seal for process in running), default=0)
        return [
            process
            for process in running
            if process.peer.finality.seal < latest
            or not process.peer.finality.complete
            or not (process in self._served or self._only_votes(process))
        ]

    def _only_votes(self, process):
        peer = process.peer
        return peer.running.own.guard.has_ended and peer.peer_id in peer.membership.witnesses

    async def _order(self, process):
        while True:
            try:
                await process.peer.place(self._market.next_trade())
            except gb.GossipbookError as error:
                process.warnings.append(str(error))
                await trio.sleep(1)
            else:
                return self._served.add(process)

    # ---------------------------------------------------------------- advice

    def _messages(self, process):
        return [*dict.fromkeys(process.warnings), *health.problems(process.peer).values()]

    async def _follow_advice(self, process):
        market, machine = self._market, process.machine
        said = " ".join(" ".join(self._messages(process)).split())
        now = " ".join(health.problems(process.peer).values())
        has_waited = trio.current_time() >= process.began_s + PATIENCE_S
        is_stuck = has_waited and process in self._stuck
        others = [other.machine.member for other in self._members if other is not process]
        others += market.absent
        is_last_peer = not others and not process.peer.peers()
        if "type `rejoin` (" in now:  # all who are present run by now
            market.rejoin(process)
        elif "(NTP)" in said and is_stuck and machine.clock_offset_s:
            market.note(f"{machine.folder.name}'s clock is set")
            machine.clock_offset_s = 0
        elif WITNESS_REFUSED in said and has_waited and self._across_split(process):
            await self._keep_one_side(process)
        elif NOT_A_MEMBER.search(said) and is_stuck and market.is_admission_lost(machine.member):
            await market.leave(machine.member)
        elif "on an abandoned chain" in said and market.is_any_admission_lost:
            await market.leave(machine.member)  # with a new key, it is another member
        elif "If you keep this" in now:
            await self._restart(machine, "it is told to")
        elif "stop this copy for good" in now and has_waited and self._have_linked(process, others):
            await self._give_up(machine)
        elif "delete its store (me.db*)" in now and has_waited and self._do_witnesses_vote(process):
            await self._restart(machine, "it is on another chain", deleting="store")
        elif "no link to any other" in now and is_stuck and self._bans_other_chain(process):
            await self._restart(machine, "it cannot verify the other chain", deleting="store")
        elif "run `gossipbook continue`" in said and is_stuck and is_last_peer:
            await market.continue_network(machine)
        elif "reached nobody" in said and is_stuck and self._have_answered(process, others, said):
            await self._accept_loss(machine, "its last entries reached nobody")
        elif "accept-loss" in now and is_stuck and self._awaits_only_leavers(process):
            await self._accept_loss(machine, "those that it awaits are gone")
        elif (advice := IF_LATEST_COPY.search(said)) and is_stuck and not others:
            await self._start_latest_copy(machine, advice["option"])
        elif "the only member left restarts" in now and is_stuck and not others:
            await self._restart(machine, "no other member is left")
        elif "continue the network without" in now and is_stuck and self._awaits_lost_seal(process):
            followers = [other.machine for other in self._members if other is not process]
            await market.continue_network(machine, followers)

    def _across_split(self, process):
        """Return the members that are on another chain of seals than a process."""
        have_split = self._market.judge.signatures.have_split
        seal_ids = {it: it.peer.running.replica.sealed.id for it in self._market.running}
        return [other for other in seal_ids if have_split(seal_ids[process], seal_ids[other])]

    def _bans_other_chain(self, process):
        """Return whether a member has refused the seals of a sole witness that took office on
        another chain. No message has the remedy for that, but the manual does.
        """
        peer = process.peer
        return peer.running.statistics.refused_messages and any(
            other.is_sole_witness
            and other in self._served
            and other.peer.peer_id not in peer.membership.witnesses
            for other in self._across_split(process)
        )

    async def _keep_one_side(self, witness):
        """Keep the side whose trades become final, or else the larger one."""
        theirs = self._across_split(witness)
        ours = [process for process in self._market.running if process not in theirs]
        weaker = min(ours, theirs, key=lambda side: (bool(self._served & {*side}), len(side)))
        for process in weaker:
            await self._market.leave(process.machine.member)

    def _awaits_lost_seal(self, process):
        """Return whether all members are back, and none can complete the certified seal for which
        the sole witness waits.
        """
        decided = process.peer.running.finality.consensus.voting.decided()
        if self._market.absent or not process.is_sole_witness or decided is None:
            return False
        seal_id, _ = decided
        return self._market.is_seal_lost(seal_id)

    def _do_witnesses_vote(self, process):
        return not self._market.absent and all(not it.problem for it in process.peer.witnesses)

    def _have_linked(self, process, names):
        """Return whether these have linked, as far as they are members on the process's chain."""
        keys = {self._market.key_of(name) for name in names}
        return keys & {*process.peer.membership.members} <= {*process.peer.peers()}

    def _have_answered(self, process, names, said):
        """Return whether these have linked, or else have all traded, if the advice allows that.
        Guests behind routers cannot link to each other, but pass on what they hold.
        """
        served = {other.machine.member for other in self._served if other.is_running}
        have_traded = OR_ALL_TRADE in said and served.issuperset(names)
        return self._have_linked(process, names) or have_traded

    def _awaits_only_leavers(self, process):
        """Return whether all the members that a process awaits have left for good."""
        market = self._market
        awaited = process.peer.running.finality.recovery_wait.roll_call.missing
        keys = {other.peer.peer_id for other in self._members}
        return bool(awaited) and not market.absent and awaited.isdisjoint(keys)

    async def _accept_loss(self, machine, reason):
        market = self._market
        market.note(f"{machine.folder.name} accepts a loss, since {reason}")
        await market.close(machine)
        market.judge.recorded[machine].clear()
        await market.open(machine, accept_loss=True)

    async def _start_latest_copy(self, machine, option):
        """Start with the option, which the advice allows only for the latest copy, or else run that
        copy. If that has lost its store, accept the loss.
        """
        market = self._market
        key = market.key_of(machine.member)

        def progress(copy):
            replica = copy.history()
            return (replica.sealed.number, replica.head(key).length) if replica else (0, 0)

        if any(progress(copy) > progress(machine) for copy in self._other_copies(machine)):
            await self._give_up(machine)
        elif any(copy.history() is None for copy in self._other_copies(machine)):
            await self._accept_loss(machine, "the copy that has run meanwhile is lost")
        elif option == "accept_loss":
            await self._accept_loss(machine, "it has no record of its votes")
        else:
            await market.close(machine)
            await market.open(machine, alone=True)

    def _other_copies(self, machine):
        """Return the member's other machines that have run, and are not given up."""
        market, excluded = self._market, {machine, *self._given_up}
        copies = [market.originals[machine.member], market.copies.get(machine.member)]
        return [copy for copy in copies if copy and copy.process and copy not in excluded]

    async def _give_up(self, machine):
        """Run the member's other copy instead, or else recover this one from the members."""
        market = self._market
        self._given_up.add(machine)
        if others := self._other_copies(machine):
            await market.close(machine)
            await market.open(others[0])
        else:
            await self._restart(machine, "the other copy is gone", deleting="store and watermark")

    async def _restart(self, machine, reason, *, deleting=""):
        market = self._market
        market.note(f"{machine.folder.name} restarts, since {reason}")
        await market.close(machine)
        if deleting:
            market.change(machine)
        if "store" in deleting:
            machine.delete_store()
        if "watermark" in deleting:
            (machine.folder / "watermark").unlink(missing_ok=True)
            market.judge.recorded[machine].clear()
        await market.open(machine)
