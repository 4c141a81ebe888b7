"""A market whose members act out the steps of a story, and trade after each."""

import itertools
import shutil
import time
from contextlib import suppress

import trio
from campaigns.folders.judge import MARKET, Run, Violation
from campaigns.folders.machines import Machine, Process

import gossipbook as gb
from gossipbook.folder.member_folder import MemberFolder
from gossipbook.folder.watermark import Watermark

LINK = gb.Link(latency=(0.005, 0.02))
CLOCK_ERRORS_S = (-30, -3, 3, 30)
HAND_OVER_S = 40.0
FILE_TICK_S = 0.011
"""File times advance in ticks of up to 10 ms, and are the only thing here that is not virtual."""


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
        self._crashed_as_host = set()  # after which a watermark cannot know the store's times
        self._old_stores = {name: [] for name in story.names}

    def note(self, text):
        self.log.append(f"{trio.current_time():7.2f} {text}")

    # ---------------------------------------------------------------- who is where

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
        return [
            name
            for name in self.story.names
            if self.key_of(name) in self.judge.membership.witnesses
        ]

    # ---------------------------------------------------------------- the beginning

    async def begin(self):
        """Found the market and trade. With several guests, the last goes home early."""
        founder, *guests = self.story.names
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
            self._network.set_dialable(machine.address, False)
        return machine

    def save_stores(self):
        """Keep the stores that a later step will put back."""
        for member in sorted(
            {member for action, member in self.story.steps if action == "old_store"}
        ):
            machine = self.machine_in_use(member)
            if machine.store_files():
                self._old_stores[member].append(self._folder / f"store-{next(self._numbers)}")
                machine.save_store(self._old_stores[member][-1])

    # ---------------------------------------------------------------- processes

    async def _run(self, machine, function, *arguments, **options):
        process = Process(machine, self._network)
        self.judge.runs[process] = Run(machine in self._untouched, "alone" in options)
        opening = function(
            *arguments, clock=machine.now_s, seed=self.draw.getrandbits(32), **options
        )
        await self._nursery.start(process.run, opening)
        return process

    async def open(self, machine, **options):
        self.note(f"{machine.folder.name} starts {options or ''}")
        process = await self._run(machine, gb.open_folder, machine.folder, **options)
        if machine in self._provably_old and "alone=True" in " ".join(process.warnings):
            raise Violation(f"alone: {process} is advised to start alone from an old store")
        self._provably_old.discard(machine)

    async def _stop(self, process, *, crashes=False):
        self.note(f"{process} {'crashes' if crashes else 'stops'}")
        self.judge.look_at(process, is_stopping=not crashes)
        await (process.crash() if crashes else process.stop())
        peer = process.peer
        is_sole_witness = peer.membership.witnesses == (peer.peer_id,)
        _include(self._untouched, process.machine, is_sole_witness)
        _include(self._crashed_as_host, process.machine, is_sole_witness and crashes)

    async def close(self, machine):
        if machine.is_running:
            await self._stop(machine.process)

    def change(self, machine):
        """Prepare a change to the files of a folder that does not run."""
        time.sleep(FILE_TICK_S)
        self._untouched.discard(machine)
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
        self.judge.check_signatures()

    async def _submit(self, process, delay_s):
        await trio.sleep(delay_s)
        with suppress(gb.GossipbookError):
            await process.peer.submit(self.next_trade())

    # ---------------------------------------------------------------- the steps

    async def play(self, step):
        self.note(f"STEP {step}")
        await getattr(self, step.action)(*filter(None, [step.member]))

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

    async def lose_store(self, member):
        machine = await self._halt(member)
        machine.delete_store()

    async def old_store(self, member):
        machine = await self._halt(member)
        machine.restore_store(self.draw.choice(self._old_stores[member]))
        if not self.judge.has_all_recorded(machine):
            await self._check_alone_is_refused(machine)
        elif machine in self._crashed_as_host and self._looks_current(machine):
            self._untouched.add(machine)

    def _looks_current(self, machine):
        """Return whether a store shows the sole witness, and has all that its watermark names.
        That may be more than the watermark must have recorded.
        """
        key, replica = self.key_of(machine.member), machine.history()
        named = Watermark.read(MemberFolder(machine.folder))
        return (
            replica.sealed.membership.witnesses == (key,)
            and replica.sealed.number >= named.seal_number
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
        self._network.set_dialable(takers[0].machine.address, True)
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
