"""Consensus liveness: a Byzantine witness cannot cause a deadlock by delaying its vote."""

from dataclasses import dataclass

from gossipbook.finality.consensus.voting import VotingState
from gossipbook.identity import Keypair
from gossipbook.log.entry import EntryId
from gossipbook.log.seal import ACCEPT, NO_SEAL, SKIP, Seal, SealedLog, Vote

NETWORK_ID = b"n" * 32
VIEW_TIMEOUT_US = 600_000
WITNESSES = sorted(Keypair.from_seed(bytes([number]) * 32).peer_id for number in range(1, 5))
BYZANTINE = WITNESSES[3]


def seal_over(author: int, time_ms: int) -> Seal:
    log = SealedLog(WITNESSES[author], 1, EntryId(b"x" * 32))
    return Seal.make(NETWORK_ID, 1, NO_SEAL, time_ms, [log])


BRANCH, PLAIN = seal_over(3, 1), seal_over(0, 2)


@dataclass
class ForkedHistory:
    """A history in which the Byzantine witness has forked its log.

    Some witnesses hold the branch that ``BRANCH`` covers. Once the fork is detected, the others can
    no longer fetch that branch.
    """

    has_branch: bool
    knows_fork: bool = False

    def draft(self) -> Seal:
        return BRANCH if self.has_branch and not self.knows_fork else PLAIN

    def might_propose(self, seal: Seal) -> bool:
        return seal is PLAIN or (self.has_branch and not self.knows_fork)

    def is_outdated(self, seal: Seal) -> bool:
        return False


def test_withheld_accept_vote_does_not_deadlock_consensus() -> None:
    histories = [ForkedHistory(True), ForkedHistory(True), ForkedHistory(False)]
    honest = [
        VotingState(witness, history, VIEW_TIMEOUT_US)
        for witness, history in zip(WITNESSES, histories, strict=False)
    ]
    for voter in honest:
        voter.begin(1, WITNESSES, 3)
        voter.seals = {seal.id: seal for seal in (BRANCH, PLAIN)}
    exchange_votes(honest, 0)
    assert all(len(voter.votes[1][0, ACCEPT, BRANCH.id]) == 2 for voter in honest), (
        "one vote is missing"
    )
    for history in histories:
        history.knows_fork = True
    skips = [voter.next_vote(VIEW_TIMEOUT_US) for voter in honest]
    assert all(vote is not None and vote.kind == SKIP for vote in skips)
    for voter in honest:
        voter.count([Vote(1, 0, ACCEPT, BRANCH.id, BYZANTINE)])
        voter.count(vote for vote in skips if vote is not None)
    for turn in range(2, 12):
        exchange_votes(honest, turn * 4 * VIEW_TIMEOUT_US)
    assert [voter.decided() is not None for voter in honest] == [True] * 3


def exchange_votes(witnesses: list[VotingState], now_us: int) -> None:
    """Cast votes and deliver them to every witness, until no witness has a vote to cast."""
    while votes := [vote for voter in witnesses if (vote := voter.next_vote(now_us)) is not None]:
        for voter in witnesses:
            voter.count(votes)
