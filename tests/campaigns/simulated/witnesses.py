"""Random consensus scenarios: fewer than a third of the witnesses are Byzantine, while others
crash, lose their stores or are partitioned.
"""

from collections import Counter
from collections.abc import Callable
from contextlib import suppress

from oracles.judge import judge, watch
from oracles.stores import VotesAgree
from support.geneses import with_witness_terms
from support.scenario import cluster_of, limit

import gossipbook as gb
from gossipbook.identity import PeerId
from gossipbook.randomness import SeededRandom
from gossipbook.replica.member_changes import new_key
from gossipbook.replica.membership import Membership
from gossipbook.replica.recovery_mark import without_mark
from gossipbook.replica.stored import NEVER
from gossipbook.sim.adversaries import Adversary, Equivocator, FalseStates, LyingWitness
from gossipbook.sim.simulated_peer import SimulatedPeer

STEPS = 10, 40
FINAL_AFTER_S = 20
"""The deadline for finality after convergence. Recovery from a lost store takes longest."""


def play_scenario(seed: int) -> Counter[str]:
    """Run one scenario, and return event counts. Raise AssertionError if an invariant fails."""
    scenario = WitnessScenario(seed)
    scenario.run_steps(*STEPS)
    scenario.end()
    return scenario.tally


def play_store_loss_scenario(seed: int) -> Counter[str]:
    """Repeatedly crash one of four witnesses, often losing its store. A second witness crashes too,
    so that the quorum needs the first one's vote.
    """
    random, lost_count = SeededRandom(seed), 0
    link = gb.sim.Link(latency=(0.01, 0.05), loss=random.choice([0, 0.2]))
    cluster = cluster_of(4, seed=seed, witnesses=4, link=link)
    cluster.on_step(VotesAgree())
    victim, helper, *others = range(4)
    for _ in range(30):
        for index in others:
            cluster.submit_nowait(index, limit(random.choice(["buy", "sell"])))
        cluster.run_for(random.choice([0.02, 0.1, 0.3, 1]))
        index = helper if random.below(4) == 0 else victim
        if cluster.peers[index].alive:
            cluster.crash(index)
        else:
            is_lost = index == victim and random.below(2) == 0
            lost_count += is_lost
            cluster.restart(index, "lost" if is_lost else "kept")
    for index in victim, helper:
        if not cluster.peers[index].alive:
            cluster.restart(index)
    cluster.run_for(FINAL_AFTER_S)
    waiting = [peer for peer in cluster.peers if peer.replica.oldest_unsealed_ms() is not None]
    assert not waiting, f"some entries are not final at {waiting}"
    judge(cluster)
    return Counter({"lost stores": lost_count})


