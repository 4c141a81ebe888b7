"""Checks the continuation invariant: at any moment, the last words (signed final vote states) of
enough witnesses can continue the network without losing a seal that any peer reported as final.
"""

from collections import Counter
from contextlib import suppress

from campaigns.simulated.witnesses import STEPS, ChangingScenario, WitnessScenario
from oracles.exemptions import (
    UNCONVERGED,
)
from oracles.judge import judge

from gossipbook.errors import UsageError
from gossipbook.finality.continuation.last_word import LastWord, last_words_needed
from gossipbook.finality.continuation.migration import last_word_in, replica_of
from gossipbook.finality.continuation.state import end_by_last_words
from gossipbook.identity import short
from gossipbook.randomness import SeededRandom
from gossipbook.replica.membership import Membership
from gossipbook.replica.stored import NEVER
from gossipbook.sim.cluster import Cluster
from gossipbook.sim.simulated_peer import SimulatedPeer

GROUPS_PER_STEP = 4


def play_with_last_words(seed: int) -> Counter[str]:
    """Run a witness scenario, and check after each step that small groups of witnesses could
    continue the network if all others were lost.
    """
    kind = (WitnessScenario, ChangingScenario)[seed % 2]
    scenario, reported, count = kind(seed), ReportedSeals(), 0
    scenario.cluster.on_step(reported)
    random = scenario.random.child("last words")
    for _ in range(scenario.random.between(*STEPS)):
        scenario.step()
        count += reported.check_last_words(scenario.cluster, random, groups=GROUPS_PER_STEP)
    judge(scenario.cluster, UNCONVERGED)
    return Counter(groups=count)


class ReportedSeals:
    """A ``Cluster.on_step`` hook that records the seals that any correct peer reported as final."""

    def __init__(self) -> None:
        self.ids: dict[int, bytes] = {}
        self._deciders: dict[int, Membership] = {}  # by seal: the membership that decides the next

    def __call__(self, cluster: Cluster) -> None:
        latest = max(self.ids, default=-1)
        for peer in cluster.correct_peers:
            sealed = peer.replica.sealed
            if sealed.number > latest:
                latest, self.ids[sealed.number] = sealed.number, sealed.id
                self._deciders[latest] = sealed.membership

    def check_last_words(self, cluster: Cluster, random: SeededRandom, *, groups: int) -> int:
        """Check that up to ``groups`` minimal random groups of witnesses can each continue the
        network. Return the number of groups checked.
        """
        words: dict[int, LastWord] = {}
        for peer in cluster.peers:
            # A witness that lost its store before the first seal looks new, and votes again.
            has_all_votes = not peer.rolled_back or peer.store.votes_from > 1
            if peer.correct and has_all_votes and peer.store.votes_from < NEVER:
                with suppress(UsageError):  # not a witness, or its store lacks votes
                    words[peer.index] = last_word_in(cluster.genesis, peer.store, peer.peer_id)
        latest, found = max(self.ids, default=0), 0
        deciders = [self._deciders.get(number) for number in (latest - 1, latest) if number >= 0]
        for _ in range(groups if None not in deciders else 0):
            group: list[SimulatedPeer] = []
            for index in random.sample(list(words), len(words)):
                if not _intersects_every_quorum(group, deciders):
                    group.append(cluster.peers[index])
            if _intersects_every_quorum(group, deciders):
                found += 1
                self._check_group(cluster, group, words)
        return found

    def _check_group(
        self, cluster: Cluster, group: list[SimulatedPeer], words: dict[int, LastWord]
    ) -> None:
        """Continue the network from the first peer's store, following the remedy in any error.
        ``words`` holds all available last words.
        """
        errors: dict[SimulatedPeer, str] = {}
        candidates = [group[0]]
        while True:
            assert candidates, f"no peer of {group} can continue the network: {errors}"
            maker = candidates.pop()
            replica = replica_of(cluster.genesis, maker.store, maker.peer_id)
            try:
                end = end_by_last_words(replica, maker.store, [words[peer.index] for peer in group])
                break
            except UsageError as error:
                errors[maker] = str(error)
            if "last words are needed" in errors[maker]:
                # A possibly final seal changes the witness set for the next seal.
                more = [peer for peer in cluster.peers if short(peer.peer_id) in errors[maker]]
                more = [peer for peer in more if peer.index in words and peer not in group]
                if more:
                    self._check_group(cluster, [*group, more[0]], words)
                return
            candidates += [
                peer
                for peer in group
                if short(peer.peer_id) in errors[maker] and peer not in (*errors, *candidates)
            ]
        latest = max(self.ids)
        found = {final.seal.number: final.seal.id for final in replica.seals}
        found[replica.checkpoints[0].number] = replica.checkpoints[0].state(cluster.genesis).seal_id
        assert end.number >= latest, f"{group} lose seal {latest}, and end with {end.number}"
        assert found.get(latest) == self.ids[latest], f"{group} have a conflicting seal {latest}"


def _intersects_every_quorum(group: list[SimulatedPeer], deciders: list[Membership]) -> bool:
    """Return whether the group shares a witness with every quorum of each witness set."""
    keys = {peer.peer_id for peer in group}
    return all(
        len(keys & set(membership.witnesses)) >= last_words_needed(membership)
        for membership in deciders
    )
