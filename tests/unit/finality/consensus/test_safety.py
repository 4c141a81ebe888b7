"""A model checker for consensus on one seal in a small network, run on the real ``VotingState``
class.

A state consists of each witness's view and the votes that it has cast. Messages are not modelled,
because no rule depends on the absence of a vote. A delayed, duplicated or lost message only means
that a step is taken later or never. At any moment a witness may have received any subset of the
votes, may time out, and may crash and restart. ``VotingState.next_vote`` supplies its next step.

``search`` explores every reachable state, and checks for three violations:

- *conflicting finals*: two seals each have a quorum of "final" votes;
- *deadlock* (``checks_liveness``): no seal becomes final, although from now on the correct
  witnesses exchange all votes and the faulty one is silent;
- *missed final seal* (``last_words``): that many witnesses sign their final vote states (last
  words), and the highest-ranked state does not identify the final seal.

A *Byzantine* witness casts every possible vote and sends each to any subset of the others. A
*crash-stop* witness is correct until it halts; its last votes reach only some of the others.
"""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field, replace
from functools import cache, reduce
from itertools import combinations
from operator import or_
from typing import Any, NamedTuple

import pytest
from support.repetition import distinct

from gossipbook.finality.consensus.voting import VotingState
from gossipbook.finality.continuation.last_word import LastWord, latest_final
from gossipbook.identity import PeerId
from gossipbook.log.seal import ACCEPT, FINAL, NO_SEAL, SKIP, Seal, SealId, Vote

NUMBER = 1
NETWORK = bytes(32)
VIEW_TIMEOUT_US = 1_000
A, B, LATER = (Seal.make(NETWORK, NUMBER, NO_SEAL, time_ms, ()) for time_ms in range(3))
SEALS = {seal.id: seal for seal in (A, B, LATER)}
KINDS = ((ACCEPT, A.id), (ACCEPT, B.id), (FINAL, A.id), (FINAL, B.id), (SKIP, NO_SEAL))
VOTES_IN_VIEW = len(KINDS)


class WitnessState(NamedTuple):
    """One witness's state in the model. Its votes are bit sets, with ``VOTES_IN_VIEW`` bits per
    view in the order of ``KINDS``.
    """

    view: int = 0
    persisted: int = 0  # its own votes that are on disk
    cast: int = 0  # its own votes that others may have received
    held: int = 0  # votes received from the faulty witness; only for liveness checks


State = tuple[WitnessState, ...]


class VoteGroup(NamedTuple):
    """Votes that may arrive together. ``by_faulty`` is the subset that comes from the faulty
    witness.
    """

    view: int
    kind: int
    value: SealId
    voters: tuple[int, ...]
    by_faulty: int


@dataclass
class StubHistory:
    """A history that proposes ``seal``, and accepts every proposal that is not in ``rejected``."""

    seal: Seal
    rejected: tuple[Seal, ...] = ()

    def draft(self) -> Seal | None:
        return self.seal

    def holds(self, seal: Seal) -> bool:
        return True

    def might_propose(self, seal: Seal) -> bool:
        return seal not in self.rejected

    def is_outdated(self, seal: Seal) -> bool:
        return seal in self.rejected


@dataclass(frozen=True)
class Network:
    """The model's parameters. ``views`` limits how many views are searched. The leader of a view is
    witness ``(1 + view) % count``.
    """

    count: int = 4
    quorum: int = 3
    views: int = 2
    byzantine: int | None = None
    crash_stop: int | None = None
    checks_liveness: bool = False
    last_words: int = 0
    restarted: Callable[[WitnessState], WitnessState] | None = None
    """Maps a witness's state to its state after a restart. None disables restarts."""
    step_cache: dict[Any, set[tuple[int, int, int]]] = field(default_factory=dict, compare=False)

    @property
    def faulty(self) -> int | None:
        return self.byzantine if self.crash_stop is None else self.crash_stop


