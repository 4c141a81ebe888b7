"""Members fork their logs, in a network with witnesses and scarce funds.

Bob is honest, but keeps restarting from old copies of his store, and repeats his calls. Eve forks
on purpose, again and again. Cat only trades, and carries their entries. Meanwhile peers crash, the
network splits, clocks are wrong, and history is pruned.
"""

from collections import Counter
from contextlib import suppress

from campaigns.simulated.witnesses import FaultScenario
from oracles.judge import judge, watch
from support.store_copies import start_from

import gossipbook as gb
from gossipbook.replica.stored import StoredState
from gossipbook.sim.simulated_peer import SimulatedPeer

STEPS = 30, 60
MARKET = "TEA"
FUNDS = gb.Funds(quantity=40, cash=4_000)
FILLER = gb.LimitOrder(MARKET, "buy", price=1, quantity=1, time_in_force="ioc")
CLOCK_ERRORS_S = (-30, -3, 0, 0, 3)
SIGNING_S = 60
"""Longer than every wait of a restarted member whose links all answer."""


def play_seed(seed: int) -> Counter[str]:
    scenario = ForkScenario(seed)
    scenario.run_steps(*STEPS)
    scenario.end()
    return scenario.tally


class ForkScenario(FaultScenario):
    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        witnesses = self.random.choice([1, 1, 4])
        keypairs = [
            gb.Keypair.from_seed(self.random.bits(256).to_bytes(32)) for _ in range(witnesses + 3)
        ]
        keys = [keypair.peer_id for keypair in keypairs]
        genesis = gb.Genesis(
            "forks",
            [gb.Market(MARKET, funds=dict.fromkeys(keys, FUNDS))],
            members=self.random.choice([keys, None]),
            witnesses=keys[:witnesses],
            checkpoint_every=self.random.choice([8, 24, 1_000]),
        )
        cluster = gb.sim.Cluster(genesis, peers=len(keys), seed=seed, keypairs=keypairs)
        self.cluster = cluster
        self.bob, self.cat, self.eve = cluster.peers[witnesses:]
        self.honest = [peer.index for peer in cluster.peers if peer is not self.eve]
        self._copies: list[StoredState] = []
        self._calls: list[gb.Command] = []
        """Bob's journal. A call's client id is its place there, from 1."""
        watch(cluster)
        cluster.run_for(0.5)
        for index in range(witnesses):
            cluster.approve(index, gb.Name(self.bob.peer_id, "bob"))
        cluster.run_until_converged()

    # ---------------------------------------------------------------- steps

    def step(self) -> None:
        random, cluster, bob = self.random, self.cluster, self.bob
        roll = random.below(100)
        if roll < 25 and bob.alive:
            self._place(bob)
        elif roll < 35:
            self._copies.append(bob.store.copy())
        elif roll < 47 and self._copies:
            self._restore(random.choice(self._copies[-3:]))
        elif roll < 55 and self.eve.alive:
            self._place(self.eve)
            cluster.equivocate(self.eve.index)
        elif roll < 60:
            index = random.choice([bob.index, self.cat.index])
            cluster.set_clock_offset(index, random.choice(CLOCK_ERRORS_S))
        elif roll < 68 and cluster.peers[0].alive:
            for _ in range(3):
                cluster.submit_nowait(0, [FILLER] * 12)
                cluster.run_for(0.3)
        elif roll < 74:
            cluster.partition({bob.index, *random.choice([[], [self.cat.index]])})
        super().step()

    def _restore(self, copy: StoredState) -> None:
        """Overwrite Bob's store. The present one becomes a copy, which may return in its turn."""
        self._copies.append(self.bob.store.copy())
        self.bob.rolled_back = True
        start_from(self.cluster, self.bob.index, copy, alone=self.random.choice([True, True, None]))
        self._place(self.bob)
        self.tally["restored copies"] += 1

    def _place(self, peer: SimulatedPeer) -> None:
        random = self.random
        side = random.choice(["buy", "sell"])
        price, quantity = random.between(98, 102), random.between(1, 9)
        command: gb.Command = gb.LimitOrder(MARKET, side, price=price, quantity=quantity)
        if peer.orders() and random.below(4) == 0:
            target = random.choice(peer.orders()).order_id
            command = random.choice([gb.CancelOrder(target), gb.ReplaceOrder(target, price=price)])
        if peer is not self.bob:
            self.cluster.submit_nowait(peer.index, command)
            return
        if self._calls and random.below(3) == 0:
            client_id = random.between(max(1, len(self._calls) - 5), len(self._calls))
        else:
            self._calls.append(command)
            client_id = len(self._calls)
        self.cluster.submit_nowait(peer.index, self._calls[client_id - 1], client_id)

    # ---------------------------------------------------------------- final checks

    def end(self) -> None:
        """End the faults, and let Bob repeat every call. Judge before and after his restart."""
        cluster, bob = self.cluster, self.bob
        self._end_faults()
        for index in self.honest:
            cluster.set_clock_offset(index, 0)
        self._settle()
        judge(cluster)
        cluster.crash(bob.index)
        cluster.restart(bob.index)
        self._settle()
        self._wait(lambda: bob.can_submit, "Bob does not sign again", within_s=SIGNING_S)
        for client_id, command in enumerate(self._calls, 1):
            with suppress(gb.ClientIdTooOld, gb.OrderVoided):
                cluster.submit(bob.index, command, client_id)
        bob.place(FILLER)
        self._settle()
        forks = judge(cluster).of(bob).key_logs.fork_counts
        assert cluster.peers[0].name_of(bob.peer_id) == "bob", "Bob has lost his name"
        self.tally["forks of Bob"] += forks[bob.peer_id]
        self.tally["forks of Eve"] += forks[self.eve.peer_id]
        for event in bob.events:
            if isinstance(event, gb.CommandsVoided):
                kind = "void commands" if event.is_certain else "unknown outcomes"
                self.tally[kind] += len(event.command_ids)

    def _settle(self) -> None:
        """Wait until all is final. What Bob learns on the way can make him prove another fork."""

        def is_final() -> bool:
            replicas = [peer.replica for peer in self.cluster.correct_peers]
            return not any(it.unsealed_authors() or it.forked for it in replicas)

        for _ in range(2):
            self.cluster.run_for(5)
            self._wait(is_final, "some entries or proofs are not final", within_s=SIGNING_S)
            self.cluster.run_until_converged()
