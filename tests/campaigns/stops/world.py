"""The machines of one story, and the programs that run on them, on real files in virtual time."""

import random
import shutil
import signal
from contextlib import ExitStack, asynccontextmanager, contextmanager, suppress
from unittest.mock import patch

import trio
from campaigns.folders.machines import Machine, Process, current_process, without_sockets
from campaigns.stops.cases import Form
from campaigns.stops.judge import QUANTITIES, Judge
from campaigns.stops.steps import stable_name
from support.trio_peers import rejoin_if_asked

import gossipbook as gb
from gossipbook import key_usage
from gossipbook.peer.final import watermark
from gossipbook.peer.folder import joining
from gossipbook.peer.inspection import key_position
from gossipbook.testing.determinism import run_deterministically

TEA = gb.Market("TEA")
KEYS = {
    name: gb.Keypair.from_seed(name.encode().ljust(32)) for name in ("ann", "bob", "cat", "dan")
}
LIMIT_S = 1_000
POLL_S = 0.25


class World:
    """A new network in ``folder``, or a copy of the stopped world ``past``."""

    def __init__(self, case, seed, folder, past=None):
        self.case, self.kind, self.seed, self.folder = case, case.kind, seed, folder
        self.elapsed_s = past.elapsed_s if past else 0
        self.genesis = past.genesis if past else _genesis_of(case.kind)
        self.checkpoint = past.checkpoint if past else None
        self.invitation = past.invitation if past else None
        self.is_new_network = past.is_new_network if past else True
        self.judge = Judge(past.judge.signed if past else ())
        self.machines = {
            name: Machine(name, folder / name, f"10.0.0.{number}:7000", self.elapsed_s)
            for number, name in enumerate(("ann", *case.kind.others), 1)
        }
        self.ann, self.bob = self.machines["ann"], self.machines["bob"]
        self._online = {}
        self._verifier = gb.Verifier()
        self._draw = random.Random(f"{seed} {self.elapsed_s}")
        shutil.rmtree(folder, ignore_errors=True)
        if past:
            shutil.copytree(past.folder, folder)
        else:
            self._create_folders()

    def _create_folders(self):
        for name, machine in self.machines.items():
            machine.folder.mkdir(parents=True, mode=0o700)
            if not self.kind.host and (name != "ann" or self.kind.needs_keygen):
                KEYS[name].save(machine.folder / "me.key")
        if self.case.form == Form.KEYGEN:
            with _repeatable():
                key_usage.record_networks(self.ann.folder / "me.key", ())

    def play(self, story):
        """Run ``story(world)`` in trio's main task, and return its result."""
        results = []

        async def main():
            self.network = gb.MemoryNetwork(seed=self.seed, link=gb.Link(latency=(0.01, 0.03)))
            async with trio.open_nursery() as self._nursery:
                results.append(await story(self))
                await self.crash(*self.kind.others)
            self.elapsed_s += trio.current_time() + 5

        with without_sockets(self._draw), _repeatable(), self.judge.watching(self.ann.folder):
            assert run_deterministically(main, seed=self.seed, limit_s=LIMIT_S), "it never ends"
        return results[0]

    def state(self):
        """Return a summary of Ann's files, and of how much of her log the others have received."""
        files = sorted(
            (stable_name(path), path.stat().st_size > 0)
            for path in self.ann.folder.rglob("*")
            if path.suffix != ".lock"
        )
        bought = self.bought(final=False)
        return tuple(files), frozenset(self.judge.written.items()), bought

    def bought(self, *, final):
        if not self.bob.is_running:
            return 0
        peer = self.bob.process.peer
        return key_position(peer, "TEA", peer.peer_id, final=final).bought

    @property
    def has_witnesses(self):
        return bool(self.kind.host or self.genesis.witnesses)

    # ---------------------------------------------------------------- Ann

    def begin_process(self):
        """Make the calling task a new process of Ann."""
        self.ann.process = Process(self.ann, self.network)
        current_process.set(self.ann.process)

    @asynccontextmanager
    async def app(self, orders):
        """Run the README's app, with this many orders. Each start submits them all again."""
        async with self._open(self.ann) as peer:
            self.ann.process.peer = peer
            self._invite_if_host("ann", peer)
            await rejoin_if_asked(peer)
            await peer.wait_until_caught_up()
            for client_id, quantity in enumerate(QUANTITIES[:orders], 1):
                await _submit(peer, "sell", 50, quantity, client_id)
            yield peer

    def cut_off_ann(self):
        self.ann.process.is_crashed = True
        if endpoint := self.network._endpoints.get(self.ann.address.encode()):
            endpoint.close()
        self.network.partition([self.ann.address])
        if peer := self.ann.process.peer:
            peer._driver.cut_off()

    # ---------------------------------------------------------------- the others

    def start(self, *names, after_s=0):
        for name in names:
            if name not in self._online:
                self._online[name] = trio.CancelScope(), trio.Event()
                self._nursery.start_soon(self._supervise, name, after_s, *self._online[name])

    async def crash(self, *names):
        """End these peers without a departure, so that no witness hands over."""
        ending = {name: self._online.pop(name) for name in names if name in self._online}
        for name, (scope, _) in ending.items():
            if self.machines[name].is_running:
                self.machines[name].process.peer._driver.cut_off()
            scope.cancel()
        for _, ended in ending.values():
            await ended.wait()

    async def _supervise(self, name, after_s, scope, ended):
        with scope:
            await trio.sleep(after_s)
            while True:
                invitation = self.invitation
                try:
                    await self._serve(self.machines[name])
                except* gb.Unreachable, gb.UsageError:
                    if self.kind.host in (None, name):
                        raise
                while self.invitation == invitation:  # it has ended with the inviter's process
                    await trio.sleep(POLL_S)
        ended.set()

    async def _serve(self, machine):
        process = Process(machine, self.network)
        current_process.set(process)
        async with trio.open_nursery() as nursery:
            await nursery.start(process.run, self._open(machine))
            self._invite_if_host(machine.member, process.peer)
            if machine.member == "bob":
                await _submit(process.peer, "buy", 50, 9_999, client_id=1)
            elif machine.member == "cat":  # something new for a witness to vote on
                await _submit(process.peer, "buy", 1, 1, client_id=None)

    def _invite_if_host(self, name, peer):
        if name == self.kind.host and (self.is_new_network or name != "ann"):
            self.invitation = str(peer.invite(uses=9))

    # ---------------------------------------------------------------- opening a peer

    def _open(self, machine):
        open_peer = self._open_folder if self.kind.host else self._open_files
        return open_peer(
            machine,
            seed=self._draw.getrandbits(32),
            clock=machine.now_s,
            checkpoint=self.checkpoint,
            verifier=self._verifier,
            autopilot=self.kind.has_autopilot and machine.member != "cat",
        )

    def _open_folder(self, machine, **options):
        if self.genesis.continues and self.kind.has_autopilot:  # as the recovery page says
            return machine.open_files(self.network, bootstrap=self._around(machine), **options)
        if machine.member == self.kind.host:
            market = None if self.genesis.continues else TEA
            return gb.start_market(machine.folder, market, listen=machine.address, **options)
        if machine is not self.ann and not self.is_new_network:
            return gb.open_folder(machine.folder, **options)
        if self.invitation is None:
            raise gb.Unreachable("the host has not invited anybody yet")
        return gb.join_market(self.invitation, machine.folder, **options)

    def _open_files(self, machine, **options):
        key = machine.folder / "me.key"
        if machine is not self.ann:
            if self.is_new_network or self.case.form != Form.PATH:
                key = KEYS[machine.member]
                key._networks = [] if self.is_new_network else None
        elif self.case.form != Form.PATH:
            key = gb.Keypair.load_or_create(key)
        return gb.open_peer(
            self.genesis,
            key,
            store=machine.folder / "me.db",
            transport=self.network.transport(machine.address),
            bootstrap=self._around(machine),
            **options,
        )

    def _around(self, machine):
        return [other.address for other in self.machines.values() if other is not machine]


