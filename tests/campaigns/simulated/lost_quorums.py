"""Two or three founding witnesses all lose their stores, and only a member on a slow line has the
final seals. They must fetch those, despite restarts, a broken line and a member that lies.
"""

from collections import Counter
from dataclasses import dataclass

from oracles.judge import judge, watch
from support.lies import Club, trade_at

import gossipbook as gb
from gossipbook.gossip.anti_entropy import Compare
from gossipbook.randomness import SeededRandom

NEAR = gb.Link(latency=(0.001, 0.002))
NARROW = gb.Link(latency=(0.03, 0.04), bandwidth=16_000)
FAR = gb.Link(latency=(0.3, 0.3))
LOSSY = gb.Link(latency=(0.03, 0.04), bandwidth=32_000, loss=0.03)


@dataclass(frozen=True)
class Story:
    seed: int = 1
    founders: int = 2
    trades: int = 400
    line: gb.Link = NARROW
    checkpoint_every: int = 10_000
    reaches_all: bool = True
    """Whether the member reaches all founders, or at first only one."""
    is_promoted: bool = False
    """Whether the last seals have made the member a witness."""
    is_listed: bool = True
    """Whether the genesis lists the member. If not, only the last seals have admitted it."""
    has_liar: bool = False
    """Whether another member claims seals that do not exist."""
    mishaps: tuple[str, ...] = ()


def play_seed(seed: int) -> Counter[str]:
    random = SeededRandom(seed)
    story = Story(
        seed=seed,
        founders=random.choice([2, 3]),
        trades=random.choice([100, 250, 400]),
        line=random.choice([NARROW, FAR, LOSSY]),
        checkpoint_every=random.choice([200, 10_000, 10_000]),
        reaches_all=random.below(2) == 0,
        is_promoted=random.below(3) == 0,
        has_liar=random.below(3) == 0,
        mishaps=tuple(random.choice([*MISHAPS]) for _ in range(random.below(3))),
    )
    play(story)
    return Counter(["scenarios", *story.mishaps])


def play(story: Story) -> None:
    """Raise AssertionError if a seal becomes final twice, or finality does not resume."""
    founders, member = range(story.founders), story.founders
    club = _club_with_history(story)
    final = club.peers[member].finality.seal
    liars = range(member + 1, len(club.peers))
    for index in founders:
        club.crash(index)
    club.set_link(lambda *ends: story.line if member in ends else NEAR)
    _connect(club, story)
    club.run_for(1)
    for index in (*founders, *liars):
        club.restart(index, store="lost", rejoin=True)
    for index in liars:
        club.lie(index, Compare, lambda compare, _: compare._replace(seal_number=100_000))
    for mishap in story.mishaps:
        club.run_for(2)
        MISHAPS[mishap](club, story)

    def have_all_seals() -> bool:
        return all(club.peers[index].finality.seal >= final for index in founders)

    assert club.seconds_until(have_all_seals, at_most=120) is not None, story
    for index in founders:
        votes_from = club.peers[index].running.finality.vote_record.votes_from
        assert votes_from > final, f"peer {index} takes its votes for complete in {story}"
    club.heal()
    club.set_link(NEAR)
    assert club.seconds_until(lambda: club.can_sign(member), at_most=10) is not None, story
    if len(club.peers[member].membership.witnesses) < 4:  # of four, too few could report
        club.peers[member].place(trade_at(5), deadline=40)
    club.run_until_converged(60)
    judge(club)


def _club_with_history(story: Story) -> Club:
    peers = story.founders + (2 if story.has_liar else 1)
    club = Club(
        peers,
        witnesses=story.founders,
        members=peers if story.is_listed else story.founders,
        seed=story.seed,
        link=NEAR,
        checkpoint_every=story.checkpoint_every,
    )
    member = club.peers[story.founders]
    if story.has_liar:
        club.crash(peers - 1)
    club.run_for(2)
    trader = member if story.is_listed else club.peers[0]
    for count in range(story.trades):
        trader.place(trade_at(10 + count))
    if story.is_promoted or not story.is_listed:
        for index in range(story.founders):
            club.approve(index, gb.Admit(member.peer_id, witness=story.is_promoted), force=True)
    club.run_for(1)
    club.run_until_converged(60)
    watch(club)
    return club


def _connect(club: Club, story: Story) -> None:
    member = story.founders
    if story.reaches_all:
        club.heal()
    else:
        club.partition({0, member}, set(range(len(club.peers))) - {member})


def _restart_one(club: Club, story: Story) -> None:
    club.crash(0)
    club.restart(0, rejoin=True)


def _restart_all(club: Club, story: Story) -> None:
    for index in range(story.founders):
        club.crash(index)
    for index in range(story.founders):
        club.restart(index, rejoin=True)


def _restart_all_offline(club: Club, story: Story) -> None:
    """The founders restart once they have a seal, and find the member only 8 s later."""
    first = club.peers[0]
    assert club.seconds_until(lambda: first.finality.seal > 0, at_most=60) is not None, story
    club.partition({story.founders})
    _restart_all(club, story)
    club.run_for(8)
    _connect(club, story)


def _restart_member(club: Club, story: Story) -> None:
    club.leave(story.founders)
    club.run_for(8)
    club.restart(story.founders)


MISHAPS = {
    "one restarts": _restart_one,
    "all restart": _restart_all,
    "all restart without the member": _restart_all_offline,
    "the member restarts": _restart_member,
}
