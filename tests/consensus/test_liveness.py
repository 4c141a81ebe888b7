"""A witness that tells its vote late cannot end the agreement."""

from dataclasses import dataclass

from gossipbook.consensus.voting import Sealing
from gossipbook.identity import Keypair
from gossipbook.log.entry import EntryId
from gossipbook.log.seal import ACCEPT, NO_SEAL, SKIP, Seal, SealedLog, Vote

NETWORK_ID = b"n" * 32
PATIENCE_US = 600_000
WITNESSES = sorted(Keypair.from_seed(bytes([number]) * 32).peer_id for number in range(1, 5))
LIAR = WITNESSES[3]


def seal_over(author: int, time_ms: int) -> Seal:
    log = SealedLog(WITNESSES[author], 1, EntryId(b"x" * 32))
    return Seal.make(NETWORK_ID, 1, NO_SEAL, time_ms, [log])


BRANCH, PLAIN = seal_over(3, 1), seal_over(0, 2)


@dataclass
class ForkedHistory:
    """The liar's log has two branches. Some witnesses have the one that ``BRANCH`` covers, and
    nobody can get it any more once the fork is known."""

    has_branch: bool
    knows_fork: bool = False

    def draft(self) -> Seal:
        return BRANCH if self.has_branch and not self.knows_fork else PLAIN

    def might_propose(self, seal: Seal) -> bool:
        return seal is PLAIN or (self.has_branch and not self.knows_fork)

    def is_outdated(self, seal: Seal) -> bool:
        return False


def test_an_accept_vote_that_a_liar_holds_back_does_not_end_sealing() -> None:
    histories = [ForkedHistory(True), ForkedHistory(True), ForkedHistory(False)]
    honest = [
        Sealing(witness, history, PATIENCE_US)
        for witness, history in zip(WITNESSES, histories, strict=False)
    ]
    for sealing in honest:
        sealing.begin(1, WITNESSES, 3)
        sealing.seals = {seal.id: seal for seal in (BRANCH, PLAIN)}
    talk(honest, 0)
    assert all(len(s.votes[1][0, ACCEPT, BRANCH.id]) == 2 for s in honest), "one vote is missing"
    for history in histories:
        history.knows_fork = True
    skips = [sealing.next_vote(PATIENCE_US) for sealing in honest]
    assert all(vote is not None and vote.kind == SKIP for vote in skips)
    for sealing in honest:
        sealing.count([Vote(1, 0, ACCEPT, BRANCH.id, LIAR)])
        sealing.count(vote for vote in skips if vote is not None)
    for turn in range(2, 12):
        talk(honest, turn * 4 * PATIENCE_US)
    assert [sealing.decided() is not None for sealing in honest] == [True] * 3


def talk(witnesses: list[Sealing], now_us: int) -> None:
    """Everybody votes as long as the rules allow, and hears every vote."""
    while votes := [vote for s in witnesses if (vote := s.next_vote(now_us)) is not None]:
        for sealing in witnesses:
            sealing.count(votes)