async def until(condition):
    while not condition():
        await trio.sleep(POLL_S)


async def _submit(peer, side, price, quantity, client_id):
    order = gb.LimitOrder("TEA", side, price=price, quantity=quantity)
    with suppress(gb.ClientIdTooOld):  # its entry is pruned; the judge counts the trades
        await peer.submit(order, client_id=client_id, retry=True)


def _genesis_of(kind):
    terms = {"witnesses": [KEYS[name].peer_id for name in kind.witnesses]}
    if kind.lists_members:
        terms["members"] = [KEYS[name].peer_id for name in ("ann", *kind.others)]
    if kind.prunes:
        terms["checkpoint_every"] = 2
    return gb.Genesis("exchange", [TEA], **terms)


@contextmanager
def _repeatable():
    """Let the sweep copy folders unnoticed, stop an inviter, and send Ctrl-C in the background."""
    ask_running_inviter = joining.ask_inviter

    async def ask_inviter(address, keypair, **request):
        await trio.sleep(0.02)
        endpoint = current_process.get().network._endpoints.get(str(address).encode())
        if endpoint is None or endpoint.guest_handler is None:
            raise gb.Unreachable("nobody takes guests there")
        return await ask_running_inviter(address, keypair, **request)

    def times_that_copies_keep(path):
        return str(path.stat().st_mtime_ns) if path.exists() else ""

    with ExitStack() as stack:
        stack.enter_context(patch.object(joining, "ask_inviter", ask_inviter))
        stack.enter_context(patch.object(watermark, "_times_of", times_that_copies_keep))
        stack.enter_context(patch.object(watermark, "birth_ns", lambda path: None))
        stack.enter_context(patch.object(key_usage, "_fingerprint", lambda *paths: "same"))
        stack.enter_context(patch.object(watermark, "WRITE_NS", 1 << 62))
        handler = signal.signal(signal.SIGINT, signal.default_int_handler)
        stack.callback(signal.signal, signal.SIGINT, handler)
        yield
