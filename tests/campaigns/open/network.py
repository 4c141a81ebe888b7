"""An open network of real peers, on the machines of ``gossipbook.testing``.

*Regulars* run for long, and the judge watches them. *Visitors* have a one-time key, and stay for
seconds. The address of a machine that has left may go to a later one.
"""

from collections import Counter
from enum import Enum
from itertools import count

import trio
from campaigns.open.judge import MARKET, Judge, name_for

import gossipbook as gb
from gossipbook.gossip.signing.pens import SimulatedPens
from gossipbook.testing.cluster import _PoweredNetwork
from gossipbook.testing.disk import Disk
from gossipbook.testing.host import Host

EPOCH_S = 1_800_000_000
WRITE_S = 0.002
CHECKPOINT_EVERY = 64
"""So few that newcomers need a state sync."""
REUSED_SHARE = 0.25
LIMIT_S = 86_400
"""The longest life, without the time that it skips."""


class Ending(Enum):
    GOODBYE = "shuts down"
    KILL = "is killed"  # its connections close, without a goodbye
    POWER_CUT = "loses power"


class Machine(Host):
    contacts = ()
    """The addresses that its command line names."""
    is_dialable = True


class Network:
    def __init__(self, world, nursery, timeline, draw):
        self.world, self.timeline, self.draw = world, timeline, draw
        self.lines = _PoweredNetwork(seed=draw.getrandbits(32), link=world.link)
        self.time_limit = trio.move_on_at(LIMIT_S)
        self.counts = Counter()
        self.judge = Judge(timeline, self.counts)
        self.machines, self._free_addresses = [], []
        self._nursery, self._verifier, self._numbers = nursery, gb.Verifier(), count()
        founder = self.new_machine([])
        self.regulars = [founder]
        """The oldest first."""
        self.witness = founder if world.has_witness else None
        terms = {"witnesses": [founder.keypair.peer_id], "checkpoint_every": CHECKPOINT_EVERY}
        self.genesis = gb.Genesis("open", [gb.Market(MARKET)], **(terms if self.witness else {}))

    def others(self, *machines):
        return [regular for regular in self.regulars if regular not in machines]

    def new_key(self):
        return gb.Keypair.from_seed(self.draw.randbytes(32))

    def new_machine(self, among, *, is_dialable=True):
        """Return a machine that has not started yet, and names one of the machines ``among``."""
        index, disk = len(self.machines), Disk(gb.MemoryStore, lambda: WRITE_S)
        machine = Machine(index, self.new_key(), disk, self.timeline, None, trio.Event())
        machine.address, machine.is_dialable = self.new_address(), is_dialable
        if among:
            machine.contacts = [self.draw.choice(addresses(among))]
        self.machines.append(machine)
        return machine

    async def new_twin(self, machine):
        """Return a machine with a copy of a stopped one's key and store, but not of its memory."""
        twin = self.new_machine([])
        twin.keypair, twin.pens = machine.keypair, SimulatedPens()
        async with twin.disk.open(self.genesis, twin.keypair.peer_id) as store:
            for commit in machine.disk._commits:
                await twin.disk._transact(store._opened, commit)
        return twin

    def new_address(self):
        if self._free_addresses and self.draw.random() < REUSED_SHARE:
            self.counts["reused addresses"] += 1
            return self._free_addresses.pop(self.draw.randrange(len(self._free_addresses)))
        return f"at-{next(self._numbers)}"

    def free(self, address):
        self._free_addresses.append(address)

    def skip(self, seconds):
        """Move all clocks ahead. To the running peers, that is a pause."""
        self.timeline.add(f"{seconds:.0f} s are skipped")
        self.time_limit.deadline += seconds
        trio.lowlevel.current_clock().jump(seconds)

    async def start(self, machine, *, contacts=None, rejoin=False):
        """Start a peer. Without ``contacts``, it names those that are usual in this world. Only
        a network with a witness is told of a lost store, by ``rejoin``.
        """
        if contacts is None:
            if self.world.names_all and machine in self.regulars:
                machine.contacts = addresses(self.others(machine))
            contacts = machine.contacts
        role = "regular" if machine in self.regulars else "visitor"
        where = machine.address if machine.is_dialable else f"{machine.address} (NAT)"
        self.timeline.add(f"{role} starts at {where}, and names {[*contacts]}", machine.index)
        self.lines.power_on(machine)
        self.lines.set_dialable(machine.address, machine.is_dialable)
        opening = gb.open_peer(
            self.genesis,
            machine.keypair,
            transport=self.lines.transport(machine.address),
            bootstrap=contacts,
            store=machine.disk,
            rejoin=rejoin and self.witness is not None,
            clock=lambda: EPOCH_S + trio.current_time(),
            config=self.world.config,
            seed=self.draw.getrandbits(32),
            verifier=self._verifier,
            name=name_for(machine.keypair.peer_id) if self.world.has_names else None,
        )
        await self._nursery.start(machine.run, opening)
        machine.start_soon(self.judge.watch, machine)

    async def stop(self, machine, ending=None):
        """End a peer. Afterwards, its address either refuses dials or is silent."""
        ending = ending or self.draw.choice(list(Ending))
        self.timeline.add(ending.value, machine.index)
        if ending is Ending.POWER_CUT:
            self.lines.unpowered.add(machine.address.encode())
        if ending is Ending.GOODBYE:
            await machine.stop()
        else:
            machine.kill()
        await machine.wait_until_exited()

    async def retire(self, machine, ending=None):
        await self.stop(machine, ending)
        self.regulars = self.others(machine)
        self.free(machine.address)


def addresses(machines):
    """Return the addresses of those machines that are not behind NAT."""
    return [machine.address for machine in machines if machine.is_dialable]