@cache
def witness_ids(count: int) -> tuple[PeerId, ...]:
    return tuple(PeerId(bytes([index]) * 32) for index in range(count))


@cache
def bit(view: int, kind: int, value: SealId) -> int:
    return 1 << (VOTES_IN_VIEW * view + KINDS.index((kind, value)))


@cache
def votes_of(name: PeerId, bits: int) -> list[Vote]:
    return [
        Vote(NUMBER, at // VOTES_IN_VIEW, *KINDS[at % VOTES_IN_VIEW], name)
        for at in range(bits.bit_length())
        if bits >> at & 1
    ]


def voter_of(
    network: Network, witness: int, local: WitnessState, history: StubHistory
) -> VotingState:
    """Return the real voting state that corresponds to a witness's model state."""
    voter = VotingState(witness_ids(network.count)[witness], history, VIEW_TIMEOUT_US)
    voter.begin(NUMBER, witness_ids(network.count), network.quorum)
    voter.view, voter.since_us, voter.seals = local.view, 0, dict(SEALS)
    for vote in votes_of(voter.own_id, local.persisted):
        voter.signed[vote[:3]] = vote.value
    return voter


# ---------------------------------------------------------------- transitions


def sent_by_faulty(network: Network, state: State) -> int:
    """Return the votes that the faulty witness may have sent."""
    if network.byzantine is not None:
        return (1 << VOTES_IN_VIEW * network.views) - 1
    return state[network.crash_stop].cast if network.crash_stop is not None else 0


def receivable_groups(network: Network, state: State, witness: int) -> Iterator[VoteGroup]:
    """Yield the certificates and proposals that a witness can receive. Other votes cannot affect
    its behaviour.
    """
    faulty, by_faulty = network.faulty, sent_by_faulty(network, state)
    view = state[witness].view
    leader = (NUMBER + view) % network.count
    sent = reduce(or_, [local.cast for local in state], by_faulty)
    for at in range(view + 1):
        for kind, value in KINDS:
            if not (vote := bit(at, kind, value)) & sent:
                continue
            voters = [i for i, local in enumerate(state) if i != faulty and local.cast & vote]
            needs_faulty = 0
            if witness == faulty and state[witness].cast & vote:
                voters.append(witness)
            elif len(voters) < network.quorum and by_faulty & vote and faulty is not None:
                voters, needs_faulty = [*voters, faulty], vote
            if kind != FINAL and len(voters) >= network.quorum:
                yield VoteGroup(at, kind, value, tuple(voters[-network.quorum :]), needs_faulty)
            if kind == ACCEPT and at == view and leader != witness:
                proposed = by_faulty if leader == faulty else state[leader].cast
                if proposed & vote:
                    yield VoteGroup(at, kind, value, (leader,), vote if leader == faulty else 0)


def steps_of(
    network: Network, witness: int, local: WitnessState, groups: tuple[VoteGroup, ...]
) -> set[Any]:
    """Return every step that a witness can take, as (its view, the vote that it casts or 0, the
    votes that it received from the faulty witness).
    """
    key = (
        witness,
        local.view,
        local.persisted,
        tuple((*group[:3], len(group.voters), group.by_faulty) for group in groups),
    )
    if key not in network.step_cache:
        network.step_cache[key] = {
            answer
            for size in range(len(groups) + 1)
            for received in combinations(groups, size)
            for now_us in (0, VIEW_TIMEOUT_US << 8)
            for seal in ((A, B) if (witness - NUMBER - local.view) % network.count < 2 else (A,))
            if (answer := step(network, witness, local, received, now_us, StubHistory(seal)))
        }
    return network.step_cache[key]


def step(
    network: Network,
    witness: int,
    local: WitnessState,
    received: Iterable[VoteGroup],
    now_us: int,
    history: StubHistory,
) -> tuple[int, int, int] | None:
    voter, held = voter_of(network, witness, local, history), 0
    for view, kind, value, voters, by_faulty in received:
        held |= by_faulty
        voter.count(Vote(NUMBER, view, kind, value, voter.witnesses[i]) for i in voters)
    vote = voter.next_vote(now_us)
    if voter.view >= network.views:
        return None
    return voter.view, 0 if vote is None else bit(*vote[1:4]), held


def next_states(network: Network, state: State) -> Iterator[State]:
    for witness, local in enumerate(state):
        if witness == network.byzantine:
            continue
        groups = tuple(receivable_groups(network, state, witness))
        for view, vote, held in steps_of(network, witness, local, groups):
            if not network.checks_liveness:
                held = 0
            changed = WitnessState(
                view, local.persisted | vote, local.cast | vote, local.held | held
            )
            if changed != local:
                yield (*state[:witness], changed, *state[witness + 1 :])
        if network.restarted is not None and witness != network.crash_stop and local.cast:
            yield (*state[:witness], network.restarted(local), *state[witness + 1 :])


def restart_correctly(local: WitnessState) -> WitnessState:
    """Return the state after a restart: each "final" vote was persisted with its certificate."""
    finals = local.persisted & ALL_FINALS
    return WitnessState(0, local.persisted, local.cast, local.held & finals >> 2)


ALL_FOR_A = sum(0b00101 << VOTES_IN_VIEW * view for view in range(8))
ALL_FINALS = sum(0b01100 << VOTES_IN_VIEW * view for view in range(8))

# ---------------------------------------------------------------- violations


def has_conflicting_finals(network: Network, state: State) -> bool:
    """Return whether two seals are final. The Byzantine witness counts towards both quorums."""
    has_byzantine = network.byzantine is not None

    def is_final(value: SealId) -> bool:
        return any(
            sum(bool(local.cast & bit(view, FINAL, value)) for local in state) + has_byzantine
            >= network.quorum
            for view in range(network.views)
        )

    return is_final(A.id) and is_final(B.id)


def misses_final_seal(network: Network, state: State) -> bool:
    """Return whether the last words (signed final vote states) of some ``network.last_words``
    witnesses fail to identify the final seal.
    """
    final = {
        value
        for view in range(network.views)
        for value in (A.id, B.id)
        if sum(bool(local.cast & bit(view, FINAL, value)) for local in state) >= network.quorum
    }
    if not final:
        return False
    last_words = [
        latest_final(
            votes_of(name, local.persisted), LastWord(name, NUMBER - 1, NO_SEAL, 0, NO_SEAL)
        )
        for name, local in zip(witness_ids(network.count), state, strict=True)
    ]
    return any(
        {max(subset, key=lambda word: word.rank).value} != final
        for subset in combinations(last_words, network.last_words)
    )


def is_deadlocked(network: Network, state: State) -> bool:
    """Return whether no seal becomes final although the remaining witnesses exchange all votes.

    The witnesses reject the earlier proposals as outdated, except those that a quorum accepted.
    """
    remaining = [witness for witness in range(network.count) if witness != network.faulty]
    all_votes: list[Vote] = []
    voters = []
    for witness in remaining:
        voter = voter_of(network, witness, state[witness], StubHistory(LATER, rejected=(A, B)))
        own = [*votes_of(voter.own_id, state[witness].cast)]
        if network.faulty is not None:
            own += votes_of(voter.witnesses[network.faulty], state[witness].held)
        voter.count(own)
        all_votes += own
        voters.append(voter)
    now_us = 0
    for _ in range(100):
        for voter in voters:
            voter.count(all_votes)
        if any(voter.decided() for voter in voters):
            return False
        votes = [vote for voter in voters if (vote := voter.next_vote(now_us))]
        all_votes += votes
        now_us += 0 if votes else VIEW_TIMEOUT_US
    return True


# ---------------------------------------------------------------- the search


def canonical(state: State) -> State:
    """Return the canonical form of a state under swapping the two seals (symmetry reduction)."""
    return min(state, tuple(map(with_seals_swapped, state)))


@cache
def with_seals_swapped(local: WitnessState) -> WitnessState:
    def swapped(bits: int) -> int:
        return bits & ~(ALL_FOR_A * 3) | (bits & ALL_FOR_A) << 1 | bits >> 1 & ALL_FOR_A

    return WitnessState(local.view, *map(swapped, local[1:]))


class Found(NamedTuple):
    violation: str
    state_count: int


def search(network: Network, *, at_most: int = 10_000_000) -> Found:
    """Search depth-first for a violation, in at most ``at_most`` states."""
    start: State = (WitnessState(),) * network.count
    seen, waiting = {start}, [start]
    while waiting and len(seen) < at_most:
        state = waiting.pop()
        if has_conflicting_finals(network, state):
            return Found("conflicting finals", len(seen))
        if network.last_words and misses_final_seal(network, state):
            return Found("missed final seal", len(seen))
        if network.checks_liveness and is_deadlocked(network, state):
            return Found("deadlock", len(seen))
        for new in map(canonical, next_states(network, state)):
            if new not in seen:
                seen.add(new)
                waiting.append(new)
    return Found("nothing", len(seen))


THREE = Network(count=3, quorum=2, restarted=restart_correctly)
LIVENESS_CASES = {
    "Byzantine leader": Network(views=1, byzantine=1, checks_liveness=True),
    "Byzantine voter": Network(
        views=1, byzantine=0, checks_liveness=True, restarted=restart_correctly
    ),
    "leader halts": Network(
        views=1, crash_stop=1, checks_liveness=True, restarted=restart_correctly
    ),
    "2 of 3 remain": Network(
        count=3, quorum=2, views=1, crash_stop=1, checks_liveness=True, restarted=restart_correctly
    ),
}


@pytest.mark.long
@pytest.mark.parametrize("name", LIVENESS_CASES)
def test_view_with_faulty_witness_causes_no_deadlock(name: str) -> None:
    assert search(LIVENESS_CASES[name]).violation == "nothing"


@pytest.mark.long
@pytest.mark.parametrize(
    "network",
    [
        pytest.param(
            Network(byzantine=0, restarted=restart_correctly),
            id="Byzantine witness leads no view, and the others restart",
            marks=pytest.mark.release,
        ),
        pytest.param(
            Network(byzantine=1),
            id="Byzantine witness leads the first view",
            marks=pytest.mark.release,
        ),
        pytest.param(
            Network(byzantine=2),
            id="Byzantine witness leads the second view",
            marks=pytest.mark.release,
        ),
        pytest.param(replace(THREE, last_words=2), id="2 of 3 decide, and all restart"),
    ],
)
def test_no_interleaving_of_two_views_finalizes_conflicting_seals(network: Network) -> None:
    found = search(network)
    assert found.violation == "nothing"
    assert found.state_count > 5_000


@pytest.mark.long
@pytest.mark.parametrize(
    "network",
    [
        pytest.param(
            Network(last_words=2), id="3 of 4 decide", marks=[pytest.mark.long, pytest.mark.release]
        ),
        pytest.param(Network(count=3, quorum=3, last_words=1), id="all decide"),
    ],
)
def test_last_words_identify_final_seal(network: Network) -> None:
    assert network.last_words == network.count - network.quorum + 1
    found = search(network)
    assert found.violation == "nothing"
    assert found.state_count > 100


# ---------------------------------------------------------------- mutants: one broken rule each


def accepts_twice(patch: pytest.MonkeyPatch) -> None:
    vote_in_view = VotingState._vote_in_view

    def vote(self: VotingState, now_us: int) -> tuple[int, SealId] | None:
        vote = vote_in_view(self, now_us)
        if vote is None or vote[0] == SKIP:
            value = self._proposal()
            if value not in (None, self.signed.get((self.number, self.view, ACCEPT))):
                return ACCEPT, value
        return vote

    patch.setattr(VotingState, "_vote_in_view", vote)


def skips_after_final(patch: pytest.MonkeyPatch) -> None:
    vote_in_view = VotingState._vote_in_view

    def vote(self: VotingState, now_us: int) -> tuple[int, SealId] | None:
        vote = vote_in_view(self, now_us)
        if vote is None and self._has_timed_out(now_us) and not self._has_signed(SKIP):
            return SKIP, NO_SEAL
        return vote

    patch.setattr(VotingState, "_vote_in_view", vote)


def votes_final_after_skip(patch: pytest.MonkeyPatch) -> None:
    has_signed = VotingState._has_signed
    patch.setattr(
        VotingState, "_has_signed", lambda self, kind: kind != SKIP and has_signed(self, kind)
    )


def allows_anything(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(VotingState, "is_allowed", lambda self, view, value: True)
    ignores_accepted_seal(patch)


def ignores_accepted_seal(patch: pytest.MonkeyPatch) -> None:
    def choice(self: VotingState) -> SealId | None:
        seal = self.history.draft()
        return seal.id if seal is not None and self.is_allowed(self.view, seal.id) else None

    patch.setattr(VotingState, "_choice", choice)


def counts_only_first_votes(patch: pytest.MonkeyPatch) -> None:
    count = VotingState.count

    def strict(self: VotingState, votes: Iterable[Vote]) -> list[Vote]:
        quorum, self.quorum = self.quorum, 1_000  # unreachable, so that no certificate forms
        new_votes = count(self, votes)
        self.quorum = quorum
        return new_votes

    patch.setattr(VotingState, "count", strict)


def restart_without_votes(local: WitnessState) -> WitnessState:
    return WitnessState(0, 0, local.cast, 0)


def restart_without_certificates(local: WitnessState) -> WitnessState:
    return WitnessState(0, local.persisted, local.cast, 0)


def restart_in_latest_view(local: WitnessState) -> WitnessState:
    return restart_correctly(local)._replace(
        view=(local.persisted.bit_length() - 1) // VOTES_IN_VIEW
    )


def ranks_earliest_view_highest(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(LastWord, "rank", property(lambda self: (self.value != NO_SEAL, -self.view)))


def no_patch(patch: pytest.MonkeyPatch) -> None:
    pass


PLAIN = Network(count=3, quorum=2)
LIVENESS = Network(byzantine=0, checks_liveness=True)
MUTANTS: dict[str, tuple[Callable[[pytest.MonkeyPatch], None], Network, str]] = {
    "2 of 4 decide": (no_patch, Network(byzantine=0, quorum=2), "conflicting finals"),
    "skip after final": (skips_after_final, PLAIN, "conflicting finals"),
    "final after skip": (votes_final_after_skip, PLAIN, "conflicting finals"),
    "anything is allowed": (allows_anything, PLAIN, "conflicting finals"),
    "restart loses votes": (
        no_patch,
        replace(THREE, restarted=restart_without_votes),
        "conflicting finals",
    ),
    "leaders ignore the accepted seal": (ignores_accepted_seal, LIVENESS, "deadlock"),
    "final without its certificate on disk": (
        no_patch,
        replace(LIVENESS, restarted=restart_without_certificates),
        "deadlock",
    ),
    "a restart in the latest view": (
        no_patch,
        replace(LIVENESS, restarted=restart_in_latest_view),
        "deadlock",
    ),
    "only first votes count": (
        counts_only_first_votes,
        replace(LIVENESS, byzantine=1, views=1),
        "deadlock",
    ),
    "two accepts in a view": (accepts_twice, PLAIN, "conflicting finals"),
    "one last word too few": (no_patch, Network(last_words=1), "missed final seal"),
    "the earliest view counts": (
        ranks_earliest_view_highest,
        replace(THREE, last_words=2),
        "missed final seal",
    ),
}


@pytest.mark.long
@pytest.mark.parametrize("name", distinct([*MUTANTS], in_ci=3))
def test_model_checker_detects_each_broken_rule(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    break_rule, network, expected = MUTANTS[name]
    break_rule(monkeypatch)
    assert search(replace(network, step_cache={})).violation == expected
