"""A market whose members act out the steps of a story, and trade after each."""

import itertools
import shutil
import time
from collections import defaultdict
from contextlib import suppress

import trio
from campaigns.folders.conflicts import RECOVERY_S, Run
from campaigns.folders.judge import MARKET, Violation
from campaigns.folders.machines import Machine, Process
from campaigns.folders.steps import Step
from support.permissions import FILE_TICK_S, reset_permissions

import gossipbook as gb
from gossipbook.finality.signing.evidence import FileState
from gossipbook.peer import inspection
from gossipbook.peer.final.inspection import needs_rejoin, roll_call
from gossipbook.peer.final.watermark import Watermark
from gossipbook.peer.folder.member_folder import MemberFolder
from gossipbook.util.birth_time import birth_ns

LINK = gb.Link(latency=(0.005, 0.02))
CLOCK_ERRORS_S = (-30, -3, 3, 30)
HAND_OVER_S = 40.0
JOIN_S = 40.0


class Market:
    def __init__(self, story, folder, nursery, judge, draw):
        self.story, self.judge, self.draw = story, judge, draw
        self.absent = set()
        self.log = []
        """What has happened, for the report of a failure."""
        self.originals, self.copies = {}, {}
        self._folder, self._nursery = folder, nursery
        self._network = gb.MemoryNetwork(seed=story.seed, link=LINK)
        self._numbers = itertools.count(1)
        self._prices = itertools.count(1)
        self._witness_trades = draw.random() < 0.5
        self._untouched, self._changed, self._provably_old = set(), set(), set()
        self._untouched_former = set()
        self._in_doubt = set()  # changed, and no run has recovered since
        self._crashed_as_host = set()  # after which a watermark cannot know the store's times
        self._old_stores, self._backups = defaultdict(list), defaultdict(list)
        self._chowned = set()  # since their last start
        self._behind_nat = set()
        self._opens_by_path = False
        self._is_wary = False
        self._admissions = {}  # a late guest's first seal

    def note(self, text):
        self.log.append(f"{trio.current_time():7.2f} {text}")

    # ---------------------------------------------------------------- who is where

    @property
    def names(self):
        """The members who have joined, and have not left."""
        return [*self.originals]

    @property
    def running(self):
        """The processes that run, in the order of their starts."""
        return [process for process in self.judge.runs if process.is_running]

    def running_of(self, member):
        return [process for process in self.running if process.machine.member == member]

    def machine_in_use(self, member):
        """Return the machine that the member has started last, preferring one that runs."""
        own = [process for process in self.judge.runs if process.machine.member == member]
        return (self.running_of(member) or [process for process in own if process.peer])[-1].machine

    def key_of(self, member):
        return self.originals[member].process.peer.peer_id

    @property
    def witness_names(self):
        return [name for name in self.names if self.key_of(name) in self.judge.membership.witnesses]

    def is_admission_lost(self, member):
        """Return whether a late guest joined on a chain of seals that another member has left."""
        return member in self._admissions and any(
            self.judge.signatures.have_split(self._admissions[member], machine.history().sealed.id)
            for machine in (process.machine for process in self.running)
        )

    @property
    def is_any_admission_lost(self):
        return any(map(self.is_admission_lost, self._admissions))

    def is_seal_lost(self, seal_id):
        """Return whether a seal covers an entry that no store of any member holds."""
        machines = [*self.originals.values(), *self.copies.values()]
        replicas = [machine.history() for machine in machines]
        return not all(
            any(self.judge.signatures.is_held(entry, replica) for replica in replicas)
            for entry in self.judge.last_entries_of(seal_id)
        )

    def introduce(self, process, other):
        """Give one process the address of another, unless it is linked to that member."""
        if other.peer.peer_id not in process.peer.peers():
            process.peer.join(other.machine.address, peer_id=other.peer.peer_id)
            if other.machine not in self._behind_nat:
                self.judge.runs[other].callers_s.setdefault(process, trio.current_time())

    # ---------------------------------------------------------------- the beginning

    async def begin(self):
        """Found the market and trade. With several guests, the last goes home early."""
        founder, *guests = self.story.first_names
        machine = self.originals[founder] = self._new_machine(founder)
        self._untouched.add(machine)
        market = gb.Market(MARKET)
        host = await self._run(
            machine, gb.start_market, machine.folder, market, listen=machine.address
        )
        self.judge.membership = host.peer.membership
        invitation = host.peer.invite(uses=3)
        for name in guests:
            machine = self.originals[name] = self._new_machine(name)
            await self._run(machine, gb.join_market, invitation, machine.folder)
        await self.trade(1)
        self.save_stores()
        if len(guests) > 1:
            await self._stop(self.originals[guests[-1]].process)
        await self.trade(self.draw.choice([0.3, 1.5]))

    def _new_machine(self, member):
        """Ann and Bob can be dialled, since they take turns as the witness. The others may not."""
        number = next(self._numbers)
        name = member if member not in self.originals else f"{member}-copy-{number}"
        machine = Machine(member, self._folder / name, f"127.0.0.{number}:7000")
        if member not in ("ann", "bob") and self.draw.random() < 0.5:
            self._set_dialable(machine, False)
        return machine

    def _set_dialable(self, machine, is_dialable):
        self._network.set_dialable(machine.address, is_dialable)
        _include(self._behind_nat, machine, not is_dialable)

    def save_stores(self):
        """Make the copies and backups that a later step will put back."""
        for member in self.names:
            machine = self.machine_in_use(member)
            if not machine.store_files():
                continue
            if Step("old_store", member) in self.story.steps:
                self._old_stores[member].append(self._folder / f"store-{next(self._numbers)}")
                machine.save_store(self._old_stores[member][-1])
            if Step("restore_backup", member) in self.story.steps:
                self._backups[member].append(self._folder / f"backup-{next(self._numbers)}")
                machine.back_up(self._backups[member][-1])

    # ---------------------------------------------------------------- processes

    async def _run(self, machine, function, *arguments, **options):
        process = Process(machine, self._network)
        must_hear_all = machine in self._in_doubt and not {"alone", "accept_loss"} & {*options}
        self.judge.runs[process] = Run(
            is_untouched=machine in self._untouched,
            is_untouched_former=machine in self._untouched_former,
            is_vouched_for="alone" in options,
            accepts_loss="accept_loss" in options,
            must_hear_all=must_hear_all,
            awaits_operator=must_hear_all and self.witness_names == [machine.member],
            began_s=process.began_s,
        )
        opening = function(
            *arguments, clock=machine.now_s, seed=self.draw.getrandbits(32), **options
        )
        await self._nursery.start(process.run, opening)
        return process

    async def open(self, machine, **options):
        self.note(f"{machine.folder.name} starts {options or ''}")
        is_untouched = self._settle_chown(machine)
        if self._opens_by_path:
            process = await self._run(machine, machine.open_files, self._network, **options)
        else:
            process = await self._run(machine, gb.open_folder, machine.folder, **options)
        # By path, the watermark of a lost folder gives no evidence until the roll call has ended.
        is_provisional = self._opens_by_path and process.file_state is FileState.UNMARKED
        if is_untouched and not (process.file_state is FileState.UNTOUCHED or is_provisional):
            raise Violation(f"chown: {process} takes a change of owner for a copy")
        if machine in self._provably_old and "alone=True" in " ".join(process.warnings):
            raise Violation(f"alone: {process} is advised to start alone from an old store")
        self._provably_old.discard(machine)
        if not self._is_wary:
            process.start_soon(self._rejoin_when_asked, process)
        self.read_bills(process)

    async def _rejoin_when_asked(self, process):
        """Give the command at once, whoever is absent. A wary user first starts the others."""
        with suppress(gb.GossipbookError):
            await inspection.wait_until(process.peer, lambda: needs_rejoin(process.peer))
            self.rejoin(process)

    def rejoin(self, process):
        self.note(f"{process} is told to rejoin")
        run = self.judge.runs[process]
        if run.awaits_operator:
            run.awaits_operator, run.told_s = False, trio.current_time()
        process.peer.rejoin()

    def _settle_chown(self, machine):
        """Count a chown as a change if the file system has no birth times.
        Return whether a sole witness's folder is untouched despite a chown.
        """
        if machine not in self._chowned:
            return False
        self._chowned.remove(machine)
        is_untouched = machine in self._untouched | self._untouched_former
        if is_untouched and birth_ns(machine.folder) is None:
            self.change(machine)
        if machine in self._untouched:
            self.judge.counts["harmless chowns"] += 1
        return machine in self._untouched

    async def _stop(self, process, *, crashes=False):
        self.note(f"{process} {'crashes' if crashes else 'stops'}")
        self.judge.look_at(process, is_stopping=not crashes)
        awaits_members = process.is_sole_witness and roll_call(process.peer) is not None
        await (process.crash() if crashes else process.stop())
        machine, is_sole_witness = process.machine, process.is_sole_witness
        may_have_recovered = machine in self._in_doubt and self.judge.may_have_recovered(process)
        if may_have_recovered and not awaits_members and self._reaches_watermark(machine):
            self._in_doubt.discard(machine)
        is_trusted = machine not in self._in_doubt
        folder = MemberFolder(machine.folder).watched
        has_hosted = folder.watermark.exists() and not Watermark.read(folder).is_guest
        is_former = has_hosted and not is_sole_witness
        _include(self._untouched, machine, is_trusted and is_sole_witness)
        _include(self._untouched_former, machine, is_trusted and is_former)
        _include(self._crashed_as_host, machine, is_trusted and is_sole_witness and crashes)

    async def close(self, machine):
        if machine.is_running:
            await self._stop(machine.process)

    async def continue_network(self, first, followers=()):
        """Continue from the store of the machine ``first``, and give the new network file to the
        ``followers``. Each runs its peer on the folder's files once.
        """
        self.note(f"{first.folder.name} continues the network")
        machines = [first, *followers]
        await self._close_for_change(machines)
        for machine in machines:
            self.judge.recorded[machine].clear()
        with self.judge.watching_continuation(first.process):
            network_file = first.continue_network()
        for machine in machines:
            machine.adopt_network(network_file)
        host = await self._run(first, first.open_files, self._network, alone=True)
        for machine in followers:
            self.introduce(await self._run(machine, machine.open_files, self._network), host)
        await self.trade(1)
        await self._close_for_change(machines)

    async def _close_for_change(self, machines):
        for machine in machines:
            await self.close(machine)
            self.change(machine)

    async def leave(self, member):
        self.note(f"{member} leaves the market")
        for process in self.running_of(member):
            await self._stop(process)
        del self.originals[member]

    def change(self, machine):
        """Prepare a change to the files of a folder that does not run."""
        time.sleep(FILE_TICK_S)
        self._untouched.discard(machine)
        self._untouched_former.discard(machine)
        self._in_doubt.add(machine)
        machine.met.clear()
        self._changed.add(machine)
        self._provably_old.discard(machine)

    # ---------------------------------------------------------------- trading

    def next_trade(self):
        """Return two orders that make a trade at a price of their own."""
        price = next(self._prices)
        return [gb.LimitOrder(MARKET, side, price=price, quantity=1) for side in ("sell", "buy")]

    async def trade(self, duration_s, *, is_quiet=False):
        """Let every process trade once, at a random moment, unless the time is quiet."""
        for process in self.running:
            is_witness = process.peer.peer_id in process.peer.membership.witnesses
            if not is_quiet and (self._witness_trades or not is_witness):
                process.start_soon(self._submit, process, self.draw.uniform(0, duration_s * 0.7))
        await trio.sleep(duration_s)
        for process in self.running:
            self.judge.look_at(process)
        self.judge.check_conflicts()

    async def _submit(self, process, delay_s):
        await trio.sleep(delay_s)
        with suppress(gb.GossipbookError):
            await process.peer.submit(self.next_trade())

    def read_bills(self, process):
        """Let a process that takes itself for the sole witness ask for every member's bill."""
        if process.is_sole_witness:
            for name in self.names:
                process.start_soon(self._read_bill, process, self.key_of(name))

    async def _read_bill(self, process, key):
        shown = [*self.judge.shown]
        try:
            bought = (await process.peer.bill(MARKET, member=key)).bought
        except gb.GossipbookError as error:
            if "unknown member" not in str(error):
                return
            bought = 0
        if process.is_sole_witness:
            self.judge.on_bill(key, bought, shown)

    # ---------------------------------------------------------------- the steps

    async def play(self, step):
        self.note(f"STEP {step}")
        if step.action == "join" or step.member in ("", *self.names):
            await getattr(self, step.action)(*filter(None, [step.member]))
        for process in self.running:
            self.read_bills(process)

    async def join(self, member):
        """Admit a late guest. It may fail, if the market is in trouble."""
        hosts = [process for process in self.running if process.is_sole_witness]
        machine = self._new_machine(member)
        with trio.move_on_after(JOIN_S), suppress(gb.GossipbookError):
            if hosts:
                await self._run(machine, gb.join_market, hosts[-1].peer.invite(), machine.folder)
                self.originals[member] = machine
                self._admissions[member] = machine.history().sealed.id
        self.note(f"the members are {self.names}")

    async def by_path(self):
        self._opens_by_path = True

    async def wary(self):
        self._is_wary = True

    async def wait(self):
        await self.trade(RECOVERY_S + 2, is_quiet=True)

    async def stop(self, member):
        await self.close(self.machine_in_use(member))

    async def crash(self, member):
        for process in self.running_of(member)[-1:]:
            await self._stop(process, crashes=True)

    async def start(self, member):
        if not self.originals[member].is_running:
            await self.open(self.originals[member])

    async def start_copy(self, member):
        if not self.copies[member].is_running:
            await self.open(self.copies[member])

    async def copy(self, member):
        """Copy the folder that is in use to a new machine."""
        source, target = self.machine_in_use(member), self._new_machine(member)
        self.change(target)
        shutil.copytree(source.folder, target.folder)
        self.judge.recorded[target] = set(self.judge.recorded[source])
        self.copies[member] = target

    async def chown(self, member):
        """Reset the folder's owner and mode. A running peer restarts for it, like a container."""
        machine = self.machine_in_use(member)
        was_running = machine.is_running
        await self.close(machine)
        reset_permissions(machine.folder)
        self._chowned.add(machine)
        if was_running:
            await self.open(machine)

    async def lose_store(self, member):
        machine = await self._halt(member)
        machine.delete_store()

    async def lose_folder(self, member):
        machine = await self._halt(member)
        machine.lose_folder()
        self.judge.recorded[machine].clear()
        self._crashed_as_host.discard(machine)

    async def restore_backup(self, member):
        """Restore any backup, but mostly the first: few people make a second."""
        machine = await self._halt(member)
        backups = self._backups[member]
        machine.restore_store(self.draw.choice([backups[0], self.draw.choice(backups)]))

    async def old_store(self, member):
        machine = await self._halt(member)
        machine.restore_store(self.draw.choice(self._old_stores[member]))
        if not self.judge.has_all_recorded(machine):
            await self._check_alone_is_refused(machine)
        elif machine in self._crashed_as_host and self._looks_current(machine):
            self._untouched.add(machine)
            self._in_doubt.discard(machine)

    def _looks_current(self, machine):
        """Return whether a store shows the sole witness, and has all that its watermark names."""
        witnesses = machine.history().sealed.membership.witnesses
        return witnesses == (self.key_of(machine.member),) and self._reaches_watermark(machine)

    def _reaches_watermark(self, machine):
        """A watermark may name more than it must have recorded."""
        key, replica = self.key_of(machine.member), machine.history()
        named = Watermark.read(MemberFolder(machine.folder).watched)
        return (
            replica.sealed.number >= named.seal_number
            and replica.head(key).length >= named.log_length
        )

    async def _check_alone_is_refused(self, machine):
        try:
            await self.open(machine, alone=True)
        except gb.UsageError:
            self._provably_old.add(machine)
        else:
            raise Violation(f"alone: {machine.folder.name} has started alone from an old store")

    async def _halt(self, member):
        """End the member's process in either way, because its store is about to change."""
        machine = self.machine_in_use(member)
        if machine.is_running:
            await self._stop(machine.process, crashes=self.draw.random() < 0.5)
        self.change(machine)
        return machine

    async def away(self, member):
        """Keep a guest away until the market has had ample time to resume without it."""
        self.absent.add(member)
        for process in self.running_of(member):
            await self._stop(process)

    async def clock(self, member):
        machine = self.machine_in_use(member)
        machine.clock_offset_s = self.draw.choice(CLOCK_ERRORS_S)
        self.note(f"{machine.folder.name}'s clock is off by {machine.clock_offset_s} s")

    async def demote(self):
        await self._hand_over(self._admit_and_demote)

    async def replace(self):
        await self._hand_over(self._replace_key)

    async def _admit_and_demote(self, giver, taker):
        await giver.approve(gb.Admit(taker.peer_id, witness=True), wait=True)
        await _until(lambda: len(taker.membership.witnesses) == 2)
        for witness in giver, taker:
            await witness.approve(gb.Demote(giver.peer_id))

    async def _replace_key(self, giver, taker):
        await giver.approve(gb.Replace(giver.peer_id, taker.peer_id))

    async def _hand_over(self, way):
        """Hand over to the first guest that runs. It may fail, if the market is in trouble."""
        givers = [process for name in self.witness_names for process in self.running_of(name)]
        takers = [
            process
            for process in sorted(self.running, key=lambda process: process.machine.member)
            if process.machine.member not in self.witness_names
            and not process.peer.replica.is_closed(process.peer.peer_id)
        ]
        if len(self.judge.membership.witnesses) > 1 or not (givers and takers):
            self.note("nobody can hand over")
            return
        giver, taker = givers[-1].peer, takers[0].peer
        self._set_dialable(takers[0].machine, True)
        with trio.move_on_after(HAND_OVER_S):
            try:
                await _until(lambda: giver.can_submit and taker.can_submit)
                await way(giver, taker)
                await _until(lambda: taker.membership.witnesses == (taker.peer_id,))
                self._check_successor(takers[0])
            except gb.GossipbookError as error:
                self.note(f"the handover fails: {error}")
        self.note(f"the witnesses are {self.witness_names}")

    def _check_successor(self, process):
        """A key that has only ever run with one store cannot have lost a vote."""
        machine = process.machine
        is_intact = machine is self.originals[machine.member] and machine not in self._changed
        (status,) = process.peer.witnesses
        if is_intact and machine.member not in self.copies and status.problem == "lost votes":
            raise Violation(f"successor: {process} {status.problem_in_words}")


def _include(machines, machine, is_included):
    if is_included:
        machines.add(machine)
    else:
        machines.discard(machine)


async def _until(condition):
    while not condition():
        await trio.sleep(0.25)
