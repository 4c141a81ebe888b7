"""A witness with a lost store learns from which seal it may vote, and then skips that seal by state
sync. Meanwhile the witnesses stay, change, or change and change back.
"""

from collections import Counter
from collections.abc import Callable

from oracles.judge import judge, watch
from oracles.stores import VotesAgree
from support.lies import Club, trade_at

import gossipbook as gb
from gossipbook.randomness import SeededRandom
from gossipbook.replica.recovery_mark import is_marked_lost, without_mark
from gossipbook.replica.stored import NEVER

LINE = gb.Link(latency=(0.02, 0.02))


def play_seed(seed: int) -> Counter[str]:
    random = SeededRandom(seed)
    witnesses, quorum = random.choice([(3, "majority"), (4, "two-thirds"), (5, "two-thirds")])
    changes = random.below(3)
    play(seed, witnesses=witnesses, quorum=quorum, changes=changes, is_killed=random.below(2) == 0)
    return Counter(["scenarios", f"{changes} changes"])


def play(seed: int, *, witnesses: int, quorum: str, changes: int, is_killed: bool) -> None:
    """Raise AssertionError if the store ever has the checkpoint beside an unsafe bound, or if the
    witness does not vote again. With ``is_killed``, it is killed right after that write.
    """
    club = club_before_state_sync(seed, witnesses=witnesses, quorum=quorum, changes=changes)
    store = club.peers[0].store
    bound = club.peers[0].running.finality.vote_record.votes_from
    club.heal()
    step_until(club, lambda: store.checkpoint is not None and store.checkpoint.number > bound)
    after_checkpoint = store.checkpoint.number + 2
    if is_marked_lost(store.votes_from):
        # It was cut off before its log was confirmed, so only the process has a bound. That may
        # already come from new reports.
        assert club.peers[0].running.finality.vote_record.votes_from >= after_checkpoint
    else:
        assert without_mark(store.votes_from) == (NEVER if changes == 1 else after_checkpoint)
    if is_killed:
        club.crash(0)
        club.restart(0)
    step_until(club, lambda: not club.peers[0].running.finality.vote_record.has_lost_votes)
    club.crash(2)
    club.peers[1].place(trade_at(5), deadline=20)
    club.restart(2)
    club.run_until_converged(60)
    judge(club)


def club_before_state_sync(seed: int, *, witnesses: int, quorum: str, changes: int) -> Club:
    """Return a club whose witness 0 was cut off with a new bound, which the others have pruned."""
    club = Club(
        witnesses + 1, witnesses=witnesses, seed=seed, link=LINE, quorum=quorum, checkpoint_every=16
    )
    watch(club)
    club.on_step(VotesAgree())
    lost, *others = club.peers
    club.run_for(2)
    others[0].place(trade_at(10))
    club.run_for(1)
    club.lose_store(lost.index)
    step_until(club, lambda: lost.running.finality.vote_record.votes_from < NEVER)
    club.partition({lost.index})
    club.run_for(5)
    bound = lost.running.finality.vote_record.votes_from
    while any(peer.replica.checkpoints[0].number <= bound for peer in others):
        others[0].place(trade_at(10) * 16)
    standby = others[-1].peer_id
    for change in [gb.Admit(standby, witness=True), gb.Demote(standby)][:changes]:
        for peer in others:
            if peer.peer_id in peer.membership.witnesses:
                club.approve(peer.index, change, force=True)
        club.run_for(5)
        assert (standby in others[0].membership.witnesses) == isinstance(change, gb.Admit)
    return club


def step_until(club: Club, condition: Callable[[], bool]) -> None:
    deadline_s = club.now + 60
    while not condition():
        assert club.now < deadline_s, "the condition has not held within a minute"
        club.step()