class FaultScenario:
    """Random orders, crashes and partitions. A subclass provides the cluster and the orders."""

    cluster: gb.sim.Cluster
    honest: list[int]

    def __init__(self, seed: int) -> None:
        self.random = SeededRandom(seed)
        self.tally: Counter[str] = Counter(scenarios=1)

    def run_steps(self, fewest: int, most: int) -> None:
        for _ in range(self.random.between(fewest, most)):
            self.step()

    def step(self) -> None:
        """Apply a random action or fault to an honest peer, and advance time."""
        random, cluster = self.random, self.cluster
        index = random.choice(self.honest)
        peer = cluster.peers[index]
        roll = random.below(100)
        if roll < 60 and peer.alive:
            self._place(peer)
        elif roll < 70 and peer.alive and self._may_crash(index):
            cluster.crash(index)
            self.tally["crashes"] += 1
        elif roll < 78 and not peer.alive:
            self._restart(index)
        elif roll < 84:
            indices = range(len(cluster.peers))
            cluster.partition(set(random.sample(indices, random.between(1, len(indices) // 2))))
            self.tally["partitions"] += 1
        elif roll < 90:
            cluster.heal()
        cluster.run_for(random.choice([0.02, 0.1, 0.5, 1]))

    def _place(self, peer: SimulatedPeer) -> None:
        raise NotImplementedError

    def _restart(self, index: int) -> None:
        self.cluster.restart(index)

    def _may_crash(self, index: int) -> bool:
        return True

    def _end_faults(self) -> None:
        self.cluster.heal()
        self.cluster.set_link(gb.sim.Link())
        for index in self.honest:
            if not self.cluster.peers[index].alive:
                self.cluster.restart(index)

    def _wait(
        self, is_done: Callable[[], bool], failure: str, *, within_s: int = FINAL_AFTER_S
    ) -> None:
        until_s = self.cluster.now + within_s
        while not is_done():
            assert self.cluster.now < until_s, failure
            self.cluster.run_for(0.1)


class WitnessScenario(FaultScenario):
    KINDS: tuple[type[Adversary], ...] = (LyingWitness, LyingWitness, LyingWitness, Equivocator)
    WITNESS_COUNTS: tuple[int, ...] = (4, 5, 7)

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        random = self.random
        count = random.choice(self.WITNESS_COUNTS)
        latency = 0.005, random.choice([0.02, 0.1])
        peers = count + random.below(2)
        link = gb.sim.Link(latency=latency, loss=random.choice([0, 0, 0.1, 0.4]))
        self.cluster = cluster = self._new_cluster(seed, peers, witnesses=count, link=link)
        # A witness that lost its votes abstains for two seals, and counts as faulty.
        self.may_lose_store = random.below(2) == 0
        byzantine = random.sample(range(count), (count - 1) // 3 - self.may_lose_store)
        for index in byzantine:
            self._turn_byzantine(index)
        self.honest = [index for index in range(len(cluster.peers)) if index not in byzantine]

    def _new_cluster(
        self, seed: int, peers: int, *, witnesses: int, link: gb.sim.Link
    ) -> gb.sim.Cluster:
        cluster = cluster_of(peers, seed=seed, witnesses=witnesses, link=link)
        cluster.on_step(VotesAgree())
        return cluster

    def _turn_byzantine(self, index: int) -> None:
        kind = self.random.choice(self.KINDS)
        kind(self.cluster, index).begin()
        self.tally[kind.__name__] += 1

    def _place(self, peer: SimulatedPeer) -> None:
        orders = [self._order(peer) for _ in range(self.random.between(1, 3))]
        self.cluster.submit_nowait(peer.index, orders)

    def _order(self, peer: SimulatedPeer) -> gb.Command:
        random = self.random
        market, side = random.choice(["ONE", "TWO"]), random.choice(["buy", "sell"])
        return limit(side, random.between(97, 103), random.between(1, 9), market)

    def _restart(self, index: int) -> None:
        is_lost = self._may_lose(index)
        self.cluster.restart(index, "lost" if is_lost else "kept")
        self.tally["lost stores"] += is_lost

    def _may_lose(self, index: int) -> bool:
        return self.may_lose_store and not self.tally["lost stores"]

    def end(self) -> None:
        """End all benign faults, and check convergence, correctness and finality."""
        self._end_faults()
        cluster = self.cluster
        cluster.run_until_converged(60)
        until_s = cluster.now + FINAL_AFTER_S
        while any(peer.replica.oldest_unsealed_ms() is not None for peer in cluster.correct_peers):
            assert cluster.now < until_s, "some entries are not final"
            cluster.run_for(0.05)
        cluster.run_until_converged(60)
        self.tally["seals"] += cluster.peers[self.honest[0]].replica.sealed.number
        self._judge()

    def _judge(self) -> None:
        self._await_history()
        judge(self.cluster)

    def _await_history(self) -> None:
        members = self.cluster.correct_peers
        self._wait(
            lambda: all(peer.replica.pruned_history.is_certified for peer in members),
            "a peer lacks the certified trade totals of its pruned history",
        )


def play_changing_scenario(seed: int) -> Counter[str]:
    """Like ``play_scenario``, but with frequent checkpoints, and changes of members and
    witnesses."""
    scenario = ChangingScenario(seed)
    scenario.run_steps(*STEPS)
    scenario.end()
    return scenario.tally


class ChangingScenario(WitnessScenario):
    """A scenario with membership changes, one at a time, that respect the fault threshold.

    A removed peer can still read an open network, but is locked out of a closed one.
    """

    KINDS = (FalseStates, FalseStates, FalseStates, LyingWitness, Equivocator)
    CLUSTER = gb.sim.Cluster
    MAX_PEERS = 10

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        indices = set(range(len(self.cluster.peers)))
        self.faulty = indices - set(self.honest)
        """The peers that are Byzantine or have lost their votes."""
        self.removed: set[int] = set()
        self.change: gb.MemberChange | None = None
        self.approved: set[int] = set()

    def _new_cluster(
        self, seed: int, peers: int, *, witnesses: int, link: gb.sim.Link
    ) -> gb.sim.Cluster:
        keys = [gb.Keypair.from_seed(bytes([seed % 251, index]) * 16) for index in range(40)]
        self.is_closed = self.random.below(2) == 0
        members = [key.peer_id for key in keys[:peers]] if self.is_closed else None
        markets = [gb.Market("ONE"), gb.Market("TWO")]
        genesis = gb.Genesis("changing", markets, members, witnesses=members)
        genesis = with_witness_terms(genesis, checkpoint_every=self.random.choice([4, 15, 60]))
        cluster = self.CLUSTER(
            genesis, peers=peers, seed=seed, witnesses=witnesses, link=link, keypairs=keys
        )
        watch(cluster)
        cluster.on_step(VotesAgree())
        cluster.run_for(0.5)
        return cluster

    # ---------------------------------------------------------------- steps

    def step(self) -> None:
        if self.random.below(4) == 0:
            if self.change is None:
                self.change = self._any_change()
            self._approve()
        super().step()

    def _any_change(self) -> gb.MemberChange | None:
        """Return a random membership change, or None if it leaves too few correct witnesses."""
        random, peers = self.random, self.cluster.peers
        old = random.choice([peer for peer in peers if peer.index not in self.removed]).peer_id
        kind = random.below(4)
        if kind == 0:
            change: gb.MemberChange = gb.Remove(old)
        elif len(peers) >= self.MAX_PEERS:
            return None
        else:
            new = self._join()
            is_witness = random.below(3) > 0
            change = gb.Admit(new, is_witness) if kind == 1 else gb.Replace(old, new)
        return change if self._is_safe(self._membership.changed(change)) else None

    def _join(self) -> PeerId:
        index = self.cluster.join()
        self.honest.append(index)
        self.tally["joined"] += 1
        return self.cluster.peers[index].peer_id

    @property
    def _membership(self) -> Membership:
        """The membership at the honest peer with the latest seal."""
        latest = max(self._up(), key=lambda peer: peer.replica.sealed.number, default=None)
        return Membership.of(self.cluster.genesis) if latest is None else latest.membership

    def _is_safe(self, membership: Membership) -> bool:
        witnesses = membership.witnesses
        faulty = [index for index in self.faulty if self._key(index) in witnesses]
        return len(witnesses) >= 3 and len(faulty) <= (len(witnesses) - 1) // 3

    def _key(self, index: int) -> PeerId:
        return self.cluster.peers[index].peer_id

    def _up(self) -> list[SimulatedPeer]:
        return [peer for index in self.honest if (peer := self.cluster.peers[index]).alive]

    def _approve(self) -> None:
        """Approve the pending change at each honest witness that has not approved it yet."""
        change = self.change
        if change is None:
            return
        for peer in self._up():
            membership, new = peer.membership, new_key(change)
            if new is not None and peer.replica.is_closed(new):
                self.change = None  # the new key lost its store and then forked its log
                self.approved.clear()
                return
            if membership.is_made(change, peer.replica.is_closed):
                self._note_made(change)
                return
            if peer.index not in self.approved:
                with suppress(gb.GossipbookError):
                    # A new or partitioned peer will eventually connect.
                    self.cluster.approve(peer.index, change, force=True)
                    self.approved.add(peer.index)

    def _note_made(self, change: gb.MemberChange) -> None:
        self.change = None
        self.approved.clear()
        self.tally[type(change).__name__] += 1
        match change:
            case gb.Remove(old) | gb.Replace(old, _):
                self.removed |= {peer.index for peer in self.cluster.peers if peer.peer_id == old}

    def _may_crash(self, index: int) -> bool:
        """Return whether the peer may crash, which requires that it has recovered its votes."""
        return without_mark(self.cluster.peers[index].store.votes_from) < NEVER

    def _may_lose(self, index: int) -> bool:
        """Return whether the peer can lose its store without exceeding the fault threshold, both
        before and after the pending membership change.
        """
        membership, self.faulty = self._membership, self.faulty | {index}
        changed = membership if self.change is None else membership.changed(self.change)
        may_lose = super()._may_lose(index) and all(map(self._is_safe, (membership, changed)))
        if may_lose:
            self.approved.discard(index)
        else:
            self.faulty -= {index}
        return may_lose

    # ---------------------------------------------------------------- final checks

    def end(self) -> None:
        """Complete the pending membership change, add a new peer, and judge the run."""
        self._end_faults()
        self._make_change()
        self.change = gb.Admit(self._join(), False)
        if self.is_closed:
            self._make_change()
        self._wait(
            lambda: all(
                peer.running.finality.checkpoints.unsigned_count == 0 for peer in self._members()
            ),
            "a checkpoint is not signed",
        )
        members = self._members()
        for peer in self._up():
            if peer not in members:
                self.cluster.leave(peer.index)
        self.honest = [peer.index for peer in members]
        for index in self.honest:
            if not self.cluster.peers[index].peers():  # it knew only non-members, which have left
                self.cluster.leave(index)
                self.cluster.restart(index)  # as an operator would, with new bootstrap addresses
        super().end()
        self.tally["checkpoints"] += len(members[0].running.finality.checkpoints.certificates) - 1
        self.tally["pruned"] += any(peer.replica.checkpoints[0].number > 0 for peer in members)
        self.tally["lies"] += sum(getattr(peer.cheat, "lies", 0) for peer in self.cluster.peers)

    def _members(self) -> list[SimulatedPeer]:
        """Return the running honest peers that may read the network."""
        membership = self._membership
        is_open = membership.members is None
        return [peer for peer in self._up() if is_open or peer.peer_id in membership.members]

    def _make_change(self) -> None:
        def is_made() -> bool:
            self._approve()
            return self.change is None

        self._wait(is_made, f"the change did not take effect: {self.change}")
