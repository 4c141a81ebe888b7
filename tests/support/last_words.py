"""What must hold at any moment: with enough last words a network goes on, and nothing is missing
that any peer was told is final."""

from __future__ import annotations

from contextlib import suppress

from support.witness_stories import STEPS, ChangingStory, WitnessStory

from gossipbook.continuation.last_word import LastWord, words_needed
from gossipbook.continuation.migration import last_word_in, replica_of
from gossipbook.continuation.state import end_by_words
from gossipbook.errors import UsageError
from gossipbook.identity import short
from gossipbook.randomness import SeededRandom
from gossipbook.replica.membership import Membership
from gossipbook.replica.stored import NEVER
from gossipbook.sim.cluster import Cluster
from gossipbook.sim.simulated_peer import SimulatedPeer

GROUPS_A_STEP = 4


def play_with_last_words(seed: int) -> int:
    """Play a story of witnesses, and see at each step whether a few of them could continue the
    network if all others were lost. Returns how many groups were looked at."""
    kind = (WitnessStory, ChangingStory)[seed % 2]
    story, told, count = kind(seed), ToldFinal(), 0
    story.cluster.on_step(told)
    random = story.random.child("last words")
    for _ in range(story.random.between(*STEPS)):
        story.step()
        count += told.check_words(story.cluster, random, groups=GROUPS_A_STEP)
    return count


class ToldFinal:
    """The seals that any correct peer has told its user are final, for ``Cluster.on_step``."""

    def __init__(self) -> None:
        self.ids: dict[int, bytes] = {}
        self._deciders: dict[int, Membership] = {}  # on what comes after each seal

    def __call__(self, cluster: Cluster) -> None:
        latest = max(self.ids, default=-1)
        for peer in cluster.correct_peers:
            sealed = peer.replica.sealed
            if sealed.number > latest:
                latest, self.ids[sealed.number] = sealed.number, sealed.id
                self._deciders[latest] = sealed.membership

    def check_words(self, cluster: Cluster, random: SeededRandom, *, groups: int) -> int:
        """Each of some groups of witnesses, as small as may be, can continue the network. Returns
        how many groups there were."""
        words: dict[int, LastWord] = {}
        for peer in cluster.peers:
            # One that lost its store before the first seal takes itself for new, and votes again.
            has_all = not peer.rolled_back or peer.store.votes_from > 1
            if peer.correct and has_all and peer.store.votes_from < NEVER:
                with suppress(UsageError):  # it is no witness, or does not remember enough
                    words[peer.index] = last_word_in(cluster.genesis, peer.store, peer.peer_id)
        latest, found = max(self.ids, default=0), 0
        deciders = [self._deciders.get(number) for number in (latest - 1, latest) if number >= 0]
        for _ in range(groups if None not in deciders else 0):
            group: list[SimulatedPeer] = []
            for index in random.sample(list(words), len(words)):
                if not _are_enough(group, deciders):
                    group.append(cluster.peers[index])
            if _are_enough(group, deciders):
                found += 1
                self._check_group(cluster, group, words)
        return found

    def _check_group(
        self, cluster: Cluster, group: list[SimulatedPeer], words: dict[int, LastWord]
    ) -> None:
        """Make the next network with the first store, or as the error says. ``words``: all that can
        be had."""
        errors: dict[SimulatedPeer, str] = {}
        named = [group[0]]
        while True:
            assert named, f"no way out for {group}: {errors}"
            maker = named.pop()
            replica = replica_of(cluster.genesis, maker.store, maker.peer_id)
            try:
                end = end_by_words(replica, maker.store, [words[peer.index] for peer in group])
                break
            except UsageError as error:
                errors[maker] = str(error)
            if "last words are needed" in errors[maker]:
                # A seal that may be final changes who decides on the next.
                more = [peer for peer in cluster.peers if short(peer.peer_id) in errors[maker]]
                more = [peer for peer in more if peer.index in words and peer not in group]
                if more:
                    self._check_group(cluster, [*group, more[0]], words)
                return
            named += [
                peer
                for peer in group
                if short(peer.peer_id) in errors[maker] and peer not in (*errors, *named)
            ]
        latest = max(self.ids)
        found = {final.seal.number: final.seal.id for final in replica.seals}
        found[replica.checkpoints[0].number] = replica.checkpoints[0].state(cluster.genesis).seal_id
        assert end.number >= latest, f"{group} lose seal {latest}, and end with {end.number}"
        assert found.get(latest) == self.ids[latest], f"{group} have another seal {latest}"


def _are_enough(group: list[SimulatedPeer], deciders: list[Membership]) -> bool:
    """Whether one of them is in every quorum."""
    keys = {peer.peer_id for peer in group}
    return all(
        len(keys & set(membership.witnesses)) >= words_needed(membership) for membership in deciders
    )
